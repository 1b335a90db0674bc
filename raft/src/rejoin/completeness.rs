//! Whether this node holds every record that the cluster has agreed on.
//!
//! Under a live lease it does. When the lease ends it still does, as long as enough of the others answer that they have
//! just started or hear no leader. A closed port or a long silence proves nothing, because a firewall looks the same. It is
//! tolerated only for the length of a gap, so that a quick restart is free while another voter is down.

use super::acked::AckedPositions;
use crate::clock::Instant;
use crate::election::messages::PreVote;
use consigner_safety::quorum::is_quorum;
use consigner_safety::timeline::GAP_MS;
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
    /// It has just started, and takes no part yet.
    Starting,
    /// Its port refuses connections.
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
    /// The last time at which that was proved by answers alone.
    proved: Option<Instant>,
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
        seen.proved = seen.proved.max(Some(since));
    }

    /// Whether it holds everything now.
    pub fn is_complete(&self) -> bool {
        let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let unproved_max = Duration::from_millis(GAP_MS).max(self.unseen_max);
        seen.complete.is_some_and(|complete| complete.age() < self.unseen_max)
            && seen.proved.is_some_and(|proved| proved.age() < unproved_max)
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
            Some(VoterState::Idle | VoterState::Starting | VoterState::Closed) => false,
            Some(VoterState::Active | VoterState::Refused) | None => true,
            Some(VoterState::Silent) => !is_away(node),
        };
        let is_unproved = |node: &u64| !matches!(voter_states.get(node), Some(VoterState::Idle | VoterState::Starting));
        let others = || configs.iter().flatten().copied().filter(|node| *node != me);

        if !is_quorum(configs, &others().filter(may_agree).collect()) {
            seen.complete = Some(complete.max(asked));
        }
        let is_proof_unbroken = seen.proved.is_some_and(|proved| proved.age() < self.unseen_max);
        if is_proof_unbroken && !is_quorum(configs, &others().filter(is_unproved).collect()) {
            seen.proved = seen.proved.max(Some(asked));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::SIMULATED;

    /// For how many seconds node 1 stays complete while its polls of node 2 show this, and node 3 is silent.
    fn seconds_complete(state_at: fn(u64) -> VoterState) -> usize {
        let set_clock = |second: u64| SIMULATED.set(Some([Duration::from_secs(100 + second); 2].into()));
        let completeness = Completeness::new(Duration::from_secs(1));
        set_clock(0);
        completeness.complete(Instant::now());

        let is_complete = |second: &u64| {
            set_clock(*second);
            let states = [(2, state_at(*second)), (3, VoterState::Silent)].into();
            completeness.look(&[[1, 2, 3].into()], 1, Instant::now(), &states);
            completeness.is_complete()
        };
        (0..60).take_while(is_complete).count()
    }

    #[test]
    fn only_answers_keep_a_node_complete_for_longer_than_a_gap() {
        assert_eq!(seconds_complete(|_| VoterState::Idle), 60);
        assert_eq!(seconds_complete(|_| VoterState::Closed), 12);
        assert_eq!(seconds_complete(|_| VoterState::Silent), 12);
        assert_eq!(seconds_complete(|second| if second < 5 { VoterState::Closed } else { VoterState::Starting }), 12);
    }
}
