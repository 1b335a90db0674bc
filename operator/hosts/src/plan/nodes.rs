//! Plans the steps for the nodes that stay in the cluster: their files, and their restarts.
//!
//! A node restarts only if the others can sign meanwhile, unless it is down anyway or the operator accepts a pause.

use super::files::Differences;
use super::sealing::KeyStorage;
use super::{Action, Planner, Waiver};
use crate::facts::{ServiceFacts, State};
use crate::findings::{NoLeader, Remark, RestartObstacle};
use crate::options::Scope;
use consigner_directory::goal::{Protection, Service};
use consigner_safety::hosts::{Occupant, excludes_other_runs};

impl<'a> Planner<'a> {
    /// The nodes that are on their hosts, and that no step has started yet.
    pub(super) fn unsettled_nodes(&self) -> Vec<(u64, &'a ServiceFacts)> {
        let ids = self.goal.nodes.iter().map(|node| node.id);
        ids.filter(|id| self.occupant(*id) == Occupant::Node(*id) && !self.settled.contains(id))
            .filter_map(|id| Some((id, self.found(id)?)))
            .collect()
    }

    /// Restarts each failing node for which something has changed. This comes early, because the other steps
    /// may need that node.
    pub(super) fn mend_failing_nodes(&mut self) {
        for (id, found) in self.unsettled_nodes() {
            if self.options.scope != Scope::Files
                && self.is_down(id, found)
                && self.has_changes(id, found)
                && self.key_storage(found) != KeyStorage::BrokenTpm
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
            self.plan.misses_files = true;
            self.plan.left.push(Remark::NodeMissing {
                node: id,
                may_be_new: !self.options.scope.has_joins(),
            });
        }
    }

    pub(super) fn restart_nodes(&mut self) {
        let mut due = self.unsettled_nodes();
        due.retain(|(id, found)| self.needs_restart(*id, found));
        // Nodes that do not serve restart first, since the cluster can spare them. The leader comes last, so
        // that leadership changes hands only once.
        let cluster = &self.facts.cluster;
        due.sort_by_key(|(id, found)| {
            (
                cluster.is_ready(*id),
                !found.is_unconfirmed,
                cluster.leader == Some(*id),
            )
        });

        for (id, found) in due {
            if self.options.scope.has_restarts() {
                let Err(obstacle) = self.restart(id, found) else {
                    continue;
                };
                self.plan
                    .left
                    .push(Remark::NotRestarted { node: id, obstacle });
            } else {
                let changes = self.differences(id, found).with_restart.changes;
                let remark = Remark::AwaitsRestart(id);
                if changes.iter().any(|change| change.is_of_exits()) {
                    self.plan.misses_files = true;
                    self.plan.left.push(remark);
                } else {
                    self.plan.notes.push(remark);
                }
            }
            self.plan.misses_settings = true;
        }
    }

    /// Plans a restart, or says what is in its way.
    pub(super) fn restart(&mut self, id: u64, found: &ServiceFacts) -> Result<(), RestartObstacle> {
        // A stopped node stays stopped, because whoever stopped it may know that it must never run again.
        if found.state == State::Stopped {
            return Err(RestartObstacle::Stopped);
        }
        if !self.may_be_member(id) {
            return Err(RestartObstacle::NoMember);
        }
        if self.key_storage(found) == KeyStorage::BrokenTpm {
            return Err(RestartObstacle::BrokenTpm);
        }
        if !self.do_most_hosts_answer() {
            return Err(RestartObstacle::TooFewHostsAnswer);
        }

        let accepts_pause = self.options.allow_pause
            || (self.options.restart.contains(&id) && self.capacity.is_too_small());
        let waiver = match self.capacity.may_stop(&[id]) {
            Ok(()) => None,
            Err(_) if accepts_pause => Some(Waiver::PauseAccepted),
            Err(_) if !self.unseen_nodes().is_empty() => return Err(RestartObstacle::Unseen),
            Err(shortfall) => {
                return Err(RestartObstacle::Needed(shortfall));
            }
        };
        self.push_restart(id, found, waiver);
        Ok(())
    }

