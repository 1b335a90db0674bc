//! Decides whether a node that has just started may vote in Raft again.
//!
//! Raft is safe only if no voter forgets what it has stored, but a disk can be rolled back, as by
//! restoring a snapshot of its volume. To the node itself, such a disk looks like one that was
//! merely stopped at that moment. Only other nodes can tell, and only those that were neither down
//! nor rolled back themselves.

pub mod acked;
pub mod completeness;
pub mod handshake;

use crate::primitives::LogPosition;
use crate::quorum::is_quorum;
use std::collections::{BTreeMap, BTreeSet};

/// What a voter's disk holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogStatus {
    /// The end of the voter's log.
    pub last: Option<LogPosition>,
    /// Whether the voter has run without a break and holds every record that was committed.
    pub is_complete: bool,
    /// Whether the voter's disk is marked as one that may lack records.
    pub is_doubted: bool,
    /// For how long the voter has run without storing an entry; see [`crate::witness::Report::quiet_for_ms`].
    pub quiet_for_ms: u64,
    /// How far the voter's clock is ahead of this node's.
    pub ahead_ms: i64,
}

/// What a starting node knows of the other voters.
#[derive(Debug, Default)]
pub struct Responses {
    /// The voters that answer now and do not object.
    pub welcomed: BTreeSet<u64>,
    /// Whether any voter that answers refuses this node.
    pub is_refused: bool,
    /// What each voter has reported about its disk since this node started, including voters that
    /// are silent now.
    pub holdings: BTreeMap<u64, LogStatus>,
}

impl Responses {
    /// Whether a voter that answers reports that it holds every committed record.
    pub fn is_nothing_lost(&self) -> bool {
        let holds_all = |(id, status): (&u64, &LogStatus)| {
            status.is_complete && status.last.is_some() && self.welcomed.contains(id)
        };
        self.holdings.iter().any(holds_all)
    }
}

/// Whether a node that has started may take part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// Too few voters answer, or one of them objects.
    Wait,
    /// The node may vote. It may have lost entries, though, so until its own log reaches `reach`,
    /// it votes only for candidates whose logs reach that position.
    Enter {
        /// The newest position that another voter reported.
        reach: Option<LogPosition>,
    },
    /// A quorum answers, but none of its members can know whether it holds every committed record.
    Unknown,
}

/// Whether `others` and `me` are a majority of every set of voters.
pub fn is_quorum_with(configs: &[BTreeSet<u64>], me: u64, others: &BTreeSet<u64>) -> bool {
    is_quorum(configs, &others.iter().copied().chain([me]).collect())
}

/// Decides whether the newly started node `me` may take part. `configs` are the sets of voters;
/// there is more than one during a membership change.
pub fn judge(configs: &[BTreeSet<u64>], me: u64, responses: &Responses) -> Admission {
    if responses.is_refused || !is_quorum_with(configs, me, &responses.welcomed) {
        return Admission::Wait;
    }

    let other_voters = || configs.iter().flatten().filter(|id| **id != me);
    let reports = || other_voters().filter_map(|id| Some((id, responses.holdings.get(id)?)));
    let complete_reports =
        reports().filter(|(id, status)| status.is_complete && responses.welcomed.contains(id));
    if let Some(reach) = complete_reports.map(|(_, status)| status.last).max() {
        return Admission::Enter { reach };
    }

    // Every disk was seen, so a record that none of them has cannot reappear.
    if other_voters().all(|id| responses.holdings.contains_key(id)) {
        return Admission::Enter {
            reach: reports().map(|(_, status)| status.last).max().flatten(),
        };
    }

    Admission::Unknown
}

#[cfg(test)]
mod tests;
