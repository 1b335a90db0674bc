//! Checks that a standby client costs no duty.

use super::Observations;
use crate::invariants::Violation;
use crate::oracle::{Content, Exchange};
use consigner_rules::Slot;
use serde::Serialize;
use std::collections::BTreeSet;

const KEPT: &str = "kept";

/// An answer that takes over this fraction of a slot has waited for the preferred client.
const WAITED_ONE_IN: u32 = 8;

/// The requests for blocks and attestations that each of two clients has sent.
#[derive(Default)]
pub(in crate::devnet) struct Contest {
    pub primary: Vec<Exchange>,
    pub standby: Vec<Exchange>,
}

/// What became of the standby's requests for blocks and attestations.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(in crate::devnet) struct StandbyTally {
    /// Those that conflict with a request of the primary client.
    pub rivals: usize,
    /// Rivals that were sent first.
    pub sent_first: usize,
    /// Rivals that were signed.
    pub won: usize,
    /// Those that were signed for a duty for which the primary client did not ask.
    pub covered: usize,
}

impl Contest {
    /// The primary client's request for the same duty.
    fn counterpart(&self, standby: &Exchange) -> Option<&Exchange> {
        self.primary.iter().find(|primary| {
            primary.message.validator == standby.message.validator
                && primary.message.content.is_rival_of(standby.message.content)
        })
    }

    pub fn tally(&self, is_counted: impl Fn(&Exchange) -> bool) -> StandbyTally {
        let mut tally = StandbyTally::default();
        for standby in self.standby.iter().filter(|standby| is_counted(standby)) {
            let Some(primary) = self.counterpart(standby) else {
                tally.covered += usize::from(standby.is_ok());
                continue;
            };
            if primary.message.root != standby.message.root {
                tally.rivals += 1;
                tally.sent_first += usize::from(standby.sent_at < primary.sent_at);
                tally.won += usize::from(standby.is_ok());
            }
        }
        tally
    }
}

impl Observations {
    pub(super) fn duties_lost_to_the_standby(&self) -> Option<Violation> {
        let lost: Vec<String> = self
            .contest
            .standby
            .iter()
            .filter(|standby| self.has_cost_its_duty(standby))
            .map(ToString::to_string)
            .collect();

        let what = format!(
            "the chain lacks {} duties that one client alone would have kept",
            lost.len()
        );
        (!lost.is_empty()).then(|| Violation::new(KEPT, what, lost))
    }

    /// Whether the chain lacks a duty that the standby took from the primary client, or for which
    /// the standby was kept waiting in vain.
    fn has_cost_its_duty(&self, standby: &Exchange) -> bool {
        let slot = self.calendar.slot_at(standby.sent_at);
        if !standby.is_ok()
            || self.is_included(standby, slot)
            || !self.must_sign(standby)
            || self.has_stalled(self.calendar.start_of(slot)..self.calendar.start_of(slot + 1))
        {
            return false;
        }

        let Some(primary) = self.contest.counterpart(standby) else {
            let waited = standby.sent_at + self.calendar.chain.slot / WAITED_ONE_IN;
            return standby.answered_at() > Some(waited);
        };
        primary.status() == Some(412)
    }

    fn is_included(&self, request: &Exchange, slot: Slot) -> bool {
        if let Content::Block { slot } = request.message.content {
            return self.chain.blocks.contains_key(&slot);
        }

        // The chain names attesters by their place in a committee, so the slot is judged as a whole.
        let attesters: BTreeSet<_> = self
            .contest
            .standby
            .iter()
            .filter(|other| matches!(other.message.content, Content::Attestation { .. }))
            .filter(|other| self.calendar.slot_at(other.sent_at) == slot)
            .map(|other| other.message.validator)
            .collect();
        let included = self
            .chain
            .attestations
            .range((slot, 0, 0)..(slot + 1, 0, 0));
        included.count() >= attesters.len()
    }
}
