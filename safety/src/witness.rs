//! Proof that a silence in the log hides no record. Without it, the gap rule ([`crate::timeline`])
//! would set a floor after every long silence, and validators would miss duties.
//!
//! Every record is stored by a quorum, and any two quorums share a node. So if a quorum has been
//! running since the newest entry and has stored nothing later, nothing later was committed. And if
//! all voters have been running since then, none was rolled back, so Raft has lost nothing,
//! whatever entries failed elections have left behind.

use crate::clock::clocks_agree;
use crate::quorum::is_quorum;
use crate::timeline::GAP_MS;
use std::collections::{BTreeMap, BTreeSet};

/// The smallest shift between the wall clock and the monotonic clock that counts as a jump of the
/// wall clock. Gradual corrections cause no shift, because time services slew both clocks alike.
const STEP_MIN_MS: u64 = 1_000;

/// The longest that a process may go without reading its clocks, and still vouch for that time. It
/// is shorter than a gap.
///
/// After a longer pause, the process was frozen or comes from a memory snapshot. It cannot tell
/// which, because the monotonic clock of a restored machine may count the time in between.
pub const PAUSE_MAX_MS: u64 = 8_000;

/// What one process knows about its own past. It is kept only in memory, because on disk it would
/// be rolled back together with the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Witness {
    running_since_ms: u64,
    quiet_since_ms: u64,
    /// Wall clock minus monotonic clock. It changes when the wall clock is set.
    clock_offset_ms: u64,
    /// The latest reading of the monotonic clock.
    awake_at_ms: u64,
}

/// What a node tells its peers about time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Report {
    /// The node's wall clock.
    pub clock_ms: u64,
    /// The time since which the node has run without a pause or a jump of its clocks.
    pub running_since_ms: u64,
    /// The time since which the node has run without a pause or a jump, and has stored no entry with a later time.
    pub quiet_since_ms: u64,
}

impl Report {
    /// For how long the node has stored no entry, both by its own clock and by one that shows
    /// `now_ms`.
    pub fn quiet_for_ms(self, now_ms: u64) -> u64 {
        self.clock_ms
            .min(now_ms)
            .saturating_sub(self.quiet_since_ms)
    }
}

impl Witness {
    /// A process that starts now.
    pub const fn new(wall_ms: u64, monotonic_ms: u64) -> Self {
        Self {
            running_since_ms: wall_ms,
            quiet_since_ms: wall_ms,
            clock_offset_ms: wall_ms.saturating_sub(monotonic_ms),
            awake_at_ms: monotonic_ms,
        }
    }

    /// Records that this node has stored an entry with this time. Must be called before the entry
    /// is acknowledged. The entry counts even if a leader truncates it later.
    pub fn stored(&mut self, entry_ms: u64) {
        self.quiet_since_ms = self.quiet_since_ms.max(entry_ms);
    }

    /// Starts over if a peer's clock is ahead of this node's and no peer's agrees with it. This
    /// machine may have been reverted with its memory, and a time service may slew its clock back
    /// into step without a jump. A clock that seems to be behind shows nothing: the message may be
    /// old.
    ///
    /// Each reading is a peer's time, and this node's time when it arrived.
    pub fn compare_clocks(&mut self, wall_ms: u64, readings: &[(u64, u64)]) {
        let agrees = |(peer_ms, own_ms): &(u64, u64)| clocks_agree(*peer_ms, *own_ms);
        if !readings.iter().any(agrees) && readings.iter().any(|(peer, own)| peer > own) {
            self.running_since_ms = wall_ms;
            self.quiet_since_ms = self.quiet_since_ms.max(wall_ms);
        }
    }

    /// Reports the current state. Starts over, as a new process would, if the clocks have jumped,
    /// if the last call was more than [`PAUSE_MAX_MS`] ago, or if it has stored an entry from a
    /// clock that was far ahead.
    pub const fn report(&mut self, wall_ms: u64, monotonic_ms: u64) -> Report {
        let fresh = Self::new(wall_ms, monotonic_ms);
        let has_paused = monotonic_ms.abs_diff(self.awake_at_ms) > PAUSE_MAX_MS;
        let has_jumped = fresh.clock_offset_ms.abs_diff(self.clock_offset_ms) >= STEP_MIN_MS;
        let is_in_future = self.quiet_since_ms.saturating_sub(wall_ms) > GAP_MS;
        if has_paused || has_jumped || is_in_future {
            *self = fresh;
        }

        self.awake_at_ms = monotonic_ms;
        Report {
            clock_ms: wall_ms,
            running_since_ms: self.running_since_ms,
            quiet_since_ms: self.quiet_since_ms,
        }
    }
}

