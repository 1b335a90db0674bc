//! `GET /admin/v1/archive`: the archive's progress as this node sees it; changes nothing.
//!
//! `POST /admin/v1/archive/backfill`, on the leader: rewrites rows that the archive database
//! confirmed and then lost.

use crate::admission::{Admin, Audited, BodyLimits, read_body};
use crate::archive::ArchiveAccessError;
use crate::audit::Operation;
use crate::error::ApiError;
use crate::json::Json;
use axum::extract::Request;
use consigner_raft::Leadership;
use consigner_wire::{ArchiveView, BackfillReport, BackfillRequest, CursorView};
use std::time::Duration;

/// The body is a single flag.
const BODY: BodyLimits = BodyLimits {
    bytes_max: 1 << 10,
    time_max: Duration::from_secs(10),
};

pub(crate) async fn show(admin: Admin) -> Json<ArchiveView> {
    let cluster = &admin.app.cluster;
    let exporter = admin.app.archive.as_ref().map(|archive| archive.status());

    Json(ArchiveView {
        node: cluster.node_id(),
        cluster_id: Some(cluster.cluster_id().to_string()),
        leader: matches!(cluster.leadership(), Leadership::This),
        mode: if exporter.is_some() {
            "postgres"
        } else {
            "embedded"
        }
        .to_owned(),
        mark: cluster.archive_cursor().as_ref().map(CursorView::from),
        applied_index: cluster.applied_index(),
        outbox: cluster.outbox_status(),
        exporter,
    })
}

pub(crate) async fn backfill(
    admin: Admin,
    request: Request,
) -> Result<Json<BackfillReport>, ApiError> {
    let body = read_body(request, BODY, None).await?;
    let BackfillRequest { accept_gap } = serde_json::from_slice(&body).map_err(|error| {
        ApiError::BadRequest(format!(
            "expected {{\"accept_gap\": true or false}}: {error}"
        ))
    })?;

    admin.recheck_authorization().await?;
    let archive = admin.app.archive.clone();
    let archive = archive.ok_or_else(|| {
        ApiError::Conflict("this node has no archive database configured".to_owned())
    })?;

    let intent = if accept_gap {
        "lost rows may be recorded as a gap"
    } else {
        "a gap is recorded only if all members respond"
    };
    let report = admin.audited(
        Operation::ArchiveBackfill,
        intent.to_owned(),
        move |_| async move {
            let report = archive.backfill(accept_gap).await?;
            let reason = describe_backfill(&report);
            Ok(Audited::done(report).with_reason(reason))
        },
    );

    report.await.map(Json)
}

/// The result of a backfill, for the audit log.
fn describe_backfill(report: &BackfillReport) -> String {
    let gaps: Vec<String> = report
        .gaps
        .iter()
        .map(|(after, upto)| format!("({after}, {upto}]"))
        .collect();
    let gaps = if gaps.is_empty() {
        "none".to_owned()
    } else {
        gaps.join(", ")
    };
    let recovered: u64 = report.given.iter().map(|range| range.rows).sum();

    format!(
        "{} rows written again, of which {recovered} were recovered from nodes that had not yet \
         purged them; log ranges recorded as lost: {gaps}",
        report.rows
    )
}

impl From<ArchiveAccessError> for ApiError {
    fn from(error: ArchiveAccessError) -> Self {
        match error {
            ArchiveAccessError::Away(_) | ArchiveAccessError::NotLeader(_) => {
                Self::Unavailable(error.to_string())
            }
            ArchiveAccessError::Refused(_) => Self::Conflict(error.to_string()),
        }
    }
}
