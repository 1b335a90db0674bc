//! Detects a peer whose disk was rolled back.
//!
//! A Raft node stores a vote or an entry on disk before it acknowledges it. So each node remembers
//! what its peers have acknowledged, and a peer that later shows less has lost data.

use super::handshake::Answer;
use crate::primitives::LogPosition;

/// What one peer acknowledged to this process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Acked {
    /// The newest committed position on the peer's disk.
    pub committed: Option<LogPosition>,
    /// The newest term in which the peer voted for this node or followed it. The peer stored that
    /// term on disk before it answered.
    term: u64,
    /// The newest position that the peer acknowledged in `term`, committed or not.
    in_term: Option<LogPosition>,
}

impl Acked {
    /// Records that the peer voted for this node in `term`.
    pub const fn record_vote(&mut self, term: u64) {
        if term > self.term {
            self.term = term;
            self.in_term = None;
        }
    }

    /// Records that the peer holds this node's log up to `matched`. This node leads in `term`, and
    /// has committed up to `committed`.
    pub fn record_ack(
        &mut self,
        term: u64,
        matched: Option<LogPosition>,
        committed: Option<LogPosition>,
    ) {
        self.record_vote(term);
        if term == self.term {
            self.in_term = self.in_term.max(matched);
        }

        // A committed position of a later term means that this node was deposed. The new leader may
        // have truncated the matched entries, so they cannot count as committed.
        let Some(committed) = committed.filter(|committed| committed.term <= term) else {
            return;
        };

        // `matched` and `committed` are both in this leader's log, so the lower index is the
        // earlier position.
        let committed_on_peer = matched.map(|matched| {
            if matched.index <= committed.index {
                matched
            } else {
                committed
            }
        });
        self.committed = self.committed.max(committed_on_peer);
    }

    /// The newest position that the peer acknowledged to this node as the leader of `term`.
    pub fn matched(&self, term: u64) -> Option<LogPosition> {
        self.in_term.filter(|_| self.term == term)
    }

    /// The minimum that the peer's disk must hold, given that its vote is in `term`. `recorded` is
    /// the peer's position in the replicated state.
    ///
    /// In the newest term in which the peer followed this node, only this node could have truncated
    /// its log. So if its vote is still of that term, its log must reach the exact entry that it
    /// acknowledged.
    pub fn behind(&self, recorded: Option<LogPosition>, term: u64) -> Behind {
        Behind {
            min_position: self.committed.max(recorded).max(self.matched(term)),
            term: self.term,
        }
    }
}

/// The minimum that a peer's disk must hold. A disk below it was rolled back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Behind {
    /// The position that the peer's log must reach.
    pub min_position: Option<LogPosition>,
    /// The lowest term that the peer's vote may have.
    pub term: u64,
}

impl Behind {
    /// Whether a disk at this position and term is below the minimum.
    pub fn is_rolled_back(&self, last: Option<LogPosition>, term: u64) -> bool {
        last < self.min_position || term < self.term
    }

