//! `GET /admin/v1/history/export`: a minimal interchange (EIP-3076) that covers everything applied
//! before the request.
//!
//! `?pubkeys=0x..,0x..` limits the export to these validators. A validator that has signed nothing
//! is left out.

use super::history_query;
use crate::admission::Admin;
use crate::audit::{Operation, Outcome};
use crate::cluster::genesis_root;
use crate::error::ApiError;
use crate::history::{check_records_complete, minimal_interchange_json};
use crate::json::JSON;
use crate::offload::run_blocking;
use axum::extract::RawQuery;
use axum::response::{IntoResponse as _, Response};
use consigner_rules::HistoryImport;
use http::header::CONTENT_TYPE;

pub(crate) async fn get(mut admin: Admin, RawQuery(query): RawQuery) -> Result<Response, ApiError> {
    let key_filter = history_query::parse_key_filter(query.as_deref().unwrap_or_default())
        .map_err(ApiError::BadRequest)?;

    admin.take_history_permit()?;
    let cluster = &admin.app.cluster;

    // The export must contain everything acknowledged before the request (invariant S2).
    admin.app.barrier().await?;
    admin
        .key_access()?
        .require_requested_keys(key_filter.as_ref())?;
    check_records_complete(cluster)?;
    let root = genesis_root(cluster, ApiError::Conflict)?;

    let is_requested = |history: &HistoryImport| {
        key_filter
            .as_ref()
            .is_none_or(|keys| keys.contains(&history.public_key))
    };
    let histories: Vec<HistoryImport> =
        cluster.read(|state| state.covered_histories().filter(is_requested).collect());
    admin.recheck_locally()?;

    let reason = format!("{} validators", histories.len());
    let text = run_blocking(move || minimal_interchange_json(root, histories)).await?;

    admin
        .app
        .audit
        .record_outcome(&admin.event(Operation::HistoryExport, Outcome::Done, &reason))
        .await?;
    Ok(([(CONTENT_TYPE, JSON)], text).into_response())
}
