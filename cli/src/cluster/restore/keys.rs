//! Decides which keys are restored. A key that was deleted after its source was written may now
//! sign elsewhere.

use crate::output;
use crate::progress::format_duration;
use consigner_raft::restore::{Combined, delete_keys};
use consigner_rules::PublicKey;
use std::time::Duration;

/// The most keys that the confirmation lists.
const LISTED_MAX: usize = 5;

/// Removes the keys listed in `--deleted` from the restored state.
pub(super) fn exclude_deleted(combined: &mut Combined, deleted: &[PublicKey]) {
    let (held, unknown): (Vec<PublicKey>, Vec<PublicKey>) =
        deleted.iter().partition(|key| combined.state.holds(key));
    for key in unknown {
        output::stderr_line(&format!(
            "--deleted {key}: no source holds this key, so it will not be restored"
        ));
    }

    delete_keys(&mut combined.state, deleted);
    combined.removed.extend(held);
    combined.missing.retain(|key| !deleted.contains(key));
}

/// A block outlasts a restore, so these keys need the operator afterwards.
pub(crate) fn describe_blocks(combined: &Combined) -> Option<String> {
    let count = combined.state.blocked_key_count();
    (count > 0).then(|| {
        format!(
            "{count} keys were blocked, because another signer was seen, and they stay blocked in the new \
             cluster. Once that signer is stopped, `consigner cluster resume` without --at-epoch has them \
             watched anew. Exclude keys that have moved to it with --deleted"
        )
    })
}

/// What the operator must confirm before keys are restored. Returns `None` if there are no keys,
/// or if the sources include every deletion.
pub(crate) fn describe_doubts(combined: &Combined, now_ms: u64) -> Option<String> {
    let keys: Vec<PublicKey> = combined
        .state
        .keys()
        .map(|sealed| sealed.public_key)
        .collect();
    let base = combined.reports.iter().find(|report| report.base)?;
    if keys.is_empty() || combined.knows_all_deletions(now_ms) {
        return None;
    }

    let listed: Vec<String> = keys
        .iter()
        .take(LISTED_MAX)
        .map(ToString::to_string)
        .collect();
    let omitted = keys.len().saturating_sub(LISTED_MAX);
    let omitted = if omitted == 0 {
        String::new()
    } else {
        format!(" and {omitted} more")
    };

    let count = keys.len();
    let name = &base.name;
    let age = format_duration(Duration::from_millis(now_ms.saturating_sub(base.newest_ms)));
    let successor = combined.superseded.as_ref().map(|it| {
        format!(
            ". Cluster {} on {} has the same keys, and must be gone for good",
            it.by, it.host
        )
    });
    Some(format!(
        "{count} keys will be restored from {name}, which is {age} old: {}{omitted}. The new \
         cluster will sign with them. A key that was deleted since then may be signing elsewhere: \
         exclude it with --deleted{}",
        listed.join(" "),
        successor.unwrap_or_default()
    ))
}
