//! The log positions that each peer has acknowledged. A disk below them was rolled back.
//!
//! They are kept in memory; the leader makes them durable ([`super::positions`]).

use consigner_rules::command::NodePosition;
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

/// What one peer acknowledged to this process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Acked {
    /// The newest committed position on its disk.
    committed: Option<LogPosition>,
    /// The newest term in which it gave this node a vote or followed it: stored on its disk before it answered.
    term: u64,
    /// The newest position that it acknowledged in that term, committed or not.
    in_term: Option<LogPosition>,
}

/// A disk is behind what it acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Behind {
    /// Its log must reach this.
    pub floor: Option<LogPosition>,
    /// Its vote must be of this term, at least.
    pub term: u64,
}

impl Behind {
    /// Whether a disk at this position and term is behind.
    pub fn holds(&self, last: Option<LogPosition>, term: u64) -> bool {
        last < self.floor || term < self.term
    }
}

impl AckedPositions {
    /// Starts with only `noted`, the positions recorded in the log.
    pub fn new(noted: BTreeMap<u64, NodePosition>) -> Self {
        Self { noted, ..Self::default() }
    }

    /// A follower holds the leader's log up to `matched`. `term` is the leader's, `committed` how far it has agreed.
    pub fn acknowledged(&self, node: u64, term: u64, matched: Option<LogPosition>, committed: Option<LogPosition>) {
        let mut seen = self.lock();
        let seen = seen.entry(node).or_default();
        if term > seen.term {
            seen.term = term;
            seen.in_term = None;
        }
        if term == seen.term {
            seen.in_term = seen.in_term.max(matched);
        }
        // A committed position of a later term means that this node was deposed; the matched entries may be gone.
        let Some(committed) = committed.filter(|committed| committed.term <= term) else { return };
        // Both are in the leader's own log, so the lower index is the earlier position.
        let floor = matched.map(|matched| if matched.index <= committed.index { matched } else { committed });
        seen.committed = seen.committed.max(floor);
    }

    /// A peer gave this node its vote.
    pub fn voted(&self, node: u64, term: u64) {
        let mut seen = self.lock();
        let seen = seen.entry(node).or_default();
        if term > seen.term {
            seen.term = term;
            seen.in_term = None;
        }
    }

    /// The newest committed position that a peer acknowledged to this process.
    pub fn committed(&self, node: u64) -> Option<LogPosition> {
        self.lock().get(&node).and_then(|seen| seen.committed)
    }

    /// What a peer acknowledged to this node as the leader of this term.
    pub fn matched(&self, node: u64, term: u64) -> Option<LogPosition> {
        self.lock().get(&node).filter(|seen| seen.term == term).and_then(|seen| seen.in_term)
    }

    /// The position that a peer's disk must reach, from this process's observations and the recorded positions.
    ///
    /// In the newest term in which the peer followed this node, only this node could have truncated its log. So if its
    /// vote is still of that term, its log must reach the exact entry that it acknowledged.
    pub fn behind(&self, node: u64, noted: Option<NodePosition>, term: u64) -> Behind {
        let seen = self.lock().get(&node).copied().unwrap_or_default();
        let noted = noted.max(self.noted.get(&node).copied());
        let mut floor = seen.committed.max(noted.map(position));
        if term == seen.term {
            floor = floor.max(seen.in_term);
        }
        Behind { floor, term: seen.term }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Acked>> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The log's form of a noted position.
pub fn position(noted: NodePosition) -> LogPosition {
    LogPosition { term: noted.term, node: noted.leader, index: noted.index }
}

/// The noted form of a position.
pub fn noted(position: LogPosition) -> NodePosition {
    NodePosition { term: position.term, leader: position.node, index: position.index }
}
