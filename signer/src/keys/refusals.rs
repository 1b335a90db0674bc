//! The keys for which this host's holder has a share, but refuses the votes that it is asked for.

use consigner_base::time::now_ms;
use consigner_rules::clock::SlotClock;
use consigner_rules::{PublicKey, Violation};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Two votes of a validator are less than two epochs apart, unless it has stopped.
const LIFETIME: Duration = Duration::from_secs(15 * 60);

/// The last epoch of an import's floor begins within this time, unless a clock was wrong.
const FLOOR_AHEAD_MAX_MS: u64 = 60_000;

#[derive(Default)]
pub(crate) struct Refusals(Mutex<HashMap<PublicKey, Instant>>);

impl Refusals {
    /// Counts a refusal if the next vote will get it too. The floor of an import passes by itself.
    pub(crate) fn record(&self, key: PublicKey, violation: Violation, clock: Option<SlotClock>) {
        let lasts = match violation {
            Violation::SourceBelowFloor { .. }
            | Violation::SourceBelow { .. }
            | Violation::AboveCeiling(_) => true,
            Violation::BelowFloor(floor) => clock.is_some_and(|clock| {
                floor.marks.target > clock.epoch_at(now_ms() + FLOOR_AHEAD_MAX_MS)
            }),
            Violation::BlockBelow { .. }
            | Violation::DoubleBlock { .. }
            | Violation::SourceAfterTarget { .. }
            | Violation::DoubleVote { .. }
            | Violation::TargetBelow { .. }
            | Violation::HighWatermarkSlot { .. }
            | Violation::HighWatermarkEpoch { .. }
            | Violation::Held(_) => false,
        };
        if lasts {
            self.0.lock().insert(key, Instant::now());
        }
    }

    pub(crate) fn forget(&self, keys: &[PublicKey]) {
        let mut refused = self.0.lock();
        for key in keys {
            refused.remove(key);
        }
    }

    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }

    pub(crate) fn count(&self) -> u64 {
        let mut refused = self.0.lock();
        refused.retain(|_, time| time.elapsed() < LIFETIME);
        refused.len() as u64
    }
}
