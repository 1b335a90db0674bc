//! Decides whether a leader may write an entry with its clock's time.
//!
//! The ceiling and the gap rule ([`crate::timeline`]) rely on the times of entries, so one wrong
//! clock must not set them. A quorum has to confirm the leader's time, and the first entry after a
//! gap needs further care, because it may start a branch ([`crate::lineage`]).

use crate::clock::{SlotClock, clocks_agree};
use crate::slashing::Floor;
use crate::timeline::{GAP_MS, TimeNote, TimeRules, Timeline};
use crate::witness::{Report, quiet_since};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long the first entry after a gap waits for absent voters. Links recover one by one, and a
/// voter that ran throughout can prove that nothing was lost, which saves validators the rest of an
/// epoch.
pub const VOTERS_WAIT: Duration = Duration::from_secs(2);

/// Whether a node may compute floors from its `own` slot clock, which comes from its configured
/// genesis time.
///
/// It may if the timeline has the same clock or none. It may also if the timeline's clock is the `outvoted`
/// one, which means that most voters were seen to have `own` instead. Without this check, a node that missed a
/// correction of the genesis time could undo it.
pub fn may_use_slot_clock(
    own: SlotClock,
    timeline: &Timeline,
    outvoted: Option<SlotClock>,
) -> bool {
    timeline
        .rules()
        .is_none_or(|rules| rules.clock == own || Some(rules.clock) == outvoted)
}

/// What a leader knows when it wants to write an entry.
#[derive(Debug, Clone, Copy)]
pub struct LeaderView<'a> {
    /// The leader's wall clock, which becomes the entry's time.
    pub now_ms: u64,
    /// The term of the leader's vote.
    pub term: u64,
    /// The time rules that the leader's settings ask for.
    pub rules: Option<TimeRules>,
    /// The timeline of the entries that the leader has applied.
    pub timeline: &'a Timeline,
    /// Whether the applied state has any validator.
    pub has_validators: bool,
    /// A slot clock that the leader may replace, because most voters were seen to share the leader's own
    /// instead; see [`may_use_slot_clock`].
    pub outvoted_clock: Option<SlotClock>,
    /// The sets of voters: one, or two while the membership changes.
    pub voters: &'a [BTreeSet<u64>],
    /// The latest report of each node, including the leader.
    pub reports: &'a BTreeMap<u64, Report>,
}

/// What an entry must start with, in this order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Preamble {
    pub note: Option<TimeNote>,
    /// The floor of an entry that turns the gap rule on, or corrects its slot clock. Before such an
    /// entry, the log may have lost records without showing a gap, or its floors were for the wrong
    /// slots. The floor is written as a command of its own, so that rules version 5 applies it too.
    pub floor: Option<Floor>,
}

/// Why no entry may be written yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delay {
    /// No quorum confirms the leader's time, or its slot clock.
    UnconfirmedClock,
    /// The entry would follow a gap, and absent voters may still arrive.
    AbsentVoters,
    /// The entry would start a branch, so the leader must first be elected in a branch term.
    LowTerm,
}

/// Decides, for each entry that a leader wants to write, whether it may and what must precede it.
#[derive(Debug, Default)]
pub struct Proposer {
    /// The start of the gap for which the leader waits for absent voters, and when that wait began.
    waiting: Option<(Option<u64>, Duration)>,
}

