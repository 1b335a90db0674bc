//! When a cluster whose log runs on has been unable to sign for so long that its keys are held.
//!
//! That happens if no node can open the keys, or too few holders have shares. The operator may then move the
//! keys, as after any other outage.

use crate::clock::SlotClock;
use crate::primitives::Epoch;

/// For networks with short epochs: a restart of all nodes takes less.
const OUTAGE_MIN_MS: u64 = 12_000;

/// What a leader has seen of its cluster's ability to sign.
#[derive(Debug, Clone, Copy, Default)]
pub struct Outage {
    since_ms: Option<u64>,
    held_in: Option<Epoch>,
}

impl Outage {
    /// Records that no key can sign, and returns whether to hold the keys now. That is due anew in every
    /// epoch, because a key that cannot sign could not show itself at the end of its hold.
    pub fn lasts(&mut self, clock: SlotClock, now_ms: u64) -> bool {
        let length_ms = now_ms.saturating_sub(*self.since_ms.get_or_insert(now_ms));
        length_ms > clock.epoch_duration_ms().max(OUTAGE_MIN_MS)
            && self.held_in != Some(clock.epoch_at(now_ms))
    }

    pub const fn record_hold(&mut self, epoch: Epoch) {
        self.held_in = Some(epoch);
    }
}
