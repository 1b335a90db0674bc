//! What the operator has to know about the ceiling, the gap rule, the floors and the holds.

use crate::consensus::Consensus;
use crate::local::LocalNode;
use crate::proposals::authorization::NO_RECENT_ENTRY;
use consigner_base::time::now_ms;
use consigner_status::{FloorStatus, HoldsStatus, TimeStatus};

pub(super) fn time_status(local: &LocalNode, consensus: &Consensus) -> TimeStatus {
    consensus.read(|state| {
        let now_ms = now_ms();
        let rules = state.timeline().rules();
        // While the cluster waits for its operator, no floor is the reason for its silence.
        let in_force = (local.time.clock.or(rules.map(|rules| rules.clock)))
            .filter(|_| !state.awaiting_floor())
            .and_then(|clock| Some((state.floor_in_force(clock, now_ms)?, clock)));
        let floor = in_force.map(|(floor, clock)| {
            FloorStatus::of(floor.floor, floor.end, floor.waiting_keys, clock, now_ms)
        });
        let needs_operator = in_force.is_some_and(|(floor, _)| floor.end.needs_operator());

        TimeStatus {
            is_enabled: local.time.is_enabled,
            has_genesis_time: local.time.clock.is_some(),
            is_in_force: rules.is_some(),
            pauses: local.time.rules(state).is_some_and(|rules| rules.pauses),
            floor_alert: floor
                .as_ref()
                .filter(|_| needs_operator)
                .map(ToString::to_string),
            floor,
            awaits_resume: state.awaiting_floor(),
            last_floor: state.timeline().floor().map(|floor| floor.marks),
            now_ms: Some(now_ms),
        }
    })
}

pub(super) fn holds_status(local: &LocalNode, consensus: &Consensus) -> HoldsStatus {
    consensus.read(|state| {
        let logged_clock = state.timeline().rules().map(|rules| rules.clock);
        HoldsStatus::of(state, logged_clock.or(local.time.clock), now_ms())
    })
}

/// The reason not to sign while the newest log entry is so old that the next one may reveal a
/// gap, which would set a floor or pause the cluster.
pub fn possible_gap_reason(local: &LocalNode, consensus: &Consensus) -> Option<&'static str> {
    let is_gap = consensus.read(|state| {
        local.time.needs_agreed_time(state) && state.timeline().is_gap(now_ms(), None)
    });
    is_gap.then_some(NO_RECENT_ENTRY)
}
