//! `GET /admin/v1/audit/anchors`: for each node, the newest audit log line that the cluster has
//! recorded. `consigner audit verify` uses these anchors to detect a truncated or rewritten log.

use crate::admission::Admin;
use crate::error::ApiError;
use crate::json::Json;
use consigner_rules::command::AuditAnchor;
use consigner_wire::{AnchorEntry, Data};

pub(crate) async fn get(admin: Admin) -> Result<Json<Data<AnchorEntry>>, ApiError> {
    admin.app.barrier().await?;

    let to_entry = |anchor: &AuditAnchor| AnchorEntry {
        node: anchor.node,
        public_key: hex::encode(anchor.public_key),
        sequence: anchor.sequence,
        hash: hex::encode(anchor.hash),
    };
    let data = admin
        .app
        .cluster
        .read(|state| state.audit_anchors().map(to_entry).collect());

    admin.recheck_locally()?;
    Ok(Json(Data { data }))
}
