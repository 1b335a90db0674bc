//! `/admin/v1/policy/tokens`: bearer tokens of the cluster. A token is shown only when it is
//! created; the cluster stores only its SHA-256 hash.
//!
//! Unless the caller may write the policy, it can give a token only operations and keys that it has
//! itself.

use super::change::{record_refusal, wait_for_enforcement, write_access};
use super::commit_error::commit_error;
use crate::admin::request::parse;
use crate::admission::credentials::{TOKEN_ID_BYTES, TOKEN_PREFIX, TOKEN_SECRET_BYTES, token_hash};
use crate::admission::permission::Authorizer;
use crate::admission::{Admin, Audited, BodyLimits, read_body};
use crate::audit;
use crate::error::ApiError;
use crate::json::Json;
use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use consigner_base::time::now_ms;
use consigner_rules::State as Agreed;
use consigner_rules::policy::{AdminVerb, Operation, Policy, Role, TokenRecord};
use consigner_signer::waits::wait_until_applied;
use consigner_wire::{
    CreateToken, Data, NewToken, RevokeToken, TokenEntry, TokenRevoked, TokenText,
};
use http::header::CACHE_CONTROL;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use zeroize::Zeroizing;

/// The longest lifetime of a token, ten years. A longer one would never expire in practice, yet be
/// listed as expiring.
pub const TOKEN_LIFE_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 60 * 60);

pub(crate) async fn list(admin: Admin) -> Result<Json<Data<TokenEntry>>, ApiError> {
    admin.app.barrier().await?;
    let tokens: Vec<Arc<TokenRecord>> = admin
        .app
        .cluster
        .read(|state| state.tokens().cloned().collect());
    admin.recheck_locally()?;

    let now = now_ms();
    let to_entry = |token: Arc<TokenRecord>| TokenEntry {
        id: hex::encode(token.id),
        name: token.name.clone(),
        roles: token.roles.iter().cloned().collect(),
        created_ms: token.created_ms,
        expires_ms: token.expires_ms,
        expired: token.is_expired(now),
    };

    Ok(Json(Data {
        data: tokens.into_iter().map(to_entry).collect(),
    }))
}

pub(crate) async fn create(admin: Admin, request: Request) -> Result<Response, ApiError> {
    let params = parse_create(&read_body(request, BodyLimits::SMALL, None).await?)?;

    admin.app.barrier().await?;
    let version = admin
        .app
        .cluster
        .read(|state| check_may_grant(&admin.authorizer(), state, &params.roles));
    let version = version
        .inspect_err(|error| record_refusal(&admin, audit::Operation::TokenCreate, error))?;

    let (record, text) = generate_token(params)?;
    let id = hex::encode(record.id);
    let expires_ms = record.expires_ms;
    let roles: Vec<&str> = record.roles.iter().map(String::as_str).collect();
    let intent = format!(
        "token {} ({id}) with roles {}",
        record.name,
        roles.join(", ")
    );

    let added = admin.audited(audit::Operation::TokenCreate, intent, move |admin| async move {
        let committed = admin.app.signer.add_token(record, version).await;
        let advice = "the token may or may not have been created; if it appears in the token list, revoke \
             it, then create another";
        let logged = committed.map_err(|why| commit_error(advice, why))?;

        // The token already exists and is shown only once, so return it even if a node is lagging.
        if let Err(why) = wait_until_applied(&admin.app.cluster, "token").await {
            tracing::warn!(%why, "could not confirm that every node has applied the new token");
        }
        Ok(Audited::done(()).with_log_index(Some(logged.index)))
    });
    added.await?;

    let body = NewToken {
        id,
        token: TokenText(text.to_string()),
        expires_ms,
    };
    Ok(([(CACHE_CONTROL, "no-store")], Json(body)).into_response())
}

