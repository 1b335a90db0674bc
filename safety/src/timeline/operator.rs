//! The floors that imports and `cluster resume` ask for, and the check of a justified epoch.
//!
//! These floors cover another signer, which had no ceiling. They therefore last to the end of an
//! epoch, for blocks too.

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
    /// The epoch in which its history ends, if it has one.
    pub last_signed: Option<Epoch>,
    /// Whether the importer has itself just stopped the signer that wrote this history.
    pub is_signer_stopped: bool,
    /// The highest justified epoch, if the importer knows it.
    pub justified: Option<Epoch>,
}

impl NewKey {
    /// The floor with which the key is imported. A history shows what was signed before it was
    /// written, but never what was not signed afterwards.
    pub fn floor(self, clock: SlotClock, now_ms: u64) -> Option<Floor> {
        // A validator votes in every epoch. A signer that lacks the last one was not running, so
        // the key may have signed elsewhere since.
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

/// Why an epoch is not the highest one that the chain has justified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NotJustified {
    /// It is later than this, the current epoch.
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
    fn a_justified_epoch_lies_between_the_signed_sources_and_the_clock() {
        let check = |justified| check_justified(justified, Some(100), Some(98));

        assert_eq!(check(97), Err(NotJustified::BelowSigned(98)));
        assert_eq!([check(98), check(100)], [Ok(()); 2]);
        assert_eq!(check(101), Err(NotJustified::InFuture(100)));
        assert_eq!(check_justified(0, None, None), Ok(()));
    }
}
