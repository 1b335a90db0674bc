//! When a cluster whose log runs on has been unable to sign for so long that its keys are held.
//!
//! That happens if no node can open the keys, or too few holders have shares. The operator may then move the
//! keys, as after any other outage.

use crate::clock::SlotClock;
use crate::primitives::Epoch;
use serde::{Deserialize, Serialize};

/// For networks with short epochs: a restart of all nodes takes less.
const OUTAGE_MIN_MS: u64 = 12_000;

/// A time in which no key can sign. It is kept in the log, so that it outlasts a change of leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    pub since_ms: u64,
    /// The last epoch in which it has held the keys.
    pub held_in: Option<Epoch>,
}

impl Outage {
    pub const fn beginning(now_ms: u64) -> Self {
        Self {
            since_ms: now_ms,
            held_in: None,
        }
    }

    /// Records that it still lasts, and returns whether to hold the keys now. That is due anew in every
    /// epoch, because a key that cannot sign could not show itself at the end of its hold.
    pub fn extend(&mut self, clock: SlotClock, now_ms: u64) -> bool {
        if now_ms.saturating_sub(self.since_ms) <= clock.epoch_duration_ms().max(OUTAGE_MIN_MS) {
            return false;
        }
        let epoch = clock.epoch_at(now_ms);
        self.held_in.replace(epoch) != Some(epoch)
    }
}
