//! How long a job must wait for the floors of new holders, so that it costs no duty.
//!
//! A new holder has a share at once, but signs no vote or block until its floor has passed. Until then it cannot
//! take the place of a holder that stops, or help to reach a higher threshold.

use super::census::best_dealing;
use super::command::Report;
use super::threshold;

/// The longest wait. On mainnet, the floor of an import passes within this time. One holder may claim any floor.
pub const WAIT_MAX_MS: u64 = 480_000;

/// The time until the key can sign without the holders at these positions, and without any that is not listed.
pub fn before_stop(reports: &[Option<Report>], stopping: &[usize]) -> u64 {
    wait_ms(reports, stopping, None)
}

/// The time until the key can sign through a repair among the listed holders, whose threshold may be higher.
pub fn before_repair(reports: &[Option<Report>]) -> u64 {
    wait_ms(reports, &[], Some(threshold(reports.len())))
}

/// Zero if waiting cannot save a duty: too few holders remain in any case, or the key does not sign now.
fn wait_ms(reports: &[Option<Report>], stopping: &[usize], new_threshold: Option<usize>) -> u64 {
    let Some((positions, needed)) = best_dealing(reports) else {
        return 0;
    };
    let signers = || {
        let signers = positions.iter();
        signers.filter_map(|position| Some((position, reports[*position].as_ref()?)))
    };

    // A holder that is about to leave is no longer listed, and may still sign.
    let dealt_among = signers().find_map(|(_, report)| report.record.share);
    let dealt_among = dealt_among.map_or(0, |share| usize::from(share.holders));
    let below_floor = signers().filter(|(_, report)| floor_left_ms(report) > 0);
    if dealt_among < needed + below_floor.count() {
        return 0;
    }

    let staying = signers().filter(|(position, _)| !stopping.contains(position));
    let mut waits: Vec<_> = staying.map(|(_, report)| floor_left_ms(report)).collect();
    waits.sort_unstable();
    let last_needed = new_threshold.unwrap_or(needed).checked_sub(1);
    let wait_ms = last_needed.and_then(|index| waits.get(index));
    wait_ms.map_or(0, |wait_ms| WAIT_MAX_MS.min(*wait_ms))
}

/// How long the holder's floor still refuses a current vote or block, by its own clock.
fn floor_left_ms(Report { holder, record, .. }: &Report) -> u64 {
    let (Some(floor), Some(clock)) = (record.floor, holder.clock) else {
        return 0;
    };
    let first_vote_ms = clock.epoch_start_ms(floor.marks.target.saturating_add(1));
    let first_block_ms = clock.slot_start_ms(floor.marks.slot.saturating_add(1));
    first_vote_ms
        .max(first_block_ms)
        .saturating_sub(holder.now_ms)
}