pub(crate) fn parse_create(body: &[u8]) -> Result<CreateToken, ApiError> {
    let params: CreateToken = parse(
        body,
        "{\"name\": \"..\", \"roles\": [\"..\"], \"expires_in_s\": number (optional)}",
    )?;

    let longest = TOKEN_LIFE_MAX.as_secs();
    if params
        .expires_in_s
        .is_some_and(|seconds| seconds == 0 || seconds > longest)
    {
        return Err(ApiError::BadRequest(format!(
            "expires_in_s: must be between 1 and {longest} (ten years)"
        )));
    }

    Ok(params)
}

/// Checks that the caller may grant these roles, and returns the policy version that was checked. A
/// caller with `admin.policy-write` may grant any role, since it could give itself that role.
fn check_may_grant(
    authorizer: &Authorizer<'_>,
    state: &Agreed,
    roles: &BTreeSet<String>,
) -> Result<u64, ApiError> {
    // The permission may have been revoked while the body arrived (S9).
    authorizer
        .may(state, Operation::Admin(AdminVerb::Tokens), None)
        .map_err(ApiError::Forbidden)?;

    let Some(policy) = state.policy() else {
        return Err(ApiError::Conflict(
            "tokens get their roles from the policy, but no policy has been applied; run \
             `consigner policy apply` first"
                .to_owned(),
        ));
    };

    let may_write_policy = authorizer
        .may(state, Operation::Admin(AdminVerb::PolicyWrite), None)
        .is_ok();
    if !may_write_policy {
        for role in roles.iter().filter_map(|role| policy.roles.get(role)) {
            check_holds_role(authorizer, state, policy, role)?;
        }
    }

    Ok(state.cluster().policy_version)
}

/// Checks that the caller itself holds every operation of a role, as widely as the role does.
fn check_holds_role(
    authorizer: &Authorizer<'_>,
    state: &Agreed,
    policy: &Arc<Policy>,
    role: &Role,
) -> Result<(), ApiError> {
    for operation in Operation::all().filter(|operation| role.includes(*operation)) {
        let lacking = |reason: &str| {
            ApiError::Forbidden(format!(
                "a token cannot be granted {operation}, because its creator lacks that \
                 permission: {reason}"
            ))
        };
        let permission = authorizer.may(state, operation, None);
        permission.map_err(|reason| lacking(&reason))?;

        let rights = authorizer.rights(policy, state.key_tags(), operation);
        if reaches_keys(operation) && !rights.is_some_and(|rights| rights.includes(role, operation))
        {
            return Err(lacking(
                "the role has keys, fee recipients or withdrawal credentials that the creator has not",
            ));
        }
    }

    Ok(())
}

/// A role such as `viewer` covers all keys only because its operations reach none.
const fn reaches_keys(operation: Operation) -> bool {
    !matches!(
        operation,
        Operation::Admin(
            AdminVerb::Status | AdminVerb::Reload | AdminVerb::Audit | AdminVerb::Tokens
        )
    )
}

fn generate_token(params: CreateToken) -> Result<(TokenRecord, Zeroizing<String>), ApiError> {
    let mut id = [0; TOKEN_ID_BYTES];
    let mut secret = Zeroizing::new([0; TOKEN_SECRET_BYTES]);
    let random = getrandom::fill(&mut id).and_then(|()| getrandom::fill(&mut *secret));
    random
        .map_err(|_| ApiError::Unavailable("cannot get random bytes from the system".to_owned()))?;

    let mut digits = Zeroizing::new([0; 2 * TOKEN_SECRET_BYTES]);
    // Neither step can fail: the buffer is twice as long, and hexadecimal is UTF-8.
    let is_encoded = hex::encode_to_slice(*secret, &mut *digits).is_ok();
    let digits = std::str::from_utf8(&*digits)
        .ok()
        .filter(|_| is_encoded)
        .ok_or(ApiError::Internal)?;
    let text = Zeroizing::new(format!("{TOKEN_PREFIX}{}_{digits}", hex::encode(id)));

    let created_ms = now_ms();
    let expires_ms = params
        .expires_in_s
        .map(|seconds| created_ms.saturating_add(seconds.saturating_mul(1000)));
    let record = TokenRecord {
        id,
        name: params.name,
        hash: token_hash(&text),
        roles: params.roles,
        created_ms,
        expires_ms,
    };

    record
        .check()
        .map_err(|error| ApiError::BadRequest(error.to_string()))?;
    Ok((record, text))
}

