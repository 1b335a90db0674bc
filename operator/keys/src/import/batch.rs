//! Sends batches of secret keys to the cluster while later keys are still being decrypted.
//!
//! A batch that gets no response is sent again, which is harmless. After a batch has failed
//! permanently, no further batches are sent.

use super::history::History;
use super::importer::Importer;
use crate::console::KeyOutcome;
use crate::gather::BatchFile;
use consigner_base::error::Result;
use consigner_keys::SecretKey;
use consigner_rules::PublicKey;
use consigner_wire::KeyStatus;
use std::collections::BTreeMap;
use std::sync::OnceLock;
use tokio::sync::mpsc;

/// Keys per request: few enough for a quick answer, and enough that round trips do not dominate.
pub const BATCH: usize = 100;

/// A decrypted key, with the file or secret name it came from.
pub struct OpenedKey {
    pub(super) origin: String,
    pub public_key: PublicKey,
    pub secret: SecretKey,
}

/// The keys that the cluster would refuse without a history, usually because it has deleted them.
#[derive(Default)]
pub(super) struct DeletedKeys {
    /// The keys that the given history lets back in.
    pub(super) returning: Vec<PublicKey>,
    /// The keys that are refused even with the history, with the reasons.
    pub(super) refused: BTreeMap<PublicKey, String>,
}

/// Sends batches, with the importer, history and accepted keys that all batches of one import share.
pub(super) struct Sender<'a> {
    pub(super) importer: &'a Importer,
    pub(super) history: Option<&'a History>,
    /// The keys to import although the cluster has deleted them, or their history proves two signers.
    pub(super) accept: &'a [PublicKey],
    /// Where a batch is kept while it has no shares, if the keys have no keystores.
    pub(super) batch_file: Option<&'a BatchFile>,
}

impl Sender<'_> {
    /// Sends batches until the channel closes. After the first failure, stores the reason in
    /// `abort_reason` and reports all remaining keys as unconfirmed.
    pub(super) async fn send_all(
        &self,
        mut batches: mpsc::Receiver<Vec<OpenedKey>>,
        abort_reason: &OnceLock<String>,
    ) -> Vec<KeyOutcome> {
        let mut outcomes = Vec::new();
        while let Some(batch) = batches.recv().await {
            let result = match abort_reason.get() {
                Some(reason) => Err(reason),
                None => self
                    .send_batch(&batch)
                    .await
                    .map_err(|error| abort_reason.get_or_init(|| error.to_string())),
            };
            if let (Some(file), Ok(statuses)) = (self.batch_file, &result) {
                release_dealt(file, &batch, statuses, abort_reason);
            }
            let batch = batch.into_iter();
            match result {
                Ok(statuses) => outcomes.extend(
                    batch
                        .zip(statuses)
                        .map(|(key, status)| key_outcome(key, status)),
                ),
                Err(reason) => outcomes.extend(batch.map(|key| unconfirmed_outcome(key, reason))),
            }
        }
        outcomes
    }

    pub(super) async fn find_deleted(&self, keys: &[PublicKey]) -> Result<DeletedKeys> {
        let mut deleted = DeletedKeys::default();
        let Some(history) = self.history else {
            return Ok(deleted);
        };

        for batch in keys.chunks(BATCH) {
            let without = self.rejected(batch, None).await?;
            if !without.is_empty() {
                let with = self
                    .rejected(batch, Some(&history.interchange_for(batch)))
                    .await?;
                // A paused cluster objects to every whole key in a check, although it would import the key.
                // So a whole key also counts as returning if the history merely changes the objection.
                let returning = without.iter().filter(|(key, before)| match with.get(key) {
                    Some(after) => !self.importer.has_threshold_keys() && after != *before,
                    None => true,
                });
                deleted.returning.extend(returning.map(|(key, _)| *key));
                deleted.refused.extend(with);
            }
        }
        Ok(deleted)
    }

    async fn rejected(
        &self,
        batch: &[PublicKey],
        history: Option<&str>,
    ) -> Result<BTreeMap<PublicKey, String>> {
        let terms = self.importer.terms(history, self.accept);
        let rejected = self.importer.rejected_keys(batch, terms).await?.into_iter();
        Ok(rejected
            .filter_map(|key| Some((key.pubkey?.parse().ok()?, key.message.unwrap_or_default())))
            .collect())
    }

    /// Returns a status for each key of the batch.
    async fn send_batch(&self, batch: &[OpenedKey]) -> Result<Vec<KeyStatus>> {
        let keys: Vec<_> = batch.iter().map(|opened| opened.public_key).collect();
        self.importer.refresh_justified().await?;
        if self.importer.splits_whole_keys {
            self.importer.pass_history_to_holders(&keys).await?;
        }

        let secrets: Vec<&SecretKey> = batch.iter().map(|opened| &opened.secret).collect();
        if let Some(file) = self.batch_file {
            file.keep(&secrets)?;
        }
        let interchange = self.history.map(|history| history.interchange_for(&keys));
        let accept: Vec<_> = self
            .accept
            .iter()
            .filter(|key| keys.contains(key))
            .copied()
            .collect();
        Ok(self
            .importer
            .send(&secrets, interchange.as_deref(), &accept)
            .await?)
    }
}

/// Takes the keys that every holder has accepted out of the file. If one has failed, the repair stops, because a
/// faulty host could otherwise leave all keys without shares.
fn release_dealt(
    file: &BatchFile,
    batch: &[OpenedKey],
    statuses: &[KeyStatus],
    abort_reason: &OnceLock<String>,
) {
    for (key, result) in batch.iter().zip(statuses) {
        if result.status == "imported" {
            file.release(&key.public_key);
        } else {
            abort_reason.get_or_init(|| "a key of an earlier batch has failed".to_owned());
        }
    }
}

fn key_outcome(key: OpenedKey, result: KeyStatus) -> KeyOutcome {
    let status = match result.status.as_str() {
        "imported" => "imported",
        "duplicate" => "duplicate",
        _ => "error",
    };
    let message = result.message.filter(|message| !message.is_empty());

    KeyOutcome {
        origin: key.origin,
        pubkey: Some(key.public_key),
        status,
        message,
        had_two_signers: false,
    }
}

fn unconfirmed_outcome(key: OpenedKey, reason: &str) -> KeyOutcome {
    KeyOutcome::failed(
        key.origin,
        Some(key.public_key),
        format!("could not confirm the import; repeat the command: {reason}"),
    )
}
