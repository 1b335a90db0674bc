//! The log positions that each peer has acknowledged. If a peer's log ends before its position, its
//! disk was rolled back.
//!
//! They are kept in memory; the leader makes them durable ([`super::positions`]).

use consigner_rules::command::NodePosition;
use consigner_safety::admission::acked::{Acked, Behind};
use consigner_storage::LogPosition;
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// What each peer has acknowledged to this process.
#[derive(Debug, Default)]
pub struct AckedPositions {
    by_peer: Mutex<BTreeMap<u64, Acked>>,
    /// Positions that leaders had recorded in entries not yet applied when this process started.
    recorded_positions: BTreeMap<u64, NodePosition>,
}

impl AckedPositions {
    /// Starts with only the positions that are recorded in the log.
    pub fn new(recorded_positions: BTreeMap<u64, NodePosition>) -> Self {
        Self {
            recorded_positions,
            ..Self::default()
        }
    }

    /// Records that follower `node` holds this leader's log up to `matched`. `term` is the leader's
    /// term, and `committed` its commit position.
    pub fn record_ack(
        &self,
        node: u64,
        term: u64,
        matched: Option<LogPosition>,
        committed: Option<LogPosition>,
    ) {
        self.by_peer
            .lock()
            .entry(node)
            .or_default()
            .record_ack(term, matched, committed);
    }

    /// Records that `node` voted for this node in `term`.
    pub fn record_vote(&self, node: u64, term: u64) {
        self.by_peer
            .lock()
            .entry(node)
            .or_default()
            .record_vote(term);
    }

    /// The newest committed position that a peer acknowledged to this process.
    pub fn committed(&self, node: u64) -> Option<LogPosition> {
        self.by_peer
            .lock()
            .get(&node)
            .and_then(|acked| acked.committed)
    }

    /// What a peer acknowledged to this node as the leader of this term.
    pub fn matched(&self, node: u64, term: u64) -> Option<LogPosition> {
        self.by_peer
            .lock()
            .get(&node)
            .and_then(|acked| acked.matched(term))
    }

    /// The position that a peer's disk must reach, from this process's observations and the
    /// recorded positions.
    pub fn required_position(
        &self,
        node: u64,
        recorded: Option<NodePosition>,
        term: u64,
    ) -> Behind {
        let acked = self.by_peer.lock().get(&node).copied().unwrap_or_default();
        let recorded = recorded.max(self.recorded_positions.get(&node).copied());
        acked.behind(recorded.map(to_log_position), term)
    }
}

/// Converts a position recorded in the replicated state into a log position.
pub fn to_log_position(recorded: NodePosition) -> LogPosition {
    LogPosition {
        term: recorded.term,
        node: recorded.leader,
        index: recorded.index,
    }
}

/// Converts a log position into the form that the replicated state records.
pub fn to_node_position(position: LogPosition) -> NodePosition {
    NodePosition {
        term: position.term,
        leader: position.node,
        index: position.index,
    }
}
