//! `POST /admin/v1/policy/apply`: replaces the policy, and responds once no node still uses the old
//! policy.
//!
//! Responds with 409 if another change was committed first, or if the new policy would lock out the
//! caller, or everybody once the tokens expire.

use super::change::{WriteAccess, enforce, record_refusal, write_access};
use super::warnings::warnings;
use crate::admin::request::parse;
use crate::admission::source_rules::SourceRules;
use crate::admission::{Admin, Audited, BodyLimits, read_body};
use crate::app::App;
use crate::audit;
use crate::cluster::{COMMIT_DEADLINE, commit_failed};
use crate::error::ApiError;
use crate::json::Json;
use crate::offload::compute;
use crate::wire::{ApplyPolicy, PolicyApplied};
use axum::extract::Request;
use consigner_base::time::now_ms;
use consigner_rules::State as Agreed;
use consigner_rules::command::proposal;
use consigner_rules::policy::{AdminVerb, Operation, POLICY_TEXT_BYTES_MAX, Policy, diff};
use http::request::Parts;
use std::time::Duration;

const SHAPE: &str =
    "{\"policy\": \"yaml\", \"dry_run\": true or false, \"replaces\": version or absent}";

/// Fits the largest document with every character escaped, plus the surrounding JSON.
pub(super) const BODY: BodyLimits = BodyLimits {
    bytes_max: 6 * POLICY_TEXT_BYTES_MAX + 4096,
    time_max: Duration::from_secs(30),
};

pub(crate) async fn post(admin: Admin, request: Request) -> Result<Json<PolicyApplied>, ApiError> {
    let (parts, body) = request.into_parts();
    let body = read_body(Request::new(body), BODY, None).await?;
    let (params, policy) = compute(move || read(&body)).await??;

    admin.app.barrier().await?;
    let plan = plan(&admin, &parts, &policy, params.replaces);
    let mut plan =
        plan.inspect_err(|error| record_refusal(&admin, audit::Operation::PolicyApply, error))?;

    if params.dry_run {
        return Ok(Json(plan));
    }

    let intent = format!(
        "in place of version {}: {}",
        plan.version,
        summary(&plan.changes)
    );
    let applied = admin.audited(audit::Operation::PolicyApply, intent, |admin| async move {
        let (version, log_index) = commit(&admin.app, policy, &plan).await?;
        plan.version = version;

        let is_unchanged = plan.changes.is_empty();
        let changes = if is_unchanged {
            String::new()
        } else {
            format!(": {}", summary(&plan.changes))
        };

        let enforced = Audited::of(enforce(&admin, "policy").await.map(|()| plan));
        Ok(enforced
            .unchanged_if(is_unchanged)
            .reason(format!("version {version}{changes}"))
            .log_index(log_index))
    });

    applied.await.map(Json)
}

/// Parses the request body and the policy document that it contains.
pub(crate) fn read(body: &[u8]) -> Result<(ApplyPolicy, Policy), ApiError> {
    let params: ApplyPolicy = parse(body, SHAPE)?;
    let policy = Policy::parse(&params.policy)
        .map_err(|error| ApiError::BadRequest(format!("policy: {error}")))?;
    SourceRules::of(&policy).map_err(|error| ApiError::BadRequest(format!("policy: {error}")))?;
    Ok((params, policy))
}

/// What applying `policy` would change, and the version that it would replace.
fn plan(
    admin: &Admin,
    parts: &Parts,
    policy: &Policy,
    replaces: Option<u64>,
) -> Result<PolicyApplied, ApiError> {
    admin.app.cluster.read(|state| {
        // The caller may have lost the permission while the body arrived, and must not be able to
        // grant it back to itself. The proposal names the policy version that is read here, so the
        // check and the change are atomic (invariant S9).
        admin.authorizer().may(state, Operation::Admin(AdminVerb::PolicyWrite), None).map_err(ApiError::Forbidden)?;

        let version = state.cluster().policy_version;
        if let Some(replaces) = replaces.filter(|replaces| *replaces != version) {
            return Err(ApiError::Conflict(format!(
                "the policy is at version {version}, not {replaces}: it changed meanwhile; review it and try again"
            )));
        }

        check_not_locked_out(admin, state, parts, policy)
            .map_err(|reason| ApiError::Conflict(format!("this policy would lock you out: {reason}")))?;
        if write_access(policy, state.tokens().map(AsRef::as_ref), now_ms()) < WriteAccess::Lasting {
            return Err(ApiError::Conflict(
                "this policy would lock everybody out: only expiring tokens could change the \
                 policy again; give admin.policy-write to a client"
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
        .may_under(policy, state, operation, None)?;

    let source_rules = SourceRules::of(policy)?;
    let address = admin.caller.peer.addr.ip();
    if !source_rules.addresses(operation).allows(address) {
        return Err(format!(
            "addresses.admin does not include your address, {address}"
        ));
    }

    source_rules.hosts().map_or(Ok(()), |hosts| {
        hosts
            .check(parts)
            .map_err(|error| format!("hosts: {error}"))
    })
}

/// Commits the policy. Returns the version since which this policy has been in effect, and the log
/// index of the change. A policy that changes nothing is not proposed and has no log index.
async fn commit(
    app: &App,
    policy: Policy,
    plan: &PolicyApplied,
) -> Result<(u64, Option<u64>), ApiError> {
    let unchanged_since = || {
        app.cluster.read(|state| {
            state
                .policy()
                .filter(|unchanged_since| ***unchanged_since == policy)
                .and(state.policy_since())
        })
    };

    if plan.changes.is_empty()
        && let Some(since) = unchanged_since()
    {
        return Ok((since, None));
    }

    let committed = app
        .cluster
        .commit(
            proposal::set_policy(Box::new(policy), plan.version),
            COMMIT_DEADLINE,
        )
        .await;
    let logged = committed.map_err(|error| {
        commit_failed(
            "the policy may or may not have been applied; repeat the call",
            error,
        )
    })?;

    Ok((logged.answer, Some(logged.index)))
}

/// The most changes that one audit record lists. To see the rest, compare the two policy documents.
const CHANGES_RECORDED_MAX: usize = 20;

fn summary(changes: &[String]) -> String {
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
