//! The steps of an import, a repair, a deletion, a correction of floors and a late history.

use super::census::Presence;
use super::liar::Lie;
use super::{Action, Group, HOSTS, KEY, LIAR, World, clock, host, members};
use crate::scenario::{Justified, Kind, Plan, Rule, Scenario};
use consigner_safety::primitives::{Epoch, OrderId};
use consigner_safety::slashing::{History, HistoryImport};
use consigner_safety::threshold::census::floor_keepers;
use consigner_safety::threshold::command::{
    Obstacle, Report, check_deletion, check_import, may_sign_elsewhere,
};
use consigner_safety::threshold::holder::{FloorTerms, Waivers};
use consigner_safety::threshold::protection::is_history_enforced;
use consigner_safety::threshold::{HolderSet, Stop};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Command {
    pub list: Group,
    pub order: Stop,
    /// What each host reported at the inspection.
    deleted_at_ms: [Option<u64>; HOSTS],
    justified: Option<Epoch>,
    /// The hosts that may keep their floors.
    keepers: Group,
    /// The operator's history; once the key is dealt, the merged one.
    history: History,
    phase: Phase,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Phase {
    /// With the honest hosts' answers so far.
    Stopping(BTreeMap<usize, Arc<Report>>),
    Dealt,
    Ended,
    /// It has ended, and none of its orders is on its way.
    Quiet,
}

/// Why an import stops nothing.
#[derive(Debug)]
pub enum Refusal {
    NoSet,
    Deleted,
    NotHeld,
    Obstacle(Obstacle),
}

impl Command {
    pub const fn is_waiting(&self) -> bool {
        matches!(self.phase, Phase::Stopping(_))
    }

    const fn waivers(&self, plan: Plan, host: usize) -> Waivers {
        Waivers {
            deleted_at_ms: self.deleted_at_ms[host],
            are_others_stopped: plan.are_others_stopped,
        }
    }

    /// The liar's report has no share, so it counts among those that refuse.
    fn is_history_taken(&self, scenario: &Scenario, mut reports: Vec<Option<Report>>) -> bool {
        if scenario.drops(Rule::HistoryReachesEverySet) {
            reports
                .iter_mut()
                .flatten()
                .for_each(|report| report.record.sets.clear());
        }
        scenario.drops(Rule::HistoryReachesHolders)
            || is_history_enforced(&reports, &self.history.as_import(KEY))
    }

    fn check(
        &self,
        scenario: &Scenario,
        plan: Plan,
        reports: &mut Vec<Option<Report>>,
    ) -> Result<HistoryImport, Obstacle> {
        let is_deletion = plan.kind == Kind::Delete;
        let counting = if is_deletion {
            Rule::DeletionNeedsExperience
        } else {
            Rule::ImportStopsAll
        };
        if scenario.drops(counting) {
            reports.retain(Option::is_some);
        }

        let hides_waiver = plan.are_others_stopped && scenario.drops(Rule::ExportCoversLostHolders);
        for report in reports.iter_mut().flatten() {
            if scenario.drops(Rule::NamedSetsAreStopped) || hides_waiver {
                report.record.sets.clear();
            }
            if scenario.drops(Rule::Credibility) {
                report.holder.clock = None;
            }
            if scenario.drops(Rule::ExportHasFloors) {
                report.record.floor = None;
            }
        }

        let are_others_stopped = plan.are_others_stopped && !hides_waiver;
        if is_deletion {
            check_deletion(reports, KEY, are_others_stopped)
        } else {
            check_import(reports, &self.history.as_import(KEY), are_others_stopped)
        }
    }
}

impl World {
    pub(super) fn command_actions(&self, scenario: &Scenario, actions: &mut Vec<Action>) {
        let next = self.commands.len();
        if let Some(plan) = scenario
            .plans
            .get(next)
            .filter(|plan| plan.kind != Kind::List)
        {
            let about_id = scenario.is_dealt_under_any_id || plan.kind == Kind::Delete;
            let about_time = scenario.lies_about_time && plan.is_atomic;
            let action = if plan.is_atomic {
                Action::Run
            } else {
                Action::Begin
            };
            actions.extend(
                Lie::all(self.lists[next], about_id, about_time)
                    .into_iter()
                    .map(action),
            );
        }

        for (command, state) in self.commands.iter().enumerate() {
            if state.phase == Phase::Quiet {
                continue;
            }
            for host in members(state.list & self.honest) {
                actions.push(Action::Order { command, host });
                if state.phase == Phase::Dealt {
                    actions.push(Action::Accept { command, host });
                }
            }
            if state.is_waiting() {
                let lies = Lie::all(state.list, true, scenario.lies_about_time);
                actions.extend(
                    lies.into_iter()
                        .map(|lie| Action::Conclude { command, lie }),
                );
            }
        }
    }

    /// What the operator does before a command, and the command before it looks at the key.
    fn set_up(&mut self, scenario: &Scenario, plan: Plan, list: Group) {
        if let Some(host) = plan.reinstalled {
            self.reinstall(host);
        }
        if plan.are_others_stopped {
            self.honest &= list;
        }
        if plan.kind == Kind::TakeIn {
            self.other.is_running = false;
            self.kill(scenario, &[Kind::Delete]);
        }
        match plan.kind {
            Kind::Import | Kind::Repair => self.pass_on_deletion(scenario, list),
            Kind::Resume => self.all_ahead_ms = 0,
            Kind::Raise => self.other.is_running = false,
            // Neither `keys take-over` nor an import of 0.3.0 passes deletions on.
            Kind::TakeIn | Kind::Delete | Kind::List => {}
        }
    }

    fn new_command(&self, plan: Plan, list: Group) -> Command {
        // Commands begin a millisecond apart.
        let serial = self.commands.len() as u8;
        Command {
            list,
            order: Stop {
                id: OrderId([serial; 16]),
                at_ms: self.clock_ms(plan.clock_error_ms) + u64::from(serial),
                next: None,
            },
            deleted_at_ms: [None; HOSTS],
            justified: plan.justified.map(|justified| match justified {
                Justified::Lowest => self.other.highest_source,
                Justified::CurrentEpoch => clock().epoch_at(self.true_ms),
            }),
            keepers: 0,
            history: if plan.has_history {
                self.other.history
            } else {
                History::default()
            },
            phase: Phase::Stopping(BTreeMap::new()),
        }
    }

    /// The next command ends without stopping the key.
    pub(super) fn skip_key(&mut self, scenario: &Scenario) {
        let next = self.commands.len();
        let plan = scenario.plans[next];
        let list = self.lists[next];
        self.set_up(scenario, plan, list);
        self.commands.push(Arc::new(Command {
            phase: Phase::Quiet,
            ..self.new_command(plan, list)
        }));
    }

    pub(super) fn begin(
        &mut self,
        scenario: &Scenario,
        plan: Plan,
        list: Group,
        lie: Lie,
    ) -> Result<(), Refusal> {
        self.set_up(scenario, plan, list);
        let mut command = self.new_command(plan, list);
        match plan.kind {
            Kind::Repair if !self.may_repair(scenario, plan, list) => return Err(Refusal::NotHeld),
            Kind::Import | Kind::TakeIn | Kind::Repair => {
                self.prepare_import(scenario, plan, &mut command, lie)?;
                self.presence = self.presence.at_start_of(plan.kind);
            }
            Kind::Delete | Kind::Raise => {}
            Kind::Resume => command.phase = Phase::Ended,
            Kind::List => command.phase = Phase::Quiet,
        }
        self.commands.push(Arc::new(command));
        Ok(())
    }

    /// Ends the commands of these kinds. The orders that they have sent can still arrive.
    pub(super) fn kill(&mut self, scenario: &Scenario, kinds: &[Kind]) {
        for (command, plan) in self.commands.iter_mut().zip(scenario.plans) {
            if command.is_waiting() && kinds.contains(&plan.kind) {
                Arc::make_mut(command).phase = Phase::Ended;
            }
        }
    }

    pub(super) fn inspect(
        &self,
        scenario: &Scenario,
        list: Group,
        lie: Lie,
    ) -> Vec<Option<Report>> {
        let report = |host| match host {
            _ if self.is_honest(host) => Some(self.hosts[host].report(self.holder(scenario, host))),
            LIAR => lie.report(self.true_ms),
            _ => None,
        };
        members(list).map(report).collect()
    }

    /// The inspection and the dry run. The import asks for fresh shares, so it skips nothing.
    fn prepare_import(
        &self,
        scenario: &Scenario,
        plan: Plan,
        command: &mut Command,
        lie: Lie,
    ) -> Result<(), Refusal> {
        let mut reports = self.inspect(scenario, command.list, lie);
        let ids: Option<Vec<_>> = reports
            .iter()
            .map(|report| Some(report.as_ref()?.holder.id))
            .collect();
        command.order.next = Some(HolderSet::try_from(ids.ok_or(Refusal::NoSet)?).unwrap());

        let file = plan.has_history.then(|| command.history.as_import(KEY));
        let is_let_in = plan.kind == Kind::TakeIn || scenario.drops(Rule::DeletedKeyIsLeftOut);
        if !is_let_in && may_sign_elsewhere(&reports, file.as_ref()) {
            return Err(Refusal::Deleted);
        }

        command.keepers = self.floor_keepers(scenario, plan, command.list, &reports);

        for (host, entry) in members(command.list).zip(&mut reports) {
            // The liar can always show a record that passes.
            let Some(Report { holder, record, .. }) =
                entry.as_mut().filter(|_| self.is_honest(host))
            else {
                continue;
            };
            command.deleted_at_ms[host] = record.deleted_at_ms();
            let waivers = command.waivers(plan, host);
            if host::stop(scenario, record, *holder, &command.order, waivers).is_err() {
                *entry = None;
            }
        }
        command
            .check(scenario, plan, &mut reports)
            .map_err(Refusal::Obstacle)?;
        Ok(())
    }

    /// The liar claims whichever share lets most honest hosts keep their floors.
    fn floor_keepers(
        &self,
        scenario: &Scenario,
        plan: Plan,
        list: Group,
        reports: &[Option<Report>],
    ) -> Group {
        // Without a clock there are no floors, and the keepers would only multiply the states.
        if !scenario.has_clock {
            return 0;
        }
        let honest = members(list & self.honest);
        if scenario.drops(Rule::KeptDealingCanSign) {
            let with_share = honest.filter(|host| self.hosts[*host].share().is_some());
            return with_share.map(|host| 1 << host).sum();
        }

        let keepers_beside = |share| {
            let mut reports = reports.to_vec();
            if list & !self.honest & (1 << LIAR) != 0 {
                reports[LIAR].as_mut().unwrap().record.share = share;
            }
            let positions = floor_keepers(&reports, plan.has_history, plan.are_others_stopped);
            let hosts = positions.into_iter().flat_map(|at| members(list).nth(at));
            hosts.map(|host| 1 << host).sum::<Group>() & self.honest
        };
        let choices = honest.map(|host| keepers_beside(self.hosts[host].share()));
        choices.max_by_key(|group| group.count_ones()).unwrap_or(0)
    }

    /// Takes the remaining steps of the newest command.
    pub(super) fn finish(&mut self, scenario: &Scenario, plan: Plan, lie: Lie) -> Option<()> {
        let index = self.commands.len() - 1;
        let mut hosts = members(self.commands[index].list & self.honest);
        for host in hosts.clone() {
            self.deliver_order(scenario, plan, index, host);
        }

        if self.commands[index].is_waiting() {
            self.conclude(scenario, plan, index, lie)?;
        }
        if self.commands[index].phase == Phase::Dealt {
            hosts.try_for_each(|host| self.deliver_share(scenario, index, host))?;
        }
        if !plan.has_late_orders {
            Arc::make_mut(&mut self.commands[index]).phase = Phase::Quiet;
        }
        Some(())
    }

    pub(super) fn deliver_order(
        &mut self,
        scenario: &Scenario,
        plan: Plan,
        index: usize,
        host: usize,
    ) -> Option<()> {
        let holder = self.holder(scenario, host);
        let state = Arc::make_mut(&mut self.hosts[host]);
        let command = &mut self.commands[index];
        if plan.kind == Kind::Resume {
            return state
                .correct_floor(scenario, holder, command.order.at_ms, command.justified)
                .ok();
        }

        if plan.kind == Kind::Raise {
            state.raise(command.history);
        } else {
            let waivers = command.waivers(plan, host);
            host::stop(scenario, &mut state.record, holder, &command.order, waivers).ok()?;
        }
        if let Phase::Stopping(answers) = &mut Arc::make_mut(command).phase {
            answers.insert(host, Arc::new(state.report(holder)));
        }
        Some(())
    }

    pub(super) fn conclude(
        &mut self,
        scenario: &Scenario,
        plan: Plan,
        index: usize,
        lie: Lie,
    ) -> Option<()> {
        let command = &self.commands[index];
        let Phase::Stopping(answers) = &command.phase else {
            return None;
        };
        let reports = members(command.list).map(|host| match answers.get(&host) {
            None if host == LIAR => lie.report(self.true_ms),
            answer => answer.map(|report| Report::clone(report)),
        });
        let mut reports: Vec<_> = reports.into_iter().collect();
        if plan.kind == Kind::Raise {
            self.awaits_history = !command.is_history_taken(scenario, reports);
            Arc::make_mut(&mut self.commands[index]).phase = Phase::Ended;
            return (!self.awaits_history).then_some(());
        }
        let merged = command.check(scenario, plan, &mut reports).ok()?;

        let command = Arc::make_mut(&mut self.commands[index]);
        if plan.kind == Kind::Delete {
            command.phase = Phase::Ended;
            self.presence = Presence::Deleted;
            self.start_other_signer(&self.export(scenario, &reports, merged));
        } else {
            (command.phase, command.history) = (Phase::Dealt, History::default());
            command.history.merge(&merged);
            if plan.kind != Kind::Repair && self.presence == Presence::NotDealt {
                self.presence = Presence::Dealt;
            }
        }
        Some(())
    }

    pub(super) fn deliver_share(
        &mut self,
        scenario: &Scenario,
        index: usize,
        host: usize,
    ) -> Option<()> {
        let holder = self.holder(scenario, host);
        let command = Arc::clone(&self.commands[index]);
        let order = (&command.order, command.history);
        let terms = FloorTerms {
            justified: command.justified,
            may_keep: command.keepers & (1 << host) != 0,
        };
        self.host_mut(host)
            .accept(scenario, holder, order, terms)
            .ok()?;

        if !self.other.is_running && self.have_all_accepted(&command) {
            self.other.history = History::default();
        }
        Some(())
    }

    /// The honest hosts that have a share from this command now.
    pub(super) fn holders_of(&self, command: &Command) -> Group {
        let dealing = |host: usize| self.hosts[host].share().map(|share| share.dealing);
        let holders = members(self.honest).filter(|host| dealing(*host) == Some(command.order.id));
        holders.map(|host| 1 << host).sum()
    }

    pub(super) fn have_all_accepted(&self, command: &Command) -> bool {
        self.holders_of(command) == command.list & !(1 << LIAR)
    }
}
