//! `POST /admin/v1/keys/rewrap`: seals a bounded number of keys under another data key, while they
//! keep signing.
//!
//! The caller creates the data key, waits until every member has unsealed it, and repeats the call
//! until no key is left to move.

use super::data_keys::parse_id;
use crate::admission::{Admin, Audited, BodyLimits, List};
use crate::audit::Operation;
use crate::error::ApiError;
use crate::json::Json;
use crate::secrets;
use axum::extract::Request;
use consigner_signer::RewrapReport;
use consigner_wire::{Rewrap, Rewrapped};

/// How many keys one call moves if the request has no `max`.
const MOVED_DEFAULT: usize = 500;

/// The most keys that one call moves: about a second of computation.
const MOVED_MAX: usize = 5000;

pub(crate) async fn post(mut admin: Admin, request: Request) -> Result<Json<Rewrapped>, ApiError> {
    admin.take_key_call_permit().await?;

    let params: Rewrap = secrets::parse(
        &admin
            .read_list(request, BodyLimits::PUBLIC_KEYS, List::PublicKeys)
            .await?,
        "{\"data_key\": \"..\", \"max\": number (optional)}",
    )?;
    let target_data_key = parse_id("data_key", &params.data_key)?;
    let max_keys = params.max.unwrap_or(MOVED_DEFAULT);
    if !(1..=MOVED_MAX).contains(&max_keys) {
        return Err(ApiError::BadRequest(format!(
            "max: must be from 1 to {MOVED_MAX}"
        )));
    }

    admin.recheck_authorization().await?;
    admin.key_access()?.require_all_keys()?;

    let target = format!("to data key {}", hex::encode(target_data_key));
    let report = admin.audited(
        Operation::Rewrap,
        format!("{target}, at most {max_keys} keys"),
        move |admin| async move {
            let RewrapReport {
                moved,
                skipped,
                remaining,
                why,
            } = admin.app.signer.rewrap(target_data_key, max_keys).await?;
            let report = Rewrapped {
                moved,
                skipped,
                remaining,
                why,
            };
            let reason =
                format!("{target}: moved {moved}, skipped {skipped}, remaining {remaining}");
            Ok(Audited::done(report)
                .unchanged_if(moved == 0)
                .with_reason(reason))
        },
    );

    report.await.map(Json)
}
