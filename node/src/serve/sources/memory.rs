//! Predicts which keystores a node would refuse because of its memory limit.

use crate::config::{Config, SourceConfig};
use consigner_keys::keystore::{KDF_MEMORY_BYTES_MAX, Kdf, MemoryLimit, SPARE_BYTES};
use consigner_keys::source::{Candidate, DirectorySource, KeyConfigSource, Material};

/// The memory of a node that has just started and reads its sources.
const FRESH_NODE_BYTES: u64 = 48 << 20;

/// The memory of a node whose caches have filled.
const BUSY_NODE_BYTES: u64 = 128 << 20;

/// Returns a warning, with the name of the setting, for each setting whose keystores cannot be
/// decrypted within this process's memory limit. Decrypts nothing, but blocks on the file system.
#[must_use]
pub fn shortages(config: &Config) -> Vec<(&'static str, String)> {
    let Some(memory_limit) = MemoryLimit::now() else {
        return Vec::new();
    };

    let mut shortages = source_shortages(&config.keys.source, &memory_limit);
    if config.keymanager.is_some()
        && let Err(shortage) = with_usage_at_least(&memory_limit, BUSY_NODE_BYTES)
            .check_fits(Kdf::SCRYPT.memory_bytes(), SPARE_BYTES)
    {
        shortages.push((
            "keymanager.enabled",
            format!("a busy node would refuse scrypt keystores for lack of memory: {shortage}"),
        ));
    }

    shortages
}

fn source_shortages(
    sources: &SourceConfig,
    memory_limit: &MemoryLimit,
) -> Vec<(&'static str, String)> {
    let memory_limit = with_usage_at_least(memory_limit, FRESH_NODE_BYTES);
    if memory_limit
        .clone()
        .check_fits(KDF_MEMORY_BYTES_MAX, SPARE_BYTES)
        .is_ok()
    {
        return Vec::new();
    }

    let keystores = sources.keystores.as_ref().map(DirectorySource::read);
    let configured = sources
        .key_config
        .clone()
        .map(|directory| KeyConfigSource { directory }.read());

    [
        ("keys.source.keystores-path", keystores),
        ("keys.source.key-config-path", configured),
    ]
    .into_iter()
    .filter_map(|(key, read)| {
        let candidates = read?.ok()?;
        let shortage = describe_shortage(&candidates, &memory_limit)?;
        Some((key, shortage))
    })
    .collect()
}

/// Reports how many of the keystores need more memory than the limit allows; `None` if all fit.
fn describe_shortage(candidates: &[Candidate], memory_limit: &MemoryLimit) -> Option<String> {
    let refused: Vec<_> = candidates
        .iter()
        .filter_map(|candidate| {
            memory_limit
                .clone()
                .check_fits(decryption_memory(candidate), SPARE_BYTES)
                .err()
        })
        .filter(|error| error.needed > 0)
        .collect();
    let largest = refused.iter().max_by_key(|error| error.needed)?;
    Some(format!(
        "{} keystore(s) would not be imported: {largest}",
        refused.len()
    ))
}

/// The limit with at least `node_bytes` counted as in use.
fn with_usage_at_least(memory_limit: &MemoryLimit, node_bytes: u64) -> MemoryLimit {
    MemoryLimit {
        in_use: memory_limit.in_use.max(node_bytes),
        ..memory_limit.clone()
    }
}

fn decryption_memory(candidate: &Candidate) -> u64 {
    match &candidate.material {
        Material::Keystore { keystore, .. } | Material::Wallet { keystore, .. } => {
            keystore.memory_bytes()
        }
        Material::Raw(_) | Material::Remote(_) | Material::Failed(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_keys::development::interop_secret;
    use consigner_keys::source::Passwords;
    use consigner_keys::{Keystore, Password};

    #[test]
    fn keystores_that_do_not_fit_are_counted_with_the_numbers() {
        let dir = tempfile::tempdir().unwrap();
        let two_mib = Kdf::Scrypt {
            log_n: 11,
            r: 8,
            p: 1,
        };
        for (number, kdf) in (0..).zip([two_mib, two_mib, Kdf::Pbkdf2 { c: 1 }]) {
            let keystore =
                Keystore::encrypt(&interop_secret(number), &Password::new("p"), "", kdf).unwrap();
            std::fs::write(
                dir.path().join(format!("{number}.json")),
                keystore.to_json(),
            )
            .unwrap();
            std::fs::write(dir.path().join(format!("{number}.txt")), "p").unwrap();
        }

        let sources = SourceConfig {
            key_config: None,
            keystores: Some(DirectorySource {
                keystores: dir.path().to_owned(),
                passwords: Passwords::Beside,
            }),
            aws_secrets: None,
            azure_vault: None,
            gcp_secrets: None,
            vault_kv: None,
            tag: None,
            poll_interval: std::time::Duration::MAX,
            allow_loose_permissions: false,
            awaits_history: false,
        };

        let shortages_at = |limit: u64| {
            source_shortages(
                &sources,
                &MemoryLimit {
                    limit: limit << 20,
                    in_use: 0,
                    source: "max".into(),
                },
            )
        };

        assert_eq!(shortages_at(82), []);
        let expected = "2 keystore(s) would not be imported: decrypting needs 2 MiB of memory, but the limit is 81 MiB (max) \
                   and 48 MiB are in use: raise the limit to at least 128 MiB";
        assert_eq!(
            shortages_at(81),
            [("keys.source.keystores-path", expected.to_owned())]
        );
    }
}
