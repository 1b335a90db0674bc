//! State changes for join tokens, used node ids and node positions.
//!
//! A node id is used once: it belongs to the first disk admitted under it, and is never reassigned.
//! Raft keeps the membership itself. Token expiry is checked on admission, not here.

use super::State;
use super::apply::BatchApplier;
use super::records;
use crate::command::{
    Change, JOIN_TOKENS_MAX, JoinToken, NODES_MAX, NodePosition, Outcome, Rejection,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The record of a used node id.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// Identifies its disk; `None` for a founding member, whose incarnation is in the membership.
    #[serde(with = "serde_bytes")]
    pub incarnation: Option<[u8; 16]>,
    /// Whether it left permanently.
    pub retired: bool,
}

impl State {
    /// A join token by its id, expired or not.
    #[must_use]
    pub fn join_token(&self, id: &[u8; 8]) -> Option<&JoinToken> {
        self.join_tokens.get(id)
    }

    /// All join tokens, by id.
    pub fn join_tokens(&self) -> impl ExactSizeIterator<Item = &JoinToken> {
        self.join_tokens.values()
    }

    /// The record of a node id, if it was admitted or retired.
    #[must_use]
    pub fn node_record(&self, node: u64) -> Option<&NodeRecord> {
        self.nodes.get(&node)
    }

    /// All node ids that were admitted or retired.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = (u64, &NodeRecord)> {
        self.nodes.iter().map(|(node, record)| (*node, record))
    }

    /// The highest committed position that a node is known to have acknowledged.
    #[must_use]
    pub fn position_of(&self, node: u64) -> Option<NodePosition> {
        self.positions.get(&node).copied()
    }

    /// All known positions, by node.
    #[must_use]
    pub const fn positions(&self) -> &BTreeMap<u64, NodePosition> {
        &self.positions
    }
}

impl BatchApplier<'_> {
    pub(super) fn add_join_token(&mut self, token: &JoinToken) -> Outcome {
        match self.state.join_tokens.get(&token.id) {
            Some(existing) if existing == token => return Outcome::JoinTokenHeld,
            Some(_) => return Outcome::Rejected(Rejection::TokenConflict),
            None => {}
        }

        if self.state.nodes.contains_key(&token.node) {
            return Outcome::Rejected(Rejection::NodeIdUsed { node: token.node });
        }
        if self.state.join_tokens.len() >= JOIN_TOKENS_MAX {
            return Outcome::Rejected(Rejection::TooManyJoinTokens);
        }

        self.state
            .digest
            .replace(None, records::join_token_record(token));
        self.state.join_tokens.insert(token.id, token.clone());
        self.changes.push(Change::JoinTokenAdded {
            id: token.id,
            node: token.node,
        });

        Outcome::JoinTokenHeld
    }

    pub(super) fn revoke_join_token(&mut self, id: &[u8; 8]) -> Outcome {
        let Some(token) = self.state.join_tokens.remove(id) else {
            return Outcome::JoinTokenRevoked { was_held: false };
        };

        self.state
            .digest
            .remove(&records::join_token_record(&token));
        self.changes.push(Change::JoinTokenRevoked {
            id: *id,
            node: token.node,
        });

        Outcome::JoinTokenRevoked { was_held: true }
    }

    pub(super) fn admit_node(
        &mut self,
        node: u64,
        name: &str,
        incarnation: &[u8; 16],
        token: &[u8; 8],
    ) -> Outcome {
        let admitted = NodeRecord {
            incarnation: Some(*incarnation),
            retired: false,
        };

        match self.state.nodes.get(&node) {
            // A retry of the same proposal after a lost response; its token is already consumed.
            Some(record) if *record == admitted => return Outcome::NodeAdmitted,
            Some(_) => return Outcome::Rejected(Rejection::NodeIdUsed { node }),
            None => {}
        }

        match self.state.join_tokens.get(token) {
            None => return Outcome::Rejected(Rejection::JoinTokenUnknown),
            Some(join_token) if join_token.node != node => {
                return Outcome::Rejected(Rejection::JoinTokenOfOtherNode {
                    node: join_token.node,
                });
            }
            Some(_) => {}
        }

        if self.state.nodes.len() >= NODES_MAX {
            return Outcome::Rejected(Rejection::TooManyNodes);
        }

        self.remove_join_tokens_of(node);
        self.replace_node(node, admitted);
        self.changes.push(Change::NodeAdmitted {
            node,
            name: name.to_owned(),
            incarnation: *incarnation,
        });

        Outcome::NodeAdmitted
    }

    pub(super) fn retire_node(&mut self, node: u64) -> Outcome {
        let existing = self.state.nodes.get(&node).copied();
        if existing.is_some_and(|record| record.retired) {
            return Outcome::NodeRetired;
        }
        if existing.is_none() && self.state.nodes.len() >= NODES_MAX {
            return Outcome::Rejected(Rejection::TooManyNodes);
        }

        self.remove_join_tokens_of(node);
        if let Some(position) = self.state.positions.remove(&node) {
            self.state
                .digest
                .remove(&records::position_record(node, &position));
        }

        self.replace_node(
            node,
            NodeRecord {
                retired: true,
                ..existing.unwrap_or_default()
            },
        );
        self.state.timeline.member_left();
        self.state
            .update_all_key_sources(|sources| sources.node_left(node));
        self.changes.push(Change::NodeRetired { node });

        Outcome::NodeRetired
    }

    /// Records the nodes' log positions. A position never decreases, and a delayed update must not
    /// recreate the position of a retired node. Emits no [`Change`], because this runs every few
    /// seconds and is irrelevant to the archive.
    pub(super) fn note_positions(&mut self, positions: &BTreeMap<u64, NodePosition>) -> Outcome {
        for (node, position) in positions {
            let current = self.state.positions.get(node).copied();
            let is_retired = self
                .state
                .nodes
                .get(node)
                .is_some_and(|record| record.retired);
            let is_full = current.is_none() && self.state.positions.len() >= NODES_MAX;
            if is_retired || is_full || current >= Some(*position) {
                continue;
            }

            let old_record = current.map(|current| records::position_record(*node, &current));
            self.state
                .digest
                .replace(old_record, records::position_record(*node, position));
            self.state.positions.insert(*node, *position);
        }

        Outcome::PositionsNoted
    }

    fn replace_node(&mut self, node: u64, record: NodeRecord) {
        let before = self
            .state
            .nodes
            .insert(node, record)
            .map(|before| records::node_record(node, &before));
        self.state
            .digest
            .replace(before, records::node_record(node, &record));
    }

    /// Drops the join tokens for a node id that is used up.
    fn remove_join_tokens_of(&mut self, node: u64) {
        let ids: Vec<[u8; 8]> = self
            .state
            .join_tokens
            .values()
            .filter(|token| token.node == node)
            .map(|token| token.id)
            .collect();

        for id in &ids {
            if let Some(token) = self.state.join_tokens.remove(id) {
                self.state
                    .digest
                    .remove(&records::join_token_record(&token));
            }
        }
    }
}
