//! Whether the cluster is stable, so that this node can send fewer calls and wake less often.
//!
//! An idle node spends nearly all of its CPU time on heartbeats, polls and timers that only matter
//! around a fault. While the cluster is stable it keeps just the renewals of the lease, which
//! detect faults, and does its remaining periodic work at the same instants. The lease stays as it
//! is, and safety does not depend on this.

use crate::clock::Instant;
use crate::cluster::Cluster;
use crate::types::{Election, Leadership};
use consigner_base::time::until_next_multiple;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::watch;

/// How long everything must have been in order before the cluster counts as stable.
const STABLE_AFTER: Duration = Duration::from_secs(3);

/// A voter calls every other voter at least once in two renewal intervals. The third interval is a
/// margin.
const SILENT_INTERVALS_MAX: u32 = 3;

/// The cluster is stable only if this many round trips fit into the voters' lease, which leaves
/// time for disk writes. More distant followers need heartbeats to notice a dead leader early.
const ROUND_TRIPS_PER_VOTER_LEASE: u32 = 4;

/// Tracks whether this node considers the cluster stable.
pub struct Stability {
    is_stable: watch::Sender<bool>,
    last_trouble: Mutex<Instant>,
}

impl Stability {
    /// Publishes the result on `is_stable`.
    pub fn new(is_stable: watch::Sender<bool>) -> Self {
        Self {
            is_stable,
            last_trouble: Mutex::new(Instant::now()),
        }
    }

    pub fn is_stable(&self) -> bool {
        *self.is_stable.borrow()
    }

    /// Returns at once if the cluster is not stable.
    pub async fn until_unstable(&self) {
        // `self` holds the sender, so the channel cannot close.
        drop(
            self.is_stable
                .subscribe()
                .wait_for(|is_stable| !is_stable)
                .await,
        );
    }

    /// Waits for the next multiple of `interval`, but only while the cluster is stable.
    pub async fn rest(&self, interval: Duration) {
        let _timed_out =
            tokio::time::timeout(until_next_multiple(interval), self.until_unstable()).await;
    }

    /// Records one check, and returns whether the cluster is stable now.
    fn record(&self, is_in_order: bool) -> bool {
        let mut last_trouble = self.last_trouble.lock();
        if !is_in_order {
            *last_trouble = Instant::now();
        }

        let is_stable = last_trouble.elapsed() >= STABLE_AFTER;
        self.is_stable
            .send_if_modified(|was_stable| std::mem::replace(was_stable, is_stable) != is_stable);
        is_stable
    }
}

impl Cluster {
    /// Whether this node has reduced its calls and timers, because everything has been in order for
    /// some seconds.
    #[must_use]
    pub fn is_stable(&self) -> bool {
        self.liveness.stability.is_stable()
    }

    /// Checks whether the cluster is stable. While it is, openraft's tick pauses, and with it the
    /// heartbeats. The leader's lease renewals are appends too, so the voters still hear it.
    pub(crate) fn check_stability(&self) -> bool {
        self.liveness.stability.record(self.is_in_order())
    }

    fn is_in_order(&self) -> bool {
        let leader = match self.leadership() {
            Leadership::This => self.node_id(),
            Leadership::Other { id, .. } => id,
            Leadership::Unknown => return false,
        };

        // openraft's own elections need its tick, and learners get no renewals.
        let membership = self.consensus.membership();
        let needs_tick = self.liveness.timing.election == Election::Builtin
            || membership.learner_ids().next().is_some()
            || membership.get_joint_config().len() > 1;

        !needs_tick
            && self.liveness.lease.vouches_for(leader)
            && self.ready_to_sign().is_ok()
            && membership
                .voter_ids()
                .all(|node| node == self.node_id() || self.is_link_in_order(node))
    }

    fn is_link_in_order(&self, node: u64) -> bool {
        let links = &self.peers.links;
        let timing = &self.liveness.timing;
        let round_trip_max = timing.voter_lease() / ROUND_TRIPS_PER_VOTER_LEASE;
        let silence_max = timing.renewal_interval() * SILENT_INTERVALS_MAX;

        links.is_connected(node)
            && links.probes.latest(node).is_some_and(|round_trip| round_trip <= round_trip_max)
            && !links.probes.quality(node).is_lossy()
            && links.silence(node).is_some_and(|silence| silence <= silence_max)
            // A member with a shorter lease would miss the leader between two renewals.
            && links.lease_of(node) == Some(timing.lease)
    }
}
