//! Deletes keys, and saves their signing history for the next signer.

use consigner_base::durable;
use consigner_base::error::Context as _;
use consigner_client::job::{JobResult, usage};
use consigner_client::{CheckedClient, keys};
use consigner_rules::PublicKey;
use consigner_wire::Deletion;
use std::path::Path;

/// Deletes the keys. If a `history_file` is given, it must not exist yet, and the call succeeds only once
/// the history is durably written to it.
pub async fn delete(
    client: &CheckedClient,
    public_keys: &[PublicKey],
    history_file: Option<&Path>,
) -> JobResult<Deletion> {
    if let Some(file) = history_file.filter(|file| file.exists()) {
        return Err(usage(format!(
            "{} exists; a history is never overwritten",
            file.display()
        )));
    }

    let deletion = keys::delete(client, public_keys).await?;

    if let Some(file) = history_file {
        durable::create(
            file,
            deletion.slashing_protection.as_bytes(),
            durable::PUBLIC,
        )
        .with_context(|| {
            format!(
                "the keys are deleted, but {} cannot be written; repeat the command",
                file.display()
            )
        })?;
    }

    Ok(deletion)
}
