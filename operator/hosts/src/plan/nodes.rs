//! The steps for nodes that stay: their files, and their restarts.

use super::files::Differences;
use super::sealing::{Keeping, why_stuck};
use super::{Action, Planner, Waiver};
use crate::facts::{Found, State};
use crate::options::Scope;
use consigner_directory::goal::{Protection, Service};
use consigner_safety::hosts::{Occupant, excludes_other_runs};

impl<'a> Planner<'a> {
    /// The nodes that are on their hosts, and that no step has started yet.
    pub(super) fn unsettled_nodes(&self) -> Vec<(u64, &'a Found)> {
        let ids = self.goal.nodes.iter().map(|node| node.id);
        ids.filter(|id| self.occupant(*id) == Occupant::Node(*id) && !self.settled.contains(id))
            .filter_map(|id| Some((id, self.found(id)?)))
            .collect()
    }

    /// A node that cannot start comes first, because the other steps may need it.
    pub(super) fn mend_failing_nodes(&mut self) {
        for (id, found) in self.unsettled_nodes() {
            if self.orders.scope != Scope::Files
                && self.is_down(id, found)
                && self.has_news(id, found)
                && self.keeping(found) != Keeping::Stuck
                && self.may_be_member(id)
            {
                self.push_restart(id, found, Some(Waiver::IsDown));
            }
        }
    }

    pub(super) fn update_nodes(&mut self) {
        for (id, found) in self.unsettled_nodes() {
            self.copy_files(&Service::Node(id), found);
            self.seal_spare_copies(id, found);
        }

        for id in self.goal.nodes.iter().map(|node| node.id) {
            let is_there = [Occupant::Unknown, Occupant::Node(id)].contains(&self.occupant(id));
            if is_there || self.settled.contains(&id) {
                continue;
            }
            let host = self.goal.host_of(id);
            let dir = &self.dir;
            let if_new = if self.orders.scope.has_joins() {
                ""
            } else {
                " If it is new, run `consigner apply`."
            };
            self.plan.misses_files = true;
            self.plan.left.push(format!(
                "node {id} is not on {host}.{if_new} If it has lost its disk, it must not return under \
                 that id: run `consigner init node --dir {dir} HOST --replaces {id}`"
            ));
        }
    }

    pub(super) fn restart_nodes(&mut self) {
        let mut due = self.unsettled_nodes();
        due.retain(|(id, found)| self.needs_restart(*id, found));
        // Those that do not serve can be spared first. A leader that comes last hands over only once.
        let cluster = &self.facts.cluster;
        due.sort_by_key(|(id, found)| {
            (
                cluster.is_ready(*id),
                !found.is_unconfirmed,
                cluster.leader == Some(*id),
            )
        });

        for (id, found) in due {
            let node = format!("node {id} on {}", self.goal.host_of(id));
            if self.orders.scope.has_restarts() {
                let Err(reason) = self.restart(id, found) else {
                    continue;
                };
                self.plan
                    .left
                    .push(format!("{node} is not restarted: {reason}"));
            } else {
                let changes = self.differences(id, found).with_restart.changes;
                let text = format!(
                    "{node} takes what is new only with --restart, or by `consigner apply`"
                );
                if changes.iter().any(|it| it.is_of_exits()) {
                    self.plan.misses_files = true;
                    self.plan.left.push(text);
                } else {
                    self.plan.notes.push(text);
                }
            }
            self.plan.misses_settings = true;
        }
    }

    /// Plans a restart, or says what is in its way.
    pub(super) fn restart(&mut self, id: u64, found: &Found) -> Result<(), String> {
        // Whoever has stopped it may know that it must never run again.
        if found.state == State::Stopped {
            return Err("it is stopped. Start it, and repeat this".to_owned());
        }
        if !self.may_be_member(id) {
            return Err("it is no member yet. `consigner apply` lets it join".to_owned());
        }
        if self.keeping(found) == Keeping::Stuck {
            return Err(why_stuck());
        }
        self.check_most_hosts_answer()?;

        let accepts_pause = self.orders.allow_pause
            || (self.orders.restart.contains(&id) && self.capacity.is_too_small());
        let waiver = match self.capacity.may_stop(&[id]) {
            Ok(()) => None,
            Err(_) if accepts_pause => Some(Waiver::PauseAccepted),
            Err(shortfall) => {
                return Err(format!(
                    "{shortfall}. Repeat this once a node can be spared, or accept a pause in \
                     signing with `consigner apply --allow-pause`"
                ));
            }
        };
        self.push_restart(id, found, waiver);
        Ok(())
    }

