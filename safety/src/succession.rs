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

#[cfg(test)]
mod tests {
    use super::*;

    const RESTORED_MS: u64 = 1_000_000;
    const FORMED: Descent = Descent::of_formed(ClusterId([1; 16]));

    /// A node that has run since long before the restore.
    const RUNNING: Recipient<'static> = Recipient {
        descent: &FORMED,
        now_ms: RESTORED_MS + 60_000,
        started_ms: 0,
        has_gap_rule: true,
        paused_since_ms: None,
        is_from_members_host: false,
    };

    fn restored(cluster: u8, from: u8, restored_ms: u64) -> Descent {
        Descent {
            cluster: ClusterId([cluster; 16]),
            predecessors: [ClusterId([from; 16])].into(),
            restored_ms,
        }
    }

    fn notice() -> Notice {
        Notice {
            descent: restored(2, 1, RESTORED_MS),
            resumed_ms: RESTORED_MS + 30_000,
            is_signing: true,
        }
    }

    /// Whether the node yields if its log has entries with these times and terms.
    fn yields(node: Recipient<'_>, notice: &Notice, entries: &[(u64, u64)]) -> bool {
        let entries = || {
            entries
                .iter()
                .map(|&(time_ms, term)| Entry { time_ms, term })
        };
        node.must_yield(notice, |time_ms| Neighbours {
            before: entries().rfind(|it| it.time_ms <= time_ms),
            after: entries().find(|it| it.time_ms > time_ms),
        })
    }

    /// Whether the node yields for a silence of this length around the restore. Its cluster was at
    /// work again when the successor was resumed.
    fn yields_after(node: Recipient<'_>, silence_ms: u64, next_term: u64) -> bool {
        let notice = notice();
        let began_ms = RESTORED_MS - 1;
        let entries = [
            (began_ms, 1),
            (began_ms + silence_ms, next_term),
            (notice.resumed_ms, next_term),
            (notice.resumed_ms + 1, next_term),
        ];
        yields(node, &notice, &entries)
    }

    #[test]
    fn of_two_clusters_with_the_same_keys_only_the_later_succeeds() {
        let child = restored(2, 1, 10);
        assert!(FORMED.shares_keys_with(&child) && child.shares_keys_with(&FORMED));
        assert!(child.succeeds(&FORMED) && !FORMED.succeeds(&child));

        assert!(restored(3, 1, 11).succeeds(&child));
        assert!(!restored(3, 1, 10).succeeds(&child), "at the same time");
        assert!(!restored(2, 1, 11).succeeds(&child), "the same cluster");
        assert!(!restored(3, 4, 11).succeeds(&child), "other keys");
    }

    #[test]
    fn a_successor_on_a_members_host_is_believed_while_it_signs() {
        let caller = Recipient {
            is_from_members_host: true,
            ..RUNNING
        };
        assert!(yields(caller, &notice(), &[]));
        assert!(!yields(RUNNING, &notice(), &[]));

        let given_up = Notice {
            is_signing: false,
            ..notice()
        };
        let stranger = Notice {
            descent: restored(2, 4, RESTORED_MS),
            ..notice()
        };
        assert!(!yields(caller, &given_up, &[]));
        assert!(!yields(caller, &stranger, &[]));
    }

    #[test]
    fn a_paused_cluster_yields_to_one_that_was_resumed_during_the_pause() {
        let resumed_ms = notice().resumed_ms;
        for (since_ms, expected) in [(resumed_ms, true), (resumed_ms + 1, false)] {
            let paused = Recipient {
                paused_since_ms: Some(since_ms),
                ..RUNNING
            };
            assert_eq!(yields(paused, &notice(), &[]), expected);
        }
    }

    #[test]
    fn a_gap_in_the_log_counts_for_an_hour_and_only_with_the_gap_rule() {
        assert!(yields_after(RUNNING, GAP_MS + 1, 1));
        assert!(!yields_after(RUNNING, GAP_MS, 1));

        let may_idle = Recipient {
            has_gap_rule: false,
            ..RUNNING
        };
        assert!(!yields_after(may_idle, GAP_MS + 1, 1));

        let hour_later_ms = RESTORED_MS + GAP_MS + LONG_GAP_MS;
        for (now_ms, expected) in [(hour_later_ms, true), (hour_later_ms + 1, false)] {
            let node = Recipient { now_ms, ..RUNNING };
            assert_eq!(yields_after(node, GAP_MS + 1, 1), expected);
        }
    }

    #[test]
    fn a_silence_that_lasts_counts_only_for_a_restore_that_is_past() {
        let last_entry = [(0, 1)];
        for (now_ms, expected) in [(RESTORED_MS + 1, true), (RESTORED_MS, false)] {
            let node = Recipient { now_ms, ..RUNNING };
            assert_eq!(yields(node, &notice(), &last_entry), expected);
        }
    }

    #[test]
    fn a_short_silence_counts_only_if_both_the_node_and_the_leader_were_off() {
        let restarted = Recipient {
            started_ms: RESTORED_MS + 1,
            ..RUNNING
        };
        assert!(yields_after(restarted, 1_000, 2));
        assert!(!yields_after(restarted, 1_000, 1));
        assert!(!yields_after(RUNNING, 1_000, 2));
    }
}
