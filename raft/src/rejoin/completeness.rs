//! Whether this node holds every record that the cluster has agreed on.
//!
//! Under a live lease it does. When the lease ends it still does, as long as it sees that the others cannot agree on
//! anything without it: their processes are gone, have just started, or hear no leader either. A node that was frozen or cut
//! off loses that certainty, and has it again with the next lease.

use super::acked::AckedPositions;
use crate::clock::Instant;
use crate::election::messages::PreVote;
use consigner_safety::quorum::is_quorum;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// Polls of the other voters per lease length.
pub const LOOKS_PER_LEASE: u32 = 3;

/// Lease lengths without a sign after which a node no longer knows what the others have agreed on.
const LEASES_UNSEEN: u32 = 2;

/// What one poll of another voter showed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VoterState {
    /// It follows or leads, or may do so.
    Active,
    /// It hears no leader.
    Idle,
    /// Its process is gone or has just started.
    Closed,
    /// It refuses this node, or this node refuses it; it may follow or lead others.
    Refused,
    /// No answer.
    Silent,
}

impl VoterState {
    /// Of a voter that answers. One that has lost what it acknowledged takes no more appends of this node.
    pub fn of(node: u64, answer: &PreVote, acked: &AckedPositions) -> Self {
        if answer.last.is_some() && answer.last < acked.matched(node, answer.term) {
            return Self::Refused;
        }
        if answer.agrees { Self::Idle } else { Self::Active }
    }
}

/// Tracks whether this node holds every committed record.
#[derive(Debug)]
pub struct Completeness {
    unseen_max: Duration,
    seen: Mutex<Observations>,
}

#[derive(Debug, Default)]
struct Observations {
    /// The last time at which this node held every committed record.
    complete: Option<Instant>,
    /// When each voter last answered.
    answered: BTreeMap<u64, Instant>,
    /// Whether a quorum that can take appends answered the last poll.
    sees_quorum: bool,
}

impl Completeness {
    /// Has seen nothing yet.
    pub fn new(lease: Duration) -> Self {
        Self { unseen_max: lease * LEASES_UNSEEN, seen: Mutex::default() }
    }

    /// Records that this node had applied everything committed at `since`.
    pub fn complete(&self, since: Instant) {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.complete = seen.complete.max(Some(since));
    }

    /// Whether it holds everything now.
    pub fn is_complete(&self) -> bool {
        let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.complete.is_some_and(|complete| complete.age() < self.unseen_max)
    }

    /// Whether a quorum can be reached, whoever it follows.
    pub fn sees_quorum(&self) -> bool {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner).sees_quorum
    }

    /// Records a poll of all other voters that began at `asked`.
    pub fn look(&self, configs: &[BTreeSet<u64>], me: u64, asked: Instant, voter_states: &BTreeMap<u64, VoterState>) {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let reached =
            voter_states.iter().filter(|(_, voter_state)| matches!(voter_state, VoterState::Active | VoterState::Idle));
        seen.sees_quorum = is_quorum(configs, &reached.map(|(node, _)| *node).chain([me]).collect());
        let answered = voter_states.iter().filter(|(_, voter_state)| **voter_state != VoterState::Silent);
        seen.answered.extend(answered.map(|(node, _)| (*node, asked)));
        let Some(complete) = seen.complete.filter(|complete| complete.age() < self.unseen_max) else { return };
        // A voter that was silent long before this node was last complete is down, and must rejoin.
        let gone = complete.before(self.unseen_max);
        let is_away = |node: &u64| seen.answered.get(node).is_none_or(|answered| *answered < gone);
        let may_agree = |node: &u64| match voter_states.get(node) {
            Some(VoterState::Idle | VoterState::Closed) => false,
            Some(VoterState::Active | VoterState::Refused) | None => true,
            Some(VoterState::Silent) => !is_away(node),
        };
        let can_agree = |voters: &BTreeSet<u64>| {
            voters.iter().filter(|node| **node != me && may_agree(node)).count() > voters.len() / 2
        };
        if !configs.iter().all(can_agree) {
            seen.complete = Some(complete.max(asked));
        }
    }
}
