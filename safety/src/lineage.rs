//! Tracks forks of the log, which Raft does not provide for.
//!
//! If a quorum continues although it may have lost records, its log starts a *branch*. An absent
//! voter may still hold the lost records, on the branch that was abandoned. That voter must neither
//! win an election nor have the others expelled when it returns.

use serde::{Deserialize, Serialize};

/// How many branch points are remembered. The log of a node that was away for more branches than
/// this cannot be checked.
const BRANCHES_MAX: usize = 16;

/// The minimum jump in term at a branch. A branch follows a gap, so the term rises by about the
/// length of the gap in seconds or more. Failed elections raise it by less.
const BRANCH_LEAP_MIN: u64 = 8;

/// The points at which a log continued although records may have been lost.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Lineage {
    entries: u64,
    /// The ordinal number and the time of the first entry of each branch, oldest first.
    branches: Vec<(u64, u64)>,
    /// How far terms have run ahead of the clock, in seconds. [`Self::branch_term`] adds this,
    /// because a fast clock can be set back, but a term that was taken from it cannot.
    term_lead: u64,
}

impl Lineage {
    pub(crate) const fn count_entry(&mut self) {
        self.entries = self.entries.saturating_add(1);
    }

    pub(crate) fn start_branch(&mut self, now_ms: u64) {
        if self.branches.len() == BRANCHES_MAX {
            self.branches.remove(0);
        }
        self.branches.push((self.entries, now_ms));
    }

    pub(crate) fn last_branch(&self) -> Option<u64> {
        self.branches.last().map(|(entry, _)| *entry)
    }

    pub(crate) const fn record_term(&mut self, now_ms: u64, term: u64) {
        let extra_lead = term.saturating_sub(self.branch_term(now_ms));
        self.term_lead = self.term_lead.saturating_add(extra_lead);
    }

    /// The term in which a quorum continues without a voter that may have more records.
    ///
    /// That voter may also know later terms. There is less than one election per second, so a term
    /// taken from the clock outranks them all.
    pub const fn branch_term(&self, now_ms: u64) -> u64 {
        self.term_lead.saturating_add(now_ms / 1_000)
    }

    /// Whether this log holds every entry of `earlier`, as far as the branch points show.
    pub fn continues(&self, earlier: &Self) -> bool {
        let branch = self
            .branches
            .iter()
            .rfind(|(entry, _)| *entry <= earlier.entries);
        // The branch point to compare may have been dropped from the list. The logs then cannot be
        // checked, and are assumed to match.
        let is_forgotten = branch.is_none() && self.branches.len() == BRANCHES_MAX;
        self.entries >= earlier.entries && (branch == earlier.branches.last() || is_forgotten)
    }
}

/// Whether a node must trust a peer's claim that the node was rolled back. The log terms are
/// those of each side's last entry.
///
/// A peer whose log ends in an earlier term may be on a branch that the cluster has abandoned, so
/// it is not trusted. The same applies as soon as this node has voted in a branch term, because the
/// leader may already hold the first entry of the branch. A peer that is merely lagging repeats its
/// claim once it has caught up.
pub const fn must_trust_rollback_claim(
    own_log_term: u64,
    own_vote_term: u64,
    peer_log_term: u64,
) -> bool {
    peer_log_term >= own_log_term && own_vote_term.saturating_sub(peer_log_term) < BRANCH_LEAP_MIN
}

/// Whether a peer's log has gone on from a branch that this node's log lacks.
pub const fn is_on_later_branch(own_log_term: u64, peer_log_term: u64) -> bool {
    peer_log_term.saturating_sub(own_log_term) >= BRANCH_LEAP_MIN
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One entry for each item: 0 for an ordinary one, or the time of a branch.
    fn log(entries: impl IntoIterator<Item = u64>) -> Lineage {
        let mut lineage = Lineage::default();
        for time in entries {
            lineage.count_entry();
            if time > 0 {
                lineage.start_branch(time);
            }
        }
        lineage
    }

    #[test]
    fn a_log_continues_its_own_past_and_no_other_branch() {
        let entries = [0, 0, 50, 0, 70, 0];
        for length in 0..=entries.len() {
            assert!(
                log(entries).continues(&log(entries.into_iter().take(length))),
                "{length}"
            );
        }

        for other in [
            &[0, 0, 0][..],
            &[0, 50],
            &[0, 0, 51],
            &[0, 0, 50, 0, 0],
            &[0, 0, 50, 0, 70, 0, 0],
        ] {
            assert!(
                !log(entries).continues(&log(other.iter().copied())),
                "{other:?}"
            );
        }
    }

    #[test]
    fn only_a_peer_of_the_current_branch_is_believed() {
        let branch = log([]).branch_term(13_999);
        assert_eq!(branch, 13);

        assert!(must_trust_rollback_claim(5, 6, 5) && must_trust_rollback_claim(5, branch, branch));
        assert!(!must_trust_rollback_claim(6, 6, 5) && !must_trust_rollback_claim(5, branch, 5));
    }

    #[test]
    fn only_a_leap_in_term_shows_that_a_peer_is_on_a_later_branch() {
        for (peer_log_term, expected) in [(1, false), (20, false), (27, false), (28, true)] {
            assert_eq!(
                is_on_later_branch(20, peer_log_term),
                expected,
                "{peer_log_term}"
            );
        }
    }

    #[test]
    fn a_node_that_was_away_for_many_outages_is_not_taken_for_a_fork() {
        assert!(log(1..=40).continues(&log(1..=3)));
        assert!(!log(1..=40).continues(&log([0; 30])));
    }
}
