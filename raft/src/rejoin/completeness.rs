//! Shares this node's [`Observations`] of the other voters between its tasks.

use super::acked::AckedPositions;
use crate::clock::Instant;
use crate::election::messages::PreVote;
use consigner_safety::admission::completeness::{Observations, VoterState};
use consigner_safety::admission::is_quorum_with;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Polls of the other voters per lease length.
pub const POLLS_PER_LEASE: u32 = 3;

/// Classifies a voter by its answer to a poll. A voter that has lost entries which it acknowledged
/// counts as `Refused`, because it accepts no more appends from this node.
pub fn voter_state(node: u64, answer: &PreVote, acked: &AckedPositions) -> VoterState {
    if answer.last.is_some() && answer.last < acked.matched(node, answer.term) {
        return VoterState::Refused;
    }

    if answer.agrees {
        VoterState::Idle
    } else {
        VoterState::Active
    }
}

/// Tracks whether this node holds every committed record.
#[derive(Debug)]
pub struct Completeness {
    observations: Mutex<Observations>,
    /// Whether the last poll was answered by a quorum of voters that can accept appends.
    sees_quorum: AtomicBool,
}

impl Completeness {
    pub fn new(lease: Duration) -> Self {
        Self {
            observations: Mutex::new(Observations::new(lease)),
            sees_quorum: AtomicBool::new(false),
        }
    }

    /// Records that this node had applied everything committed at `since`.
    pub fn mark_complete(&self, since: Instant) {
        self.observations.lock().complete(since.0);
    }

    /// Whether this node currently holds every committed record.
    pub fn is_complete(&self) -> bool {
        self.observations.lock().is_complete(Instant::now().0)
    }

    /// Whether this node can reach a quorum, regardless of which leader those voters follow.
    pub fn sees_quorum(&self) -> bool {
        self.sees_quorum.load(Ordering::Relaxed)
    }

    /// Records a poll of all other voters that began at `started`.
    pub fn record_voter_states(
        &self,
        voters: &[BTreeSet<u64>],
        me: u64,
        started: Instant,
        states: &BTreeMap<u64, VoterState>,
    ) {
        let reached = states
            .iter()
            .filter(|(_, state)| matches!(state, VoterState::Active | VoterState::Idle));
        let reached = reached.map(|(node, _)| *node).collect();
        self.sees_quorum
            .store(is_quorum_with(voters, me, &reached), Ordering::Relaxed);

        self.observations
            .lock()
            .poll(voters, me, (started.0, Instant::now().0), states);
    }
}
