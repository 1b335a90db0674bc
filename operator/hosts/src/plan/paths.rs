//! Judges the paths from the sidecars to the nodes, so that no step takes away a validator client's last node.

use super::{Action, Planner};
use crate::facts::ServiceFacts;
use crate::findings::Remark;
use crate::survey::may_lose_nodes;
use consigner_directory::goal::Service;
use std::collections::BTreeSet;

impl Planner<'_> {
    /// Adds the survey's calls to what the nodes report. The nodes know neither a sidecar of 0.5.0, nor whether a
    /// sidecar would reach a node that its profile lacks.
    pub(super) fn add_paths(&mut self) {
        for (.., found) in self.reached() {
            // The nodes that leave are not called, so a sidecar that reaches no other may depend on any of them.
            let reached = if is_cut_off(found) {
                self.goal.dismissed.keys().copied().collect()
            } else {
                reached_nodes(found)
            };
            self.capacity.paths.insert(reached);
        }
    }

    /// Whether a sidecar or balancer must keep its list of nodes, because the new one may have none that it reaches.
    /// If so, that is reported as left.
    pub(super) fn keeps_its_nodes(&mut self, client: &Service, found: &ServiceFacts) -> bool {
        let cluster = &self.facts.cluster;
        let has_open_path = if found.paths.is_empty() {
            let leaving: Vec<_> = self.goal.dismissed.keys().copied().collect();
            cluster.leader.is_some() && cluster.capacity.keeps_paths(&leaving).is_ok()
        } else {
            !is_cut_off(found)
        };
        if has_open_path || self.options.allow_pause || !may_lose_nodes(self.goal, client, found) {
            return false;
        }

        self.plan.misses_files = true;
        self.plan.left.push(Remark::KeepsItsNodes(client.clone()));
        true
    }

    pub(super) fn report_closed_paths(&mut self) {
        for (service, _, found) in self.reached() {
            // New files or settings at either end may open the path, which the next survey shows.
            if self.has_step(|action| matches!(action, Action::Copy(other, _) if other == service))
            {
                continue;
            }
            for (&node, result) in &found.paths {
                if let Err(error) = result
                    && !self.settled.contains(&node)
                {
                    self.plan.left.push(Remark::ClosedPath {
                        sidecar: service.clone(),
                        node,
                        error: error.clone(),
                    });
                }
            }
        }
    }
}

fn reached_nodes(found: &ServiceFacts) -> BTreeSet<u64> {
    let open = found.paths.iter().filter(|(_, result)| result.is_ok());
    open.map(|(id, _)| *id).collect()
}

fn is_cut_off(found: &ServiceFacts) -> bool {
    !found.paths.is_empty() && reached_nodes(found).is_empty()
}
