//! Waits for what was committed, and rules versions.

use super::Cluster;
use crate::keyring::wait::Settlement;
use crate::types::Unavailable;
use futures::future::BoxFuture;
use std::time::Duration;

impl Cluster {
    /// Returns once this node has applied everything that was committed when it was called. Fails
    /// if no leader confirms, or this node does not catch up, within the deadline.
    pub fn barrier(&self, timeout: Duration) -> BoxFuture<'_, Result<(), Unavailable>> {
        Box::pin(self.parts.barriers.barrier(timeout))
    }

    /// Waits until every reachable member (voters, learners and this node) has applied everything
    /// that was committed before this call, and has updated its keyring. Members that do not answer
    /// are listed in the result and not waited for.
    ///
    /// # Errors
    /// [`Unavailable`] if no leader confirms, or a member answers but has not settled, within
    /// `timeout`. The call may overrun `timeout` by one second while it waits for a last answer.
    pub fn settle(&self, timeout: Duration) -> BoxFuture<'_, Result<Settlement, Unavailable>> {
        Box::pin(self.parts.settler.settle(timeout))
    }

    /// Like [`Cluster::settle`], but also waits until the serving leases of unreachable members
    /// must have expired. Afterwards no node releases a signature for a key whose deletion was
    /// committed before this call.
    ///
    /// # Errors
    /// As [`Cluster::settle`]; also if `timeout` passes before such a lease must have expired.
    pub fn settle_strictly(
        &self,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Settlement, Unavailable>> {
        Box::pin(self.parts.settler.settle_strictly(timeout))
    }

    /// Ids of the members that do not support the given rules version, or that do not answer.
    pub fn members_lacking_rules(&self, needed: u32) -> BoxFuture<'_, Vec<u64>> {
        Box::pin(self.parts.proposer.members_lacking_rules(needed))
    }

    /// Whether commands that need this rules version can be proposed: the cluster already uses it,
    /// or is about to because all members support it.
    pub fn supports_rules(&self, needed: u32) -> BoxFuture<'_, bool> {
        Box::pin(self.parts.proposer.supports_rules(needed))
    }
}
