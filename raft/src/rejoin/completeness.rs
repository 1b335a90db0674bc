//! Shares this node's [`Observations`] of the other voters between its tasks.

use super::acked::AckedPositions;
use crate::clock::Instant;
use crate::election::messages::PreVote;
use consigner_safety::admission::completeness::{Observations, VoterState};
use consigner_safety::admission::is_quorum_with;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Polls of the other voters per lease length.
pub const POLLS_PER_LEASE: u32 = 3;

/// The state of a voter that answers. One that has lost what it acknowledged takes no more appends
/// of this node.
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
    /// Whether a quorum that can take appends answered the last poll.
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
    pub fn complete(&self, since: Instant) {
        self.lock().complete(since.0);
    }

    /// Whether it holds everything now.
    pub fn is_complete(&self) -> bool {
        self.lock().is_complete(Instant::now().0)
    }

    /// Whether a quorum can be reached, whoever it follows.
    pub fn sees_quorum(&self) -> bool {
        self.sees_quorum.load(Ordering::Relaxed)
    }

    /// Records a poll of all other voters that began at `started`.
    pub fn look(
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

        self.lock()
            .poll(voters, me, (started.0, Instant::now().0), states);
    }

    fn lock(&self) -> MutexGuard<'_, Observations> {
        self.observations
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
