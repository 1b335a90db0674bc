//! Counts the duties of each epoch, and checks what a run has observed.

mod alerts;
mod imports;
mod standby;

use super::beacon::ChainRecord;
use super::calendar::Calendar;
use super::contest::{Contest, StandbyTally};
use super::faults::{Fault, Period};
use super::prometheus::Alert;
use crate::archive::judge::judge_behind_proxy;
use crate::archive::rows::Row;
use crate::invariants::Violation;
use crate::oracle::{Content, Exchange, Message};
use consigner_rules::Epoch;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::iter::Sum;
use std::ops::Range;
use std::time::Duration;

// The names of the checks in a report.
const RECOVERS: &str = "recovers";
const SERVED: &str = "served";
const INCLUDED: &str = "included";

/// The share of blocks and attestations that the chain must include. On a busy machine, Lodestar is
/// late with some.
const INCLUDED_PERCENT_MIN: usize = 80;

/// Lodestar skips a slot of the sync committee whenever it is late with the one before. So this
/// shows only that the chain accepts the messages.
const SYNC_INCLUDED_PERCENT_MIN: usize = 10;

/// Everything that a run has seen.
pub(super) struct Observations {
    pub calendar: Calendar,
    pub periods: Vec<Period>,
    /// Why the run ended early.
    pub failure: Option<String>,
    pub chain: ChainRecord,
    pub exchanges: Vec<Exchange>,
    /// Empty without a standby.
    pub contest: Contest,
    /// When threshold keys were being imported again.
    pub imports: Vec<Range<Duration>>,
    pub alerts: Vec<Alert>,
    pub archived: Vec<Row>,
    pub refusals: Vec<Row>,
    /// When the host kept this program from running.
    pub stalls: Vec<Range<Duration>>,
}

/// The duties of one kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(super) struct Duties {
    pub due: usize,
    pub included: usize,
}

/// What happened in some epochs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(super) struct Tally {
    pub epochs: usize,
    pub attestations: Duties,
    pub signed_attestations: usize,
    pub blocks: Duties,
    pub signed_blocks: usize,
    /// One for each seat and slot.
    pub sync_messages: Duties,
    pub requests: usize,
    /// Requests that got no signature.
    pub unsigned: usize,
    /// Those of them that got 412.
    pub refused: usize,
    pub slowest_ms: u128,
}

impl Duties {
    pub const fn missed(self) -> usize {
        self.due.saturating_sub(self.included)
    }

    const fn plus(self, other: Self) -> Self {
        Self {
            due: self.due + other.due,
            included: self.included + other.included,
        }
    }
}

impl Tally {
    pub const fn duties(&self) -> [(&'static str, Duties); 3] {
        [
            ("attestations", self.attestations),
            ("blocks", self.blocks),
            ("sync committee messages", self.sync_messages),
        ]
    }
}

impl Sum for Tally {
    fn sum<I: Iterator<Item = Self>>(tallies: I) -> Self {
        tallies.fold(Self::default(), |sum, tally| Self {
            epochs: sum.epochs + tally.epochs,
            attestations: sum.attestations.plus(tally.attestations),
            signed_attestations: sum.signed_attestations + tally.signed_attestations,
            blocks: sum.blocks.plus(tally.blocks),
            signed_blocks: sum.signed_blocks + tally.signed_blocks,
            sync_messages: sum.sync_messages.plus(tally.sync_messages),
            requests: sum.requests + tally.requests,
            unsigned: sum.unsigned + tally.unsigned,
            refused: sum.refused + tally.refused,
            slowest_ms: sum.slowest_ms.max(tally.slowest_ms),
        })
    }
}

impl Observations {
    /// One for each epoch that was played.
    pub fn tallies(&self) -> BTreeMap<Epoch, (Fault, Tally)> {
        let mut requests: BTreeMap<Epoch, Vec<&Exchange>> = BTreeMap::new();
        for exchange in &self.exchanges {
            requests
                .entry(self.epoch_sent(exchange))
                .or_default()
                .push(exchange);
        }

        let mut tallies = BTreeMap::new();
        for period in &self.periods {
            for epoch in period.epochs.clone() {
                let tally = self.tally(epoch, requests.get(&epoch).map_or(&[], Vec::as_slice));
                tallies.insert(epoch, (period.fault, tally));
            }
        }
        tallies
    }

    /// For each fault that was played with a standby.
    pub fn standby_tallies(&self) -> BTreeMap<Fault, StandbyTally> {
        if self.contest.standby.is_empty() {
            return BTreeMap::new();
        }

        let tally = |fault| {
            let is_counted =
                |exchange: &Exchange| self.fault_in(self.epoch_sent(exchange)) == Some(fault);
            (fault, self.contest.tally(is_counted))
        };
        self.periods
            .iter()
            .map(|period| tally(period.fault))
            .collect()
    }

