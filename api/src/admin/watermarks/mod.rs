//! `/admin/v1/history/watermarks`: the low watermarks of each validator, and the cluster's high
//! watermark.
//!
//! No endpoint lowers a recorded watermark. Only `cluster/resume` lowers a floor.

pub(crate) mod high;
mod marks;
pub(crate) mod raise;

use super::history_query;
use crate::admission::Admin;
use crate::admission::memory::Item;
use crate::error::ApiError;
use crate::offload::run_blocking;
use axum::extract::RawQuery;
use axum::response::Response;
use consigner_base::time::format_ms;
use consigner_rules::PublicKey;
use consigner_rules::slashing::ActiveFloor;
use consigner_signer::Marks;
use consigner_wire::{ValidatorFloor, ValidatorWatermarks, Watermarks};
use high::high_mark;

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
    let memory = admin
        .app
        .reserve_per_validator(key_filter.as_ref(), Item::Validator)?;

    let (high, validators) = cluster.read(|state| {
        let is_requested =
            |key: &PublicKey| key_filter.as_ref().is_none_or(|keys| keys.contains(key));
        let validators: Vec<ValidatorState> = state
            .validators()
            .filter(|(key, _)| is_requested(key))
            .map(|(key, validator)| ValidatorState {
                public_key: *key,
                recorded: Marks::of(&validator.history),
                floor: state.floor_of(validator),
                has_key: validator.key.is_some(),
            })
            .collect();
        (state.cluster().high_watermark, validators)
    });
    admin.recheck_locally()?;

    run_blocking(move || {
        memory.into_json(&Watermarks {
            high_watermark: high.map(high_mark),
            data: validators.into_iter().map(watermarks_entry).collect(),
        })
    })
    .await?
}

/// What is copied from the state for one validator, so that formatting does not hold the lock.
struct ValidatorState {
    public_key: PublicKey,
    recorded: Marks,
    floor: Option<ActiveFloor>,
    has_key: bool,
}

fn watermarks_entry(validator: ValidatorState) -> ValidatorWatermarks {
    let recorded = validator.recorded;
    let effective = validator.floor.map_or(recorded, |floor| {
        recorded.raised_to(Marks {
            slot: Some(floor.marks.slot),
            source: Some(floor.marks.source),
            target: Some(floor.marks.target),
        })
    });

    // Report the floor only if it raises a watermark.
    let raising_floor = validator.floor.filter(|_| effective != recorded);
    ValidatorWatermarks {
        pubkey: validator.public_key.to_string(),
        held: validator.has_key,
        marks: marks::to_wire(effective),
        floor: raising_floor.map(|floor| ValidatorFloor {
            cause: floor.cause.to_string(),
            set_at: format_ms(floor.set_at_ms),
            recorded: marks::to_wire(recorded),
        }),
    }
}
