//! Whether this node is in contact with a leader that has a quorum.

pub mod lease;
pub mod renewal;
pub mod stability;
pub mod stability_check;

use crate::consensus::{Consensus, leadership};
use crate::election::state::Elections;
use crate::liveness::lease::Lease;
use crate::liveness::stability::Stability;
use crate::types::{Leadership, Timing, Unavailable};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Pause between two checks of a lease that is not alive; short against an election.
const POLL_PAUSE: Duration = Duration::from_millis(10);

/// The timers, the lease and the election state.
pub struct Liveness {
    pub timing: Timing,
    pub lease: Lease,
    pub elections: Elections,
    pub stability: Stability,
    /// See [`crate::Maintenance::set_lacks_keys`].
    lacks_keys: AtomicBool,
    /// Whether the leader lacks keys, according to its last answer to a ping.
    leader_lacks_keys: AtomicBool,
    stopping: AtomicBool,
}

impl Liveness {
    pub fn new(node_id: u64, timing: Timing, is_stable: watch::Sender<bool>) -> Self {
        let elections = Elections::new(node_id, &timing);
        Self {
            lease: Lease::new(timing.lease),
            elections,
            stability: Stability::new(is_stable),
            timing,
            lacks_keys: AtomicBool::new(false),
            leader_lacks_keys: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
        }
    }

    /// From now on this node is not ready, does not lead and stands for no election.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
        self.elections.retire();
    }

    pub fn set_lacks_keys(&self, lacks_keys: bool) {
        self.lacks_keys.store(lacks_keys, Ordering::Relaxed);
    }

    pub fn leader_lacks_keys(&self) -> bool {
        self.leader_lacks_keys.load(Ordering::Relaxed)
    }

    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    pub async fn await_lease(&self, deadline: Instant) -> Result<(), Unavailable> {
        while !self.lease.is_alive() {
            if Instant::now() >= deadline {
                return Err(Unavailable::because(
                    "this node has not heard of a leader with a quorum lately",
                ));
            }
            tokio::time::sleep(POLL_PAUSE).await;
        }
        Ok(())
    }

    /// The current leader.
    pub fn leadership(&self, consensus: &Consensus) -> Leadership {
        let metrics = consensus.raft.metrics();
        let current = metrics.borrow();
        leadership(
            &current,
            self.is_stopping() || self.elections.is_suspended(),
        )
    }

    /// Like [`Self::leadership`], but according to Raft alone, even if this node leads without a
    /// quorum.
    pub fn leadership_in_raft(&self, consensus: &Consensus) -> Leadership {
        let metrics = consensus.raft.metrics();
        let current = metrics.borrow();
        leadership(&current, self.is_stopping())
    }
}
