//! `GET /admin/v1/cluster/status` and `/overview`: each member's own view, which this node collects
//! over the peer channel.

use crate::admission::Admin;
use crate::error::ApiError;
use crate::json::Json;
use crate::overview::{Document, gather, hide_names};
use consigner_signer::HOLDER_DEADLINE;
use consigner_wire::ClusterStatus;

pub(crate) async fn get(admin: Admin) -> Json<ClusterStatus> {
    let cluster = &admin.app.cluster;
    let mut status = ClusterStatus::new(
        cluster.node_id(),
        cluster.cluster_status_within(HOLDER_DEADLINE).await,
    );
    hide_names(&admin, &mut status);
    Json(status)
}

pub(crate) async fn overview(admin: Admin) -> Result<Json<Document>, ApiError> {
    gather(admin).await.map(Json)
}
