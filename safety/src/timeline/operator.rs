//! The floors that imports and `cluster resume` ask for, and the check of a justified epoch.
//!
//! Before an import or a resume, another signer may have had the keys. It had no ceiling, so the
//! floors that cover it last to the end of an epoch, for blocks too.

use super::{GAP_MS, LONG_GAP_MS};
use crate::clock::SlotClock;
use crate::primitives::Epoch;
use crate::slashing::Floor;

/// How many epochs after the current one signing resumes. The old cluster may have signed for the
/// current epoch, and for the next one if a validator client ran ahead.
pub const RESUME_MARGIN: u64 = 2;

/// How far a floor or history may be ahead of the clock, in epochs (a day on mainnet). Without this
/// limit, a mistyped digit could stop keys from signing for years.
pub const AHEAD_MAX: u64 = 225;

/// What is known about a key that is being imported.
#[derive(Debug, Clone, Copy, Default)]
pub struct NewKey {
    /// The epoch in which the key's history ends, if it has one.
    pub last_signed: Option<Epoch>,
    /// Whether the importer has itself just stopped the signer that wrote this history.
    pub is_signer_stopped: bool,
    /// The highest justified epoch, if the importer knows it.
    pub justified: Option<Epoch>,
}

impl NewKey {
    /// The floor with which the key is imported, or `None` if it needs none.
    ///
    /// A history alone is not enough. It shows what was signed before it was written, but the key
    /// may have signed more since.
    pub fn floor(self, clock: SlotClock, now_ms: u64) -> Option<Floor> {
        // No floor is needed if the importer has just stopped the signer that was using the key. A
        // validator votes in every epoch, so a signer whose history lacks the last epoch was not
        // using it, and the key may have signed elsewhere since.
        let current_epoch = clock.epoch_at(now_ms.saturating_sub(GAP_MS));
        let was_in_use = self
            .last_signed
            .is_some_and(|epoch| epoch.saturating_add(1) >= current_epoch);
        if self.is_signer_stopped && was_in_use {
            return None;
        }

        let floor = Floor::before(clock, first_free_epoch(clock, now_ms))?;
        Some(Floor {
            source: self.justified.unwrap_or(floor.source),
            ..floor
        })
    }
}

/// Whether a key whose history ends in this epoch may well have moved to another signer since.
pub const fn is_long_ago(clock: SlotClock, epoch: Epoch, now_ms: u64) -> bool {
    now_ms.saturating_sub(clock.epoch_start_ms(epoch.saturating_add(1))) > LONG_GAP_MS
}

/// The first epoch for which nothing can have been signed under a ceiling.
fn first_free_epoch(clock: SlotClock, now_ms: u64) -> Epoch {
    Floor::covering(clock, now_ms).map_or(0, |floor| floor.target.saturating_add(1))
}

/// The first epoch for which a restored or paused cluster may sign.
pub fn earliest_resumption(clock: SlotClock, now_ms: u64) -> Epoch {
    match first_free_epoch(clock, now_ms) {
        0 => 0,
        free => free.max(clock.epoch_at(now_ms).saturating_add(RESUME_MARGIN)),
    }
}

/// What `cluster resume` has learnt about the justified epoch, which becomes the source of the floors.
#[derive(Debug, Clone, Copy, Default)]
pub struct Justified {
    /// The epoch that the operator has named.
    pub given: Option<Epoch>,
    /// The epoch that the beacon nodes report, if the chain has stalled.
    pub stalled_at: Option<Epoch>,
    /// The epoch that the beacon nodes report, if they were asked because the cluster is paused.
    /// The holders do not go by this alone, because any member can forge a pause.
    pub in_pause: Option<Epoch>,
}

impl Justified {
    /// The source of every floor, if the operator or a stall asks for one. The highest counts, because
    /// a low source allows a surround vote.
    pub fn for_all_floors(self) -> Option<Epoch> {
        let given = self
            .given
            .map(|given| given.max(self.in_pause.unwrap_or(0)));
        given.max(self.stalled_at)
    }

    /// The source for the floors in the log. Unlike the holders, the log may also use `in_pause`,
    /// because the end of a pause sets a new floor, which needs a source.
    pub fn for_log(self, names_an_epoch: bool, has_holders: bool) -> Option<Epoch> {
        // `in_pause` is not used if the operator names the epoch to resume at: another signer may
        // sign until then, and a vote with today's source could surround its votes. Nor is it used
        // with holders: a source in the log that is below theirs would be taken for a sign of a
        // stall.
        let implied = self.in_pause.filter(|_| !names_an_epoch && !has_holders);
        self.for_all_floors().max(implied)
    }
}

