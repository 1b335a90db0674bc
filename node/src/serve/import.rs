//! `keys.import`: development keys, which the leader imports while the other nodes wait for them.
//!
//! A marker in the data directory saves later starts from deriving the keys again.

use crate::config::ImportConfig;
use crate::files::open_secret;
use consigner_api::{KeyFloor, current_data_key};
use consigner_base::bail;
use consigner_base::error::{Context as _, Error};
use consigner_keys::development::interop_secret;
use consigner_keys::source::LoosePermissions;
use consigner_keys::{KeyLoader, SecretKey};
use consigner_raft::{Cluster, Leadership};
use consigner_rules::command::{Rejection, proposal};
use consigner_rules::primitives::PublicKey;
use consigner_rules::state::Validator;
use sha2::{Digest as _, Sha256};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use zeroize::Zeroizing;

/// Room for a million keys.
const RAW_KEYS_BYTES_MAX: u64 = 256 << 20;

/// Keys proposed at one time: about 250 bytes each, so a batch is half of what one entry may hold.
const BATCH: usize = 500;

/// The deadline of one batch, including an election.
const BATCH_DEADLINE: Duration = Duration::from_secs(10);

/// How often followers check for the keys, and the leader retries.
const POLL: Duration = Duration::from_millis(100);

/// The pause between retries while a sealer is down.
const SEALER_PAUSE: Duration = Duration::from_secs(2);

/// Name of the marker in the data directory.
const MARKER: &str = "import.done";

/// Why keys cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// A line is not a secret key. Never contains the line.
    #[error("{}:{line}", path.display())]
    Secret {
        /// The file.
        path: PathBuf,
        /// Line, from 1.
        line: usize,
        /// The reason.
        source: consigner_keys::BadSecret,
    },
    /// Anything else.
    #[error("{0}")]
    Other(Error),
}

impl From<Error> for ImportError {
    fn from(error: Error) -> Self {
        Self::Other(error)
    }
}

type Key = (PublicKey, SecretKey);

/// Imports the keys of a configuration into a cluster.
pub struct Importer {
    config: ImportConfig,
    cluster: Cluster,
    key_loader: Arc<KeyLoader>,
    floor: Arc<KeyFloor>,
    marker: PathBuf,
}

impl Importer {
    /// Nothing happens before [`Self::run`].
    #[must_use]
    pub fn new(
        config: ImportConfig,
        cluster: Cluster,
        key_loader: Arc<KeyLoader>,
        floor: Arc<KeyFloor>,
        data_dir: &Path,
    ) -> Self {
        Self { config, cluster, key_loader, floor, marker: data_dir.join(MARKER) }
    }

    /// Returns once every wanted key is in this node's state. It waits for a cluster that is unavailable.
    pub async fn run(self) -> Result<(), ImportError> {
        if self.config.interop_count == 0 && self.config.raw_keys_file.is_none() {
            return Ok(());
        }
        let config = self.config.clone();
        let fingerprint = fingerprint(&config)?;
        if std::fs::read_to_string(&self.marker).is_ok_and(|done| done == fingerprint) {
            return Ok(());
        }
        let wanted = tokio::task::spawn_blocking(move || wanted(&config)).await;
        let wanted = wanted.context("the computation of public keys was interrupted")??;
        while !self.missing(&wanted).is_empty() {
            // A leader is elected just before the cluster has its identity, and accepts no keys until then.
            let initialised = self.cluster.read(|state| state.identity().is_some());
            let leads = initialised && self.cluster.leadership() == Leadership::This;
            // Keys that an earlier leader imported must count as present: a floor would silence them for an epoch.
            if leads && self.cluster.barrier(BATCH_DEADLINE).await.is_ok() {
                self.try_import(&self.missing(&wanted)).await?;
            } else {
                tokio::time::sleep(POLL).await;
            }
        }
        let written = crate::files::replace(&self.marker, fingerprint.as_bytes(), crate::files::PUBLIC);
        Ok(written.with_context(|| format!("{} cannot be used", self.marker.display()))?)
    }

