//! Admits the caller of a route: authenticated, permitted by a policy that is fresh enough, and
//! within its rate.

use super::authenticate::authenticate;
use super::caller::{Caller, unauthenticated_actor};
use super::order::{authorize_order, refuse_browser};
use super::permission::Authorizer;
use crate::app::ListenerState;
use crate::audit::{self, Actor, AuditRateLimit};
use crate::error::ApiError;
use crate::limits::RateLimit;
use consigner_rules::policy::{AdminVerb, Operation, Permission, Rate};
use http::request::Parts;

/// The answer to a caller without any credential, on a listener that requires no certificate.
pub(super) const NO_CREDENTIALS: &str =
    "a client certificate or a bearer token is required: Authorization: Bearer ..";

/// The permission that an endpoint requires. The router puts it into the extensions of each
/// request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Requirement {
    /// None beyond what the listener checks.
    Nothing,
    /// A known caller. The message type and the key are checked once the request is parsed.
    Signing,
    Operation(Operation),
    /// This operation, checked against local state only: the endpoint must work without a quorum.
    WithoutQuorum(Operation),
    /// `admin.status`, for an endpoint that is polled. It has its own rate limit and does not count
    /// against the caller's.
    Overview,
    /// One of these operations, each from its own allowed addresses.
    AnyOf(&'static [Operation]),
    /// An administrator whom this host's configuration names, whatever the policy says.
    Order,
}

impl Requirement {
    /// The requirement of the matched route.
    pub(super) fn of(parts: &Parts) -> Result<Self, ApiError> {
        parts.extensions.get().copied().ok_or_else(|| {
            tracing::error!(method = %parts.method, "request refused: the route declares no required permission");
            ApiError::Internal
        })
    }

    /// The operation that selects which of the policy's address lists applies, if any.
    pub(crate) const fn operation(self) -> Option<Operation> {
        match self {
            Self::Nothing | Self::AnyOf(_) | Self::Order => None,
            Self::Signing => Some(Operation::ListKeys),
            Self::Overview => Some(Operation::Admin(AdminVerb::Status)),
            Self::Operation(operation) | Self::WithoutQuorum(operation) => Some(operation),
        }
    }

    /// Status endpoints skip the barrier: operators need them most when there is no quorum.
    const fn needs_barrier(self) -> bool {
        match self.operation() {
            None | Some(Operation::Sign(_) | Operation::ListKeys) => false,
            Some(Operation::KeyManager(_)) => true,
            Some(Operation::Admin(verb)) => !matches!(
                verb,
                AdminVerb::Status | AdminVerb::PolicyRead | AdminVerb::Audit
            ),
        }
    }
}

/// Authenticates and authorizes the caller. A refusal is recorded in the audit log as
/// `audit_operation`.
pub(super) async fn admit(
    parts: &Parts,
    shared: &ListenerState,
    audit_operation: audit::Operation,
) -> Result<Caller, ApiError> {
    let requirement = Requirement::of(parts)?;
    let audit_refusal = |actor: Actor, error: &ApiError| {
        record_refusal(parts, shared, &actor, audit_operation, error)
    };

    let authenticated = authenticate(parts, shared, requirement.operation(), None).await;
    let caller = authenticated
        .inspect_err(|error| audit_refusal(unauthenticated_actor(parts, shared.listener), error))?;

    if requirement == Requirement::Order {
        refuse_browser(&parts.headers).inspect_err(|error| audit_refusal(caller.actor(), error))?;
    }
    authorize(shared, &caller, requirement)
        .await
        .inspect_err(|error| audit_refusal(caller.actor(), error))?;

    Ok(caller)
}