    pub(super) fn do_most_hosts_answer(&self) -> bool {
        let ids = self.goal.nodes.iter().map(|node| node.id);
        let members: Vec<_> = ids.filter(|id| self.may_be_member(*id)).collect();
        let reached = members.iter().filter(|id| self.found(**id).is_some());
        excludes_other_runs(reached.count(), members.len())
    }

    pub(super) fn why_no_leader(&self) -> NoLeader {
        NoLeader {
            error: self.facts.cluster.error.clone(),
            unseen: self.unseen_nodes(),
        }
    }

    /// The nodes that run by their hosts' word, if none at all answers this machine. They may well be signing.
    fn unseen_nodes(&self) -> Vec<u64> {
        let runs = |id: &u64| {
            self.occupant(*id) == Occupant::Node(*id)
                && self
                    .found(*id)
                    .is_some_and(|found| found.state == State::Running)
        };
        let ids = self.goal.nodes.iter().map(|node| node.id);
        ids.filter(|id| self.facts.cluster.answering.is_empty() && runs(id))
            .collect()
    }

    pub(super) fn report_health(&mut self) {
        let cluster = &self.facts.cluster;
        if cluster.leader.is_none() && !self.has_step(|action| *action == Action::Form) {
            self.plan.left.push(Remark::NoLeader(self.why_no_leader()));
        }

        self.plan.notes.extend(
            cluster
                .beacon_problems
                .iter()
                .cloned()
                .map(Remark::BeaconProblem),
        );

        for (id, found) in self.unsettled_nodes() {
            if found.predates_protection && self.goal.protection == Protection::On {
                self.plan.notes.push(Remark::TooOldForProtection(id));
            }
            if found.state == State::Stopped && !cluster.is_ready(id) {
                self.plan.left.push(Remark::NodeStopped(id));
            } else if cluster.leader.is_some() && !cluster.is_ready(id) {
                self.plan.left.push(Remark::NodeNotReady {
                    node: id,
                    trouble: cluster.trouble(id).to_owned(),
                });
            }
        }
    }

    fn push_restart(&mut self, id: u64, found: &ServiceFacts, waiver: Option<Waiver>) {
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
        // The later steps may count on this node, because they are not taken as planned unless it comes back.
        self.capacity.ready.insert(id);
    }

    pub(super) fn differences(&self, id: u64, found: &ServiceFacts) -> Differences {
        let mut differences = Differences::between(&self.goal.targets[&Service::Node(id)], found);
        if found.predates_protection && !self.is_upgraded(found) {
            differences.leave_out_protection();
        }
        self.compare_keys(id, found, &mut differences);
        differences
    }

    /// Whether the node gets a program that may be newer than the one that it runs.
    pub(super) fn is_upgraded(&self, found: &ServiceFacts) -> bool {
        let package = self.options.package.as_ref();
        let may_downgrade = package.is_some_and(|package| package.may_downgrade);
        (self.needs_package(found) && !may_downgrade)
            || (found.runs_old_program && !found.predates_protection)
    }

    /// Whether node `id` lacks any of its files, or needs a restart.
    pub(super) fn has_changes(&self, id: u64, found: &ServiceFacts) -> bool {
        self.needs_restart(id, found) || !self.differences(id, found).at_once.is_empty()
    }

    fn needs_restart(&self, id: u64, found: &ServiceFacts) -> bool {
        !self.differences(id, found).with_restart.is_empty()
            || found.is_unconfirmed
            || found.runs_old_program
            || self.needs_package(found)
            || self.options.restart.contains(&id)
    }

    fn is_down(&self, id: u64, found: &ServiceFacts) -> bool {
        found.state == State::Failing && !self.facts.cluster.is_ready(id)
    }

    /// Whether node `id` is a member, or might be. Without a leader, the members are not known for certain.
    fn may_be_member(&self, id: u64) -> bool {
        let cluster = &self.facts.cluster;
        cluster.leader.is_none() || cluster.members.contains_key(&id)
    }
}
