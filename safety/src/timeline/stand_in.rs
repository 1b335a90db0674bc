//! What the *stand-in* decides by itself: a lone node that runs in Web3Signer's place.
//!
//! A cluster waits for its operator after a long gap, or when a floor is stuck. Web3Signer's users
//! expect no such step, so the stand-in pauses only after a day, and corrects two kinds of stuck
//! floor itself.

use super::operator::earliest_resumption;
use super::{TimeRules, Timeline};
use crate::clock::SlotClock;
use crate::primitives::Epoch;
use crate::slashing::{ActiveFloor, FloorCause, History};

/// How long the stand-in may have been off before it pauses. A day is longer than a power cut at
/// home, and than the error of a clock that is set to local time.
const IDLE_MAX_MS: u64 = 86_400_000;

/// A chain that is younger than this is taken for a devnet.
const YOUNG_CHAIN_MS: u64 = 86_400_000;

/// The `rules` for an entry with this time: they pause only after a day without an entry.
///
/// Deciding for each entry, and not when the process starts, also covers a suspended machine, and
/// one that boots with the time at which it was switched off.
pub fn rules_for_entry(rules: TimeRules, timeline: &Timeline, now_ms: u64) -> TimeRules {
    let pauses = timeline
        .newest_ms()
        .is_some_and(|newest_ms| now_ms.saturating_sub(newest_ms) > IDLE_MAX_MS);
    TimeRules { pauses, ..rules }
}

/// A floor that would not end by itself, and that the stand-in may correct.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StuckFloor {
    /// A clock that was ahead has set the floor, which may be lowered to the present.
    FastClock,
    /// The floor awaits a justified epoch, which a devnet may never reach without these keys. Its
    /// source may be lowered to genesis.
    YoungChain,
}

/// The maxima over all validators.
#[derive(Default)]
struct Records {
    /// The last epoch with a signature or an import.
    last_use: Option<Epoch>,
    voted_source: Epoch,
    floor_source: Epoch,
}

impl Records {
    fn add(&mut self, clock: SlotClock, history: History, floor: Option<ActiveFloor>) {
        if let Some(vote) = history.attestation {
            self.last_use = self.last_use.max(Some(vote.max_target));
            self.voted_source = self.voted_source.max(vote.max_source);
        }
        if let Some(block) = history.block {
            self.last_use = self
                .last_use
                .max(Some(block.max_slot / clock.slots_per_epoch()));
        }
        if let Some(floor) = floor {
            self.last_use = self.last_use.max(Some(floor.marks.target));
            self.floor_source = self.floor_source.max(floor.marks.source);
        }
    }
}

