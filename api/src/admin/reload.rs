//! `/reload`, as Web3Signer has it: imports what is new in the key sources, and never disables a
//! key.

use crate::admission::key_access::KeyAccess;
use crate::admission::{Admin, Audited, Client};
use crate::audit::Operation;
use crate::error::ApiError;
use crate::json::Json;
use crate::reload::{ReloadState, ReloadStatus};
use consigner_net::wire::error_body;
use consigner_rules::policy::{self, AdminVerb};
use http::StatusCode;
use serde_json::{Value, json};

const HIDDEN: &str = "a source or a key has failed; an administrator can see which";

const NO_SOURCES: &str = "this node has no key sources to reload: set keys.source";

pub(crate) async fn post(admin: Admin) -> Result<(StatusCode, Json<Value>), ApiError> {
    let reloader = admin
        .app
        .reload
        .clone()
        .ok_or(ApiError::NotOffered(NO_SOURCES))?;

    let started = admin.audited(Operation::Reload, "asked for".to_owned(), |_| async move {
        let is_started = reloader.start().is_ok();
        let reason = if is_started {
            "accepted"
        } else {
            "a reload is running already"
        };
        Ok(Audited::done(is_started)
            .unchanged_if(!is_started)
            .with_reason(reason.to_owned()))
    });

    if !started.await? {
        let body =
            json!({"status": "error", "message": "a reload is running already; try again later"});
        return Ok((
            StatusCode::CONFLICT,
            Json(error_body(StatusCode::CONFLICT, body)),
        ));
    }

    let message =
        "the key sources are being read in the background; GET /reload reports the result";
    let status = StatusCode::ACCEPTED;
    Ok((
        status,
        Json(json!({"code": status.as_u16(), "status": "accepted", "message": message})),
    ))
}

pub(crate) async fn get(client: Client) -> Json<Value> {
    let mut status = client
        .shared
        .app
        .reload
        .as_ref()
        .map(|reloader| reloader.status())
        .unwrap_or_default();

    // The error names a key or its file, which may be another pool's.
    let may_see = |operation| KeyAccess::new(client.authorizer(), operation).allows_every_key();
    if let Some(error) = &mut status.last_error
        && !may_see(policy::Operation::ListKeys)
        && !may_see(policy::Operation::Admin(AdminVerb::Reload))
    {
        HIDDEN.clone_into(error);
    }
    Json(to_json(&status))
}

/// Absent fields are left out, as Web3Signer does.
fn to_json(status: &ReloadStatus) -> Value {
    let state = match status.state {
        ReloadState::Idle => "idle",
        ReloadState::Running => "running",
        ReloadState::Completed => "completed",
        ReloadState::CompletedWithErrors => "completed_with_errors",
        ReloadState::Failed => "failed",
    };

    let mut body = json!({"status": state});
    if let Some(time) = status.last_operation {
        body["lastOperationTime"] = json!(consigner_base::time::format(time));
    }
    if let Some(error) = &status.last_error {
        body["lastError"] = json!(error);
    }
    body
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::UNIX_EPOCH;

    #[test]
    fn what_is_not_known_is_left_out() {
        assert_eq!(to_json(&ReloadStatus::default()), json!({"status": "idle"}));

        let status = ReloadStatus {
            state: ReloadState::CompletedWithErrors,
            last_operation: Some(UNIX_EPOCH),
            last_error: Some("3 keys".to_owned()),
            ..ReloadStatus::default()
        };
        let expected = json!({"status": "completed_with_errors", "lastOperationTime": "1970-01-01T00:00:00Z", "lastError": "3 keys"});
        assert_eq!(to_json(&status), expected);
    }
}
