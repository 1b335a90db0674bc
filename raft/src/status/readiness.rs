//! Whether this node can serve, and why not.

use crate::consensus::Consensus;
use crate::disk::guard::DiskGuard;
use crate::liveness::Liveness;
use crate::local::LocalNode;
use crate::peer::Peers;
use crate::proposals::authorization::awaited_resume;
use crate::rejoin::Rejoin;
use crate::same_network::SameNetwork;
use crate::status::time::possible_gap_reason;
use crate::types::Unavailable;
use consigner_rules::State;
use consigner_safety::drift::has_drifted;
use std::sync::Arc;

/// Judges whether this node can serve.
#[derive(Clone)]
pub struct Readiness {
    pub local: Arc<LocalNode>,
    pub consensus: Consensus,
    pub peers: Arc<Peers>,
    pub liveness: Arc<Liveness>,
    pub rejoin: Arc<Rejoin>,
    pub network: Arc<SameNetwork>,
    pub disk: Arc<DiskGuard>,
}

impl Readiness {
    /// See [`crate::Cluster::ready`].
    pub fn ready(&self) -> Result<(), Unavailable> {
        if self.liveness.is_stopping() {
            return Err(Unavailable::because("the node is stopping"));
        }
        if self.consensus.read(|state| state.identity().is_none()) {
            return Err(Unavailable::because("the cluster is not initialised"));
        }

        self.network.check_applied_network(&self.consensus)?;
        if let Some(reason) = self.rejoin.guard.waits_for() {
            return Err(Unavailable::because(reason));
        }

        if self.liveness.elections.lacks_quorum() {
            return Err(Unavailable::because(
                "this node is the leader, but no quorum has answered it recently",
            ));
        }

        if !self.liveness.lease.is_alive() {
            let hints = self
                .rejoin
                .guard
                .claim()
                .into_iter()
                .chain(self.peers.links.clocks.disagreements().into_values());
            let hints: String = hints.map(|hint| format!("; {hint}")).collect();
            return Err(Unavailable::because(format!(
                "this node has not heard of a leader with a quorum lately{hints}"
            )));
        }

        self.disk.check_room_for_proposals()
    }

    /// See [`crate::Cluster::ready_to_sign`].
    pub fn ready_to_sign(&self) -> Result<(), Unavailable> {
        self.ready()?;
        let reason_to_wait = self
            .consensus
            .read(awaited_resume)
            .or_else(|| self.lacks_records().map(Unavailable::because));
        reason_to_wait.map_or(Ok(()), Err)
    }

    /// See [`crate::Cluster::lacks_records`].
    pub fn lacks_records(&self) -> Option<&'static str> {
        if self.consensus.read(State::awaits_first_resume) {
            return Some(
                "this cluster was restored, and has no record of what was signed after its backup: \
                 first set the floor (consigner cluster resume)",
            );
        }

        let doubt = self.rejoin.doubt.reason(&self.local, &self.consensus);
        doubt.or_else(|| possible_gap_reason(&self.local, &self.consensus))
    }

    /// Whether the gap rule is on, or this node waits for it. A leader with a wrong clock could not
    /// turn it on.
    pub fn relies_on_clocks(&self) -> bool {
        let time = self.local.time;
        self.consensus.read(|state| time.needs_agreed_time(state))
            || (self.rejoin.doubt).awaits_gap_rule(&self.local, &self.consensus)
    }

    /// Whether a member's clock makes it unfit to lead: see [`has_drifted`].
    pub fn has_clock_drifted(&self, node: u64) -> bool {
        let mut offsets_ms = self.peers.links.clocks.offsets_ms();
        offsets_ms.insert(self.consensus.node_id, 0);
        let membership = self.consensus.membership();
        has_drifted(node, membership.get_joint_config(), &offsets_ms) && self.relies_on_clocks()
    }

    /// See [`crate::Cluster::is_in_contact`].
    pub fn is_in_contact(&self) -> bool {
        let is_member = self
            .consensus
            .members()
            .contains_key(&self.consensus.node_id);
        is_member && self.rejoin.guard.waits_for().is_none() && self.liveness.lease.is_alive()
    }
}
