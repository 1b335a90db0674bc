//! `GET /admin/v1/audit/anchors`: how far the cluster knows the nodes' audit logs to have come, for
//! `consigner audit verify`: a log that was shortened or rewritten does not lead to its anchor.

use crate::admission::Admin;
use crate::error::ApiError;
use crate::json::Json;
use crate::wire::{AnchorEntry, Data};
use consigner_rules::command::AuditAnchor;

pub(crate) async fn get(admin: Admin) -> Result<Json<Data<AnchorEntry>>, ApiError> {
    admin.app.barrier().await?;
    let line = |anchor: &AuditAnchor| AnchorEntry {
        node: anchor.node,
        public_key: hex::encode(anchor.public_key),
        sequence: anchor.sequence,
        hash: hex::encode(anchor.hash),
    };
    let data = admin.app.cluster.read(|state| state.audit_anchors().map(line).collect());
    admin.recheck_locally()?;
    Ok(Json(Data { data }))
}
