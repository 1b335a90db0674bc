//! Which floor is in force, for the status. No verdict depends on it.

use super::State;
use crate::network::SlotClock;
use crate::slashing::ActiveFloor;
use crate::timeline::outlook::{BlockedVote, FloorEnd, floor_end};

/// The highest floor of any key that the cluster holds, while it refuses duties.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FloorInForce {
    pub floor: ActiveFloor,
    pub end: FloorEnd,
    /// How many keys have a floor at the current epoch or a later one.
    pub waiting_keys: u64,
}

impl State {
    /// Which floor is in force, why, and what ends it. Reads every validator, unless all floors
    /// have passed.
    #[must_use]
    pub fn floor_in_force(&self, clock: SlotClock, now_ms: u64) -> Option<FloorInForce> {
        let current_epoch = clock.epoch_at(now_ms);
        let cluster_target = self.timeline.floor().map_or(0, |floor| floor.marks.target);
        let have_passed = current_epoch > cluster_target.max(self.key_floor_target_max);
        if have_passed && self.timeline.blocked_vote().is_none() {
            return None;
        }

        let floors = self
            .validators
            .values()
            .filter(|validator| validator.key.is_some())
            .filter_map(|validator| self.floor_of(validator));

        let mut highest = None;
        let mut waiting_keys = 0;
        for floor in floors {
            highest = Some(floor.max(highest));
            waiting_keys += u64::from(floor.marks.target >= current_epoch);
        }

        let floor = highest?;
        let blocked = self.timeline.blocked_vote().map(|vote| BlockedVote {
            source_and_target: vote,
            signed_source: self.highest_signed_source(clock, now_ms),
        });
        Some(FloorInForce {
            floor,
            end: floor_end(floor, blocked, clock, now_ms)?,
            waiting_keys,
        })
    }
}
