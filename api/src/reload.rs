//! `POST /reload` and `GET /reload`, as Web3Signer has them: what is new in the key sources is imported; nothing is
//! ever disabled.
//!
//! In: the wish. Out: 202 or 409; the state of the last one. Deliberately absent: sources and their import, which are
//! `node`'s. [`Reloader`] is a trait because `node` sits above this crate; what it does is no business of HTTP.

use crate::admission::{Admin, Client};
use crate::app::Shared;
use crate::audit::{self, Actor, Auditor};
use crate::error::{ApiError, error_body};
use crate::json::Json;
use crate::offload::to_its_end;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use consigner_base::time;
use http::StatusCode;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::SystemTime;

/// Reads the key sources again, in the background.
pub trait Reloader: Send + Sync {
    /// Starts one; returns at once.
    ///
    /// # Errors
    /// [`AlreadyRunning`]; the one that runs goes on.
    fn start(&self) -> Result<(), AlreadyRunning>;

    /// The last one. Must not wait.
    fn status(&self) -> ReloadStatus;

    /// How many sources and keys the last finished one could not import. Must not wait.
    fn failures(&self) -> usize {
        0
    }

    /// What the last finished one made of each source that Web3Signer loads in bulk. Must not wait.
    fn bulk_loads(&self) -> Vec<BulkLoad> {
        Vec::new()
    }
}

/// What came of one source, for `/healthcheck`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BulkLoad {
    /// Web3Signer's id of the check, such as `aws-bulk-loading`.
    pub id: &'static str,
    /// Keys that it offers and that did not fail.
    pub loaded: usize,
    /// Keys that failed; 1 for a source that could not be read.
    pub errors: usize,
}

/// A reload is running already.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a reload is running already")]
pub struct AlreadyRunning;

/// What became of the last reload.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReloadStatus {
    /// Its state.
    pub state: ReloadState,
    /// When it began, if it runs, or ended; `None` before the first.
    pub last_operation: Option<SystemTime>,
    /// What went wrong, after [`ReloadState::CompletedWithErrors`] and [`ReloadState::Failed`]. No secret.
    pub last_error: Option<String>,
}

/// The states of Web3Signer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ReloadState {
    /// There was none since the start.
    #[default]
    Idle,
    /// One runs.
    Running,
    /// Everything that was found is held.
    Completed,
    /// Some of it is not.
    CompletedWithErrors,
    /// It could not be done.
    Failed,
}

/// What the 404 of a node without sources says.
const NO_SOURCES: &str = "this node has no key sources to read again: set keys.source";

pub(crate) async fn post(State(shared): State<Arc<Shared>>, admin: Admin) -> Result<Response, ApiError> {
    let reloader = shared.app.reload.clone().ok_or(ApiError::NotOffered(NO_SOURCES))?;
    let started = to_its_end(async move { start(&*reloader, &shared.app.audit, &admin.actor).await }).await?;
    Ok(match started {
        Ok(()) => {
            let message = "the key sources are read in the background; GET /reload tells how it went";
            let status = StatusCode::ACCEPTED;
            (status, Json(json!({"code": status.as_u16(), "status": "accepted", "message": message}))).into_response()
        }
        Err(AlreadyRunning) => {
            let told = json!({"status": "error", "message": "a reload is running already; try again later"});
            (StatusCode::CONFLICT, Json(error_body(StatusCode::CONFLICT, told))).into_response()
        }
    })
}

async fn start(
    reloader: &dyn Reloader,
    audit: &Auditor,
    actor: &Actor,
) -> Result<Result<(), AlreadyRunning>, ApiError> {
    let event = |outcome, reason| audit::Event::new(actor, audit::Operation::Reload, outcome, reason);
    audit.begin(&event(audit::Outcome::Begun, "asked for")).await?;
    let started = reloader.start();
    let (outcome, reason) = match started {
        Ok(()) => (audit::Outcome::Done, "accepted"),
        Err(AlreadyRunning) => (audit::Outcome::Unchanged, "one is running already"),
    };
    audit.conclude(&event(outcome, reason)).await?;
    Ok(started)
}

pub(crate) async fn get(State(shared): State<Arc<Shared>>, _client: Client) -> Json<Value> {
    let status = shared.app.reload.as_ref().map(|reloader| reloader.status()).unwrap_or_default();
    Json(told(&status))
}

/// Absent fields are left out, as Web3Signer does.
fn told(status: &ReloadStatus) -> Value {
    let word = match status.state {
        ReloadState::Idle => "idle",
        ReloadState::Running => "running",
        ReloadState::Completed => "completed",
        ReloadState::CompletedWithErrors => "completed_with_errors",
        ReloadState::Failed => "failed",
    };
    let mut told = json!({"status": word});
    if let Some(time) = status.last_operation {
        told["lastOperationTime"] = json!(time::format(time));
    }
    if let Some(error) = &status.last_error {
        told["lastError"] = json!(error);
    }
    told
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::UNIX_EPOCH;

    #[test]
    fn what_is_not_known_is_left_out() {
        assert_eq!(told(&ReloadStatus::default()), json!({"status": "idle"}));
        let status = ReloadStatus {
            state: ReloadState::CompletedWithErrors,
            last_operation: Some(UNIX_EPOCH),
            last_error: Some("3 keys".to_owned()),
        };
        let expected = json!({"status": "completed_with_errors", "lastOperationTime": "1970-01-01T00:00:00Z", "lastError": "3 keys"});
        assert_eq!(told(&status), expected);
    }
}
