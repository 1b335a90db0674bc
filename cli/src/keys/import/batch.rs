//! Batches of secrets on their way to the cluster, sent while the next ones are still decrypted.
//!
//! A batch that gets no answer is sent again, which is harmless. Once one has failed for good, no
//! more are sent.

use super::history::History;
use super::importer::{Importer, SendError};
use super::report::KeyOutcome;
use consigner_api::wire::KeyStatus;
use consigner_base::error::one_line;
use consigner_keys::SecretKey;
use consigner_rules::PublicKey;
use std::sync::OnceLock;
use tokio::sync::mpsc;

/// Keys per request: few enough for a quick answer, and enough that round trips do not dominate.
pub(in crate::keys) const BATCH: usize = 100;

/// A secret with its origin.
pub(in crate::keys) struct OpenedKey {
    pub(super) origin: String,
    pub(in crate::keys) public_key: PublicKey,
    pub(in crate::keys) secret: SecretKey,
}

/// Sends batches until the channel closes. Sets `stopped` to the first failure, and reports the
/// rest as not sent.
pub(super) async fn send_all(
    importer: &Importer,
    history: Option<&History>,
    accept: &[PublicKey],
    mut batches: mpsc::Receiver<Vec<OpenedKey>>,
    stopped: &OnceLock<String>,
) -> Vec<KeyOutcome> {
    let mut outcomes = Vec::new();
    while let Some(batch) = batches.recv().await {
        let sent = match stopped.get() {
            Some(why) => Err(why),
            None => send(importer, history, accept, &batch)
                .await
                .map_err(|error| stopped.get_or_init(|| one_line(&error))),
        };
        match sent {
            Ok(statuses) => outcomes.extend(
                batch
                    .into_iter()
                    .zip(statuses)
                    .map(|(ready, status)| outcome(ready, status)),
            ),
            Err(why) => outcomes.extend(batch.into_iter().map(|ready| not_known(ready, why))),
        }
    }
    outcomes
}

async fn send(
    importer: &Importer,
    history: Option<&History>,
    accept: &[PublicKey],
    batch: &[OpenedKey],
) -> Result<Vec<KeyStatus>, SendError> {
    let secrets: Vec<&SecretKey> = batch.iter().map(|ready| &ready.secret).collect();
    let text = history.map(|history| history.of(batch.iter().map(|ready| &ready.public_key)));
    let is_in_batch = |key: &&PublicKey| batch.iter().any(|ready| ready.public_key == **key);
    let accept: Vec<PublicKey> = accept.iter().filter(is_in_batch).copied().collect();
    importer.send(&secrets, text.as_deref(), &accept).await
}

fn outcome(ready: OpenedKey, done: KeyStatus) -> KeyOutcome {
    let status = match done.status.as_str() {
        "imported" => "imported",
        "duplicate" => "duplicate",
        _ => "error",
    };
    let message = done.message.filter(|message| !message.is_empty());
    KeyOutcome {
        origin: ready.origin,
        pubkey: Some(ready.public_key),
        status,
        message,
    }
}

fn not_known(ready: OpenedKey, why: &str) -> KeyOutcome {
    KeyOutcome::failed(
        ready.origin,
        Some(ready.public_key),
        format!("not known to be imported, repeat the command: {why}"),
    )
}
