//! `/admin/v1/history/watermarks`: the low watermarks of each validator, and the cluster's high
//! watermark.
//!
//! No endpoint lowers a recorded watermark. Only `cluster/resume` lowers a floor.

pub(crate) mod high;
mod marks;
pub(crate) mod raise;

use super::history_query;
use crate::admission::Admin;
use crate::error::ApiError;
use crate::json::Json;
use crate::offload::run_blocking;
use crate::wire::{ValidatorFloor, ValidatorWatermarks, Watermarks};
use axum::extract::RawQuery;
use axum::response::{IntoResponse as _, Response};
use consigner_base::time::format_ms;
use consigner_rules::PublicKey;
use consigner_rules::slashing::ActiveFloor;
use high::high_mark;
use marks::Marks;

pub(crate) async fn show(
    mut admin: Admin,
    RawQuery(query): RawQuery,
) -> Result<Response, ApiError> {
    let key_filter = history_query::parse_key_filter(query.as_deref().unwrap_or_default())
        .map_err(ApiError::BadRequest)?;

    admin.take_history_permit()?;
    let cluster = &admin.app.cluster;
    admin.app.barrier().await?;
    admin
        .key_access()?
        .require_requested_keys(key_filter.as_ref())?;

    let (high, validators) = cluster.read(|state| {
        let is_requested =
            |key: &PublicKey| key_filter.as_ref().is_none_or(|keys| keys.contains(key));
        let marks = state.validators().filter(|(key, _)| is_requested(key));
        let marks = marks.map(|(key, validator)| {
            (
                *key,
                Marks::of(&validator.history),
                state.floor_of(validator),
                validator.key.is_some(),
            )
        });
        (state.cluster().high_watermark, marks.collect::<Vec<_>>())
    });
    admin.recheck_locally()?;

    run_blocking(move || {
        Json(Watermarks {
            high_watermark: high.map(high_mark),
            data: validators.into_iter().map(watermarks_entry).collect(),
        })
        .into_response()
    })
    .await
}

fn watermarks_entry(
    (pubkey, recorded, floor, held): (PublicKey, Marks, Option<ActiveFloor>, bool),
) -> ValidatorWatermarks {
    let marks = floor.map_or(recorded, |ActiveFloor { marks, .. }| {
        recorded.raised_to(Marks {
            slot: Some(marks.slot),
            source: Some(marks.source),
            target: Some(marks.target),
        })
    });

    let floor = floor
        .filter(|_| marks != recorded)
        .map(|floor| ValidatorFloor {
            cause: floor.cause.to_string(),
            set_at: format_ms(floor.set_at_ms),
            recorded: recorded.to_wire(),
        });

    ValidatorWatermarks {
        pubkey: pubkey.to_string(),
        held,
        marks: marks.to_wire(),
        floor,
    }
}
