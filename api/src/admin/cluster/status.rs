//! `GET /admin/v1/cluster/status`: every member's own view, asked by this node over the peer channel.

use crate::admission::Admin;
use crate::app::Shared;
use crate::json::Json;
use crate::wire::{ClusterStatus, MemberStatus};
use axum::extract::State;
use std::sync::Arc;

pub(crate) async fn get(State(shared): State<Arc<Shared>>, _admin: Admin) -> Json<ClusterStatus> {
    let cluster = &shared.app.cluster;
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
