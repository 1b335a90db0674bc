//! Merges the activity of the members into that of the cluster.

use consigner_status::activity::{Activity, MINUTE_MS, MINUTES};
use consigner_wire::words::format_time_of_day;
use consigner_wire::{ClusterStatus, Counts, Elected, MemberStatus, Minute, Overview, Refusal};
use std::cmp::Reverse;

const ELECTIONS_MAX: usize = 5;

/// The most refusals kept of each kind: slashable requests, and all others.
const REFUSALS_MAX: usize = 5;

/// Shifts a member's timestamps by whole minutes to match this node's clock (`now_ms`), so that
/// clock skew does not hide the member's counts.
pub(super) fn align_to_local_clock(activity: &mut Activity, now_ms: u64) {
    let skew_ms = now_ms
        .cast_signed()
        .saturating_sub(activity.now_ms.cast_signed());
    let minute_ms = MINUTE_MS.cast_signed();
    let skew_minutes = skew_ms.saturating_add(minute_ms / 2).div_euclid(minute_ms);

    let shift = |time_ms: u64| {
        time_ms
            .saturating_add_signed(skew_minutes.saturating_mul(minute_ms))
            .min(now_ms)
    };

    activity.since_ms = shift(activity.since_ms);
    for refusal in &mut activity.refusals {
        refusal.time_ms = shift(refusal.time_ms);
    }
    for election in &mut activity.elections {
        election.time_ms = shift(election.time_ms);
    }

    let counts_by_minute = std::mem::take(&mut activity.minutes).into_iter();
    activity.minutes = counts_by_minute
        .map(|(minute, counts)| (minute.saturating_add_signed(skew_minutes), counts))
        .collect();
}

fn activities(status: &ClusterStatus) -> impl Iterator<Item = &Activity> {
    status.reports().filter_map(|node| node.activity.as_deref())
}

/// The time from which a member's counts are complete; `None` if it sent no counts. For a member on
/// its first boot this is 0, since there was nothing to count earlier.
fn counted_since(member: &MemberStatus) -> Option<u64> {
    let status = member.status.as_ref()?;
    let since_ms = status.activity.as_ref()?.since_ms;
    Some(if status.boot_counter == 1 {
        0
    } else {
        since_ms
    })
}

/// The counts of all members for each minute of the last hour, oldest first.
pub(super) fn minutes(status: &ClusterStatus, now_ms: u64) -> Vec<Minute> {
    let current_minute = now_ms / MINUTE_MS;
    let merge_minute = |minute: u64| {
        let time_ms = minute * MINUTE_MS;
        Minute {
            time_ms,
            counts: activities(status)
                .filter_map(|activity| activity.minutes.get(&minute).copied())
                .sum::<Counts>(),
            complete: status
                .nodes
                .iter()
                .all(|member| counted_since(member).is_some_and(|since| since <= time_ms)),
        }
    };

    (current_minute.saturating_sub(MINUTES - 1)..=current_minute)
        .map(merge_minute)
        .collect()
}

/// A sentence for each member whose counts are not all in the overview's minutes.
pub(super) fn describe_missing_counts(status: &ClusterStatus, overview: &Overview) -> Vec<String> {
    let begin_ms = overview.minutes.first().map_or(0, |minute| minute.time_ms);

    let mut sentences = Vec::new();
    for member in &status.nodes {
        let name = overview.name_of(member.id);
        sentences.push(match counted_since(member) {
            None if member.status.is_none() => {
                format!("{name} does not answer: its counts are missing.")
            }
            None => format!("{name} runs an older version, which keeps no counts."),
            Some(since_ms) if since_ms > begin_ms => {
                format!(
                    "{name} restarted at {} UTC: its earlier counts are lost.",
                    format_time_of_day(since_ms)
                )
            }
            Some(_) => continue,
        });
    }

    sentences
}

/// Each election at the time when the first member learned of it.
pub(super) fn elections(status: &ClusterStatus) -> Vec<Elected> {
    let mut elections: Vec<Elected> = activities(status)
        .flat_map(|activity| activity.elections.clone())
        .collect();

    elections.sort_by_key(|elected| (Reverse(elected.term), elected.time_ms));
    elections.dedup_by_key(|elected| elected.term);
    elections.truncate(ELECTIONS_MAX);
    elections
}

/// The most recent refusals. Slashable ones have their own quota, so that the failures during an
/// outage do not push them out.
pub(super) fn refusals(status: &ClusterStatus) -> Vec<Refusal> {
    let mut refusals: Vec<Refusal> = activities(status)
        .flat_map(|activity| activity.refusals.clone())
        .collect();
    refusals.sort_by_key(|refusal| Reverse(refusal.time_ms));

    let mut slashable_count = 0;
    let mut other_count = 0;
    refusals.retain(|refusal| {
        let count = if refusal.slashable {
            &mut slashable_count
        } else {
            &mut other_count
        };
        *count += 1;
        *count <= REFUSALS_MAX
    });
    refusals
}
