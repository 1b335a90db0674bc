//! Decides whether everything is in order, as [stability](super::stability) requires.

use crate::consensus::Consensus;
use crate::liveness::Liveness;
use crate::peer::Peers;
use crate::status::readiness::Readiness;
use crate::types::Leadership;
use std::sync::Arc;

/// The cluster is stable only if this many round trips fit into the voters' lease, which leaves
/// time for disk writes. More distant followers need heartbeats to notice a dead leader early.
const ROUND_TRIPS_PER_VOTER_LEASE: u32 = 4;

/// Checks the leader, the membership and the links.
#[derive(Clone)]
pub struct StabilityCheck {
    pub consensus: Consensus,
    pub peers: Arc<Peers>,
    pub liveness: Arc<Liveness>,
    pub readiness: Readiness,
}

impl StabilityCheck {
    /// Checks whether the cluster is stable. While it is, openraft's tick pauses, and with it the
    /// heartbeats. The leader's lease renewals are appends too, so the voters still hear it.
    pub fn check_stability(&self) -> bool {
        self.liveness.stability.record(self.is_in_order())
    }

    fn is_in_order(&self) -> bool {
        let leader = match self.liveness.leadership(&self.consensus) {
            Leadership::This => self.consensus.node_id,
            Leadership::Other { id, .. } => id,
            Leadership::Unknown => return false,
        };

        // Learners get no renewals.
        let membership = self.consensus.membership();
        let needs_tick =
            membership.learner_ids().next().is_some() || membership.get_joint_config().len() > 1;

        !needs_tick
            && self.liveness.lease.is_fresh_under(leader)
            && self.readiness.ready_to_sign().is_ok()
            && !self.readiness.has_clock_drifted(leader)
            && membership
                .voter_ids()
                .all(|node| node == self.consensus.node_id || self.is_link_in_order(node, leader))
    }

    fn is_link_in_order(&self, node: u64, leader: u64) -> bool {
        let links = &self.peers.links;
        let timing = &self.liveness.timing;
        let round_trip_max = timing.voter_lease() / ROUND_TRIPS_PER_VOTER_LEASE;

        // Leader and follower call each other at every renewal, two followers at every second one.
        let has_leader = leader == node || leader == self.consensus.node_id;
        let interval = timing.idle_renewal_interval();
        let call_interval = if has_leader { interval } else { interval * 2 };
        let silence_max = call_interval + interval / 2;

        links.is_connected(node)
            && links.probes.latest(node).is_some_and(|round_trip| round_trip <= round_trip_max)
            && !links.probes.quality(node).is_lossy()
            && links.since_last_call(node).is_some_and(|silence| silence <= silence_max)
            // A member with a shorter lease would miss the leader between two renewals.
            && links.lease_of(node) == Some(timing.lease)
    }
}