/// The earliest time since which a whole quorum has been quiet, or all voters have been running.
///
/// A report counts only if its clock agrees with `now_ms`, which also rules out an old report.
/// Without a quorum of those the result is `None`, and the leader must not propose: its own clock
/// may be the wrong one.
pub fn quiet_since(
    voters: &[BTreeSet<u64>],
    reports: &BTreeMap<u64, Report>,
    now_ms: u64,
) -> Option<u64> {
    let current_report = |node: &u64| {
        reports
            .get(node)
            .filter(|report| clocks_agree(report.clock_ms, now_ms))
    };

    let by_quiet_since: BTreeSet<(u64, u64)> = reports
        .keys()
        .filter_map(|node| Some((current_report(node)?.quiet_since_ms, *node)))
        .collect();
    let running_since_times = voters
        .iter()
        .flatten()
        .map(|node| current_report(node).map_or(u64::MAX, |report| report.running_since_ms));
    let all_running_since_ms = running_since_times.max()?;

    let mut quiet_nodes = BTreeSet::new();
    for (since_ms, node) in by_quiet_since {
        quiet_nodes.insert(node);
        if is_quorum(voters, &quiet_nodes) {
            return Some(since_ms.min(all_running_since_ms));
        }
    }

    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_or_a_jump_of_the_clocks_ends_the_quiet() {
        let mut witness = Witness::new(100_000, 7_000);
        assert_eq!(witness.report(105_999, 12_000).quiet_since_ms, 100_000);

        witness.stored(104_000);
        witness.stored(103_000);
        assert_eq!(witness.report(105_000, 12_000).quiet_since_ms, 104_000);
        assert_eq!(witness.report(106_000, 12_000).quiet_since_ms, 106_000);
        assert_eq!(witness.report(110_000, 16_000).quiet_since_ms, 106_000);
    }

    #[test]
    fn a_process_is_no_witness_for_time_that_both_its_clocks_have_skipped() {
        let mut witness = Witness::new(100_000, 0);
        let mut report_after = |elapsed_ms| witness.report(100_000 + elapsed_ms, elapsed_ms);

        assert_eq!(report_after(8_000).running_since_ms, 100_000);
        assert_eq!(report_after(16_000).running_since_ms, 100_000);
        assert_eq!(
            report_after(24_001),
            Report {
                clock_ms: 124_001,
                running_since_ms: 124_001,
                quiet_since_ms: 124_001
            }
        );
    }

    #[test]
    fn an_entry_from_a_fast_clock_does_not_put_off_the_quiet() {
        for (entry_ms, since_ms) in [(113_000, 113_000), (113_001, 101_000)] {
            let mut witness = Witness::new(100_000, 0);
            witness.stored(entry_ms);
            assert_eq!(witness.report(101_000, 1_000).quiet_since_ms, since_ms);
        }
    }

    #[test]
    fn a_clock_that_is_behind_all_others_is_no_witness() {
        for (peers_ms, since_ms) in [
            (&[109_001][..], 105_000),
            (&[109_001, 90_000], 105_000),
            (&[109_000], 100_000),
            (&[109_001, 105_000], 100_000),
            (&[90_000], 100_000),
        ] {
            let mut witness = Witness::new(100_000, 0);
            let readings: Vec<_> = peers_ms.iter().map(|peer_ms| (*peer_ms, 105_000)).collect();

            witness.compare_clocks(105_000, &readings);

            let report = witness.report(107_000, 7_000);
            assert_eq!(
                (report.running_since_ms, report.quiet_since_ms),
                (since_ms, since_ms),
                "{peers_ms:?}"
            );
            assert_eq!(report.quiet_for_ms(108_000), 107_000 - since_ms);
            assert_eq!(report.quiet_for_ms(106_000), 106_000 - since_ms);
        }
    }

    #[test]
    fn only_a_quorum_of_current_reports_counts() {
        let voters = [BTreeSet::from([1, 2, 3])];
        let reports = [
            (1, 100_000, 30),
            (2, 96_000, 10),
            (3, 100_000, 20),
            (9, 104_000, 0),
        ]
        .map(|(node, clock_ms, quiet_since_ms)| {
            (
                node,
                Report {
                    clock_ms,
                    running_since_ms: quiet_since_ms,
                    quiet_since_ms,
                },
            )
        })
        .into();

        assert_eq!(quiet_since(&voters, &reports, 100_000), Some(20));
        assert_eq!(quiet_since(&voters, &reports, 100_001), Some(30));
        assert_eq!(quiet_since(&voters, &reports, 104_001), None);
    }

    #[test]
    fn entries_that_were_never_committed_are_harmless_if_every_voter_kept_running() {
        let voters = [BTreeSet::from([1, 2, 3])];
        let report = Report {
            clock_ms: 100_000,
            running_since_ms: 10_000,
            quiet_since_ms: 50_000,
        };
        let with_third = |third| {
            quiet_since(
                &voters,
                &[(1, report), (2, report), (3, third)].into(),
                100_000,
            )
        };

        assert_eq!(with_third(report), Some(10_000));
        assert_eq!(
            with_third(Report {
                clock_ms: 60_000,
                ..report
            }),
            Some(50_000),
            "absent"
        );
        assert_eq!(
            with_third(Witness::new(100_000, 0).report(100_000, 0)),
            Some(50_000),
            "restarted"
        );
    }
}
