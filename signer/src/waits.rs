//! How long calls wait for the cluster, and the waits that several of them share.

use consigner_raft::{Cluster, Settlement, Unavailable};
use std::time::Duration;

/// How long a barrier may wait for this node to catch up, before a response that must not be stale.
/// It is longer than an election takes.
pub const BARRIER_DEADLINE: Duration = Duration::from_secs(3);

/// How long one batch of commands may take, an election included.
pub(crate) const COMMIT_DEADLINE: Duration = Duration::from_secs(10);

/// How long to wait for every member to confirm a change, or for the lease of an unresponsive
/// member to expire.
const SETTLE_DEADLINE: Duration = Duration::from_secs(30);

/// Waits until every member in contact has applied what was committed so far.
pub async fn wait_until_applied(cluster: &Cluster, what: &str) -> Result<(), Unavailable> {
    log_unreached(&cluster.settle(SETTLE_DEADLINE).await?, what);
    Ok(())
}

/// Like [`wait_until_applied`], but also waits until the leases of unreachable members have
/// expired, so that no node still acts on older state.
pub async fn wait_until_enforced(cluster: &Cluster, what: &str) -> Result<(), Unavailable> {
    log_unreached(&cluster.settle_strictly(SETTLE_DEADLINE).await?, what);
    Ok(())
}

fn log_unreached(settlement: &Settlement, what: &str) {
    let unreached = &settlement.unreached;
    if !unreached.is_empty() {
        tracing::warn!(nodes = ?unreached, what, "some nodes are out of contact; they will apply the change before they serve again");
    }
}