    fn missing<'w>(&self, wanted: &'w [Key]) -> Vec<&'w Key> {
        self.cluster.read(|state| {
            // A deleted key was imported before, and does not come back.
            let done = |validator: &Validator| validator.key.is_some() || validator.deletions > 0;
            wanted.iter().filter(|(key, _)| !state.validator(key).is_some_and(done)).collect()
        })
    }

    /// Fails only if retrying is pointless; after a temporary failure it pauses and returns.
    async fn try_import(&self, missing: &[&Key]) -> Result<(), Error> {
        if missing.is_empty() {
            return Ok(());
        }
        let data_key = match current_data_key(&self.cluster, &self.key_loader).await {
            Ok(data_key) => data_key,
            Err(error) => {
                tracing::warn!(error, "key import goes on when every member's sealer works");
                tokio::time::sleep(SEALER_PAUSE).await;
                return Ok(());
            }
        };
        for batch in missing.chunks(BATCH) {
            let names: Vec<PublicKey> = batch.iter().map(|(public_key, _)| *public_key).collect();
            let mut beginnings = self.floor.of(&self.cluster, &names).await;
            let mut imports = Vec::with_capacity(batch.len());
            for (public_key, secret) in batch {
                let sealed = self.key_loader.seal(&data_key, secret).context("a key cannot be sealed")?;
                let history = beginnings.remove(public_key).and_then(|beginning| beginning.history);
                imports.push(proposal::import_key(sealed, history, 0));
                // Sealing derives the public key, which takes 100 us.
                tokio::task::yield_now().await;
            }
            let answers = match self.cluster.commit_all(imports, BATCH_DEADLINE).await {
                Ok(answers) => answers,
                Err(error) => {
                    tracing::warn!(%error, "key import goes on later");
                    tokio::time::sleep(POLL).await;
                    return Ok(());
                }
            };
            let mut rejections = answers.into_iter().filter_map(|logged| logged.answer.err());
            // A key that was deleted meanwhile is not missing any more.
            if let Some(rejection) = rejections.find(|why| !matches!(why, Rejection::DeletedMeanwhile { .. })) {
                bail!("the cluster refused a key: {rejection}");
            }
        }
        tracing::info!(count = missing.len(), "development keys imported");
        Ok(())
    }
}

fn wanted(config: &ImportConfig) -> Result<Vec<Key>, ImportError> {
    let mut secrets: Vec<SecretKey> = (0..config.interop_count).map(interop_secret).collect();
    if let Some(path) = &config.raw_keys_file {
        secrets.extend(raw_secrets(path, config.loose)?);
    }
    Ok(secrets.into_iter().map(|secret| (secret.public_key(), secret)).collect())
}

/// The secrets of a file: hexadecimal, one per line. Empty lines and lines that begin with `#` are skipped.
pub fn raw_secrets(path: &Path, loose: LoosePermissions) -> Result<Vec<SecretKey>, ImportError> {
    let text = read(path, loose)?;
    let lines = text.lines().map(str::trim).enumerate().filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|(position, line)| {
            let bad = |source| ImportError::Secret { path: path.to_owned(), line: position + 1, source };
            line.parse().map_err(bad)
        })
        .collect()
}

/// The configuration check has already warned of loose permissions.
fn read(path: &Path, loose: LoosePermissions) -> Result<Zeroizing<String>, Error> {
    let (file, _warning) = open_secret(path, loose)?;
    consigner_base::text::read_open(&file, RAW_KEYS_BYTES_MAX)
        .with_context(|| format!("{} cannot be used", path.display()))
}

/// Identifies the wanted keys without revealing them.
fn fingerprint(config: &ImportConfig) -> Result<String, ImportError> {
    let mut hash = Sha256::new();
    hash.update(b"consigner import 1");
    hash.update(config.interop_count.to_le_bytes());
    if let Some(path) = &config.raw_keys_file {
        hash.update(read(path, config.loose)?.as_bytes());
    }
    Ok(hex::encode(hash.finalize()))
}
