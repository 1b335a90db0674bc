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
    seen: Mutex<BTreeMap<u64, Acked>>,
    /// Positions that leaders had recorded in entries not yet applied when this process started.
    noted: BTreeMap<u64, NodePosition>,
}

impl AckedPositions {
    /// Starts with only `noted`, the positions recorded in the log.
    pub fn new(noted: BTreeMap<u64, NodePosition>) -> Self {
        Self {
            noted,
            ..Self::default()
        }
    }

    /// Records that follower `node` holds this leader's log up to `matched`. `term` is the leader's
    /// term, and `committed` its commit position.
    pub fn acknowledged(
        &self,
        node: u64,
        term: u64,
        matched: Option<LogPosition>,
        committed: Option<LogPosition>,
    ) {
        self.seen
            .lock()
            .entry(node)
            .or_default()
            .acknowledged(term, matched, committed);
    }

    /// Records that `node` voted for this node in `term`.
    pub fn voted(&self, node: u64, term: u64) {
        self.seen.lock().entry(node).or_default().voted(term);
    }

    /// The newest committed position that a peer acknowledged to this process.
    pub fn committed(&self, node: u64) -> Option<LogPosition> {
        self.seen
            .lock()
            .get(&node)
            .and_then(|acked| acked.committed)
    }

    /// What a peer acknowledged to this node as the leader of this term.
    pub fn matched(&self, node: u64, term: u64) -> Option<LogPosition> {
        self.seen
            .lock()
            .get(&node)
            .and_then(|acked| acked.matched(term))
    }

    /// The position that a peer's disk must reach, from this process's observations and the
    /// recorded positions.
    pub fn behind(&self, node: u64, recorded: Option<NodePosition>, term: u64) -> Behind {
        let acked = self.seen.lock().get(&node).copied().unwrap_or_default();
        let recorded = recorded.max(self.noted.get(&node).copied());
        acked.behind(recorded.map(position), term)
    }
}

/// Converts a position recorded in the replicated state into a log position.
pub fn position(recorded: NodePosition) -> LogPosition {
    LogPosition {
        term: recorded.term,
        node: recorded.leader,
        index: recorded.index,
    }
}

/// Converts a log position into the form that the replicated state records.
pub fn noted(position: LogPosition) -> NodePosition {
    NodePosition {
        term: position.term,
        leader: position.node,
        index: position.index,
    }
}
