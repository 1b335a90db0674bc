//! Listings, the choice of a repair, and how new holders learn of a deletion.
//!
//! The log lists the key or omits it, and the liar claims an import, a deletion or nothing. A
//! command may draw any conclusion that one of these combinations allows.

use super::liar::Lie;
use super::{Action, Group, LIAR, World, members};
use crate::scenario::{Kind, Plan, Rule, Scenario};
use consigner_safety::threshold::census::{
    Custody, is_unconfirmed_deletion, may_finish_repair, may_trust_log, missed_deletion,
};
use consigner_safety::threshold::command::Report;
use consigner_safety::threshold::holder::{Record, Waivers};
use consigner_safety::threshold::{HolderSet, Stop};
use std::iter::once;

/// What the operator has done with the key, or was last told about it. No command reads this.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Presence {
    NotDealt,
    /// An import has sent its shares.
    Dealt,
    /// A listing or a repair has said that it is not here. Any import may bring it in.
    Absent,
    /// A deletion has succeeded. Only an import that lets it in may bring it back.
    Deleted,
    AddedByRepair,
}

impl Presence {
    /// A command of this kind is about to stop the holders, and to deal the key.
    pub fn at_start_of(self, kind: Kind) -> Self {
        match (kind, self) {
            (Kind::Repair, _) if self != Self::Dealt => Self::AddedByRepair,
            (Kind::Import | Kind::TakeIn, Self::Absent) | (Kind::TakeIn, Self::Deleted) => {
                Self::NotDealt
            }
            _ => self,
        }
    }
}

impl World {
    pub fn stays_out(&self) -> bool {
        !(matches!(self.presence, Presence::Absent | Presence::Deleted) && self.can_sign())
    }

    pub fn has_repair_added_key(&self) -> bool {
        self.presence == Presence::AddedByRepair
    }

    pub fn has_invented_deletion(&self, scenario: &Scenario) -> bool {
        let is_deleted = |host: usize| self.hosts[host].record.deleted_at_ms().is_some();
        members(self.honest).any(is_deleted) && !self.has_deletion_begun(scenario)
    }

    fn has_deletion_begun(&self, scenario: &Scenario) -> bool {
        let mut begun = scenario.plans.iter().take(self.commands.len());
        begun.any(|plan| plan.kind == Kind::Delete)
    }

    pub(super) fn census_actions(&self, scenario: &Scenario, actions: &mut Vec<Action>) {
        let next = self.commands.len();
        let Some(plan) = scenario.plans.get(next) else {
            return;
        };
        if matches!(plan.kind, Kind::List | Kind::Repair) {
            actions.push(Action::FindAbsent);
        }
        // Replacing further holders of a key that still signs would need them stopped for good.
        if plan.may_fail && (plan.kind != Kind::Import || self.presence == Presence::Deleted) {
            actions.push(Action::Refuse);
        }
        if scenario.invents_deletion {
            let list = self.lists[next];
            let hosts = members(list & self.honest);
            let told = hosts.filter(|host| self.may_be_told(scenario, list, *host));
            actions.extend(told.map(|host| Action::TellOfDeletion { host }));
        }
    }

    /// Once a deletion has begun, an honest holder may have seconded the liar.
    fn may_be_told(&self, scenario: &Scenario, list: Group, host: usize) -> bool {
        let position = members(list).take_while(|member| *member != host).count();
        let is_passed_on = |mut reports: Vec<Option<Report>>| {
            if scenario.drops(Rule::DeletionNeedsWitnesses) {
                reports.push(reports[LIAR].clone());
            }
            missed_deletion(&reports, position).is_some()
        };
        self.has_deletion_begun(scenario)
            || self.views(scenario, list).into_iter().any(is_passed_on)
    }

    /// The command names a deletion that has a single witness, and the operator does not ignore that.
    pub(super) fn refuse(&mut self, scenario: &Scenario) -> Option<()> {
        let next = self.commands.len();
        self.skip_key(scenario);
        let reports = self.inspect(scenario, self.lists[next], Lie::Silence);
        (scenario.plans[next].kind != Kind::Import || !is_unconfirmed_deletion(&reports))
            .then_some(())
    }

