//! `GET /admin/v1/cluster/status`: every member's own view, asked by this node over the peer channel.

use crate::admission::Admin;
use crate::json::Json;
use crate::wire::{ClusterStatus, MemberStatus};

pub(crate) async fn get(admin: Admin) -> Json<ClusterStatus> {
    let cluster = &admin.app.cluster;
    let members = cluster.cluster_status().await;
    let nodes = members
        .into_iter()
        .map(|(id, answer)| match answer {
            Ok(status) => MemberStatus { id, status: Some(status), error: None },
            Err(why) => MemberStatus { id, status: None, error: Some(why) },
        })
        .collect();
    Json(ClusterStatus { node: cluster.node_id(), nodes })
}
