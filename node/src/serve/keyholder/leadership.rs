//! A leader without its keys gives way to a member that has them: a leader-only balancer knows no
//! other node.

use consigner_keys::KeyLoader;
use consigner_raft::{Cluster, Leadership};
use std::time::Duration;

const LOOK_EVERY: Duration = Duration::from_millis(250);

/// A keyholder that is only restarted is back before so many looks.
const LOOKS: u32 = 4;

const TRANSFER_DEADLINE: Duration = Duration::from_secs(2);

/// Runs for ever.
pub(super) async fn give_way_without_keys(cluster: &Cluster, key_loader: &KeyLoader) {
    let mut looks = 0;
    loop {
        if looks == 0 {
            key_loader.until_keys_are_missing().await;
        }
        tokio::time::sleep(LOOK_EVERY).await;

        let is_unfit = cluster.leadership() == Leadership::This && key_loader.not_ready().is_some();
        looks = if is_unfit { looks + 1 } else { 0 };
        if looks < LOOKS {
            continue;
        }
        looks = 0;
        let members = cluster.cluster_status().await.into_values().flatten();
        let mut fit = members.filter(|member| member.id != cluster.node_id() && member.may_lead());
        if let Some(node) = fit.next().map(|member| member.id) {
            tracing::warn!(node, "this leader has no keys: moving leadership");
            if let Err(error) = cluster.hand_over(Some(node), TRANSFER_DEADLINE).await {
                tracing::warn!(node, %error, "leadership could not be moved");
            }
        }
    }
}
