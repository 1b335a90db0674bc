//! The membership that this node's Raft acts on, which may not be committed yet.

use super::MembershipRefusal;
use crate::consensus::{Consensus, raft_types};
use consigner_status::Member;
use std::collections::{BTreeMap, BTreeSet};

/// Voters and members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MembersView {
    /// The voters; in a joint membership, the new set.
    pub voters: BTreeSet<u64>,
    /// Voters and learners.
    pub nodes: BTreeMap<u64, Member>,
    /// Whether this is a joint membership.
    pub joint: bool,
}

impl MembersView {
    pub fn of(consensus: &Consensus) -> Self {
        let membership = consensus.membership();
        let configs = membership.get_joint_config();
        Self {
            voters: configs.last().cloned().unwrap_or_default(),
            nodes: raft_types::nodes(&membership),
            joint: configs.len() > 1,
        }
    }

    pub fn is_learner(&self, node: u64) -> bool {
        self.nodes.contains_key(&node) && !self.voters.contains(&node)
    }

    pub fn learners(&self) -> Vec<u64> {
        self.nodes
            .keys()
            .copied()
            .filter(|node| !self.voters.contains(node))
            .collect()
    }

    /// The view without these members.
    pub fn without(&self, nodes: &[u64]) -> Self {
        let mut rest = self.clone();
        rest.nodes.retain(|node, _| !nodes.contains(node));
        rest.voters.retain(|node| !nodes.contains(node));
        rest
    }

    /// The member with this id.
    pub fn member(&self, node: u64) -> Result<&Member, MembershipRefusal> {
        self.nodes
            .get(&node)
            .ok_or_else(|| MembershipRefusal::NotMember {
                node,
                members: list(self.nodes.keys()),
            })
    }
}

/// Formats node ids as `1, 2, 3`.
pub(super) fn list<'n>(nodes: impl IntoIterator<Item = &'n u64>) -> String {
    nodes
        .into_iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(", ")
}