    pub(super) fn check_most_hosts_answer(&self) -> Result<(), String> {
        let ids = self.goal.nodes.iter().map(|node| node.id);
        let members = Vec::from_iter(ids.filter(|id| self.may_be_member(*id)));
        let reached = members.iter().filter(|id| self.found(**id).is_some());
        if excludes_other_runs(reached.count(), members.len()) {
            return Ok(());
        }
        Err(
            "too few hosts answer to rule out another administrator's run. Make SSH work for most \
             of them"
                .to_owned(),
        )
    }

    pub(super) fn report_health(&mut self) {
        let cluster = &self.facts.cluster;
        let dir = &self.dir;
        if cluster.leader.is_none() && !self.has_step(|it| *it == Action::Form) {
            self.plan.left.push(self.why_no_leader());
        }

        self.plan.notes.extend_from_slice(&cluster.beacon_problems);

        for (id, found) in self.unsettled_nodes() {
            let node = format!("node {id} on {}", self.goal.host_of(id));
            if found.cannot_hold_keys && self.goal.protection == Protection::On {
                self.plan.notes.push(format!(
                    "{node} gets beacon.url, and doppelganger protection begins, only with a newer \
                     program: add --package FILE"
                ));
            }
            if found.state == State::Stopped && !cluster.is_ready(id) {
                self.plan.left.push(format!(
                    "{node} is stopped. If it is meant to run, run `systemctl enable --now consigner` \
                     there. Otherwise run `consigner init node --dir {dir} HOST --replaces {id}`"
                ));
            } else if cluster.leader.is_some() && !cluster.is_ready(id) {
                self.plan.left.push(format!(
                    "{node} is not ready: {}. See `journalctl -u consigner` there",
                    cluster.trouble(id)
                ));
            }
        }
    }

    pub(super) fn why_no_leader(&self) -> String {
        format!(
            "no node reports a leader ({}). Most nodes must run: see `consigner cluster status --dir \
             {}`. If their disks are lost, use `consigner init restore`",
            self.facts.cluster.error.as_deref().unwrap_or("all answer"),
            self.dir
        )
    }

    fn push_restart(&mut self, id: u64, found: &Found, waiver: Option<Waiver>) {
        self.copy_files(&Service::Node(id), found);
        self.install_package(&Service::Node(id), found);
        let restart = Action::Restart {
            id,
            delivery: self.differences(id, found).with_restart,
            has_new_program: found.runs_old_program || self.needs_package(found),
            waiver,
        };
        self.on(self.goal.host_of(id), restart);
        self.settled.insert(id);
        // The run stops unless the node comes back.
        self.capacity.ready.insert(id);
    }

    pub(super) fn differences(&self, id: u64, found: &Found) -> Differences {
        let mut differences = Differences::between(&self.goal.targets[&Service::Node(id)], found);
        if found.cannot_hold_keys && !self.is_upgraded(found) {
            differences.leave_out_protection();
        }
        self.compare_keys(id, found, &mut differences);
        differences
    }

    /// Whether the node gets a program that may be newer than the one that it runs.
    pub(super) fn is_upgraded(&self, found: &Found) -> bool {
        let package = self.orders.package.as_ref();
        let may_downgrade = package.is_some_and(|package| package.may_downgrade);
        (self.needs_package(found) && !may_downgrade)
            || (found.runs_old_program && !found.cannot_hold_keys)
    }

    pub(super) fn has_news(&self, id: u64, found: &Found) -> bool {
        self.needs_restart(id, found) || !self.differences(id, found).at_once.is_empty()
    }

    fn needs_restart(&self, id: u64, found: &Found) -> bool {
        !self.differences(id, found).with_restart.is_empty()
            || found.is_unconfirmed
            || found.runs_old_program
            || self.needs_package(found)
            || self.orders.restart.contains(&id)
    }

    fn is_down(&self, id: u64, found: &Found) -> bool {
        found.state == State::Failing && !self.facts.cluster.is_ready(id)
    }

    /// Only a cluster with a leader knows its members.
    fn may_be_member(&self, id: u64) -> bool {
        let cluster = &self.facts.cluster;
        cluster.leader.is_none() || cluster.members.contains_key(&id)
    }
}