pub(crate) async fn revoke(admin: Admin, request: Request) -> Result<Json<TokenRevoked>, ApiError> {
    let id = parse_revoke(&read_body(request, BodyLimits::SMALL, None).await?)?;
    admin.recheck_authorization().await?;

    let revocable = admin
        .app
        .cluster
        .read(|state| check_may_revoke(&admin.authorizer(), state, &id));
    revocable.inspect_err(|error| record_refusal(&admin, audit::Operation::TokenRevoke, error))?;

    let existing = admin.app.cluster.read(|state| state.token(&id).cloned());
    let intent = format!(
        "token {} ({})",
        existing.as_ref().map_or("not known", |token| &token.name),
        hex::encode(id)
    );

    let revoked = admin.audited(
        audit::Operation::TokenRevoke,
        intent,
        move |admin| async move {
            let committed = admin.app.signer.revoke_token(id).await;
            let logged = committed.map_err(|why| {
                commit_error(
                    "the token may or may not have been revoked; repeat the call",
                    why,
                )
            })?;
            let (existed, version) = logged.answer;

            // A proposal is retried if its response is lost, and the retry finds nothing to revoke.
            // Wait for enforcement even if the token was not found, so that repeating the call
            // confirms an earlier revocation.
            let enforced = wait_for_enforcement(&admin, "token")
                .await
                .map(|()| (existed || existing.is_some(), version));
            Ok(Audited::from_result(enforced)
                .unchanged_if(existing.is_none())
                .with_log_index(Some(logged.index)))
        },
    );

    let (existed, version) = revoked.await?;
    let status = if existed { "revoked" } else { "not_found" };
    Ok(Json(TokenRevoked {
        id: hex::encode(id),
        status: status.to_owned(),
        version: Some(version),
    }))
}

pub(crate) fn parse_revoke(body: &[u8]) -> Result<[u8; TOKEN_ID_BYTES], ApiError> {
    let RevokeToken { id } = parse(body, "{\"id\": \"..\"}")?;
    let digits = id.strip_prefix(TOKEN_PREFIX).unwrap_or(&id);
    consigner_rules::primitives::decode_fixed(digits).map_err(|error| {
        ApiError::BadRequest(format!(
            "id: not the id of a token (16 hexadecimal digits): {error}"
        ))
    })
}

/// Refuses a revocation that could stop keys outside the caller's, or would leave nobody able to change the policy, or
/// only tokens that expire.
fn check_may_revoke(
    authorizer: &Authorizer<'_>,
    state: &Agreed,
    id: &[u8; TOKEN_ID_BYTES],
) -> Result<(), ApiError> {
    let (Some(policy), Some(token)) = (state.policy(), state.token(id)) else {
        return Ok(());
    };

    let operation = Operation::Admin(AdminVerb::Tokens);
    let rights = authorizer.rights(policy, state.key_tags(), operation);
    let mut roles = token.roles.iter().filter_map(|role| policy.roles.get(role));
    let is_own = |role: &Role| {
        !Operation::all().any(|granted| role.includes(granted) && reaches_keys(granted))
            || rights
                .as_ref()
                .is_some_and(|rights| rights.includes(role, operation))
    };
    if !roles.all(is_own) {
        return Err(ApiError::Forbidden(
            "the token has keys that this caller has not: revoke it with a role that has `keys: all`".to_owned(),
        ));
    }

    let tokens = || state.tokens().map(AsRef::as_ref);
    let now = now_ms();
    let other_tokens = tokens().filter(|token: &&TokenRecord| token.id != *id);
    let access_after = write_access(policy, other_tokens, now);
    let access_before = write_access(policy, tokens(), now);

    if access_after < access_before {
        return Err(ApiError::Conflict(
            "this is the last token, or the last non-expiring token, that can change the policy: \
             give admin.policy-write to a client of the policy first"
                .to_owned(),
        ));
    }

    Ok(())
}
