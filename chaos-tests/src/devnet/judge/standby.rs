//! Checks that a standby client costs no block or attestation.

use super::Observations;
use crate::devnet::faults::Fault;
use crate::invariants::Violation;
use crate::oracle::{Content, Exchange};
use consigner_rules::Slot;
use std::collections::{BTreeMap, BTreeSet};

const KEPT: &str = "kept";

/// An answer that takes over this fraction of a slot has waited for the preferred client.
const WAITED_ONE_IN: u32 = 8;

impl Observations {
    pub(super) fn duties_lost_to_the_standby(&self) -> Option<Violation> {
        let standby = &self.contest.standby;
        let taken = standby
            .iter()
            .filter(|request| self.is_taken_or_delayed(request));
        // A client alone would have had no second fork. With two, the standby can also orphan the
        // primary client's blocks, by giving its own fork the votes.
        let in_split = self
            .contest
            .requests()
            .filter(|request| self.fault_in(self.epoch_sent(request)) == Some(Fault::Split));

        // Two clients can get the same message signed.
        let lost: BTreeMap<_, _> = taken
            .chain(in_split)
            .filter(|request| self.is_lost(request))
            .map(|request| {
                (
                    (request.message.content, request.message.validator),
                    request.to_string(),
                )
            })
            .collect();

        let what = format!(
            "the chain lacks {} duties that one client alone would have kept",
            lost.len()
        );
        (!lost.is_empty()).then(|| Violation::new(KEPT, what, lost.into_values().collect()))
    }

    /// Whether the request was signed, and the chain lacks its duty without an excuse.
    fn is_lost(&self, request: &Exchange) -> bool {
        let slot = self.calendar.slot_at(request.sent_at);
        request.is_ok()
            && self.must_sign(request)
            && !self.is_included(request, slot)
            && !self.has_stalled(self.calendar.start_of(slot)..self.calendar.start_of(slot + 1))
    }

    /// Whether the standby took the duty from the primary client, or was kept waiting in vain.
    fn is_taken_or_delayed(&self, standby: &Exchange) -> bool {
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
            .requests()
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
