//! What the operator has to know about the ceiling, the gap rule and the floors.

use crate::consensus::Consensus;
use crate::local::LocalNode;
use crate::status::description::TimeStatus;
use consigner_base::time::now_ms;
use consigner_rules::State;

/// The minimum time for which an attestation blocked by a floor is reported, so that monitoring
/// sees it even on networks with short epochs.
const ALERT_MIN_MS: u64 = 120_000;

pub(super) fn time_status(local: &LocalNode, consensus: &Consensus) -> TimeStatus {
    consensus.read(|state| TimeStatus {
        is_enabled: local.time.is_enabled,
        has_genesis_time: local.time.clock.is_some(),
        is_in_force: state.timeline().rules().is_some(),
        pauses: local.time.rules(state).is_some_and(|rules| rules.pauses),
        floor_alert: floor_alert(local, state),
    })
}

/// An alert if a floor will keep blocking signatures unless the operator acts, with the command
/// that corrects it.
fn floor_alert(local: &LocalNode, state: &State) -> Option<String> {
    if state.awaiting_floor() {
        return None;
    }

    let timeline = state.timeline();
    if let Some((floor, clock)) = timeline.floor().zip(local.time.clock)
        && floor.is_ahead(clock, now_ms())
    {
        return Some(format!(
            "the floor is at epoch {}, but the clock shows epoch {}. If the clocks are now \
             correct, run `consigner cluster resume --at-epoch now`",
            floor.marks.target,
            clock.epoch_at(now_ms())
        ));
    }

    // A validator that is still blocked retries in every epoch, so drop the alert once the last
    // blocked attestation is older than that.
    let (source, target) = timeline.blocked_vote()?;
    let earlier_epoch = local
        .time
        .clock
        .map(|clock| clock.epoch_at(now_ms().saturating_sub(ALERT_MIN_MS)));
    if earlier_epoch > Some(target.saturating_add(1)) {
        return None;
    }

    Some(format!(
        "attestations with source epoch {source} are refused only because of a floor. If your \
         beacon nodes are synced and the chain is not justifying, run `consigner cluster resume \
         --justified-epoch EPOCH` with the highest epoch that any of those beacon nodes has \
         justified"
    ))
}

/// The reason not to sign while the newest log entry is so old that the next one may reveal a
/// gap, which would set a floor or pause the cluster.
pub fn possible_gap_reason(local: &LocalNode, consensus: &Consensus) -> Option<&'static str> {
    let is_gap = consensus.read(|state| {
        local.time.needs_agreed_time(state) && state.timeline().is_gap(now_ms(), None)
    });
    is_gap.then_some(
        "this node has no recent log entry, so records may be missing; if this persists, check \
         the clocks and the disks",
    )
}
