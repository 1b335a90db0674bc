//! Decides which cluster gives way when both a restored cluster (the *successor*) and the one that
//! it replaces (its *predecessor*) run. They have the same keys, so only one may sign.
//!
//! A successor sends the old nodes a [`Notice`] to stop. But anybody with a backup and a node's
//! certificate can make a successor, as a restore drill does. So an old node does not take the
//! notice's word that its cluster was lost. It stops only if its own log shows an outage at that
//! time, or if the successor answers at the address of one of its members.

use crate::primitives::ClusterId;
use crate::quorum::majority;
use crate::timeline::{GAP_MS, LONG_GAP_MS};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Where a cluster comes from.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Descent {
    pub cluster: ClusterId,
    /// All clusters that had the same keys before this one.
    pub predecessors: BTreeSet<ClusterId>,
    /// When this cluster was restored; 0 if it was formed anew.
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

    /// Whether this cluster has the keys of `other`, and was restored later. Time orders the
    /// clusters strictly, so no two can stop each other.
    pub fn succeeds(&self, other: &Self) -> bool {
        self.shares_keys_with(other) && self.restored_ms > other.restored_ms
    }
}

/// What a restored cluster tells the nodes of other clusters. It is sent only once the operator has
/// resumed the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Notice {
    pub descent: Descent,
    pub resumed_ms: u64,
    /// Whether the sender's cluster is signing. The cluster of an abandoned restore does not sign: it lacks its
    /// quorum, or is paused when it runs again.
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
    /// When the node's process started.
    pub started_ms: u64,
    /// Whether the node's cluster writes entries even while it is idle.
    pub has_gap_rule: bool,
    /// If the node's cluster is paused and waits for the operator, the start of the outage that caused the pause.
    pub paused_since_ms: Option<u64>,
    /// Whether the notice came in answer to a call to one of its own members, which shows that the
    /// successor has taken over that host.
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

        // Only a silence that ended within the last hour counts. Otherwise whoever knows of one
        // past outage could stop the cluster at any time.
        let end_ms = after.map_or(self.now_ms, |entry| entry.time_ms);
        if time_ms >= end_ms || self.now_ms.saturating_sub(end_ms) > LONG_GAP_MS {
            return false;
        }

        let is_gap = self.has_gap_rule && end_ms.saturating_sub(before.time_ms) > GAP_MS;
        // A silence shorter than a gap counts only if this node's process started during it, and no
        // leader went on in the same term after it.
        let was_off = (time_ms..=end_ms).contains(&self.started_ms)
            && after.is_none_or(|entry| entry.term != before.term);
        is_gap || was_off
    }
}

/// What a node of a predecessor says of itself when it is called.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// The node is ready, which takes a quorum, and has a key that is not held.
    Signs,
    /// The node is ready, and has held keys that may start by themselves.
    Waits,
    Idle,
    /// The node does not say, because it runs 0.5.0 or its certificate is revoked.
    Unsure,
}

impl Answer {
    /// What a node says, given how many keys it has, how many are held, and how many of those blocked.
    pub const fn of(is_ready: bool, keys: u64, held: u64, blocked: u64) -> Self {
        if !is_ready || keys <= blocked {
            Self::Idle
        } else if keys <= held {
            Self::Waits
        } else {
            Self::Signs
        }
    }
}

/// Whether a successor must take its predecessor for one that still signs. `members` is the number
/// of the predecessor's members, `answers` are theirs, and `own` is what the successor would
/// answer.
///
/// A predecessor with only held keys does not stop a successor that signs: its watch will see the
/// keys on the chain, and block them.
pub fn is_at_work(members: usize, answers: &[Answer], own: Answer) -> bool {
    let unsure = answers.iter().filter(|answer| **answer == Answer::Unsure);
    answers.contains(&Answer::Signs)
        || (answers.contains(&Answer::Waits) && own != Answer::Signs)
        || unsure.count() >= majority(members)
}

/// What a node of a resumed successor concludes from its rounds of calls to the old members.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Encounters {
    /// How many rounds in a row have met a signing predecessor.
    in_a_row: u8,
    /// Whether a round has found no predecessor signing, and this node was ready in every round since.
    was_first: bool,
}

impl Encounters {
    pub const fn record_round(&mut self, meets_signing_predecessor: bool, is_ready: bool) {
        if meets_signing_predecessor {
            self.in_a_row = self.in_a_row.saturating_add(1);
            self.was_first &= is_ready;
        } else {
            self.in_a_row = 0;
            self.was_first = true;
        }
    }

    /// Whether this node may tell old nodes to stop, which is called *fencing*.
    ///
    /// It may if a round has found no predecessor signing, and this node was ready in every round
    /// since. A successor that comes back to find its predecessor at work is a restore that was
    /// given up.
    pub const fn may_fence(self) -> bool {
        self.was_first
    }

    /// Whether the successor must pause itself. It waits for a second round, because a predecessor
    /// that yields to the notice is gone by then.
    pub const fn must_pause(self) -> bool {
        self.in_a_row >= 2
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
            before: entries().rfind(|entry| entry.time_ms <= time_ms),
            after: entries().find(|entry| entry.time_ms > time_ms),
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
    fn a_predecessor_signs_if_one_node_says_so_or_most_do_not_deny_it() {
        use Answer::{Idle, Signs, Unsure};

        assert!(is_at_work(3, &[Signs], Signs));
        assert!(is_at_work(3, &[Unsure, Idle, Unsure], Signs));
        assert!(!is_at_work(3, &[Unsure, Idle, Idle], Signs));
        assert!(!is_at_work(1, &[], Signs));
    }

    #[test]
    fn a_held_predecessor_stops_only_a_successor_that_is_not_signing() {
        let [signs, waits, blocked] =
            [(1, 1), (2, 1), (2, 2)].map(|(held, blocked)| Answer::of(true, 2, held, blocked));
        assert_eq!(Answer::of(false, 2, 0, 0), Answer::Idle);

        assert!(!is_at_work(3, &[waits], signs));
        assert!(is_at_work(3, &[waits], waits));
        assert!(!is_at_work(3, &[blocked], waits));
    }

    #[test]
    fn a_successor_fences_only_if_it_was_first_and_pauses_after_two_meetings() {
        let after = |rounds: &[(bool, bool)]| {
            let mut encounters = Encounters::default();
            for (meets, is_ready) in rounds {
                encounters.record_round(*meets, *is_ready);
            }
            (encounters.may_fence(), encounters.must_pause())
        };
        let [alone, meeting, meeting_unready] = [(false, true), (true, true), (true, false)];

        assert_eq!(after(&[]), (false, false));
        assert_eq!(after(&[alone, meeting]), (true, false));
        assert_eq!(after(&[alone, meeting, alone, meeting]), (true, false));
        assert_eq!(after(&[alone, meeting, meeting]), (true, true));
        assert_eq!(after(&[meeting]), (false, false));
        assert_eq!(after(&[alone, meeting_unready, meeting]), (false, true));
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
