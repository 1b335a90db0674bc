//! Builds the sealers of `keys.sealer.*`.
//!
//! An unusable file makes startup fail. An unreachable service does not: it is retried until it
//! answers.

use crate::config::SealerConfig;
use crate::config::sealer::{LocalConfig, LocalSecret};
use consigner_keys::keystore::MemoryLimit;
use consigner_keys::memory::scrubbed;
use consigner_keys::sealer::PASSPHRASE_MEMORY_BYTES;
use consigner_keys::sealing::{KeyFileError, LOCAL_SEALER};
use consigner_keys::{Keyholder, KeyholderSealer, LocalSealer, Sealer, Sealers};
use consigner_rules::primitives::ClusterId;
use std::sync::Arc;

/// Why a sealer cannot be built. The cause is always its configuration, never the service behind
/// it.
#[derive(Debug, thiserror::Error)]
pub enum SealersError {
    /// A file of the local sealer.
    #[error("keys.sealer.local.{key}")]
    Local {
        /// The configuration key that names the file.
        key: &'static str,
        /// The cause.
        source: KeyFileError,
    },
    /// A section of a remote sealer.
    #[error("keys.sealer.{kind}")]
    Remote {
        /// The section.
        kind: &'static str,
        /// The cause.
        source: consigner_keys::SealerError,
    },
    /// The configuration check rules this out, unless a keyholder has the key file.
    #[error("keys.sealer.use is {0}, but keys.sealer.{0} is not set up")]
    NotSetUp(&'static str),
}

/// Builds the configured sealers, for keys in a keyholder or in this process.
pub async fn build(
    config: &SealerConfig,
    cluster_id: ClusterId,
    keyholder: Option<&Arc<Keyholder>>,
) -> Result<Sealers, SealersError> {
    let mut sealers: Vec<Arc<dyn Sealer>> = Vec::new();
    if let Some(local) = config.local.clone() {
        // Use a blocking thread, because stretching a passphrase takes half a second.
        let local_config = local.clone();
        let joined = tokio::task::spawn_blocking(move || {
            scrubbed(|| build_local(&local_config, &cluster_id))
        })
        .await;
        let sealer = joined.map_err(|_| SealersError::NotSetUp(LOCAL_SEALER))??;
        if let Some(warning) = sealer.warning() {
            tracing::warn!("{warning}");
        }

        sealers.push(match keyholder {
            None => Arc::new(sealer),
            Some(keyholder) => {
                let read_files = Box::new(move || Ok(build_local(&local, &cluster_id)?));
                Arc::new(KeyholderSealer::with_files(
                    Arc::clone(keyholder),
                    &sealer,
                    read_files,
                ))
            }
        });
    } else if let Some(keyholder) = keyholder.filter(|_| config.keyholder_may_have_key_file) {
        sealers.push(Arc::new(KeyholderSealer::without_files(Arc::clone(
            keyholder,
        ))));
    }

    #[cfg(feature = "aws")]
    if let Some(kms) = &config.aws_kms {
        let sealer = consigner_key_services::AwsKmsSealer::connect(kms.clone()).await;
        sealers.push(Arc::new(sealer.map_err(|source| SealersError::Remote {
            kind: "aws-kms",
            source,
        })?));
    }

    #[cfg(feature = "vault")]
    if let Some(transit) = &config.vault_transit {
        let sealer = consigner_key_services::VaultTransitSealer::connect(transit.clone());
        sealers.push(Arc::new(sealer.map_err(|source| SealersError::Remote {
            kind: "vault-transit",
            source,
        })?));
    }

    let in_use = config.in_use.word();
    let position = sealers.iter().position(|sealer| sealer.kind() == in_use);
    let position = position.ok_or(SealersError::NotSetUp(in_use))?;
    let in_use = sealers.swap_remove(position);
    Ok(Sealers::new(in_use, sealers))
}

fn build_local(config: &LocalConfig, cluster_id: &ClusterId) -> Result<LocalSealer, SealersError> {
    let error_for = |key| move |source| SealersError::Local { key, source };
    let uses_passphrase = matches!(config.secret, LocalSecret::PassphraseFile(_));

    if let Some(memory_limit) = MemoryLimit::now()
        .filter(|_| uses_passphrase || !config.previous_passphrase_files.is_empty())
    {
        let key = if uses_passphrase {
            "passphrase-file"
        } else {
            "previous-passphrase-files"
        };
        memory_limit
            .check_fits(PASSPHRASE_MEMORY_BYTES, 0)
            .map_err(KeyFileError::Memory)
            .map_err(error_for(key))?;
    }

    let current = match &config.secret {
        LocalSecret::KeyFile(file) => {
            LocalSealer::from_key_file(file).map_err(error_for("key-file"))?
        }
        LocalSecret::PassphraseFile(file) => LocalSealer::from_passphrase_file(file, cluster_id)
            .map_err(error_for("passphrase-file"))?,
    };

    let key_files = config.previous_key_files.iter();
    let key_files = key_files
        .map(|file| LocalSealer::from_key_file(file).map_err(error_for("previous-key-files")));
    let passphrases = config.previous_passphrase_files.iter().map(|file| {
        LocalSealer::from_passphrase_file(file, cluster_id)
            .map_err(error_for("previous-passphrase-files"))
    });

    key_files
        .chain(passphrases)
        .try_fold(current, |sealer, older| Ok(sealer.with_previous(older?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_base::durable;
    use std::path::PathBuf;

    #[test]
    fn what_an_earlier_key_file_or_passphrase_wrapped_opens_and_nothing_new_is_wrapped_under_it() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = ClusterId([7; 16]);
        let write = |name: &str, text: &str| -> PathBuf {
            let path = dir.path().join(name);
            durable::create(&path, text.as_bytes(), durable::SECRET).unwrap();
            path
        };
        let config = |secret, previous_key_files, previous_passphrase_files| LocalConfig {
            secret,
            previous_key_files,
            previous_passphrase_files,
        };

        let [key_file, passphrase] = [
            write("old.key", &"0123456789abcdef".repeat(4)),
            write("old-pass", "correct horse battery staple"),
        ];
        let by_key_file = config(LocalSecret::KeyFile(key_file.clone()), vec![], vec![]);
        let by_passphrase = config(
            LocalSecret::PassphraseFile(passphrase.clone()),
            vec![],
            vec![],
        );

        let wrapped = [by_key_file, by_passphrase].map(|config| {
            build_local(&config, &cluster)
                .unwrap()
                .new_data_key(&cluster)
                .unwrap()
                .0
        });

        let new = LocalSecret::PassphraseFile(write("new-pass", "another horse, another staple"));
        let moved = build_local(
            &config(new.clone(), vec![key_file], vec![passphrase]),
            &cluster,
        )
        .unwrap();

        for data_key in &wrapped {
            assert!(moved.unwrap_data_key(data_key, &cluster).is_ok());
            assert!(!moved.is_current(data_key));
        }

        let without = build_local(&config(new, vec![], vec![]), &cluster).unwrap();
        assert!(
            wrapped
                .iter()
                .all(|data_key| without.unwrap_data_key(data_key, &cluster).is_err())
        );
        let fresh = moved.new_data_key(&cluster).unwrap().0;
        assert!(moved.is_current(&fresh) && without.unwrap_data_key(&fresh, &cluster).is_ok());

        let gone = config(
            LocalSecret::KeyFile(dir.path().join("old.key")),
            vec![],
            vec![dir.path().join("gone")],
        );
        let error = consigner_base::error::one_line(&build_local(&gone, &cluster).unwrap_err());
        assert!(
            error.contains("keys.sealer.local.previous-passphrase-files"),
            "{error}"
        );
    }
}
