//! `GET /admin/v1/cluster/backup`: a backup of the sealed keys, histories and policy. It includes
//! every change that was acknowledged before the call.
//!
//! The caller encrypts the backup, so that the nodes never learn the passphrase.

use crate::admission::Admin;
use crate::admission::memory::Item;
use crate::audit::{Operation, Outcome};
use crate::error::ApiError;
use crate::metrics;
use axum::response::{IntoResponse as _, Response};
use consigner_base::time::now_ms;
use consigner_raft::BackupError;
use consigner_signer::waits::BARRIER_DEADLINE;
use http::HeaderValue;
use http::header::CONTENT_TYPE;

const OCTET_STREAM: HeaderValue = HeaderValue::from_static("application/octet-stream");

pub(crate) async fn get(mut admin: Admin) -> Result<Response, ApiError> {
    admin.take_history_permit()?;
    admin.key_access()?.require_all_keys()?;
    let memory = admin.app.reserve_per_validator(None, Item::Validator)?;

    let (summary, content) = admin
        .app
        .cluster
        .backup(now_ms(), BARRIER_DEADLINE)
        .await
        .map_err(backup_error)?;
    admin.recheck_locally()?;

    let validators = summary.maxima.validators;
    let reason = &format!(
        "{} sealed keys, histories of {validators} validators, digest {}",
        summary.keys, summary.digest
    );
    admin
        .app
        .audit
        .record_outcome(&admin.event(Operation::ClusterBackup, Outcome::Done, reason))
        .await?;

    metrics::record_backup(summary.taken_at_ms);
    *admin.app.observed.last_backup_ms.lock() = Some(summary.taken_at_ms);
    Ok(([(CONTENT_TYPE, OCTET_STREAM)], memory.into_body(content)).into_response())
}

fn backup_error(error: BackupError) -> ApiError {
    match error {
        BackupError::NotInitialised => ApiError::Conflict(error.to_string()),
        BackupError::Unavailable(unavailable) => unavailable.into(),
        BackupError::Panicked => {
            tracing::error!("making a backup panicked");
            ApiError::Internal
        }
    }
}
