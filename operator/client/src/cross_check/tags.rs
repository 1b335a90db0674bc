//! The keys of a tag, and changes of the keys' tags. Only the log has tags, so no holder is asked.

use super::{Checked, post, read};
use crate::{CallError, CheckedClient, ClusterClient, LONG_TIMEOUT};
use consigner_rules::PublicKey;
use consigner_wire::{Data, KeyStatus, TagKeys, path};

/// Keys in one call: a megabyte, which a node with little memory can still answer.
const BATCH: usize = 10_000;

/// The keys of a tag, or those without one of their own. Deleted keys are among them.
pub async fn keys_of(
    client: &CheckedClient,
    tag: Option<&str>,
) -> Result<Checked<Vec<PublicKey>>, CallError> {
    let route = format!("{}?tag={}", path::KEYS_TAGS, tag.unwrap_or_default());
    read(client, async |node: &ClusterClient| {
        let answer = node.get_json(&route, LONG_TIMEOUT).await?;
        Ok(answer.json::<Data<PublicKey>>()?.data)
    })
    .await
}

/// Sets or removes the tag of these keys, and returns one result for each. After an error, it may be repeated.
pub async fn set(
    client: &CheckedClient,
    tag: Option<&str>,
    keys: &[PublicKey],
) -> Result<Vec<KeyStatus>, CallError> {
    let mut results = Vec::with_capacity(keys.len());
    for batch in keys.chunks(BATCH) {
        let request = TagKeys {
            tag: tag.unwrap_or_default().to_owned(),
            pubkeys: batch.to_vec(),
        };
        let answer = post::<Data<KeyStatus>>(client, path::KEYS_TAGS, &request).await?;
        results.extend(answer.certain()?.data);
    }
    Ok(results)
}
