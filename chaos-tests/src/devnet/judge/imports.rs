//! Checks what the imports of threshold keys cost.

use super::Observations;
use crate::devnet::faults::{Fault, Period};
use crate::invariants::Violation;
use crate::oracle::{Content, Exchange};
use consigner_rules::{Epoch, PublicKey};
use std::collections::{BTreeMap, BTreeSet};

const PAUSE: &str = "pause";

impl Observations {
    /// For each fault that imports, the most epochs in which one validator got no vote signed.
    pub fn lost_epochs(&self) -> BTreeMap<Fault, usize> {
        let mut votes: BTreeMap<PublicKey, BTreeSet<Epoch>> = BTreeMap::new();
        for exchange in &self.exchanges {
            let targets = votes.entry(exchange.message.validator).or_default();
            if let Content::Attestation { target, .. } = exchange.message.content
                && exchange.is_ok()
            {
                targets.insert(target);
            }
        }

        let mut most_lost = BTreeMap::new();
        for Period { fault, epochs } in self.periods.iter().filter(|period| period.fault.imports())
        {
            let most = most_lost.entry(*fault).or_default();
            for targets in votes.values() {
                let lost = epochs.clone().filter(|epoch| !targets.contains(epoch));
                *most = lost.count().max(*most);
            }
        }
        most_lost
    }

    pub(super) fn long_pauses(&self) -> Vec<Violation> {
        let judge = |(fault, lost)| {
            let what = format!("`{fault}` cost a validator its votes in {lost} epochs");
            (lost > 1).then(|| Violation::new(PAUSE, what, Vec::new()))
        };
        self.lost_epochs().into_iter().filter_map(judge).collect()
    }

    /// Whether the request met an import, or is a block or vote that an import's floor refused.
    pub(super) fn is_lost_to_an_import(&self, exchange: &Exchange) -> bool {
        let may_be_floor =
            exchange.status() == Some(412) && exchange.message.content.is_slashable();
        let mut begun = self
            .imports
            .iter()
            .filter(|import| exchange.answered_at() >= Some(import.start));
        begun.any(|import| {
            exchange.sent_at < import.end
                || may_be_floor
                    && self.epoch_sent(exchange) <= self.calendar.floor_of_import(import.end)
        })
    }

    pub(super) fn is_under_an_import(&self, epoch: Epoch) -> bool {
        self.imports.iter().any(|import| {
            (self.calendar.epoch_at(import.start)..=self.calendar.floor_of_import(import.end))
                .contains(&epoch)
        })
    }
}
