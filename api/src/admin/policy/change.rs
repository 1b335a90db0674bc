//! Rules for changes to the policy and to tokens: no change may lock everybody out, and every node
//! must enforce a change before the caller gets a response.

use crate::admission::Admin;
use crate::audit::{self, AuditRateLimit};
use crate::error::ApiError;
use consigner_rules::policy::{AdminVerb, Operation, Policy, TokenRecord};
use consigner_signer::waits::wait_until_enforced;

/// Who holds `admin.policy-write`, ordered from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WriteAccess {
    /// By nobody.
    None,
    /// Only by tokens that expire.
    Expiring,
    /// By a client of the policy, or a token that never expires.
    Lasting,
}

/// The best write access that remains under `policy`. A client counts whether or not anybody holds
/// its credentials.
pub(super) fn write_access<'a>(
    policy: &Policy,
    tokens: impl Iterator<Item = &'a TokenRecord>,
    now_ms: u64,
) -> WriteAccess {
    let grants_write = |roles| policy.grants(roles, Operation::Admin(AdminVerb::PolicyWrite));
    let clients = policy
        .clients
        .iter()
        .filter(|client| grants_write(&client.roles))
        .map(|_| WriteAccess::Lasting);

    let tokens = tokens.filter(|token| !token.is_expired(now_ms) && grants_write(&token.roles));
    let tokens = tokens.map(|token| {
        if token.expires_ms.is_none() {
            WriteAccess::Lasting
        } else {
            WriteAccess::Expiring
        }
    });

    clients.chain(tokens).max().unwrap_or(WriteAccess::None)
}

/// Audits the refusal of a change that would have granted too much or locked somebody out.
pub(super) fn record_refusal(admin: &Admin, operation: audit::Operation, error: &ApiError) {
    let (ApiError::Forbidden(reason) | ApiError::Conflict(reason)) = error else {
        return;
    };

    admin
        .app
        .audit
        .record_refusal(AuditRateLimit::Denied, &admin.actor, operation, reason);
}

/// Waits until no node still uses an older policy.
pub(super) async fn wait_for_enforcement(admin: &Admin, what: &str) -> Result<(), ApiError> {
    wait_until_enforced(&admin.app.cluster, what).await.map_err(|reason| {
        ApiError::Unavailable(format!(
            "the change is committed, but not every node has confirmed that it enforces it; repeat the call to be \
             sure: {reason}"
        ))
    })
}
