//! Whether a floor is in force, and what ends it.
//!
//! Most floors end when their target epoch is over. But one that a fast clock has set, or whose
//! source a stalled chain does not reach, silences validators until the operator corrects it. The
//! status, the alerts, refusals and `cluster resume` all take their answer from here.

use crate::clock::SlotClock;
use crate::primitives::Epoch;
use crate::slashing::{ActiveFloor, Floor, FloorCause};

/// The minimum time for which a vote that a floor has blocked is reported, so that monitoring sees
/// it even on networks with short epochs.
const BLOCKED_MIN_MS: u64 = 120_000;

/// What ends a floor that is in force.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FloorEnd {
    /// Votes are signed again from this epoch on, which starts at this time.
    ByItself { epoch: Epoch, at_ms: u64 },
    /// The floor was set by a clock that was ahead. This node's clock is only in `current_epoch`.
    AheadOfClock { current_epoch: Epoch },
    /// Votes with the source `asked` are refused, and no record shows that the chain has justified
    /// the floor's source.
    AwaitsJustification { asked: Epoch },
    /// Votes with the source `asked` are refused, while others were signed with the later source
    /// `signed`. So the refused client's beacon node lags.
    BeaconNodeBehind { asked: Epoch, signed: Epoch },
}

impl FloorEnd {
    /// Whether validators stay silent unless the operator corrects the floor.
    pub const fn needs_operator(self) -> bool {
        matches!(
            self,
            Self::AheadOfClock { .. } | Self::AwaitsJustification { .. }
        )
    }
}

/// A vote that was refused only for a floor's source.
#[derive(Debug, Clone, Copy)]
pub struct BlockedVote {
    /// The source and target epochs of the refused vote, from [`super::Timeline::blocked_vote`].
    pub source_and_target: (Epoch, Epoch),
    /// The highest source of any vote that the cluster has signed.
    pub signed_source: Option<Epoch>,
}

/// What ends this floor; `None` if it no longer refuses current duties.
pub fn floor_end(
    floor: ActiveFloor,
    blocked: Option<BlockedVote>,
    clock: SlotClock,
    now_ms: u64,
) -> Option<FloorEnd> {
    let current_epoch = clock.epoch_at(now_ms);
    if is_ahead(floor, clock, now_ms) {
        return Some(FloorEnd::AheadOfClock { current_epoch });
    }

    // A higher signed source shows that the chain has moved on only if it passes the floor. While
    // the floor's target epoch lasts, no vote can pass, so any higher source counts.
    let others_may_pass =
        |signed| signed >= floor.marks.source || current_epoch <= floor.marks.target;

    // A validator that is still blocked asks again in every epoch, so an older refusal is ignored.
    let earlier_epoch = clock.epoch_at(now_ms.saturating_sub(BLOCKED_MIN_MS));
    let by_source = blocked.and_then(|blocked| {
        let (asked, target) = blocked.source_and_target;
        (earlier_epoch <= target.saturating_add(1)).then_some(match blocked.signed_source {
            Some(signed) if signed > asked && others_may_pass(signed) => {
                FloorEnd::BeaconNodeBehind { asked, signed }
            }
            Some(_) | None => FloorEnd::AwaitsJustification { asked },
        })
    });

    if current_epoch > floor.marks.target || by_source.is_some_and(FloorEnd::needs_operator) {
        return by_source;
    }

    let epoch = floor.marks.target.saturating_add(1);
    Some(FloorEnd::ByItself {
        epoch,
        at_ms: clock.epoch_start_ms(epoch),
    })
}

/// Whether the floor is later than any that this clock would give. One that the operator chose with
/// `cluster resume` does not count.
fn is_ahead(floor: ActiveFloor, clock: SlotClock, now_ms: u64) -> bool {
    let is_chosen = floor.cause == FloorCause::Resume
        && floor.set_at_ms <= now_ms.saturating_add(clock.margin_ms());
    let present = Floor::covering(clock, now_ms).unwrap_or_default();
    !is_chosen && floor.marks.target > present.target.saturating_add(1)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    const EPOCH_MS: u64 = 384_000;

    /// The start of epoch 100.
    const NOW_MS: u64 = 100 * EPOCH_MS;

    fn clock() -> SlotClock {
        SlotClock::new(0, 12_000, 32).unwrap()
    }

    fn floor(cause: FloorCause, set_at_ms: u64, target: Epoch) -> ActiveFloor {
        ActiveFloor {
            marks: Floor::before(clock(), target + 1).unwrap(),
            cause,
            set_at_ms,
        }
    }

    fn by_itself(epoch: Epoch) -> Option<FloorEnd> {
        Some(FloorEnd::ByItself {
            epoch,
            at_ms: epoch * EPOCH_MS,
        })
    }

    #[test]
    fn a_floor_ends_by_itself_unless_it_is_far_ahead_and_nobody_chose_that() {
        let ahead = Some(FloorEnd::AheadOfClock { current_epoch: 100 });

        for (floor, expected) in [
            (floor(FloorCause::Gap, NOW_MS, 99), None),
            (floor(FloorCause::Gap, NOW_MS, 100), by_itself(101)),
            (floor(FloorCause::Gap, NOW_MS, 101), by_itself(102)),
            (floor(FloorCause::Gap, NOW_MS, 102), ahead),
            (floor(FloorCause::NewKey, NOW_MS, 102), ahead),
            (floor(FloorCause::Resume, NOW_MS, 200), by_itself(201)),
            (floor(FloorCause::Resume, NOW_MS + EPOCH_MS, 200), ahead),
        ] {
            let end = floor_end(floor, None, clock(), NOW_MS);
            assert_eq!(end, expected, "{floor:?}");
            assert_eq!(end.is_some_and(FloorEnd::needs_operator), end == ahead);
        }
    }

    #[test]
    fn a_blocked_vote_needs_the_operator_unless_others_get_past_the_floor() {
        let stalled = Some(FloorEnd::AwaitsJustification { asked: 50 });
        let behind = Some(FloorEnd::BeaconNodeBehind {
            asked: 50,
            signed: 90,
        });

        for (floor_target, blocked_target, signed_source, expected) in [
            (90, 100, None, stalled),
            (90, 100, Some(50), stalled),
            (90, 100, Some(51), stalled),
            (90, 100, Some(90), behind),
            (90, 98, None, stalled),
            (90, 97, None, None),
            (100, 100, Some(50), stalled),
            (100, 100, Some(51), by_itself(101)),
        ] {
            let blocked = BlockedVote {
                source_and_target: (50, blocked_target),
                signed_source,
            };
            let floor = floor(FloorCause::Gap, 0, floor_target);

            let end = floor_end(floor, Some(blocked), clock(), NOW_MS);
            assert_eq!(end, expected, "{floor_target}, {blocked:?}");
            assert_eq!(end.is_some_and(FloorEnd::needs_operator), end == stalled);
        }
    }
}
