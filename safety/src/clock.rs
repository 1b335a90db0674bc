//! Conversions between wall-clock time, slots and epochs, and how far clocks may differ.
//!
//! The signer does not follow the chain. It derives the current slot from its clock and the genesis
//! time, and bounds by that slot what may be signed.

use crate::primitives::{Epoch, Slot};
use serde::{Deserialize, Serialize};
use std::num::NonZeroU64;
use std::time::Duration;

/// How far the clocks of two nodes may differ. Nodes whose clocks differ by more refuse to work
/// together, and all other margins for clocks derive from this one.
pub const CLOCKS_APART_MAX_MS: u64 = 4_000;

/// Whether two readings could come from correct clocks at one moment.
pub const fn clocks_agree(one_ms: u64, other_ms: u64) -> bool {
    one_ms.abs_diff(other_ms) <= CLOCKS_APART_MAX_MS
}

/// Whether a time in seconds lies further ahead than clocks may differ.
pub const fn is_dated_ahead(seconds: u64, now_ms: u64) -> bool {
    seconds > now_ms.saturating_add(CLOCKS_APART_MAX_MS) / 1000
}

/// A reading of both clocks of a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Moment {
    /// The monotonic clock.
    pub since_boot: Duration,
    /// The wall clock, as the time since the Unix epoch.
    pub wall: Duration,
}

impl Moment {
    /// The time since an earlier reading, by whichever clock has advanced more. When a machine is
    /// restored from a memory snapshot, its monotonic clock resumes where it stopped, and only the
    /// wall clock shows how much time has passed.
    pub fn since(self, earlier: Self) -> Duration {
        self.since_boot
            .saturating_sub(earlier.since_boot)
            .max(self.wall.saturating_sub(earlier.wall))
    }
}

/// The clock of a chain whose slots all have the same length. Times are milliseconds since the Unix
/// epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SlotClock {
    genesis_ms: u64,
    slot_duration_ms: NonZeroU64,
    slots_per_epoch: NonZeroU64,
}

impl SlotClock {
    /// Returns `None` if slots or epochs have no length.
    pub fn new(genesis_seconds: u64, slot_duration_ms: u64, slots_per_epoch: u64) -> Option<Self> {
        Some(Self {
            genesis_ms: genesis_seconds.saturating_mul(1000),
            slot_duration_ms: NonZeroU64::new(slot_duration_ms)?,
            slots_per_epoch: NonZeroU64::new(slots_per_epoch)?,
        })
    }

    /// How far ahead of a node's clock a duty may be: one slot, but at least the tolerated clock
    /// skew.
    pub fn margin_ms(self) -> u64 {
        self.slot_duration_ms.get().max(CLOCKS_APART_MAX_MS)
    }

    /// The length of a slot; never 0.
    pub const fn slot_duration_ms(self) -> u64 {
        self.slot_duration_ms.get()
    }

    /// The number of slots in an epoch; never 0.
    pub const fn slots_per_epoch(self) -> u64 {
        self.slots_per_epoch.get()
    }

    /// The length of an epoch. Saturates at `u64::MAX`.
    pub const fn epoch_duration_ms(self) -> u64 {
        self.slot_duration_ms()
            .saturating_mul(self.slots_per_epoch())
    }

    /// Whether the chain has reached its genesis at this time.
    pub const fn has_begun(self, unix_ms: u64) -> bool {
        unix_ms >= self.genesis_ms
    }

    /// The slot at this time. Any time before genesis is in slot 0.
    pub const fn slot_at(self, unix_ms: u64) -> Slot {
        unix_ms.saturating_sub(self.genesis_ms) / self.slot_duration_ms.get()
    }

    /// The epoch at this time. Any time before genesis is in epoch 0.
    pub const fn epoch_at(self, unix_ms: u64) -> Epoch {
        self.slot_at(unix_ms) / self.slots_per_epoch.get()
    }

    /// When this slot begins. Saturates at `u64::MAX`.
    pub const fn slot_start_ms(self, slot: Slot) -> u64 {
        self.genesis_ms
            .saturating_add(slot.saturating_mul(self.slot_duration_ms.get()))
    }

    /// When this epoch begins. Saturates at `u64::MAX`.
    pub const fn epoch_start_ms(self, epoch: Epoch) -> u64 {
        self.slot_start_ms(epoch.saturating_mul(self.slots_per_epoch.get()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epochs_start_after_genesis_and_must_have_a_length() {
        assert_eq!(
            SlotClock::new(7, 12_000, 32).map(|clock| clock.epoch_start_ms(2)),
            Some(775_000)
        );
        assert_eq!(
            SlotClock::new(7, 12_000, 32)
                .map(|clock| (clock.slot_duration_ms(), clock.slots_per_epoch())),
            Some((12_000, 32))
        );
        assert_eq!(
            [SlotClock::new(7, 0, 32), SlotClock::new(7, 12_000, 0)],
            [None, None]
        );
    }
}