    pub(super) fn find_absent(&mut self, scenario: &Scenario) -> Option<()> {
        let list = self.lists[self.commands.len()];
        self.skip_key(scenario);

        let mut answering = (1..=list).filter(|group| group & !list == 0);
        let views = self.views(scenario, list);
        let is_absent = answering.any(|group| {
            views.iter().any(|view| {
                let reports = members(list).zip(view).map(|(host, report)| {
                    report
                        .as_ref()
                        .filter(|_| group & (1 << host) != 0)
                        .cloned()
                });
                looks_absent(scenario, reports.collect())
            })
        });
        if !is_absent {
            return None;
        }

        // An import that goes on is one on purpose. A repair that goes on is not.
        self.kill(scenario, &[Kind::Import, Kind::TakeIn]);
        if self.presence != Presence::Deleted {
            self.presence = Presence::Absent;
        }
        Some(())
    }

    /// A repair gives up unless every holder answers.
    pub(super) fn may_repair(&self, scenario: &Scenario, plan: Plan, list: Group) -> bool {
        self.views(scenario, list).into_iter().any(|mut reports| {
            for Report { holder, record, .. } in reports.iter_mut().flatten() {
                if scenario.drops(Rule::WitnessHasHadShare) {
                    record.accepted_as = Some(holder.id);
                }
                if scenario.drops(Rule::AwaitedKeyNeedsThreshold) && record.accepted_as.is_none() {
                    record.last_stop.take_if(|last| last.next.is_some());
                }
            }

            let trusts_log = may_trust_log(once(reports.as_slice()), plan.are_others_stopped)
                || may_finish_repair(&reports, plan.are_others_stopped)
                || scenario.drops(Rule::RepairNeedsWitnesses);
            custodies(&reports)
                .iter()
                .any(|custody| custody.may_repair(trusts_log))
        })
    }

    pub(super) fn pass_on_deletion(&mut self, scenario: &Scenario, list: Group) {
        // Saves most imports an inspection.
        let is_deleted = |host: usize| self.hosts[host].record.deleted_at_ms().is_some();
        if !members(list).any(is_deleted) || scenario.drops(Rule::DeletionIsPassedOn) {
            return;
        }

        let reports = self.inspect(scenario, list, Lie::Silence);
        for (position, host) in members(list).enumerate() {
            if let Some(stop) = missed_deletion(&reports, position) {
                // A holder whose clock is behind may refuse.
                self.tell_of_deletion(scenario, host, &stop);
            }
        }
    }

    pub(super) fn tell_of_deletion(
        &mut self,
        scenario: &Scenario,
        host: usize,
        stop: &Stop,
    ) -> Option<()> {
        let holder = self.holder(scenario, host);
        let record = &mut self.host_mut(host).record;
        record.stop(&holder, stop, Waivers::default()).ok()
    }

    /// The holders' reports, once for each claim of the liar.
    fn views(&self, scenario: &Scenario, list: Group) -> Vec<Vec<Option<Report>>> {
        let reports = self.inspect(scenario, list, Lie::HIDING);
        if list & (1 << LIAR) == 0 {
            return vec![reports];
        }

        let ids: Vec<_> = members(list).map(|host| self.hosts[host].id).collect();
        let import = Stop {
            next: HolderSet::try_from(ids).ok(),
            ..Stop::EARLIER_DELETION
        };
        Vec::from(
            [None, Some(import), Some(Stop::EARLIER_DELETION)].map(|claim| {
                let mut reports = reports.clone();
                reports[LIAR].as_mut().unwrap().record.last_stop = claim;
                reports
            }),
        )
    }
}

/// If the log omits the key, and if it lists it.
fn custodies(reports: &[Option<Report>]) -> [Custody; 2] {
    [false, true].map(|is_logged| Custody::of(reports, is_logged))
}

fn looks_absent(scenario: &Scenario, mut reports: Vec<Option<Report>>) -> bool {
    if scenario.drops(Rule::ListingNeedsAll) {
        reports.retain(Option::is_some);
    }

    let deletions = reports
        .iter()
        .flatten()
        .filter_map(|report| report.record.deleted_at_ms());
    let believes_two = scenario.drops(Rule::ListingCountsDeletions) && deletions.count() >= 2;
    if believes_two || scenario.drops(Rule::ListingAsksHolders) {
        for report in reports.iter_mut().flatten() {
            report.record = Record::default();
        }
    }
    custodies(&reports).contains(&Custody::Absent)
}
