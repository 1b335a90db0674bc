//! When the preferred client's turn ends. What another client gets signed after it must still be in
//! time, in every fork, and also if this node's clock is wrong.

use consigner_net::wire::WAIT_MAX;
use consigner_rules::Slot;
use consigner_rules::clock::{SlotClock, clocks_agree};
use consigner_rules::network::Fork;
use std::time::Duration;

/// The messages for which the preferred client has a turn.
#[derive(Debug, Clone, Copy)]
pub(super) enum Turn {
    Block,
    Attestation,
    SyncMessage,
    PayloadVote,
}

impl Turn {
    /// The wait until the turn in `slot` ends. `None` if it has ended, or if a client would not wait
    /// so long.
    pub(super) fn wait_ms(
        self,
        clock: SlotClock,
        slot: Slot,
        fork: Option<Fork>,
        now_ms: u64,
    ) -> Option<u64> {
        let turn_ms = self.length_ms(clock, fork);
        let start_ms = clock.slot_start_ms(slot);

        let wait_ms = match now_ms.checked_sub(start_ms) {
            Some(elapsed_ms) => turn_ms.checked_sub(elapsed_ms)?,
            // The client's slot has begun, so this clock is slow, and the turn may be nearly over.
            // This much lies between the end of a turn and the time at which its message is due.
            None if clocks_agree(now_ms, start_ms) => turn_ms / 3 * 2,
            None => return None,
        };
        (Duration::from_millis(wait_ms) <= WAIT_MAX).then_some(wait_ms)
    }

    /// A client that sees no block votes at a third of the slot, or at a quarter from Gloas on. A
    /// block must have spread by then, and votes are collected at twice that time.
    fn length_ms(self, clock: SlotClock, fork: Option<Fork>) -> u64 {
        // An unknown fork is newer than this release.
        let is_before_gloas = fork.is_some_and(|fork| fork < Fork::Gloas);
        let votes_due_ms = clock.slot_duration_ms() / if is_before_gloas { 3 } else { 4 };
        let tenths = match self {
            Self::Block => 6,
            Self::Attestation => 12,
            Self::SyncMessage => 21,
            // These are cast at three quarters of the slot, and the next block collects them.
            Self::PayloadVote => 33,
        };
        votes_due_ms / 10 * tenths
    }
}

/// This node's time, or the median of the cluster's clocks if that is later. A clock that is ahead
/// needs no correction, because it makes nothing late.
pub(super) fn corrected_ms(now_ms: u64, mut peer_offsets_ms: Vec<i64>) -> u64 {
    peer_offsets_ms.push(0);
    peer_offsets_ms.sort_unstable();
    now_ms.saturating_add_signed(peer_offsets_ms[peer_offsets_ms.len() / 2].max(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: u64 = 120_000;

    fn wait_ms(turn: Turn, fork: Option<Fork>, now_ms: u64) -> u64 {
        let clock = SlotClock::new(0, 12_000, 32).unwrap();
        turn.wait_ms(clock, 10, fork, now_ms).unwrap_or(0)
    }

    #[test]
    fn turns_end_earlier_from_gloas_on() {
        for (fork, ends_ms) in [
            (Some(Fork::Fulu), [2_400, 4_800, 8_400]),
            (Some(Fork::Gloas), [1_800, 3_600, 6_300]),
            (None, [1_800, 3_600, 6_300]),
        ] {
            let asked = [
                (Turn::Block, 500),
                (Turn::Attestation, 3_000),
                (Turn::SyncMessage, 4_000),
            ];
            let ends = asked.map(|(turn, at_ms)| at_ms + wait_ms(turn, fork, START_MS + at_ms));
            assert_eq!(ends, ends_ms, "{fork:?}");
        }
    }

    #[test]
    fn a_block_is_signed_before_the_votes_with_any_tolerated_clock() {
        for (fork, turn_ms, due_ms) in [(Fork::Fulu, 2_400, 4_000), (Fork::Gloas, 1_800, 3_000)] {
            for error_ms in (-4_000..=4_000).step_by(100) {
                for asked_ms in (0..turn_ms).step_by(100) {
                    let own_ms = (START_MS + asked_ms).saturating_add_signed(error_ms);
                    let signed_ms = |offsets_ms| {
                        asked_ms
                            + wait_ms(Turn::Block, Some(fork), corrected_ms(own_ms, offsets_ms))
                    };

                    let case = format!("{fork:?}, asked at {asked_ms}, clock {error_ms}");
                    assert!(signed_ms(vec![-error_ms; 2]) <= turn_ms, "{case}");

                    // If all clocks are slow, a late request looks like an early one.
                    let is_hidden = asked_ms >= due_ms - turn_ms && own_ms >= START_MS;
                    assert!(is_hidden || signed_ms(vec![0; 2]) < due_ms, "{case}");
                }
            }
        }
    }

    #[test]
    fn one_fast_peer_takes_no_turn_away() {
        assert_eq!(corrected_ms(START_MS, vec![3_000, -1]), START_MS);
    }
}
