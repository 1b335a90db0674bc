//! The high watermark: a limit for all validators of the cluster. As in Web3Signer, it stops all
//! signing at a known point.

use crate::admin::request::{parse, read_json};
use crate::admission::{Admin, Audited, BodyLimits, read_body};
use crate::audit::{Operation, Outcome};
use crate::error::ApiError;
use crate::json::Json;
use axum::extract::Request;
use consigner_raft::ProposeError;
use consigner_rules::command::{HighWatermark, Rejection};
use consigner_rules::{PublicKey, State};
use consigner_signer::Marks;
use consigner_wire::{ClearHighWatermark, HighMark, HighWatermarkChanged, SetHighWatermark};

const HIGH: &str = "{\"epoch\": \"N\", \"slot\": \"N\", \"dry_run\": true (optional)}";

pub(crate) async fn set(
    admin: Admin,
    request: Request,
) -> Result<Json<HighWatermarkChanged>, ApiError> {
    let SetHighWatermark {
        epoch,
        slot,
        dry_run,
    } = read_json(request, HIGH).await?;
    let epoch = epoch.read("epoch").map_err(ApiError::BadRequest)?;
    let slot = slot.read("slot").map_err(ApiError::BadRequest)?;

    change_high_watermark(admin, Some(HighWatermark { epoch, slot }), dry_run).await
}

pub(crate) async fn clear(
    admin: Admin,
    request: Request,
) -> Result<Json<HighWatermarkChanged>, ApiError> {
    let body = read_body(request, BodyLimits::SMALL, None).await?;
    let dry_run = !body.is_empty()
        && parse::<ClearHighWatermark>(&body, "{\"dry_run\": true (optional)}")?.dry_run;
    change_high_watermark(admin, None, dry_run).await
}

async fn change_high_watermark(
    admin: Admin,
    limit: Option<HighWatermark>,
    dry_run: bool,
) -> Result<Json<HighWatermarkChanged>, ApiError> {
    admin.app.barrier().await?;
    admin.key_access()?.require_all_keys()?;

    let (before, conflicting_key) = admin.app.cluster.read(|state| {
        let conflicting_key = limit.and_then(|limit| first_key_at_or_above(state, limit));
        (state.cluster().high_watermark, conflicting_key)
    });

    // The state machine refuses this too; it is checked here so that a dry run reports it.
    if let Some(key) = conflicting_key {
        return Err(Rejection::HighWatermarkBelowHistory(key).into());
    }

    if dry_run {
        admin.recheck_locally()?;
    } else {
        admin.recheck_authorization().await?;
        let intent = limit.map_or_else(
            || "clear".to_owned(),
            |limit| format!("epoch {}, slot {}", limit.epoch, limit.slot),
        );

        let changed = admin.audited(Operation::HighWatermark, intent, move |admin| async move {
            let result = admin.app.signer.set_high_watermark(limit).await;
            match result {
                Err(ProposeError::Rejected(rejection)) => {
                    Ok(Audited::from_result(Err(rejection.into())).with_outcome(Outcome::Refused))
                }
                committed => Ok(Audited::done(committed?)),
            }
        });
        changed.await?;
    }

    Ok(Json(HighWatermarkChanged {
        dry_run,
        before: before.map(high_mark),
        after: limit.map(high_mark),
    }))
}

/// The first validator whose low watermarks are at or above `limit`.
fn first_key_at_or_above(state: &State, limit: HighWatermark) -> Option<PublicKey> {
    for (key, validator) in state.validators() {
        let marks = Marks::of(&validator.history);
        if marks.slot >= Some(limit.slot) || marks.source.max(marks.target) >= Some(limit.epoch) {
            return Some(*key);
        }
    }
    None
}

pub(super) fn high_mark(limit: HighWatermark) -> HighMark {
    HighMark {
        epoch: limit.epoch.to_string(),
        slot: limit.slot.to_string(),
    }
}
