//! `keys.import`: development keys, which the leader imports while the other nodes wait for them.
//!
//! A marker file in the data directory records the import, so that the keys are not derived again
//! after a restart.

use crate::config::ImportConfig;
use crate::files::open_secret;
use consigner_api::App;
use consigner_base::backoff::Backoff;
use consigner_base::bail;
use consigner_base::durable;
use consigner_base::error::{Context as _, Result};
use consigner_base::text::{self, Text};
use consigner_keys::SecretKey;
use consigner_keys::development::interop_secret;
use consigner_keys::source::LoosePermissions;
use consigner_raft::Leadership;
use consigner_signer::{ImportCandidate, ImportStatus};
use sha2::{Digest as _, Sha256};
use std::path::Path;
use std::time::Duration;

/// Large enough for a million keys.
const RAW_KEYS_BYTES_MAX: u64 = 256 << 20;

/// Longer than an election.
const BARRIER_DEADLINE: Duration = Duration::from_secs(10);

/// How often followers check for the keys.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The pause between attempts. It starts short because an election is soon over, and grows because
/// a sealer may stay down.
const BACKOFF: Backoff = Backoff::new(POLL_INTERVAL, Duration::from_secs(2));

/// Name of the marker in the data directory.
const MARKER: &str = "import.done";

/// Returns once every configured key is in this node's state. If the cluster is unavailable, keeps
/// retrying.
pub(super) async fn import(config: &ImportConfig, app: &App, data_dir: &Path) -> Result<()> {
    if config.interop_count == 0 && config.raw_keys_file.is_none() {
        return Ok(());
    }

    let marker = data_dir.join(MARKER);
    let fingerprint = fingerprint(config)?;
    if std::fs::read_to_string(&marker).is_ok_and(|imported| imported == fingerprint) {
        return Ok(());
    }

    let mut backoff = BACKOFF;
    while let Err(error) = import_missing(app, derive_candidates(config.clone()).await?).await {
        tracing::warn!(%error, "key import failed; will retry");
        tokio::time::sleep(backoff.next_pause()).await;
    }

    let written = durable::replace(&marker, fingerprint.as_bytes(), durable::PUBLIC);
    written.with_context(|| format!("{} cannot be used", marker.display()))
}

/// Waits until the cluster has the keys, or imports them if this node leads before then.
async fn import_missing(app: &App, mut keys: Vec<ImportCandidate>) -> Result<()> {
    let cluster = &app.cluster;

    loop {
        // Keys arrive in order, so each poll only needs to check the last one.
        while keys.pop_if(|key| is_imported(app, key)).is_some() {}
        if keys.is_empty() {
            return Ok(());
        }

        // Wait for the cluster's identity too: a leader is elected just before it is set, and
        // accepts no keys until then.
        if cluster.read(|state| state.identity().is_some())
            && cluster.leadership() == Leadership::This
        {
            break;
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }

    keys.retain(|key| !is_imported(app, key));
    let results = app.signer.import_keys(keys).await;
    for result in &results {
        if let ImportStatus::Failed(reason) = &result.status {
            bail!("{reason}");
        }
    }

    tracing::info!(count = results.len(), "development keys imported");
    // Wait until this node has applied the keys: if leadership moved, the new leader may have
    // answered before that.
    Ok(cluster.barrier(BARRIER_DEADLINE).await?)
}

/// Whether the cluster has the key. A deleted key counts too: it must not be imported again.
fn is_imported(app: &App, key: &ImportCandidate) -> bool {
    app.cluster.read(|state| {
        state
            .validator(key.public_key())
            .is_some_and(|validator| validator.key.is_some() || validator.deletions > 0)
    })
}

/// Derives the keys on a blocking thread, because each public key takes 100 us.
async fn derive_candidates(config: ImportConfig) -> Result<Vec<ImportCandidate>> {
    let candidates = tokio::task::spawn_blocking(move || {
        let mut secrets: Vec<SecretKey> = (0..config.interop_count).map(interop_secret).collect();
        if let Some(path) = &config.raw_keys_file {
            secrets.extend(raw_secrets(path, config.loose)?);
        }

        let candidate =
            |secret: SecretKey| ImportCandidate::without_history(secret.public_key(), secret);
        Ok(secrets.into_iter().map(candidate).collect())
    });

    candidates
        .await
        .context("deriving the public keys of the development keys was interrupted")?
}

/// The secrets of a file: hexadecimal, one per line. Empty lines and lines that begin with `#` are
/// skipped. An error never quotes a line.
pub fn raw_secrets(path: &Path, loose: LoosePermissions) -> Result<Vec<SecretKey>> {
    let text = read_raw_keys_file(path, loose)?;
    let lines = (1..)
        .zip(text.lines().map(str::trim))
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let parse_line = |(number, line): (usize, &str)| {
        line.parse::<SecretKey>()
            .with_context(|| format!("{}:{number}", path.display()))
    };
    lines.map(parse_line).collect()
}

/// Reads the file. Warnings about loose permissions are discarded, because the configuration check
/// has already reported them.
fn read_raw_keys_file(path: &Path, loose: LoosePermissions) -> Result<Text> {
    let (file, _warning) = open_secret(path, loose)?;
    text::read_open(&file, RAW_KEYS_BYTES_MAX)
        .with_context(|| format!("{} cannot be used", path.display()))
}

/// Identifies the configured keys without revealing them.
fn fingerprint(config: &ImportConfig) -> Result<String> {
    let mut hash = Sha256::new();
    hash.update(b"consigner import 1");
    hash.update(config.interop_count.to_le_bytes());
    if let Some(path) = &config.raw_keys_file {
        hash.update(read_raw_keys_file(path, config.loose)?.as_bytes());
    }
    Ok(hex::encode(hash.finalize()))
}