/// Checks the caller's rate and permission.
///
/// A node denies a request only while it is in contact with a quorum, because otherwise its policy
/// may be outdated. A change is permitted only after a barrier. A signature needs no barrier here:
/// the `raft` crate checks the permission again under the lease.
pub(super) async fn authorize(
    shared: &ListenerState,
    caller: &Caller,
    requirement: Requirement,
) -> Result<(), ApiError> {
    if requirement == Requirement::Order {
        return authorize_order(shared, caller);
    }

    let cluster = &shared.app.cluster;
    let permission = authorize_locally(shared, caller, requirement);
    let needs_no_quorum =
        permission.is_ok() && matches!(requirement, Requirement::WithoutQuorum(_));
    let decision = permission.and_then(|permission| {
        let rate = permission
            .rate
            .map(|Rate { per_second, burst }| RateLimit { burst, per_second });
        if requirement == Requirement::Overview {
            return shared.limiter.admit_poll(&permission.client);
        }
        shared.limiter.admit(&permission.client, rate)
    });

    // Cluster management must work before a cluster exists, so a node without state authorizes it
    // from its local configuration. Such a node authorizes nothing else on its own, because it may
    // have lost a policy that forbids the request.
    let manages_cluster = requirement.operation() == Some(Operation::Admin(AdminVerb::Cluster));
    let has_no_state = cluster.read(|state| state.identity().is_none());
    if needs_no_quorum || (has_no_state && (manages_cluster || decision.is_err())) {
        return decision;
    }

    match decision {
        // Skip the barrier for cluster management on a node that is waiting to rejoin. That node
        // has no quorum, and an operator may need to tell it its peers' addresses.
        Ok(())
            if requirement.needs_barrier()
                && !(manages_cluster && cluster.rejoin_waits_for().is_some()) =>
        {
            shared.app.barrier().await?;
            authorize_locally(shared, caller, requirement).map(drop)
        }
        Err(
            error @ (ApiError::Forbidden(_) | ApiError::Unlisted(_) | ApiError::Unauthorized(_)),
        ) => {
            cluster.ready()?;
            Err(error)
        }
        decision => decision,
    }
}

/// Checks the caller's permission against the policy that this node has applied.
pub(super) fn authorize_locally(
    shared: &ListenerState,
    caller: &Caller,
    requirement: Requirement,
) -> Result<Permission, ApiError> {
    let authorizer = Authorizer { shared, caller };
    let decision = shared.app.cluster.read(|state| match requirement {
        Requirement::Operation(operation) | Requirement::WithoutQuorum(operation) => {
            authorizer.may(state, operation, None)
        }
        Requirement::AnyOf(operations) => {
            let decisions = operations
                .iter()
                .map(|operation| authorizer.may(state, *operation, None));
            // Take the first permission, or else the first denial.
            let best = decisions.reduce(|best, next| {
                if best.is_err() && next.is_ok() {
                    next
                } else {
                    best
                }
            });
            best.unwrap_or_else(
                || Err("the endpoint declares no operation to authorize".to_owned()),
            )
        }
        Requirement::Overview => authorizer.may(state, Operation::Admin(AdminVerb::Status), None),
        Requirement::Signing => authorizer.check_known(state),
        Requirement::Order => Err("the policy allows no orders".to_owned()),
        Requirement::Nothing => Err("a public endpoint has no permission to check".to_owned()),
    });

    decision.map_err(|reason| {
        let is_for_clients = requirement.operation() == Some(Operation::ListKeys);
        if !caller.is_authenticated() {
            ApiError::Unauthorized(NO_CREDENTIALS.to_owned())
        } else if is_for_clients
            && shared
                .app
                .cluster
                .read(|state| authorizer.is_unlisted(state))
        {
            ApiError::Unlisted(reason)
        } else {
            ApiError::Forbidden(reason)
        }
    })
}

/// Audits the refusal of a caller. Errors that are not refusals, such as a 503, are not recorded.
pub(super) fn record_refusal(
    parts: &Parts,
    shared: &ListenerState,
    actor: &Actor,
    audit_operation: audit::Operation,
    error: &ApiError,
) {
    let limit = match (error, audit_operation) {
        (ApiError::Unauthorized(_) | ApiError::BadRequest(_), _) => AuditRateLimit::Credentials,
        (ApiError::Forbidden(_), audit::Operation::Access) | (ApiError::Unlisted(_), _) => {
            AuditRateLimit::Denied
        }
        (ApiError::Forbidden(_), _) => AuditRateLimit::Administration,
        (ApiError::TooMany { .. }, _) => AuditRateLimit::TooMany,
        _ => return,
    };

    let reason = format!("{} {}: {error}", parts.method, parts.uri.path());
    shared
        .app
        .audit
        .record_refusal(limit, actor, audit_operation, &reason);
}