/// Which kind of stuck floor the stand-in may correct now, if any. `validators` has each
/// validator's history and its own floor.
pub fn stuck_floor(
    timeline: &Timeline,
    validators: impl IntoIterator<Item = (History, Option<ActiveFloor>)>,
    now_ms: u64,
) -> Option<StuckFloor> {
    let clock = timeline.rules()?.clock;
    let newest_ms = timeline.newest_ms()?;
    if timeline.paused_since_ms().is_some() {
        return None;
    }

    let mut records = Records::default();
    for (history, floor) in validators {
        records.add(clock, history, floor);
    }

    if newest_ms > now_ms {
        let floor = timeline.floor()?;
        let is_ahead = floor.cause == FloorCause::Gap
            && floor.marks.target > earliest_resumption(clock, now_ms);

        // The floor may be lowered only if it covers nothing but the jump of the clock. If a key
        // was last used in the future, it may be the present clock that is wrong. If the last use
        // was long ago, the floor may follow a pause, and cover another signer.
        let used_ms = records
            .last_use
            .map_or(now_ms, |epoch| clock.epoch_start_ms(epoch));
        let covers_only_the_jump = used_ms <= now_ms && newest_ms - used_ms <= IDLE_MAX_MS;
        return (is_ahead && covers_only_the_jump).then_some(StuckFloor::FastClock);
    }

    let is_young = !clock.has_begun(now_ms.saturating_sub(YOUNG_CHAIN_MS));
    let refuses_genesis =
        records.floor_source > 0 || timeline.floor().is_some_and(|floor| floor.marks.source > 0);
    (is_young && refuses_genesis && records.voted_source == 0).then_some(StuckFloor::YoungChain)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;
    use crate::slashing::{AttestationMark, BlockMark, Floor};
    use crate::timeline::operator::RESUME_MARGIN;
    use crate::timeline::{Edition, TimeNote};

    fn clock() -> SlotClock {
        SlotClock::new(1_700_000_000, 12_000, 32).unwrap()
    }

    /// So many hours after genesis.
    fn at(hour: u64) -> u64 {
        clock().epoch_start_ms(0) + hour * 3_600_000
    }

    fn log(hours: &[u64]) -> Timeline {
        log_of(hours.iter().copied().map(at))
    }

    fn log_of(times_ms: impl IntoIterator<Item = u64>) -> Timeline {
        let rules = TimeRules {
            clock: clock(),
            pauses: true,
        };
        let mut timeline = Timeline::of_new_cluster();
        for now_ms in times_ms {
            let note = TimeNote {
                rules: Some(rules_for_entry(rules, &timeline, now_ms)),
                quiet_since_ms: None,
                term: 1,
            };
            timeline.advance((now_ms, Edition::Current), Some(note), |_| None);
        }
        timeline
    }

    fn voted(hour: u64, source: Epoch) -> (History, Option<ActiveFloor>) {
        let attestation = Some(AttestationMark {
            max_source: source,
            max_target: clock().epoch_at(at(hour)),
            newest: None,
        });
        (
            History {
                attestation,
                block: None,
            },
            None,
        )
    }

    fn proposed(hour: u64) -> (History, Option<ActiveFloor>) {
        let block = Some(BlockMark {
            max_slot: 32 * clock().epoch_at(at(hour)),
            signed_root: None,
        });
        (
            History {
                attestation: None,
                block,
            },
            None,
        )
    }

    fn imported(hour: u64) -> (History, Option<ActiveFloor>) {
        let floor = ActiveFloor {
            marks: Floor::covering(clock(), at(hour)).unwrap(),
            cause: FloorCause::NewKey,
            set_at_ms: at(hour),
        };
        (History::default(), Some(floor))
    }

    #[test]
    fn a_gap_of_over_a_day_pauses_whatever_starts_and_clocks_surround_it() {
        for (hours, is_paused) in [
            (&[100, 124, 148][..], false),
            (&[100, 0, 102], false),
            (&[100, 125], true),
            (&[100, 125, 125, 126], true),
            (&[100, 100, 125], true),
            (&[100, 0, 125], true),
            (&[100, 125, 100], true),
        ] {
            assert_eq!(
                log(hours).paused_since_ms().is_some(),
                is_paused,
                "{hours:?}"
            );
        }
    }

    #[test]
    fn a_floor_from_the_future_comes_down_only_if_it_covers_nothing_but_the_jump() {
        for (hours, key, is_corrected) in [
            ([100, 108, 101], None, true),
            ([108, 108, 101], None, true),
            ([100, 108, 101], Some(voted(100, 9)), true),
            ([100, 108, 101], Some(proposed(100)), true),
            ([100, 108, 101], Some(imported(100)), true),
            ([100, 108, 101], Some(voted(108, 9)), false),
            ([100, 108, 101], Some(proposed(108)), false),
            ([100, 108, 101], Some(imported(108)), false),
            ([100, 108, 101], Some(voted(80, 9)), false),
            ([70, 108, 101], None, false),
            ([100, 101, 101], None, false),
        ] {
            let stuck = stuck_floor(&log(&hours), key, at(101));
            assert_eq!(
                stuck,
                is_corrected.then_some(StuckFloor::FastClock),
                "{hours:?} {key:?}"
            );
        }
    }

    #[test]
    fn a_floor_that_ends_with_the_earliest_resumption_is_left_to_pass() {
        let timeline = log(&[100, 108]);
        let now_ms = clock().epoch_start_ms(timeline.floor().unwrap().marks.target - RESUME_MARGIN);
        assert_eq!(stuck_floor(&timeline, None, now_ms), None);
        assert_eq!(
            stuck_floor(&timeline, None, now_ms - 1),
            Some(StuckFloor::FastClock)
        );
    }

    #[test]
    fn a_floor_whose_source_is_genesis_is_not_stuck() {
        let now_ms = at(0) + 60_000;
        let timeline = log_of([at(0), now_ms]);
        assert_eq!(timeline.floor().unwrap().marks.source, 0);
        assert_eq!(stuck_floor(&timeline, None, now_ms), None);
    }

    #[test]
    fn genesis_stays_a_source_only_on_a_young_chain_that_was_never_seen_to_justify() {
        for (hours, keys, is_corrected) in [
            ([1, 1], vec![imported(1)], true),
            ([1, 2], vec![voted(1, 0)], true),
            ([1, 1], vec![voted(1, 0)], false),
            ([1, 1], vec![imported(1), voted(1, 1)], false),
            ([24, 24], vec![imported(24)], false),
            ([100, 1], vec![imported(100)], false),
        ] {
            let stuck = stuck_floor(&log(&hours), keys, at(hours[1]));
            assert_eq!(
                stuck,
                is_corrected.then_some(StuckFloor::YoungChain),
                "{hours:?}"
            );
        }
    }
}