/// Why an epoch is not the highest one that the chain has justified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NotJustified {
    /// The epoch lies in the future. The value is the current epoch.
    InFuture(Epoch),
    /// The cluster has signed a vote with this higher source, so a beacon node had justified that.
    BelowSigned(Epoch),
}

/// Checks a justified epoch before it becomes the source of a floor. One that is too low allows a
/// vote that surrounds a lost one.
pub fn check_justified(
    justified: Epoch,
    current_epoch: Option<Epoch>,
    signed_source: Option<Epoch>,
) -> Result<(), NotJustified> {
    if let Some(current_epoch) = current_epoch.filter(|epoch| justified > *epoch) {
        return Err(NotJustified::InFuture(current_epoch));
    }

    match signed_source {
        Some(source) if justified < source => Err(NotJustified::BelowSigned(source)),
        Some(_) | None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    const GENESIS_MS: u64 = 1_000_000;
    const EPOCH_MS: u64 = 384_000;
    const NOW_MS: u64 = GENESIS_MS + 100 * EPOCH_MS;

    fn clock() -> SlotClock {
        SlotClock::new(GENESIS_MS / 1_000, 12_000, 32).unwrap()
    }

    #[test]
    fn only_a_stopped_signer_that_was_in_use_waives_the_floor() {
        let floor = Floor {
            slot: 3_231,
            source: 99,
            target: 100,
        };

        for (last_signed, is_signer_stopped, expected) in [
            (None, false, Some(floor)),
            (Some(100), false, Some(floor)),
            (None, true, Some(floor)),
            (Some(98), true, Some(floor)),
            (Some(99), true, None),
        ] {
            let key = NewKey {
                last_signed,
                is_signer_stopped,
                justified: None,
            };
            assert_eq!(key.floor(clock(), NOW_MS + GAP_MS), expected, "{key:?}");
        }

        let on_stalled_chain = NewKey {
            justified: Some(7),
            ..NewKey::default()
        };
        assert_eq!(
            on_stalled_chain.floor(clock(), NOW_MS),
            Some(Floor { source: 7, ..floor })
        );

        let hour_after_epoch_99 = NOW_MS + LONG_GAP_MS;
        assert!(!is_long_ago(clock(), 99, hour_after_epoch_99));
        assert!(is_long_ago(clock(), 99, hour_after_epoch_99 + 1));
    }

    #[test]
    fn there_is_no_floor_while_no_leaders_clock_can_show_genesis() {
        let (before, after) = (GENESIS_MS - 8_001, GENESIS_MS - 8_000);

        assert_eq!(NewKey::default().floor(clock(), before), None);
        assert_eq!(earliest_resumption(clock(), before), 0);
        assert_eq!(Floor::before(clock(), 0), None);

        assert_eq!(
            NewKey::default().floor(clock(), after),
            Floor::before(clock(), 1)
        );
        assert_eq!(earliest_resumption(clock(), after), 2);
    }

    #[test]
    fn a_resumption_clears_the_margin_and_every_ceiling() {
        assert_eq!(earliest_resumption(clock(), NOW_MS), 102);

        let short_epochs = SlotClock::new(0, 1_000, 1).unwrap();
        assert_eq!(earliest_resumption(short_epochs, 100_000), 113);
    }

    #[test]
    fn a_pause_implies_todays_source_only_for_whole_keys_and_the_earliest_epoch() {
        let paused = Justified {
            in_pause: Some(100),
            ..Justified::default()
        };
        assert_eq!(paused.for_all_floors(), None);
        assert_eq!(paused.for_log(false, false), Some(100));
        assert_eq!(paused.for_log(true, false), None);
        assert_eq!(paused.for_log(false, true), None);
    }

    #[test]
    fn the_operators_source_is_never_below_the_chains() {
        for (given, stalled_at, in_pause, expected) in [
            (Some(7), None, None, 7),
            (Some(7), None, Some(9), 9),
            (Some(9), Some(7), Some(7), 9),
            (Some(7), Some(8), None, 8),
            (None, Some(8), Some(8), 8),
        ] {
            let justified = Justified {
                given,
                stalled_at,
                in_pause,
            };
            assert_eq!(justified.for_all_floors(), Some(expected), "{justified:?}");
            assert_eq!(
                justified.for_log(true, true),
                Some(expected),
                "{justified:?}"
            );
        }
    }

    #[test]
    fn a_justified_epoch_lies_between_the_signed_sources_and_the_clock() {
        let check = |justified| check_justified(justified, Some(100), Some(98));

        assert_eq!(check(97), Err(NotJustified::BelowSigned(98)));
        assert_eq!([check(98), check(100)], [Ok(()); 2]);
        assert_eq!(check(101), Err(NotJustified::InFuture(100)));
        assert_eq!(check_justified(0, None, None), Ok(()));
    }
}