    fn tally(&self, epoch: Epoch, requests: &[&Exchange]) -> Tally {
        let chain = &self.chain;
        let constants = &self.calendar.chain;
        let slots = constants.first_slot(epoch)..constants.first_slot(epoch + 1);
        let blocks = chain.blocks.range(slots.clone());
        // The first block of Altair has no messages to include.
        let sync_slots = slots
            .clone()
            .filter(|slot| *slot > constants.first_slot(constants.altair_epoch));

        let mut signed_blocks = BTreeSet::new();
        let mut signed_attestations = BTreeSet::new();
        for message in requests
            .iter()
            .filter(|exchange| exchange.is_ok())
            .map(|exchange| &exchange.message)
        {
            match message.content {
                Content::Block { slot } => signed_blocks.insert(slot),
                Content::Attestation { target, .. } => {
                    signed_attestations.insert((message.validator, target))
                }
                Content::Unslashable { .. } => continue,
            };
        }

        let latencies = requests
            .iter()
            .filter_map(|exchange| Some(exchange.answered_at()? - exchange.sent_at));
        Tally {
            epochs: 1,
            attestations: Duties {
                due: chain
                    .exit_epochs
                    .iter()
                    .filter(|exit_epoch| epoch < **exit_epoch)
                    .count(),
                included: chain
                    .attestations
                    .range((slots.start, 0, 0)..(slots.end, 0, 0))
                    .count(),
            },
            signed_attestations: signed_attestations.len(),
            blocks: Duties {
                due: slots.count(),
                included: blocks.clone().count(),
            },
            signed_blocks: signed_blocks.len(),
            sync_messages: Duties {
                due: sync_slots.count() * constants.sync_committee_seats,
                included: blocks.map(|(_, sync_seats)| sync_seats).sum(),
            },
            requests: requests.len(),
            unsigned: requests.iter().filter(|exchange| !exchange.is_ok()).count(),
            refused: requests
                .iter()
                .filter(|exchange| exchange.status() == Some(412))
                .count(),
            slowest_ms: latencies.max().unwrap_or_default().as_millis(),
        }
    }

    pub fn violations(&self) -> Vec<Violation> {
        let mut violations: Vec<_> = self
            .failure
            .iter()
            .map(|reason| Violation::new(RECOVERS, reason, Vec::new()))
            .collect();
        violations.extend(self.unserved_requests());
        violations.extend(self.missed_duties());
        violations.extend(self.duties_lost_to_the_standby());
        violations.extend(self.long_pauses());
        violations.extend(self.false_alarms());

        violations.extend(judge_behind_proxy(
            &self.exchanges,
            &self.archived,
            &self.refusals,
        ));
        violations
    }

    fn unserved_requests(&self) -> Option<Violation> {
        let unserved: Vec<&Exchange> = self
            .exchanges
            .iter()
            .filter(|exchange| self.is_unserved(exchange))
            .collect();
        let what = format!(
            "{} requests got no signature although a quorum was up",
            unserved.len()
        );
        let examples = unserved.iter().take(10).map(ToString::to_string).collect();
        (!unserved.is_empty()).then(|| Violation::new(SERVED, what, examples))
    }

    fn fault_in(&self, epoch: Epoch) -> Option<Fault> {
        let mut periods = self.periods.iter();
        let period = periods.find(|period| period.epochs.contains(&epoch));
        period.map(|period| period.fault)
    }

    fn must_sign(&self, exchange: &Exchange) -> bool {
        // Before the first period, the import may have set a floor.
        self.fault_in(self.epoch_sent(exchange))
            .is_some_and(|fault| fault != Fault::PowerCut)
    }

    fn is_unserved(&self, exchange: &Exchange) -> bool {
        let must_sign = self.must_sign(exchange) && !self.is_lost_to_an_import(exchange);
        match exchange.status() {
            Some(200) => false,
            Some(412) => must_sign && !self.has_signed_rival(&exchange.message),
            Some(503) => {
                must_sign
                    && !self
                        .has_stalled(exchange.sent_at..exchange.answered_at().unwrap_or_default())
            }
            _ => true,
        }
    }

    /// Whether the validator got a signature for another message of the same slot or target.
    fn has_signed_rival(&self, refused: &Message) -> bool {
        let mut signed = self
            .exchanges
            .iter()
            .filter(|exchange| exchange.is_ok())
            .map(|exchange| &exchange.message);
        signed.any(|signed| {
            signed.content.is_rival_of(refused.content)
                && signed.validator == refused.validator
                && signed.root != refused.root
        })
    }

    fn has_stalled(&self, time: Range<Duration>) -> bool {
        self.stalls
            .iter()
            .any(|stall| stall.start < time.end && time.start < stall.end)
    }

    fn missed_duties(&self) -> Vec<Violation> {
        // The start of a second client takes the processor from the first.
        let is_judged = |epoch: Epoch, fault| {
            let time = self
                .calendar
                .start_of(self.calendar.chain.first_slot(epoch))
                ..self
                    .calendar
                    .start_of(self.calendar.chain.first_slot(epoch + 1));
            !matches!(fault, Fault::PowerCut | Fault::TwoClients)
                && !self.is_under_an_import(epoch)
                && !self.has_stalled(time)
        };
        let judged = self
            .tallies()
            .into_iter()
            .filter(|(epoch, (fault, _))| is_judged(*epoch, *fault));
        let [attestations, blocks, sync_messages] =
            judged.map(|(_, (_, tally))| tally).sum::<Tally>().duties();

        let mut violations = Vec::new();
        for ((kind, Duties { due, included }), percent_min) in [
            (attestations, INCLUDED_PERCENT_MIN),
            (blocks, INCLUDED_PERCENT_MIN),
            (sync_messages, SYNC_INCLUDED_PERCENT_MIN),
        ] {
            if 100 * included < percent_min * due {
                let what = format!("the chain includes only {included} of {due} {kind}");
                violations.push(Violation::new(INCLUDED, what, Vec::new()));
            }
        }

        violations
    }

    fn epoch_sent(&self, exchange: &Exchange) -> Epoch {
        self.calendar.epoch_at(exchange.sent_at)
    }
}

#[cfg(test)]
mod tests;
