//! Decides which keys are restored. A key that was deleted after its source was written may now
//! sign elsewhere.

use crate::output;
use crate::progress::format_duration;
use consigner_raft::restore::{Combined, delete_keys};
use consigner_rules::PublicKey;
use std::time::Duration;

/// If a majority of the members' disks is available and the base disk was written this recently,
/// the sources are taken to include every committed key deletion.
const FRESH_MS: u64 = 3_600_000;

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

/// The confirmation prompt to show before keys are restored. Returns `None` if there are no keys,
/// or if the sources are recent enough to include every deletion.
pub(super) fn confirmation_prompt(combined: &Combined, now_ms: u64) -> Option<String> {
    let keys: Vec<PublicKey> = combined
        .state
        .keys()
        .map(|sealed| sealed.public_key)
        .collect();
    let base = combined.reports.iter().find(|report| report.base)?;
    if keys.is_empty() {
        return None;
    }

    let cluster = combined.identity.as_ref()?.cluster_id;
    let member_count = combined
        .restored
        .old_members
        .iter()
        .filter(|member| member.cluster == cluster)
        .count();
    let survivor_count = combined
        .reports
        .iter()
        .filter(|report| report.kind == "survivor")
        .count();
    let age_ms = now_ms.saturating_sub(base.newest_ms);
    let has_majority_of_disks = 2 * survivor_count > member_count;
    if base.kind == "survivor" && has_majority_of_disks && age_ms < FRESH_MS {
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
    let age = format_duration(Duration::from_millis(age_ms));
    Some(format!(
        "{count} keys will be restored from {name}, which is {age} old: {}{omitted}. The new \
         cluster will sign with them. A key that was deleted since then may be signing elsewhere: \
         exclude it with --deleted. Restore these?",
        listed.join(" ")
    ))
}
