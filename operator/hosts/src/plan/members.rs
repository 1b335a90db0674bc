//! The steps that form a cluster and change its members.

use super::{Action, Planner, Refusal, Verdict, refuse};
use crate::options::{Repair, Scope};
use consigner_directory::goal::{NODE_SETTINGS, Node, Service};
use consigner_directory::settings;
use consigner_raft::VOTERS_MAX;
use consigner_safety::hosts::{self, Formation, Founder, Occupant, Placement, Shortfall, Split};
use consigner_safety::threshold::threshold;
use std::collections::BTreeSet;

impl Planner<'_> {
    /// Returns whether the plan forms a cluster.
    pub(super) fn form_cluster(&mut self) -> Result<bool, Refusal> {
        let goal = self.goal;
        let cluster = &self.facts.cluster;
        if self.orders.scope != Scope::All {
            return Ok(false);
        }
        if !cluster.members.is_empty() {
            // An interrupted run may not have applied the first policy.
            if goal.formation == Formation::Forming {
                self.order(Action::Form);
            }
            return Ok(false);
        }

        let founders = Vec::from_iter(goal.nodes.iter().map(|Node { id, .. }| {
            Founder::of(*id, self.occupant(*id), cluster.waiting.contains(id))
        }));
        if !hosts::may_form(goal.formation, self.orders.form, &founders) {
            // Nodes whose certificates have expired say nothing until they have their new files.
            if founders.contains(&Founder::Silent) {
                return Ok(false);
            }
            return refuse(self.why_not_formed(&founders));
        }

        for (node, founder) in goal.nodes.iter().zip(founders) {
            let needs_install = if founder == Founder::Waiting {
                self.found(node.id)
                    .is_some_and(|it| self.has_news(node.id, it))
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
        self.order(Action::Form);
        Ok(true)
    }

    fn why_not_formed(&self, founders: &[Founder]) -> String {
        let mut reasons = Vec::new();
        for (node, founder) in self.goal.nodes.iter().zip(founders) {
            let host = self.goal.host_of(node.id);
            match &self.facts.services[&Service::Node(node.id)] {
                Err(error) => reasons.push(format!("{host} does not answer: {error}")),
                Ok(_) if *founder == Founder::Doubtful => reasons.push(format!(
                    "{host} has a node's data in {}. If that is no longer needed, move it away",
                    self.goal.data_dir
                )),
                Ok(_) => {}
            }
        }

        let dir = &self.dir;
        let restore = format!("If it is lost, run `consigner init restore --dir {dir} --to NEW`");
        reasons.push(if self.goal.is_restore_unfinished {
            format!("a restored cluster is not formed: run `consigner restore --dir {dir}`")
        } else if self.goal.nodes.iter().all(|it| it.joins) && self.goal.dismissed.values().any(Option::is_some) {
            format!(
                "no node of {dir} reports a cluster, and those that are to leave are not asked. Keep \
                 one of them until the new nodes have joined: `consigner init update --dir {dir} \
                 --cancel ID` takes a change back"
            )
        } else if self.goal.formation >= Formation::Forming {
            format!(
                "no host reports a cluster, but {dir} has had one, and a second would lack its \
                 slashing history. {restore}. For other keys, write a new directory with \
                 `consigner init`"
            )
        } else if reasons.is_empty() {
            format!(
                "no host reports a cluster, but there may have been one: {dir} is a copy or of an \
                 earlier release, or its nodes were installed by other means. {restore}. Only if \
                 there has never been one, add --form"
            )
        } else {
            "a cluster is formed only if every host answers, and has no data".to_owned()
        });
        reasons.join("\n")
    }

    pub(super) fn admit_nodes(&mut self) -> Verdict {
        let cluster = &self.facts.cluster;
        if cluster.leader.is_none() && self.orders.scope == Scope::Joins {
            return refuse(self.why_no_leader());
        }
        if !self.changes_members() {
            return Ok(());
        }
        self.check_members()?;

        let nodes = self.goal.nodes.iter();
        let mut joining = Vec::from_iter(nodes.filter(|it| !self.capacity.voters.contains(&it.id)));
        // Each replacement of a dead node makes the next change safer.
        joining.sort_by_key(|node| {
            self.predecessor(node)
                .is_none_or(|old| cluster.is_ready(old))
        });
        self.make_room(&joining)?;

        let mut learners = Vec::new();
        for node in joining {
            self.start_newcomer(node)?;
            let Some(old) = self.predecessor(node) else {
                self.order(Action::Add(node.id));
                learners.push(node.id);
                continue;
            };
            self.capacity.voters.insert(node.id);
            if let Err(shortfall) = self.let_go(old) {
                return self.refuse_to_lose(old, shortfall, &self.how_to_cancel(node.id));
            }
            self.order(Action::Replace { old, new: node.id });
        }

        // In one step, because two voters survive no failure.
        if !learners.is_empty() {
            self.capacity.voters.extend(&learners);
            self.order(Action::Promote(learners));
        }
        Ok(())
    }

    pub(super) fn remove_nodes(&mut self) -> Verdict {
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

    /// Only once the others are known to have all that these nodes had.
    pub(super) fn erase_nodes(&mut self) {
        if !self.changes_members() {
            return;
        }
        let lacks_repair =
            self.facts.cluster.needs_repair && !self.has_step(|action| *action == Action::Repair);

        for (id, host) in self.former_nodes() {
            let reason = match self.capacity.may_stop(&[]) {
                Ok(()) if !lacks_repair => {
                    self.on(&host, Action::Erase(id));
                    continue;
                }
                Ok(()) => "some keys need a repair".to_owned(),
                Err(shortfall) => shortfall.to_string(),
            };
            self.plan.left.push(format!(
                "node {id} keeps its secrets on {host}, because {reason}. Mend that, and repeat this"
            ));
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

    pub(super) fn repair_keys(&mut self) -> Verdict {
        let cluster = &self.facts.cluster;
        let has_new_holders =
            !cluster.capacity.splits.is_empty() && self.capacity.voters != cluster.capacity.voters;
        let is_due =
            has_new_holders || cluster.needs_repair || self.orders.repair == Repair::Always;
        if !self.changes_members() || !is_due {
            return Ok(());
        }

        if self.orders.repair == Repair::NoKeystores {
            if has_new_holders {
                return Err(Refusal::NoKeystores);
            }
            self.plan
                .left
                .push(format!("some keys need a repair; {}", Refusal::NoKeystores));
            return Ok(());
        }

        // A holder without shares may answer without being ready.
        let holders = BTreeSet::from_iter(self.goal.nodes.iter().map(|node| node.id));
        let is_away =
            |id: &&u64| !self.capacity.ready.contains(id) && !cluster.answering.contains(id);
        if let Some(id) = holders.iter().find(is_away) {
            return refuse(format!(
                "the keys need a repair, and that needs every host, but node {id} does not answer. \
                 Bring it back, or replace it too with `consigner init node --dir {} HOST --replaces {id}`",
                self.dir
            ));
        }

        self.order(Action::Repair);
        let needed = threshold(holders.len());
        self.capacity.splits = [Split { holders, needed }].into();
        Ok(())
    }

    fn changes_members(&self) -> bool {
        self.orders.scope.has_joins() && self.facts.cluster.leader.is_some()
    }

    /// A member that the directory merely lacks is never removed.
    fn check_members(&self) -> Verdict {
        let goal = self.goal;
        let members = &self.facts.cluster.members;
        let dir = &self.dir;
        let is_unknown = |id: &&u64| goal.node(**id).is_none() && !goal.dismissed.contains_key(id);
        if let Some(id) = members.keys().find(is_unknown)
            && self.orders.scope == Scope::All
        {
            return refuse(format!(
                "node {id} is a member, but {dir} does not have it, and so may be outdated. {}. If \
                 it is meant to leave, run `consigner cluster remove --dir {dir} --id {id}`",
                self.how_to_adopt(*id)
            ));
        }

        let has_left = |node: &&Node| !node.joins && !members.contains_key(&node.id);
        if let Some(Node { id, .. }) = goal.nodes.iter().find(has_left) {
            return refuse(format!(
                "node {id} has left the cluster, and its id cannot return. If {dir} is the newest \
                 copy, run `consigner init update --dir {dir} --remove {id}`, or `consigner init \
                 node --dir {dir} HOST --replaces {id}`"
            ));
        }

        let voters = &self.capacity.voters;
        let has_joins = goal.nodes.iter().any(|node| !voters.contains(&node.id));
        if has_joins && goal.nodes.len() > VOTERS_MAX {
            return refuse(format!(
                "a cluster has at most {VOTERS_MAX} nodes: take one back with `consigner init \
                 update --dir {dir} --cancel ID`"
            ));
        }
        // Only the restore gives a holder the watermarks of its old disk.
        if has_joins && goal.is_restore_unfinished && self.orders.scope == Scope::All {
            return refuse(format!(
                "the restore has not finished: run `consigner restore --dir {dir}` again. If you have restored \
                 by hand, create the file {dir}/restore-finished"
            ));
        }
        if has_joins || !self.leaving_members().is_empty() {
            self.check_most_hosts_answer().or_else(refuse)?;
        }
        Ok(())
    }

    /// The voter whose place a node takes.
    fn predecessor(&self, node: &Node) -> Option<u64> {
        let mut replaced = node.replaces.iter().copied();
        replaced.find(|id| self.capacity.voters.contains(id))
    }

    /// The dismissed members that no step has taken out yet, those that do not serve first.
    fn leaving_members(&self) -> Vec<u64> {
        let cluster = &self.facts.cluster;
        let mut leaving = Vec::from_iter(self.goal.dismissed.keys().copied());
        leaving.retain(|id| {
            let is_replaced = self.goal.nodes.iter().any(|it| it.replaces.contains(id));
            cluster.members.contains_key(id)
                && !self.takes_out(*id)
                && (is_replaced || self.orders.scope == Scope::All)
        });
        leaving.sort_by_key(|id| cluster.is_ready(*id));
        leaving
    }

    /// Removes the leaving members that are of no use to the joins, or in their way.
    fn make_room(&mut self, joining: &[&Node]) -> Verdict {
        let replaced = Vec::from_iter(joining.iter().filter_map(|node| self.predecessor(node)));
        let added = joining.len() - replaced.len();
        for id in self.leaving_members() {
            let voters = &self.capacity.voters;
            let is_useful = voters.contains(&id) && self.capacity.ready.contains(&id);
            let is_in_the_way = voters.len() + added > VOTERS_MAX
                || joining
                    .iter()
                    .any(|it| self.occupant(it.id) == Occupant::Node(id));
            if !replaced.contains(&id) && (!is_useful || is_in_the_way) {
                self.remove(id)?;
            }
        }
        Ok(())
    }

    fn remove(&mut self, id: u64) -> Verdict {
        if let Err(shortfall) = self.let_go(id) {
            return self.refuse_to_lose(id, shortfall, &self.how_to_cancel(id));
        }
        self.order(Action::Remove(id));
        Ok(())
    }

    fn let_go(&mut self, id: u64) -> Result<(), Shortfall> {
        if self.orders.allow_too_few_holders {
            self.capacity.splits.clear();
        }
        self.capacity = self.capacity.without(id)?;
        Ok(())
    }

    fn refuse_to_lose(&self, id: u64, shortfall: Shortfall, cancel: &str) -> Verdict {
        let waiver = match shortfall {
            Shortfall::Voters { .. } => "",
            Shortfall::Holders { .. } => {
                ". If too many shares are lost anyway, add --allow-too-few-holders"
            }
        };
        refuse(format!(
            "the cluster cannot do without node {id}: {shortfall}. Bring back the other nodes first, \
             and change one host at a time. {cancel}{waiver}"
        ))
    }

    fn how_to_cancel(&self, id: u64) -> String {
        format!(
            "`consigner init update --dir {} --cancel {id}` takes this change back",
            self.dir
        )
    }

    fn start_newcomer(&mut self, node: &Node) -> Verdict {
        let id = node.id;
        let cluster = &self.facts.cluster;
        if cluster.members.contains_key(&id) {
            // A learner has had a disk, so it is never installed again.
            if !cluster.answering.contains(&id) && !self.capacity.ready.contains(&id) {
                return refuse(format!(
                    "node {id} has begun to join, but does not answer: {}. Start it. {}",
                    cluster.trouble(id),
                    self.how_to_choose_again(id)
                ));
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
            Placement::Refuse => {
                let host = self.goal.host_of(id);
                return refuse(format!(
                    "{host} is not free. {}",
                    self.how_to_choose_again(id)
                ));
            }
        }
        self.install(id);
        Ok(())
    }

    fn how_to_choose_again(&self, id: u64) -> String {
        format!(
            "To use another host, run `consigner init node --dir {} HOST --replaces {id}`",
            self.dir
        )
    }

    fn prepare_host(&mut self, id: u64) -> Verdict {
        let service = Service::Node(id);
        let host = self.goal.host_of(id);
        match &self.facts.services[&service] {
            Err(error) => refuse(format!(
                "node {id} cannot be installed on {host}: {error}. {}",
                self.how_to_choose_again(id)
            )),
            Ok(found) if found.program.is_none() && self.orders.package.is_none() => refuse(
                format!("Consigner is not installed on {host}: add --package FILE"),
            ),
            Ok(found) => {
                self.install_package(&service, found);
                Ok(())
            }
        }
    }

    /// The nodes read their allowlists only when they start.
    fn extend_allowlists(&mut self, newcomer: &Node) -> Verdict {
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
                self.restart(id, found).or_else(|reason| {
                    refuse(format!(
                        "node {id} needs a restart to admit {address}, but {reason}"
                    ))
                })?;
            }
        }
        Ok(())
    }

    fn set_aside(&mut self, id: u64, occupant: Occupant) -> Verdict {
        let mut former = None;
        if let Occupant::Node(old) = occupant {
            if self.orders.allow_too_few_holders {
                self.capacity.splits.clear();
            }
            if let Err(shortfall) = self.capacity.may_stop(&[old]) {
                return self.refuse_to_lose(old, shortfall, &self.how_to_cancel(id));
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
