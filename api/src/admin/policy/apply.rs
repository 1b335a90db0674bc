//! `POST /admin/v1/policy/apply`: replaces the policy, and responds once no node still uses the old
//! policy.
//!
//! Responds with 409 if another change was committed first, or if the new policy would lock out the
//! caller, or everybody once the tokens expire.

use super::change::{WriteAccess, record_refusal, wait_for_enforcement, write_access};
use super::commit_error::commit_error;
use super::warnings::warnings;
use crate::admin::request::parse;
use crate::admission::source_rules::SourceRules;
use crate::admission::{Admin, Audited, BodyLimits, read_body};
use crate::app::App;
use crate::audit;
use crate::error::ApiError;
use crate::json::Json;
use crate::offload::run_blocking;
use axum::extract::Request;
use consigner_base::time::now_ms;
use consigner_keys::generate::Address;
use consigner_rules::State as Agreed;
use consigner_rules::policy::{AdminVerb, Operation, POLICY_TEXT_BYTES_MAX, Policy, diff};
use consigner_wire::{ApplyPolicy, PolicyApplied};
use http::request::Parts;
use std::time::Duration;

const SHAPE: &str =
    "{\"policy\": \"yaml\", \"dry_run\": true or false, \"replaces\": version (optional)}";

/// Fits the largest document with every character escaped, plus the surrounding JSON.
pub(super) const BODY: BodyLimits = BodyLimits {
    bytes_max: 6 * POLICY_TEXT_BYTES_MAX + 4096,
    time_max: Duration::from_secs(30),
};

pub(crate) async fn post(admin: Admin, request: Request) -> Result<Json<PolicyApplied>, ApiError> {
    let (parts, body) = request.into_parts();
    let body = read_body(Request::new(body), BODY, None).await?;
    let (params, policy) = run_blocking(move || parse_request(&body)).await??;

    admin.app.barrier().await?;
    let plan = plan_change(&admin, &parts, &policy, params.replaces);
    let mut plan =
        plan.inspect_err(|error| record_refusal(&admin, audit::Operation::PolicyApply, error))?;

    if params.dry_run {
        return Ok(Json(plan));
    }

    let intent = format!(
        "in place of version {}: {}",
        plan.version,
        summarise_changes(&plan.changes)
    );
    let applied = admin.audited(audit::Operation::PolicyApply, intent, |admin| async move {
        let (version, log_index) = commit_policy(&admin.app, policy, &plan).await?;
        plan.version = version;

        let is_unchanged = plan.changes.is_empty();
        let changes = if is_unchanged {
            String::new()
        } else {
            format!(": {}", summarise_changes(&plan.changes))
        };

        let enforced = wait_for_enforcement(&admin, "policy").await.map(|()| plan);
        Ok(Audited::from_result(enforced)
            .unchanged_if(is_unchanged)
            .with_reason(format!("version {version}{changes}"))
            .with_log_index(log_index))
    });

    applied.await.map(Json)
}

/// Parses the request body and the policy document that it contains.
pub(crate) fn parse_request(body: &[u8]) -> Result<(ApplyPolicy, Policy), ApiError> {
    let params: ApplyPolicy = parse(body, SHAPE)?;
    let policy = Policy::parse_checked(&params.policy, Address::verify_checksum)
        .map_err(|error| ApiError::BadRequest(format!("policy: {error}")))?;
    SourceRules::parse(&policy)
        .map_err(|error| ApiError::BadRequest(format!("policy: {error}")))?;
    Ok((params, policy))
}

