//! Whether this node can serve, and why not.

use crate::cluster::Cluster;
use crate::due_floor::FLOOR_IS_DUE;
use crate::proposals::authorization::awaited_resume;
use crate::types::Unavailable;

impl Cluster {
    /// Whether this node can serve: it heard of a leader with a quorum within the lease, and is not
    /// stopping.
    pub fn ready(&self) -> Result<(), Unavailable> {
        if self.liveness.is_stopping() {
            return Err(Unavailable::because("the node is stopping"));
        }
        if self.read(|state| state.identity().is_none()) {
            return Err(Unavailable::because("the cluster is not initialised"));
        }

        self.signs_for_its_network()?;
        if let Some(reason) = self.rejoin.guard.waits_for() {
            return Err(Unavailable::because(reason));
        }

        if self.floor.is_due() {
            return Err(Unavailable::because(FLOOR_IS_DUE));
        }
        if self.liveness.elections.lacks_quorum() {
            return Err(Unavailable::because(
                "this node leads, but no quorum has answered it lately",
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

        self.takes_proposals()
    }

    /// The readiness that monitors and load balancers see. It is stricter than [`Cluster::ready`]:
    /// a restored cluster, for example, accepts its operator's commands but does not sign until it
    /// is resumed.
    ///
    /// # Errors
    /// Why this node does not sign.
    pub fn ready_to_sign(&self) -> Result<(), Unavailable> {
        self.ready()?;
        let reason_to_wait = self
            .read(awaited_resume)
            .or_else(|| self.open_gap().map(Unavailable::because));
        reason_to_wait.map_or(Ok(()), Err)
    }

    /// Whether this node is a member and has heard of a leader with a quorum lately. A node that
    /// was removed may never be told so; it only loses contact.
    #[must_use]
    pub fn is_in_contact(&self) -> bool {
        let is_member = self.consensus.members().contains_key(&self.node_id());
        is_member && self.rejoin_waits_for().is_none() && self.liveness.lease.is_alive()
    }
}
