//! How the two rival messages collect signatures.

use super::{Action, Group, LIAR, World, clock, members};
use crate::scenario::Scenario;
use consigner_safety::primitives::{OrderId, Root};
use consigner_safety::slashing::{AgreedDuty, Floor, HistoryImport};
use consigner_safety::threshold::threshold;
use std::collections::BTreeMap;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Message {
    pub duty: AgreedDuty,
    /// The honest holders that have signed, by dealing. A partial signature never expires.
    partials: BTreeMap<OrderId, Group>,
    pub is_signed: bool,
}

impl Message {
    pub const fn new(duty: AgreedDuty) -> Self {
        Self {
            duty,
            partials: BTreeMap::new(),
            is_signed: false,
        }
    }

    fn complete(&mut self) {
        self.is_signed = true;
        self.partials.clear();
    }
}

pub const fn root(message: usize) -> Root {
    Root([message as u8; 32])
}

/// The liar signs anything, with every share that was ever dealt to it.
fn honest_signers_needed(list: Group) -> usize {
    threshold(members(list).count()) - usize::from(list & (1 << LIAR) != 0)
}

impl World {
    pub(super) fn signing_actions(&self, scenario: &Scenario, actions: &mut Vec<Action>) {
        let mut groups = Vec::new();
        for command in self.commands.iter().filter(|_| !self.awaits_history) {
            let size = if scenario.asks_one_by_one {
                1
            } else {
                honest_signers_needed(command.list)
            };
            let holders = self.holders_of(command);
            let subsets = (1..=holders).filter(|group| group & !holders == 0);
            groups.extend(subsets.filter(|group| group.count_ones() as usize == size));
        }

        let [first, _] = &self.messages;
        let has_begun = first.is_signed || !first.partials.is_empty();
        for message in (0..=usize::from(has_begun)).filter(|index| !self.messages[*index].is_signed)
        {
            actions.extend(groups.iter().map(|&group| Action::Sign { message, group }));
            if self.other.is_running {
                actions.push(Action::SignElsewhere { message });
            }
        }
    }

    pub(super) fn sign(&mut self, scenario: &Scenario, index: usize, group: Group) -> Option<()> {
        let duty = self.messages[index].duty;
        for host in members(group) {
            let holder = self.holder(scenario, host);
            let share = self
                .host_mut(host)
                .sign(scenario, holder, duty, root(index))?;
            *self.messages[index]
                .partials
                .entry(share.dealing)
                .or_default() |= 1 << host;
        }

        let message = &mut self.messages[index];
        let combines = self.commands.iter().any(|command| {
            let signers = message.partials.get(&command.order.id).unwrap_or(&0);
            members(*signers).count() >= honest_signers_needed(command.list)
        });
        if combines {
            message.complete();
        }
        Some(())
    }

    pub(super) fn can_sign(&self) -> bool {
        self.commands.iter().any(|command| {
            members(self.holders_of(command)).count() >= honest_signers_needed(command.list)
        })
    }

    /// Unlike a holder, the other signer repeats a message whose root it has imported.
    pub(super) fn start_other_signer(&mut self, export: &HistoryImport) {
        let roots = [
            export.block.and_then(|block| block.signing_root),
            export
                .attestation
                .and_then(|vote| Some(vote.at_max_target?.1)),
        ];
        for (index, message) in self.messages.iter_mut().enumerate() {
            if roots.contains(&Some(root(index))) {
                message.complete();
            }
        }
        self.other.history.merge(export);
        self.other.is_running = true;
    }

    /// The other signer obeys its history, and its clients ask for nothing in the future.
    pub(super) fn sign_elsewhere(&mut self, scenario: &Scenario, index: usize) -> Option<()> {
        let duty = self.messages[index].duty;
        if scenario.has_clock && !Floor::ceiling(clock(), self.true_ms).covers(&duty) {
            return None;
        }
        self.other.history.judge(&duty, &root(index), None).ok()?;

        if let AgreedDuty::Attestation { source_epoch, .. } = duty {
            self.other.highest_source = self.other.highest_source.max(source_epoch);
        }
        self.messages[index].complete();
        Some(())
    }
}
