//! When a node gives way to a cluster that was restored in the place of its own.
//!
//! Anybody with a backup and a node's certificate can make a successor, as a drill does. So a node
//! believes none that its own cluster was lost. It looks at its log, and at its members' hosts.

use crate::primitives::ClusterId;
use crate::timeline::{GAP_MS, LONG_GAP_MS};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Where a cluster comes from.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Descent {
    pub cluster: ClusterId,
    /// All clusters that had its keys before it.
    pub predecessors: BTreeSet<ClusterId>,
    /// When it was restored; 0 if it was formed.
    pub restored_ms: u64,
}

impl Descent {
    /// A cluster of which no restore is known.
    pub const fn of_formed(cluster: ClusterId) -> Self {
        Self {
            cluster,
            predecessors: BTreeSet::new(),
            restored_ms: 0,
        }
    }

    /// Whether one was restored from the other, or both from a third.
    pub fn shares_keys_with(&self, other: &Self) -> bool {
        self.cluster != other.cluster
            && (self.predecessors.contains(&other.cluster)
                || other.predecessors.contains(&self.cluster)
                || !self.predecessors.is_disjoint(&other.predecessors))
    }

    /// Time orders the clusters, so no two can stop each other.
    pub fn succeeds(&self, other: &Self) -> bool {
        self.shares_keys_with(other) && self.restored_ms > other.restored_ms
    }
}

/// What a restored cluster tells others once it has been resumed, and never earlier.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Notice {
    pub descent: Descent,
    pub resumed_ms: u64,
    /// A restore that was given up lacks its quorum, or is paused when it runs again.
    pub is_signing: bool,
}

/// A committed entry of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Entry {
    pub time_ms: u64,
    pub term: u64,
}

/// The entries just before and after some time, as far as the log has them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Neighbours {
    pub before: Option<Entry>,
    pub after: Option<Entry>,
}

/// What a node knows by itself when a notice arrives.
#[derive(Debug, Clone, Copy)]
pub struct Recipient<'a> {
    pub descent: &'a Descent,
    pub now_ms: u64,
    /// When its process started.
    pub started_ms: u64,
    /// Whether its cluster writes entries even while it is idle.
    pub has_gap_rule: bool,
    /// The start of the outage after which its cluster still waits for the operator.
    pub paused_since_ms: Option<u64>,
    /// Whether it has called one of its members, and got the notice in answer.
    pub is_from_members_host: bool,
}

impl Recipient<'_> {
    /// Whether this node must stop for good. `log` finds the entries around a time.
    pub fn must_yield(&self, notice: &Notice, log: impl Fn(u64) -> Neighbours) -> bool {
        if !notice.is_signing || !notice.descent.succeeds(self.descent) {
            return false;
        }
        self.is_from_members_host
            || [notice.descent.restored_ms, notice.resumed_ms]
                .into_iter()
                .any(|time_ms| self.was_down_at(time_ms, log(time_ms)))
    }

    fn was_down_at(&self, time_ms: u64, Neighbours { before, after }: Neighbours) -> bool {
        if self.paused_since_ms.is_some_and(|since| since <= time_ms) {
            return true;
        }
        let Some(before) = before else {
            return false;
        };

        // Otherwise whoever knows of one past outage could stop the cluster at any time.
        let end_ms = after.map_or(self.now_ms, |it| it.time_ms);
        if time_ms >= end_ms || self.now_ms.saturating_sub(end_ms) > LONG_GAP_MS {
            return false;
        }

        let is_gap = self.has_gap_rule && end_ms.saturating_sub(before.time_ms) > GAP_MS;
        // A shorter silence counts only if it has outlasted this node's former process and the leader.
        let was_off = (time_ms..=end_ms).contains(&self.started_ms)
            && after.is_none_or(|it| it.term != before.term);
        is_gap || was_off
    }
}
