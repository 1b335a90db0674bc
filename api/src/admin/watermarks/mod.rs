//! `/admin/v1/history/watermarks`: the low watermarks of each validator, and the cluster's high watermark.
//!
//! No endpoint lowers a low watermark.

pub(crate) mod high;
mod marks;
pub(crate) mod raise;

use super::history_query;
use crate::admission::Admin;
use crate::error::ApiError;
use crate::json::Json;
use crate::offload::compute;
use crate::wire::{ValidatorWatermarks, Watermarks};
use axum::extract::RawQuery;
use axum::response::{IntoResponse as _, Response};
use consigner_rules::PublicKey;
use high::high_mark;
use marks::Marks;

pub(crate) async fn show(mut admin: Admin, RawQuery(query): RawQuery) -> Result<Response, ApiError> {
    let only = history_query::only_keys(query.as_deref().unwrap_or_default()).map_err(ApiError::BadRequest)?;
    admin.take_history_permit()?;
    let cluster = &admin.app.cluster;
    admin.app.barrier().await?;
    admin.key_access()?.only(only.as_ref())?;
    let (high, found) = cluster.read(|state| {
        let wanted = |key: &PublicKey| only.as_ref().is_none_or(|keys| keys.contains(key));
        let marks = state.validators().filter(|(key, _)| wanted(key));
        let marks = marks.map(|(key, known)| (*key, Marks::of(&known.history), known.key.is_some()));
        (state.cluster().high_watermark, marks.collect::<Vec<_>>())
    });
    admin.recheck_locally()?;
    compute(move || {
        let line = |(pubkey, marks, held): (PublicKey, Marks, bool)| ValidatorWatermarks {
            pubkey: pubkey.to_string(),
            held,
            marks: marks.to_wire(),
        };
        Json(Watermarks { high_watermark: high.map(high_mark), data: found.into_iter().map(line).collect() })
            .into_response()
    })
    .await
}
