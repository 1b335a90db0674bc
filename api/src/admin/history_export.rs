//! `GET /admin/v1/history/export`: a minimal interchange (EIP-3076) that covers everything applied
//! before the request.
//!
//! `?pubkeys=0x..,0x..` limits the export to these validators. A validator that has signed nothing
//! is left out.

use super::history_query;
use crate::admission::Admin;
use crate::admission::memory::Item;
use crate::audit::{Operation, Outcome};
use crate::error::ApiError;
use crate::offload::run_blocking;
use axum::extract::RawQuery;
use axum::response::{IntoResponse as _, Response};
use consigner_net::wire::JSON;
use http::header::CONTENT_TYPE;

pub(crate) async fn get(mut admin: Admin, RawQuery(query): RawQuery) -> Result<Response, ApiError> {
    let key_filter = history_query::parse_key_filter(query.as_deref().unwrap_or_default())
        .map_err(ApiError::BadRequest)?;

    admin.take_history_permit()?;

    // The policy that limits the keys must be current.
    admin.app.barrier().await?;
    admin
        .key_access()?
        .require_requested_keys(key_filter.as_ref())?;
    let memory = admin
        .app
        .reserve_per_validator(key_filter.as_ref(), Item::History)?;
    let signer = &admin.app.signer;
    let export = signer.export_histories(key_filter.as_ref()).await?;
    admin.recheck_locally()?;

    let reason = format!("{} validators", export.histories.len());
    let text = run_blocking(move || memory.into_body(export.into_json().into())).await?;

    admin
        .app
        .audit
        .record_outcome(&admin.event(Operation::HistoryExport, Outcome::Done, &reason))
        .await?;
    Ok(([(CONTENT_TYPE, JSON)], text).into_response())
}
