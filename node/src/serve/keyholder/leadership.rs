//! A leader without its keys transfers leadership to a member that has them, because some balancers
//! ask the leader first, and sidecars prefer it among equally near nodes.

use consigner_raft::{Leadership, Maintenance};
use consigner_signer::KeyView;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Consecutive checks without keys before leadership moves. A keyholder that merely restarts is
/// back sooner.
const FAILED_CHECKS_MAX: u32 = 4;

const TRANSFER_DEADLINE: Duration = Duration::from_secs(2);

/// Transfers leadership whenever this node leads but cannot sign. Never returns.
pub(super) async fn transfer_leadership_without_keys(cluster: &Maintenance, keys: &KeyView) {
    let mut failed_checks = 0;
    loop {
        if failed_checks == 0 {
            keys.until_keys_are_missing().await;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;

        let leads_without_keys =
            cluster.leadership() == Leadership::This && keys.not_ready_reason().is_some();
        failed_checks = if leads_without_keys {
            failed_checks + 1
        } else {
            0
        };
        if failed_checks < FAILED_CHECKS_MAX {
            continue;
        }

        failed_checks = 0;
        let members = cluster.cluster_status().await.into_values().flatten();
        let mut candidates =
            members.filter(|member| member.id != cluster.node_id() && member.may_lead());
        if let Some(node) = candidates.next().map(|member| member.id) {
            tracing::warn!(
                node,
                "this node is the leader but has no keys; transferring leadership"
            );
            if let Err(error) = cluster.hand_over(Some(node), TRANSFER_DEADLINE).await {
                tracing::warn!(node, %error, "leadership could not be transferred");
            }
        }
    }
}
