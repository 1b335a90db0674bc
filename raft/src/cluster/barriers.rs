//! Waits for what was committed, and rules versions.

use super::Cluster;
use crate::keyring::wait::Settlement;
use crate::types::Unavailable;
use std::time::Duration;

impl Cluster {
    /// Returns once this node has applied everything that was committed when it was called. Fails
    /// if no leader confirms, or this node does not catch up, within the deadline.
    pub async fn barrier(&self, timeout: Duration) -> Result<(), Unavailable> {
        self.parts.barriers.barrier(timeout).await
    }

    /// Waits until every reachable member (voters, learners and this node) has applied everything
    /// that was committed before this call, and has updated its keyring. Members that do not answer
    /// are listed in the result and not waited for.
    ///
    /// # Errors
    /// [`Unavailable`] if no leader confirms, or a member answers but has not settled, within
    /// `timeout`. The call may overrun `timeout` by one second while it waits for a last answer.
    pub async fn settle(&self, timeout: Duration) -> Result<Settlement, Unavailable> {
        self.parts.settler.settle(timeout).await
    }

    /// Like [`Cluster::settle`], but also waits until the serving leases of unreachable members
    /// must have expired. Afterwards no node releases a signature for a key whose deletion was
    /// committed before this call.
    ///
    /// # Errors
    /// As [`Cluster::settle`]; also if `timeout` passes before such a lease must have expired.
    pub async fn settle_strictly(&self, timeout: Duration) -> Result<Settlement, Unavailable> {
        self.parts.settler.settle_strictly(timeout).await
    }

    /// Ids of the members that do not support the given rules version, or that do not answer.
    pub async fn members_lacking_rules(&self, needed: u32) -> Vec<u64> {
        self.parts.proposer.members_lacking_rules(needed).await
    }

    /// Whether commands that need this rules version can be proposed: the cluster already uses it,
    /// or is about to because all members support it.
    pub async fn supports_rules(&self, needed: u32) -> bool {
        self.parts.proposer.supports_rules(needed).await
    }
}