impl Proposer {
    /// Decides on the next entry. `now` is a reading of the monotonic clock.
    pub fn step(&mut self, now: Duration, view: LeaderView<'_>) -> Result<Preamble, Delay> {
        let LeaderView {
            now_ms,
            term,
            rules,
            timeline,
            has_validators,
            outvoted_clock,
            voters,
            reports,
        } = view;
        let Some(TimeRules { clock, .. }) = rules else {
            // A note is needed only to turn off rules that are still in force.
            let note = timeline.rules().map(|_| TimeNote {
                rules,
                quiet_since_ms: None,
                term,
            });
            return Ok(Preamble { note, floor: None });
        };

        if !may_use_slot_clock(clock, timeline, outvoted_clock) {
            return Err(Delay::UnconfirmedClock);
        }

        let quiet_since_ms = quiet_since(voters, reports, now_ms);
        if quiet_since_ms.is_none() {
            // No quorum confirms the leader's time. If the gap rule is not on yet, as after an
            // upgrade, the cluster continues without it instead of stopping, and `doctor` reports
            // that.
            return if timeline.rules().is_none() {
                Ok(Preamble::default())
            } else {
                Err(Delay::UnconfirmedClock)
            };
        }

        let is_present = |voter| {
            reports
                .get(voter)
                .is_some_and(|report| clocks_agree(report.clock_ms, now_ms))
        };
        if timeline.is_gap(now_ms, quiet_since_ms) && !voters.iter().flatten().all(is_present) {
            // A wait that began for an earlier gap does not count for this one.
            self.waiting
                .take_if(|(gap_start_ms, _)| *gap_start_ms != timeline.newest_ms());
            let (_, waiting_since) = *self.waiting.get_or_insert((timeline.newest_ms(), now));

            if now.saturating_sub(waiting_since) < VOTERS_WAIT {
                return Err(Delay::AbsentVoters);
            }

            let min_term = timeline
                .lineage()
                .branch_term(now_ms.saturating_sub(GAP_MS));
            if term < min_term {
                return Err(Delay::LowTerm);
            }
        }

        let needs_note = rules != timeline.rules()
            || timeline.is_gap(now_ms, None)
            || term > timeline.lineage().branch_term(now_ms);
        let is_new_clock = timeline.rules().is_none_or(|rules| rules.clock != clock);
        let needs_floor = is_new_clock && has_validators;
        Ok(Preamble {
            note: needs_note.then_some(TimeNote {
                rules,
                quiet_since_ms,
                term,
            }),
            floor: Floor::covering(clock, now_ms).filter(|_| needs_floor),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::timeline::Edition;

    #[test]
    fn an_entry_needs_a_confirmed_clock_and_after_a_gap_all_voters_or_a_branch_term() {
        let rules = SlotClock::new(0, 12_000, 32).map(|clock| TimeRules {
            clock,
            pauses: false,
        });

        let log_with = |rules, newest_ms| {
            let mut timeline = Timeline::default();
            timeline.advance(
                (newest_ms, Edition::Current),
                Some(TimeNote {
                    rules,
                    quiet_since_ms: None,
                    term: 2,
                }),
                |_| None,
            );
            timeline
        };

        let [recent, old, older] =
            [99_000, 50_000, 40_000].map(|newest_ms| log_with(rules, newest_ms));
        let late_genesis = SlotClock::new(60, 12_000, 32).map(|clock| TimeRules {
            clock,
            pauses: false,
        });
        let corrected = log_with(late_genesis, 99_000);
        let upgraded = Timeline::default();

        let report = Report {
            clock_ms: 100_000,
            running_since_ms: 90_000,
            quiet_since_ms: 90_000,
        };
        let with_note = |term| {
            Ok(Some(TimeNote {
                rules,
                quiet_since_ms: Some(90_000),
                term,
            }))
        };

        let mut proposer = Proposer::default();
        for (second, timeline, present, term, expected) in [
            (0, &upgraded, 1, 1, Ok(None)),
            (1, &upgraded, 2, 1, with_note(1)),
            (1, &corrected, 2, 1, with_note(1)),
            (2, &corrected, 3, 1, Err(Delay::UnconfirmedClock)),
            (2, &recent, 1, 1, Err(Delay::UnconfirmedClock)),
            (3, &recent, 2, 100, Ok(None)),
            (3, &recent, 2, 101, with_note(101)),
            (4, &old, 3, 1, with_note(1)),
            (5, &old, 2, 88, Err(Delay::AbsentVoters)),
            (7, &old, 2, 87, Err(Delay::LowTerm)),
            (8, &old, 2, 88, with_note(88)),
            (9, &older, 2, 88, Err(Delay::AbsentVoters)),
        ] {
            let reports = &(1..=present).map(|node| (node, report)).collect();
            for has_validators in [false, true] {
                let view = LeaderView {
                    now_ms: 100_000,
                    term,
                    rules,
                    timeline,
                    has_validators,
                    outvoted_clock: if second == 1 { late_genesis } else { rules }
                        .map(|rules| rules.clock),
                    voters: &[[1, 2, 3].into()],
                    reports,
                };
                let is_new_clock = second == 1;
                let floor = (is_new_clock && has_validators).then_some(Floor {
                    slot: 10,
                    source: 0,
                    target: 0,
                });

                assert_eq!(
                    proposer.step(Duration::from_secs(second), view),
                    expected.map(|note| Preamble { note, floor }),
                    "second {second}"
                );
            }
        }
    }
}
