//! Serves members that run 0.2.0. Where nobody can vouch for such a member's disk, it announces a
//! floor. It takes part once a quorum has accepted that floor, and is ready once the floor is set.

use crate::local::LocalNode;
use crate::proposals::propose::Proposer;
use crate::types::Leadership;
use consigner_base::error::one_line;
use consigner_base::time::now_ms;
use consigner_rules::command::Floor;
use consigner_rules::{Command, Slot};
use std::time::Duration;

/// Less than the member waits for an answer. It repeats its call until the floor is set.
const RAISE_TIMEOUT: Duration = Duration::from_secs(1);

/// Accepts the floor if the gap rule is on, which sets one of its own where records may be lost.
///
/// A leader sets the announced floor only once its slot has passed. So a member that is wrong about
/// its disk costs no duty while the chain justifies.
pub async fn accept_announced_floor(
    local: &LocalNode,
    proposer: &Proposer,
    floor: Option<Floor>,
) -> bool {
    let consensus = &proposer.consensus;
    let current_slot = local.time.clock.map(|clock| clock.slot_at(now_ms()));
    let is_ripe = |floor: &Floor| {
        consensus.read(|state| {
            let in_force = state.timeline().floor().map(|current| current.marks);
            state.has_timeline() && is_to_be_set(floor, in_force, current_slot)
        })
    };

    if let Some(floor) = floor.filter(is_ripe)
        && proposer.liveness.leadership(consensus) == Leadership::This
        && let Err(error) = proposer
            .propose(vec![Command::RaiseFloor(floor)], RAISE_TIMEOUT)
            .await
    {
        tracing::debug!(error = one_line(&error), "a member's floor is not set yet");
    }

    consensus.read(|state| local.time.needs_agreed_time(state))
}

fn is_to_be_set(announced: &Floor, in_force: Option<Floor>, current_slot: Option<Slot>) -> bool {
    current_slot > Some(announced.slot) && !in_force.is_some_and(|floor| floor.reaches(announced))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_announced_floor_is_set_once_its_slot_has_passed_and_only_once() {
        let floor = |slot| Floor {
            slot,
            source: slot / 32 - 1,
            target: slot / 32,
        };
        let announced = floor(100);

        for (in_force, current_slot, expected) in [
            (None, Some(100), false),
            (None, Some(101), true),
            (None, None, false),
            (Some(floor(99)), Some(101), true),
            (Some(floor(100)), Some(101), false),
        ] {
            assert_eq!(
                is_to_be_set(&announced, in_force, current_slot),
                expected,
                "{in_force:?} at {current_slot:?}"
            );
        }
    }
}
