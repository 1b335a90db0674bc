//! Sends batches of secret keys to the cluster while later keys are still being decrypted.
//!
//! A batch that gets no response is sent again, which is harmless. After a batch has failed
//! permanently, no further batches are sent.

use super::history::History;
use super::importer::Importer;
use super::report::KeyOutcome;
use consigner_api::wire::KeyStatus;
use consigner_base::error::Result;
use consigner_keys::SecretKey;
use consigner_rules::PublicKey;
use std::collections::BTreeMap;
use std::sync::OnceLock;
use tokio::sync::mpsc;

/// Keys per request: few enough for a quick answer, and enough that round trips do not dominate.
pub(in crate::keys) const BATCH: usize = 100;

/// A decrypted key, with the file or secret name it came from.
pub(in crate::keys) struct OpenedKey {
    pub(super) origin: String,
    pub(in crate::keys) public_key: PublicKey,
    pub(in crate::keys) secret: SecretKey,
}

/// Sends batches until the channel closes. After the first failure, stores the reason in
/// `abort_reason` and reports all remaining keys as unconfirmed.
pub(super) async fn send_all(
    importer: &Importer,
    history: Option<&History>,
    accept: &[PublicKey],
    mut batches: mpsc::Receiver<Vec<OpenedKey>>,
    abort_reason: &OnceLock<String>,
) -> Vec<KeyOutcome> {
    let mut outcomes = Vec::new();
    while let Some(batch) = batches.recv().await {
        let result = match abort_reason.get() {
            Some(reason) => Err(reason),
            None => send_batch(importer, history, accept, &batch)
                .await
                .map_err(|error| abort_reason.get_or_init(|| error.to_string())),
        };
        match result {
            Ok(statuses) => outcomes.extend(
                batch
                    .into_iter()
                    .zip(statuses)
                    .map(|(key, status)| key_outcome(key, status)),
            ),
            Err(reason) => outcomes.extend(
                batch
                    .into_iter()
                    .map(|key| unconfirmed_outcome(key, reason)),
            ),
        }
    }
    outcomes
}

/// Sends the keys that do not sign elsewhere, and returns a status for each key of the batch.
async fn send_batch(
    importer: &Importer,
    history: Option<&History>,
    accept: &[PublicKey],
    batch: &[OpenedKey],
) -> Result<Vec<KeyStatus>> {
    let keys = Vec::from_iter(batch.iter().map(|opened| opened.public_key));
    let elsewhere = ask_chain(importer, history, &keys).await?;

    let to_send = || {
        let batch = batch.iter();
        batch.filter(|opened| !elsewhere.contains_key(&opened.public_key))
    };
    let secrets: Vec<&SecretKey> = to_send().map(|opened| &opened.secret).collect();
    let interchange =
        history.map(|history| history.interchange_for(to_send().map(|opened| &opened.public_key)));
    let accept = Vec::from_iter(accept.iter().filter(|key| keys.contains(key)).copied());

    let mut answers = importer
        .send(&secrets, interchange.as_deref(), &accept)
        .await?
        .into_iter();
    let status_of = |key| match elsewhere.get(key) {
        Some(reason) => Some(KeyStatus {
            pubkey: None,
            status: "error".to_owned(),
            message: Some(reason.clone()),
        }),
        None => answers.next(),
    };
    Ok(keys.iter().filter_map(status_of).collect())
}

/// If beacon nodes were named, reads the justified epoch, and returns the keys that sign elsewhere.
pub(super) async fn ask_chain(
    importer: &Importer,
    history: Option<&History>,
    keys: &[PublicKey],
) -> Result<BTreeMap<PublicKey, String>> {
    let Some(chain) = &importer.chain else {
        return Ok(BTreeMap::new());
    };

    let live = chain.live_keys(keys).await?;
    let histories = history.map(|history| history.part_for(keys).reduce());
    let elsewhere = chain
        .signing_elsewhere(live, histories.unwrap_or_default())
        .await?;

    importer.refresh_justified().await?;
    Ok(elsewhere)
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
    }
}

fn unconfirmed_outcome(key: OpenedKey, reason: &str) -> KeyOutcome {
    KeyOutcome::failed(
        key.origin,
        Some(key.public_key),
        format!("could not confirm the import; repeat the command: {reason}"),
    )
}
