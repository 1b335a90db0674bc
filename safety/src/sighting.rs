//! Decides whether a key that a beacon node saw at work has another signer. No beacon node says who
//! signed, so only the records of the known signers can tell.

use crate::clock::SlotClock;
use crate::primitives::{Epoch, Slot};

/// The newest block and vote that a known signer has recorded for a key. Floors are no records.
#[derive(Debug, Clone, Copy)]
pub struct LastSigned {
    pub slot: Option<Slot>,
    pub target: Option<Epoch>,
    /// Whether that signer is meant to be at work still, as Web3Signer is before a take-over.
    pub still_runs: bool,
}

impl LastSigned {
    /// Whether this signer can be why the key was live in that epoch.
    pub fn explains(self, live_in: Epoch, clock: SlotClock, now_ms: u64) -> bool {
        let proposed_in = self.slot.map(|slot| slot / clock.slots_per_epoch());
        let Some(signed_in) = self.target.max(proposed_in) else {
            return false;
        };

        // Lodestar dates a vote by the block that includes it, and Grandine counts sync committee
        // messages. So in every epoch, some keys of a running signer are live before they vote.
        let next = signed_in.saturating_add(1);
        let is_yet_to_vote = self.still_runs && next == live_in && next == clock.epoch_at(now_ms);
        live_in <= signed_in || is_yet_to_vote
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn only_a_running_signer_explains_this_epoch_by_the_last() {
        let clock = SlotClock::new(1_000, 12_000, 32).unwrap();
        let now_ms = clock.epoch_start_ms(10);

        for (slot, target, live_in, if_stopped, if_running) in [
            (None, None, 0, false, false),
            (None, Some(10), 10, true, true),
            (None, Some(10), 9, true, true),
            (Some(320), Some(3), 10, true, true),
            (Some(319), None, 10, false, true),
            (None, Some(9), 10, false, true),
            (None, Some(8), 9, false, false),
            (None, Some(8), 10, false, false),
        ] {
            for (still_runs, expected) in [(false, if_stopped), (true, if_running)] {
                let last = LastSigned {
                    slot,
                    target,
                    still_runs,
                };
                assert_eq!(
                    last.explains(live_in, clock, now_ms),
                    expected,
                    "{last:?}, live in {live_in}"
                );
            }
        }
    }
}
