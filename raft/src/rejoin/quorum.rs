//! The members that a starting node asks, and how many of them must admit it.

use crate::consensus::raft_types::{self, StoredMembership};
use consigner_rules::command::NodePosition;
use consigner_rules::{Command, CommandBatch};
use consigner_safety::admission::is_quorum_with;
use consigner_status::Member;
use consigner_storage::log::{Wal, WalError};
use openraft::EntryPayload;
use std::collections::{BTreeMap, BTreeSet};

/// The members as a starting node knows them.
#[derive(Debug, Clone, Default)]
pub struct RejoinQuorum {
    me: u64,
    /// Sets of voters; a majority of each decides. More than one while the membership changes.
    configs: Vec<BTreeSet<u64>>,
    members: BTreeMap<u64, Member>,
    recorded_positions: BTreeMap<u64, NodePosition>,
}

impl RejoinQuorum {
    /// Built from the newest membership in state and log, committed or not, as Raft uses it.
    pub fn of(me: u64, applied: &StoredMembership, wal: &Wal) -> Result<Self, WalError> {
        let next_index = applied.log_id().map_or(0, |log_id| log_id.index + 1);
        let mut newest = Self::from_membership(me, applied.membership());
        let mut recorded_positions = BTreeMap::new();

        let first_stored_index = wal.first().map_or(0, |first| first.index);
        let start_index = next_index.max(first_stored_index);
        for (position, bytes) in wal.read(start_index.., usize::MAX)? {
            // Unreadable entries can be skipped here: they stop this node later, when they are
            // applied.
            match raft_types::decode_entry(&position, &bytes).map(|entry| entry.payload) {
                Ok(EntryPayload::Membership(membership)) => {
                    newest = Self::from_membership(me, &membership)
                }
                Ok(EntryPayload::Normal(proposal)) => {
                    collect_recorded_positions(&mut recorded_positions, &proposal.0)
                }
                Ok(EntryPayload::Blank) | Err(_) => {}
            }
        }

        Ok(Self {
            recorded_positions,
            ..newest
        })
    }

    /// Built from one membership.
    pub fn from_membership(me: u64, membership: &openraft::Membership<u64, Member>) -> Self {
        let members = raft_types::nodes(membership);
        Self {
            me,
            configs: membership.get_joint_config().clone(),
            members,
            recorded_positions: BTreeMap::new(),
        }
    }

    /// The other members, voters and learners.
    pub fn others(&self) -> impl Iterator<Item = (u64, &Member)> {
        self.members
            .iter()
            .filter(|(id, _)| **id != self.me)
            .map(|(id, member)| (*id, member))
    }

    /// The sets of voters that decide.
    pub fn configs(&self) -> &[BTreeSet<u64>] {
        &self.configs
    }

    /// Positions that a leader recorded in entries not yet applied. They were committed at that
    /// time, whatever happens to the entry that records them.
    pub const fn recorded_positions(&self) -> &BTreeMap<u64, NodePosition> {
        &self.recorded_positions
    }

    /// The incarnation with which a member was admitted; empty if the membership has none.
    pub fn incarnation(&self, node: u64) -> Option<&str> {
        self.members
            .get(&node)
            .map(|member| member.incarnation.as_str())
    }

    /// Whether the `welcomed` nodes form a quorum together with this node. Learners do not count.
    pub fn forms_quorum_with(&self, welcomed: &BTreeSet<u64>) -> bool {
        is_quorum_with(&self.configs, self.me, welcomed)
    }

    /// Whether no membership is known: a node that was never in a cluster.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }
}

fn collect_recorded_positions(
    recorded_positions: &mut BTreeMap<u64, NodePosition>,
    batch: &CommandBatch,
) {
    for command in &batch.commands {
        let Command::NotePositions(positions) = command else {
            continue;
        };
        for (node, position) in positions {
            let newest = recorded_positions.entry(*node).or_insert(*position);
            *newest = (*newest).max(*position);
        }
    }
}