    /// Evaluates the claim of `peer` that this node's disk is below this minimum.
    ///
    /// The claim answers a *hello*, a node's request to be admitted, that was sent in
    /// `request_term`. The disk may have changed since the hello, so its current state decides:
    /// `last` is the end of its log, and `vote` is the term and candidate of its vote.
    pub fn judge(
        &self,
        peer: u64,
        request_term: u64,
        last: Option<LogPosition>,
        vote: (u64, u64),
        reason: String,
    ) -> Answer {
        let (term, candidate) = vote;
        if term > request_term {
            // This node has moved on to a later term, whose leader may have legitimately truncated
            // what this node acknowledged before.
            return Answer::HeldBack(reason);
        }

        // Two nodes can lead in one term, one after the other. The second may have legitimately
        // truncated what this node acknowledged to the first.
        let was_acknowledged_to_peer = self
            .min_position
            .is_some_and(|min_position| (min_position.term, min_position.node) == (term, peer));
        if was_acknowledged_to_peer && candidate > peer {
            return Answer::Silent(reason);
        }

        if self.is_rolled_back(last, term) {
            Answer::Expelled
        } else {
            Answer::HeldBack(reason)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(term: u64, index: u64) -> Option<LogPosition> {
        Some(LogPosition {
            term,
            node: 1,
            index,
        })
    }

    #[test]
    fn a_floor_is_what_was_acknowledged_as_far_as_it_was_committed() {
        let mut acked = Acked::default();
        assert_eq!(
            acked.behind(None, 0),
            Behind {
                min_position: None,
                term: 0
            }
        );

        acked.record_ack(3, at(3, 20), at(3, 10));
        assert_eq!(acked.committed, at(3, 10), "the rest may lawfully vanish");

        acked.record_ack(3, at(3, 20), at(3, 30));
        assert_eq!(
            acked.committed,
            at(3, 20),
            "more was agreed, but not with it"
        );

        acked.record_ack(3, at(3, 15), at(3, 40));
        assert_eq!(
            acked.committed,
            at(3, 20),
            "an answer that was overtaken lowers nothing"
        );
    }

    #[test]
    fn what_a_deposed_leader_matched_is_no_floor() {
        let mut acked = Acked::default();

        // Entry 20 of term 3 was matched; meanwhile a leader of term 4 has agreed on another one.
        acked.record_ack(3, at(3, 20), at(4, 25));
        assert_eq!(acked.committed, None);
        // A vote of term 4: what followed term 3 may have been truncated.
        assert_eq!(acked.behind(None, 4).min_position, None);
    }

    #[test]
    fn in_the_term_in_which_it_followed_not_an_entry_may_be_missing() {
        let mut acked = Acked::default();
        acked.record_ack(3, at(3, 20), at(3, 10));

        acked.record_vote(3);
        assert!(
            acked.behind(None, 3).is_rolled_back(at(3, 19), 3),
            "uncommitted, but nobody else can have taken it"
        );
        assert!(!acked.behind(None, 3).is_rolled_back(at(3, 20), 3));

        assert!(
            !acked.behind(None, 4).is_rolled_back(at(3, 10), 4),
            "a later leader may have"
        );
        assert!(
            acked.behind(None, 4).is_rolled_back(at(3, 9), 4),
            "but not below what was agreed"
        );
    }

    #[test]
    fn a_vote_that_was_given_must_still_be_there() {
        let mut acked = Acked::default();
        acked.record_ack(3, at(3, 20), at(3, 20));
        acked.record_vote(7);

        assert!(acked.behind(None, 6).is_rolled_back(at(3, 20), 6));
        assert!(acked.behind(None, 3).is_rolled_back(at(3, 20), 3));
        assert!(!acked.behind(None, 7).is_rolled_back(at(3, 20), 7));
    }

    #[test]
    fn what_was_noted_in_the_state_is_a_floor_too() {
        let mut acked = Acked::default();
        let behind = acked.behind(at(3, 20), 5);
        assert!(
            behind.is_rolled_back(at(3, 19), 5)
                && behind.is_rolled_back(None, 5)
                && !behind.is_rolled_back(at(3, 20), 5)
        );

        acked.record_ack(5, at(5, 25), at(5, 25));
        assert_eq!(
            acked.behind(at(3, 20), 5).min_position,
            at(5, 25),
            "the higher one"
        );
    }

    #[test]
    fn a_node_stops_only_if_no_other_leader_can_have_truncated_its_log() {
        let claim = Behind {
            min_position: at(3, 20),
            term: 3,
        };
        let judge = |peer, last, vote| claim.judge(peer, 3, last, vote, String::new());

        assert_eq!(judge(1, at(3, 19), (3, 1)), Answer::Expelled);
        assert_eq!(judge(2, at(3, 19), (3, 3)), Answer::Expelled);
        assert_eq!(judge(1, at(3, 20), (3, 1)), Answer::HeldBack(String::new()));
        assert_eq!(judge(1, at(3, 19), (4, 1)), Answer::HeldBack(String::new()));
        assert_eq!(judge(1, at(3, 19), (3, 2)), Answer::Silent(String::new()));
    }
}