/// What applying `policy` would change, and the version that it would replace.
fn plan_change(
    admin: &Admin,
    parts: &Parts,
    policy: &Policy,
    replaces: Option<u64>,
) -> Result<PolicyApplied, ApiError> {
    admin.app.cluster.read(|state| {
        // Check the permission again: a caller that lost it while the body arrived must not be able
        // to grant it back to itself. The proposal carries the policy version that is read here,
        // which makes the check and the change atomic (invariant S9).
        admin.authorizer().may(state, Operation::Admin(AdminVerb::PolicyWrite), None).map_err(ApiError::Forbidden)?;

        let version = state.cluster().policy_version;
        if let Some(replaces) = replaces.filter(|replaces| *replaces != version) {
            return Err(ApiError::Conflict(format!(
                "the policy is at version {version}, not {replaces}: it changed meanwhile; review it and try again"
            )));
        }

        check_not_locked_out(admin, state, parts, policy)
            .map_err(|reason| ApiError::Conflict(format!("this policy would lock you out: {reason}")))?;
        let remaining_access = write_access(policy, state.tokens().map(AsRef::as_ref), now_ms());
        if remaining_access < WriteAccess::Lasting {
            return Err(ApiError::Conflict(
                "this policy would lock everybody out: only expiring tokens would be able to \
                 change the policy. Give admin.policy-write to a client"
                    .to_owned(),
            ));
        }

        let changes = diff(state.policy().map(AsRef::as_ref), policy);
        Ok(PolicyApplied { version, changes, warnings: warnings(&admin.app, state, policy) })
    })
}

/// Checks that the caller, with the same credentials, address and host, could replace this policy.
fn check_not_locked_out(
    admin: &Admin,
    state: &Agreed,
    parts: &Parts,
    policy: &Policy,
) -> Result<(), String> {
    let operation = Operation::Admin(AdminVerb::PolicyWrite);
    admin
        .authorizer()
        .may_under_policy(policy, state, operation, None)?;

    let source_rules = SourceRules::parse(policy)?;
    let address = admin.caller.peer.addr.ip();
    if !source_rules.addresses(operation).allows(address) {
        return Err(format!(
            "addresses.admin does not include your address, {address}"
        ));
    }

    match source_rules.hosts() {
        Some(hosts) => hosts
            .check(parts)
            .map_err(|error| format!("hosts: {error}")),
        None => Ok(()),
    }
}

/// Commits the policy. Returns the version since which this policy has been in effect, and the log
/// index of the change. A policy that changes nothing is not proposed and has no log index.
async fn commit_policy(
    app: &App,
    policy: Policy,
    plan: &PolicyApplied,
) -> Result<(u64, Option<u64>), ApiError> {
    let unchanged_since = || {
        app.cluster.read(|state| {
            let is_unchanged = state.policy().is_some_and(|current| **current == policy);
            if is_unchanged {
                state.policy_since()
            } else {
                None
            }
        })
    };

    if plan.changes.is_empty()
        && let Some(since) = unchanged_since()
    {
        return Ok((since, None));
    }

    let committed = app.signer.set_policy(policy, plan.version).await;
    let logged = committed.map_err(|error| {
        commit_error(
            "the policy may or may not have been applied; repeat the call",
            error,
        )
    })?;

    Ok((logged.answer, Some(logged.index)))
}

/// The most changes that one audit record lists. To see the rest, compare the two policy documents.
const CHANGES_RECORDED_MAX: usize = 20;

fn summarise_changes(changes: &[String]) -> String {
    let mut text = changes
        .iter()
        .take(CHANGES_RECORDED_MAX)
        .map(String::as_str)
        .collect::<Vec<_>>()
        .join("; ");

    if changes.is_empty() {
        text.push_str("no change");
    } else if changes.len() > CHANGES_RECORDED_MAX {
        text.push_str(&format!(
            "; and {} more",
            changes.len() - CHANGES_RECORDED_MAX
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::parse_request;
    use serde_json::json;

    #[test]
    fn a_fee_recipient_in_mixed_case_needs_the_right_checksum() {
        let parse = |address: &str| {
            let role =
                json!({"keys": "all", "operations": ["duties"], "fee-recipients": [address]});
            let body = json!({"policy": format!("version: 1\nroles:\n  validator: {role}\n")});
            parse_request(body.to_string().as_bytes()).map(drop)
        };
        let address = "0x71C7656EC7ab88b098defB751B7401B5f6d8976F";
        let mistyped = address.replace("7401", "7407");

        parse(address).unwrap();
        parse(&mistyped.to_lowercase()).unwrap();
        parse(&format!("0x{}", "0".repeat(40))).unwrap();

        let error = parse(&mistyped).unwrap_err().to_string();
        assert!(
            error.contains("line 3") && error.contains("checksum"),
            "{error}"
        );
    }
}
