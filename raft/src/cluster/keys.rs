//! Keyrings, keyholders, and erasing what was removed.

use super::Cluster;
use crate::keyring::relay::ask_keyholder;
use crate::keyring::wait::Settlement;
use crate::types::{Member, Unavailable};
use std::time::Duration;

impl Cluster {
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

    /// While this is set on the leader, followers sign for their clients instead of redirecting
    /// them.
    pub fn set_lacks_keys(&self, lacks_keys: bool) {
        self.liveness.set_lacks_keys(lacks_keys)
    }

    /// Asks the keyholder of another member.
    pub async fn ask_keyholder(
        &self,
        member: (u64, &Member),
        request: Vec<u8>,
    ) -> Result<Vec<u8>, String> {
        ask_keyholder(&self.peers, member, request).await
    }

    /// Erases from this node's files everything that the cluster had removed from its state before
    /// this call. Afterwards the node cannot send the removed data to a new member either. It is
    /// safe to interrupt and to repeat.
    ///
    /// # Errors
    /// The disk has no room for a snapshot, or the node does not catch up and compact its log
    /// within `timeout`.
    pub async fn erase_earlier_states(&self, timeout: Duration) -> Result<(), Unavailable> {
        self.parts.eraser.erase_earlier_states(timeout).await
    }
}
