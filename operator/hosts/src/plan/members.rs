//! Plans the steps that form a cluster and change its members.
//!
//! A member leaves only if the directory dismisses it, and if the remaining members can still sign.

use super::{Action, Planner};
use crate::facts::State;
use crate::findings::{NotFormed, Refusal, Remark};
use crate::options::{Repair, Scope};
use consigner_directory::goal::{NODE_SETTINGS, Node, Service};
use consigner_directory::settings;
use consigner_raft::VOTERS_MAX;
use consigner_safety::hosts::{self, Formation, Founder, Occupant, Placement, Shortfall, Split};
use consigner_safety::threshold::threshold;
use std::collections::BTreeSet;
use std::net::SocketAddr;

impl Planner<'_> {
    /// Plans the installation of the first nodes and the forming of their cluster, if that is due. Returns
    /// whether it is.
    pub(super) fn form_cluster(&mut self) -> Result<bool, Refusal> {
        let goal = self.goal;
        let cluster = &self.facts.cluster;
        if self.options.scope != Scope::All {
            return Ok(false);
        }
        if !cluster.members.is_empty() {
            // An interrupted run may not have applied the first policy.
            if goal.formation == Formation::Forming {
                self.on_cluster(Action::Form);
            }
            return Ok(false);
        }

        let founders: Vec<_> = goal
            .nodes
            .iter()
            .map(|Node { id, .. }| {
                Founder::of(*id, self.occupant(*id), cluster.waiting.contains(id))
            })
            .collect();
        if !hosts::may_form(goal.formation, self.options.form, &founders) {
            // A silent node may only have an expired certificate, so go on and give it its new files.
            if founders.contains(&Founder::Silent) {
                return Ok(false);
            }
            return Err(self.why_not_formed(&founders));
        }

        for (node, founder) in goal.nodes.iter().zip(founders) {
            let needs_install = if founder == Founder::Waiting {
                self.found(node.id)
                    .is_some_and(|found| self.has_changes(node.id, found))
            } else {
                // A silent node may belong to the cluster that an interrupted run has formed.
                goal.formation != Formation::Forming
            };
            if needs_install {
                self.prepare_host(node.id)?;
                self.install(node.id);
            }
        }
        self.mend_failing_nodes();
        self.on_cluster(Action::Form);
        Ok(true)
    }

    fn why_not_formed(&self, founders: &[Founder]) -> Refusal {
        let goal = self.goal;
        let mut unfit = Vec::new();
        for (node, founder) in goal.nodes.iter().zip(founders) {
            match &self.facts.services[&Service::Node(node.id)] {
                Err(error) => unfit.push((node.id, Some(error.clone()))),
                Ok(_) if *founder == Founder::Doubtful => unfit.push((node.id, None)),
                Ok(_) => {}
            }
        }

        let reason = if goal.is_restore_unfinished {
            NotFormed::Restored
        } else if goal.nodes.iter().all(|node| node.joins)
            && goal.dismissed.values().any(Option::is_some)
        {
            NotFormed::OnlyNewcomers
        } else if goal.formation >= Formation::Forming {
            NotFormed::HasHadCluster
        } else if unfit.is_empty() {
            NotFormed::MayHaveHadCluster
        } else {
            NotFormed::UnfitHosts
        };
        Refusal::NotFormed { unfit, reason }
    }

    pub(super) fn admit_nodes(&mut self) -> Result<(), Refusal> {
        let cluster = &self.facts.cluster;
        if cluster.leader.is_none() && self.options.scope == Scope::Joins {
            return Err(Refusal::NoLeader(self.why_no_leader()));
        }
        if !self.changes_members() {
            return Ok(());
        }
        self.check_members()?;

        let nodes = self.goal.nodes.iter();
        let mut joining: Vec<_> = nodes
            .filter(|node| !self.capacity.voters.contains(&node.id))
            .collect();
        // Dead nodes are replaced first, because each such replacement makes the next change safer.
        joining.sort_by_key(|node| {
            self.predecessor(node)
                .is_none_or(|old| cluster.is_ready(old))
        });
        self.make_room(&joining)?;

        let mut learners = Vec::new();
        for node in joining {
            self.start_newcomer(node)?;
            let Some(old) = self.predecessor(node) else {
                self.on_cluster(Action::Add(node.id));
                learners.push(node.id);
                continue;
            };
            self.capacity.voters.insert(node.id);
            if let Err(shortfall) = self.drop_from_capacity(old) {
                return Err(Refusal::NeededNode {
                    node: old,
                    shortfall,
                    changed: node.id,
                });
            }
            self.on_cluster(Action::Replace { old, new: node.id });
        }

        // All learners are promoted in one step, because a cluster of two voters survives no failure.
        if !learners.is_empty() {
            self.capacity.voters.extend(&learners);
            self.on_cluster(Action::Promote(learners));
        }
        Ok(())
    }

    pub(super) fn remove_nodes(&mut self) -> Result<(), Refusal> {
        if !self.changes_members() {
            return Ok(());
        }
        for id in self.leaving_members() {
            self.remove(id)?;
        }

        for (id, host) in self.former_nodes() {
            if !self.goal.has_node_on(&host) && !self.goal.stopped.contains(&id) {
                self.on(&host, Action::Dismiss(id));
            }
        }
        Ok(())
    }

    /// Plans the erasure of the former nodes' secrets. It waits until the remaining members can sign with every
    /// key, and have all confirmed their shares.
    pub(super) fn erase_nodes(&mut self) {
        if !self.changes_members() {
            return;
        }
        let is_due =
            self.facts.cluster.may_need_former_holders || self.options.repair != Repair::IfNeeded;
        let lacks_repair = is_due && !self.has_step(|action| *action == Action::Repair);

        for (id, host) in self.former_nodes() {
            let shortfall = self.capacity.may_stop(&[]).err();
            if shortfall.is_none() && !lacks_repair {
                self.on(&host, Action::Erase(id));
            } else {
                self.plan.left.push(Remark::KeepsSecrets {
                    node: id,
                    host,
                    shortfall,
                });
            }
        }
    }

    /// The nodes that are no members after the steps so far, and may still be on their hosts.
    fn former_nodes(&self) -> Vec<(u64, String)> {
        let dismissed = self.goal.dismissed.iter();
        dismissed
            .filter(|(id, _)| !self.facts.cluster.members.contains_key(id) || self.takes_out(**id))
            .filter_map(|(id, host)| Some((*id, host.clone()?)))
            .collect()
    }

    fn takes_out(&self, id: u64) -> bool {
        self.has_step(
            |action| matches!(action, Action::Remove(old) | Action::Replace { old, .. } if *old == id),
        )
    }

    pub(super) fn repair_keys(&mut self) -> Result<(), Refusal> {
        let cluster = &self.facts.cluster;
        let has_new_holders =
            !cluster.capacity.splits.is_empty() && self.capacity.voters != cluster.capacity.voters;
        let is_due =
            has_new_holders || cluster.needs_repair || self.options.repair != Repair::IfNeeded;
        if !self.changes_members() || !is_due {
            return Ok(());
        }

        if let Repair::Impossible(error) = self.options.repair.clone() {
            if has_new_holders {
                return Err(Refusal::KeysNotGathered(error));
            }
            self.plan.left.push(Remark::RepairNeedsKeystores(error));
            return Ok(());
        }

        // A holder without shares may answer without being ready.
        let holders: BTreeSet<_> = self.goal.nodes.iter().map(|node| node.id).collect();
        let is_away =
            |id: &&u64| !self.capacity.ready.contains(id) && !cluster.answering.contains(id);
        if let Some(id) = holders.iter().find(is_away) {
            return Err(Refusal::SilentHolder(*id));
        }

        self.on_cluster(Action::Repair);
        let needed = threshold(holders.len());
        self.capacity.splits = [Split { holders, needed }].into();
        Ok(())
    }

    fn changes_members(&self) -> bool {
        self.options.scope.has_joins() && self.facts.cluster.leader.is_some()
    }

    /// Refuses a change of members that is unsafe now, or that does not fit the cluster's present members. A
    /// member that the directory merely lacks is never removed.
    fn check_members(&self) -> Result<(), Refusal> {
        let goal = self.goal;
        let members = &self.facts.cluster.members;
        let is_unknown = |id: &&u64| goal.node(**id).is_none() && !goal.dismissed.contains_key(id);
        if let Some(id) = members.keys().find(is_unknown)
            && self.options.scope == Scope::All
        {
            return Err(Refusal::UnknownMember(*id));
        }

        let has_left = |node: &&Node| !node.joins && !members.contains_key(&node.id);
        if let Some(Node { id, .. }) = goal.nodes.iter().find(has_left) {
            return Err(Refusal::NodeHasLeft(*id));
        }

        let voters = &self.capacity.voters;
        let has_joins = goal.nodes.iter().any(|node| !voters.contains(&node.id));
        if has_joins && goal.nodes.len() > VOTERS_MAX {
            return Err(Refusal::TooManyNodes);
        }
        // Joins are left to an unfinished restore, because only the restore gives a holder the watermarks of
        // its old disk.
        if has_joins && goal.is_restore_unfinished && self.options.scope == Scope::All {
            return Err(Refusal::RestoreUnfinished);
        }
        if (has_joins || !self.leaving_members().is_empty()) && !self.do_most_hosts_answer() {
            return Err(Refusal::TooFewHostsAnswer);
        }
        Ok(())
    }

    /// The voter whose place a node takes.
    fn predecessor(&self, node: &Node) -> Option<u64> {
        let mut replaced = node.replaces.iter().copied();
        replaced.find(|id| self.capacity.voters.contains(id))
    }

    /// The dismissed members that no step has taken out yet. Members that do not serve come first.
    fn leaving_members(&self) -> Vec<u64> {
        let cluster = &self.facts.cluster;
        let mut leaving: Vec<_> = self.goal.dismissed.keys().copied().collect();
        leaving.retain(|id| {
            let is_replaced = self
                .goal
                .nodes
                .iter()
                .any(|node| node.replaces.contains(id));
            cluster.members.contains_key(id)
                && !self.takes_out(*id)
                && (is_replaced || self.options.scope == Scope::All)
        });
        leaving.sort_by_key(|id| cluster.is_ready(*id));
        leaving
    }

    /// Removes the leaving members that are of no use to the joins, or in their way.
    fn make_room(&mut self, joining: &[&Node]) -> Result<(), Refusal> {
        let replaced: Vec<_> = joining
            .iter()
            .filter_map(|node| self.predecessor(node))
            .collect();
        let added = joining.len() - replaced.len();
        for id in self.leaving_members() {
            let voters = &self.capacity.voters;
            let is_useful = voters.contains(&id) && self.capacity.ready.contains(&id);
            let is_in_the_way = voters.len() + added > VOTERS_MAX
                || joining
                    .iter()
                    .any(|node| self.occupant(node.id) == Occupant::Node(id));
            if !replaced.contains(&id) && (!is_useful || is_in_the_way) {
                self.remove(id)?;
            }
        }
        Ok(())
    }

    fn remove(&mut self, id: u64) -> Result<(), Refusal> {
        if let Err(shortfall) = self.drop_from_capacity(id) {
            return Err(Refusal::NeededNode {
                node: id,
                shortfall,
                changed: id,
            });
        }
        self.on_cluster(Action::Remove(id));
        Ok(())
    }

    fn drop_from_capacity(&mut self, id: u64) -> Result<(), Shortfall> {
        self.options.waive(&mut self.capacity);
        self.capacity = self.capacity.without(id)?;
        Ok(())
    }

    fn start_newcomer(&mut self, node: &Node) -> Result<(), Refusal> {
        let id = node.id;
        let cluster = &self.facts.cluster;
        if cluster.members.contains_key(&id) {
            // A learner has had a disk, so it is never installed again.
            if !cluster.answering.contains(&id) && !self.capacity.ready.contains(&id) {
                return Err(Refusal::SilentLearner {
                    node: id,
                    trouble: cluster.trouble(id).to_owned(),
                });
            }
            self.capacity.ready.insert(id);
            return Ok(());
        }

        self.prepare_host(id)?;
        self.extend_allowlists(node)?;
        let occupant = self.occupant(id);
        match hosts::place(id, occupant, &self.goal.dismissed.keys().copied().collect()) {
            Placement::Install => {}
            Placement::SetAside => self.set_aside(id, occupant)?,
            Placement::Refuse => return Err(Refusal::HostNotFree(id)),
        }
        self.install(id);
        Ok(())
    }

    fn prepare_host(&mut self, id: u64) -> Result<(), Refusal> {
        let service = Service::Node(id);
        if let Some(address) = self.taken_address(id) {
            return Err(Refusal::PortTaken { node: id, address });
        }
        match &self.facts.services[&service] {
            Err(error) => Err(Refusal::HostUnreachable {
                node: id,
                error: error.clone(),
            }),
            Ok(found) if found.program.is_none() && self.options.package.is_none() => {
                Err(Refusal::NeedsPackage(id))
            }
            Ok(found) => {
                self.install_package(&service, found);
                Ok(())
            }
        }
    }

    /// An address of node `id` on which another program listens. While a node runs on the host, its addresses
    /// cannot be told from those of others, and a file `environment` may give it other ones.
    fn taken_address(&self, id: u64) -> Option<SocketAddr> {
        let found = self
            .found(id)
            .filter(|found| found.state != State::Running && !found.has("environment"))?;
        let wanted =
            settings::listeners(&self.goal.targets[&Service::Node(id)].text(NODE_SETTINGS));
        let mut listening = found.listening.iter().copied();
        listening.find(|taken| wanted.iter().any(|wanted| is_in_conflict(*wanted, *taken)))
    }

    /// Restarts each serving node whose installed allowlist lacks the newcomer's address, because a node reads
    /// that list only at its start.
    fn extend_allowlists(&mut self, newcomer: &Node) -> Result<(), Refusal> {
        let Some(address) = &newcomer.source_ip else {
            return Ok(());
        };
        let admits = |settings: &str| settings::admits_peer(settings, *address);

        for (id, found) in self.unsettled_nodes() {
            let wanted = self.goal.targets[&Service::Node(id)].text(NODE_SETTINGS);
            if self.capacity.ready.contains(&id)
                && admits(&wanted)
                && !admits(found.text(NODE_SETTINGS))
            {
                self.restart(id, found)
                    .map_err(|obstacle| Refusal::AllowlistNeedsRestart {
                        node: id,
                        address: *address,
                        obstacle,
                    })?;
            }
        }
        Ok(())
    }

    fn set_aside(&mut self, id: u64, occupant: Occupant) -> Result<(), Refusal> {
        let mut former = None;
        if let Occupant::Node(old) = occupant {
            self.options.waive(&mut self.capacity);
            if let Err(shortfall) = self.capacity.may_stop(&[old]) {
                return Err(Refusal::NeededNode {
                    node: old,
                    shortfall,
                    changed: id,
                });
            }
            self.capacity.ready.remove(&old);
            former = Some(old);
        }
        self.on(self.goal.host_of(id), Action::SetAside { id, former });
        Ok(())
    }

    fn install(&mut self, id: u64) {
        self.on(self.goal.host_of(id), Action::Install(id));
        self.settled.insert(id);
        self.capacity.ready.insert(id);
    }
}

/// Whether two programs certainly cannot listen on these addresses. A program on `[::]` may leave IPv4 to others.
fn is_in_conflict(one: SocketAddr, other: SocketAddr) -> bool {
    let has_wildcard = one.ip().is_unspecified() || other.ip().is_unspecified();
    one.port() == other.port()
        && one.is_ipv4() == other.is_ipv4()
        && (has_wildcard || one.ip() == other.ip())
}
