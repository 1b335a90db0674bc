//! The log positions that each peer has acknowledged. A disk below them was rolled back.
//!
//! They are kept in memory; the leader makes them durable ([`super::positions`]).

use consigner_rules::command::NodePosition;
use consigner_safety::admission::acked::{Acked, Behind};
use consigner_storage::LogPosition;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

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

    /// A follower holds the leader's log up to `matched`. `term` is the leader's, `committed` how
    /// far it has agreed.
    pub fn acknowledged(
        &self,
        node: u64,
        term: u64,
        matched: Option<LogPosition>,
        committed: Option<LogPosition>,
    ) {
        self.lock()
            .entry(node)
            .or_default()
            .acknowledged(term, matched, committed);
    }

    /// A peer gave this node its vote.
    pub fn voted(&self, node: u64, term: u64) {
        self.lock().entry(node).or_default().voted(term);
    }

    /// The newest committed position that a peer acknowledged to this process.
    pub fn committed(&self, node: u64) -> Option<LogPosition> {
        self.lock().get(&node).and_then(|acked| acked.committed)
    }

    /// What a peer acknowledged to this node as the leader of this term.
    pub fn matched(&self, node: u64, term: u64) -> Option<LogPosition> {
        self.lock().get(&node).and_then(|acked| acked.matched(term))
    }

    /// The position that a peer's disk must reach, from this process's observations and the
    /// recorded positions.
    pub fn behind(&self, node: u64, noted: Option<NodePosition>, term: u64) -> Behind {
        let acked = self.lock().get(&node).copied().unwrap_or_default();
        let noted = noted.max(self.noted.get(&node).copied());
        acked.behind(noted.map(position), term)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Acked>> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The log's form of a noted position.
pub fn position(noted: NodePosition) -> LogPosition {
    LogPosition {
        term: noted.term,
        node: noted.leader,
        index: noted.index,
    }
}

/// The noted form of a position.
pub fn noted(position: LogPosition) -> NodePosition {
    NodePosition {
        term: position.term,
        leader: position.node,
        index: position.index,
    }
}
