//! The extractor that admits administrators, and the audit procedure that their changes go through.

use super::authorize::{Requirement, admit, authorize_locally};
use super::body::BodyLimits;
use super::caller::Caller;
use super::key_access::KeyAccess;
use super::memory::{self, List, Reservation};
use super::permission::Authorizer;
use crate::app::{App, ListenerState};
use crate::audit::{Actor, AuditRateLimit, Event, Operation, Outcome};
use crate::error::ApiError;
use crate::keymanager::auth::KeyManagerProof;
use crate::listener::ListenerKind;
use crate::metrics;
use crate::offload::run_to_completion;
use axum::extract::{FromRequestParts, Request};
use consigner_net::BufferedBody;
use consigner_rules::policy;
use http::request::Parts;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;

const ADMIN_ELSEWHERE: &str =
    "this node serves the admin API on a separate listener: use admin.listen";

const TOKEN_FILE_WITH_POLICY: &str = "once a policy is applied, the token in keymanager.token-file grants nothing by itself: \
     create a cluster token (consigner policy token create), or use an access token or a \
     certificate that the policy lists";

/// How long a call that changes keys waits for its turn before it is answered with 503.
const KEY_CALL_WAIT: Duration = Duration::from_secs(30);

/// A caller that is authorized for the administrative or key manager endpoint it requested.
#[derive(Clone)]
pub(crate) struct Admin {
    pub(crate) shared: Arc<ListenerState>,
    pub(crate) app: Arc<App>,
    pub(crate) caller: Caller,
    pub(crate) actor: Actor,
    requirement: Requirement,
    /// The concurrency permit. It is released when the last clone is dropped, so it also limits
    /// work that outlives the request.
    permit: Option<Arc<OwnedSemaphorePermit>>,
    /// The memory for answering a large call, released like the permit.
    memory: Option<Arc<Reservation>>,
}

impl FromRequestParts<Arc<ListenerState>> for Admin {
    type Rejection = ApiError;

    async fn from_request_parts(
        parts: &mut Parts,
        shared: &Arc<ListenerState>,
    ) -> Result<Self, ApiError> {
        if shared.listener == ListenerKind::Api && !shared.app.admin_on_api {
            return Err(ApiError::NotOffered(ADMIN_ELSEWHERE));
        }

        let caller = admit(parts, shared, Operation::AdminAccess).await?;
        Ok(Self::new(shared, caller, Requirement::of(parts)?))
    }
}

impl Admin {
    pub(super) fn new(
        shared: &Arc<ListenerState>,
        caller: Caller,
        requirement: Requirement,
    ) -> Self {
        let app = Arc::clone(&shared.app);
        Self {
            shared: Arc::clone(shared),
            app,
            actor: caller.actor(),
            caller,
            requirement,
            permit: None,
            memory: None,
        }
    }

    /// Waits for a permit to hold a body with keys in memory and to change keys.
    pub(crate) async fn take_key_call_permit(&mut self) -> Result<(), ApiError> {
        let acquire = tokio::time::timeout(
            KEY_CALL_WAIT,
            Arc::clone(&self.shared.key_calls).acquire_owned(),
        );
        let Ok(Ok(permit)) = acquire.await else {
            metrics::count_shed("key_calls");
            return Err(ApiError::Unavailable(
                "other calls that change keys are running on this node".to_owned(),
            ));
        };

        self.permit = Some(Arc::new(permit));
        Ok(())
    }

    /// Takes a permit for an order. Callers that only the policy admits cannot use these up.
    pub(crate) fn take_order_permit(&mut self) -> Result<(), ApiError> {
        let permit = Arc::clone(&self.shared.orders)
            .try_acquire_owned()
            .map_err(|_| {
                ApiError::Unavailable("other orders are running on this node".to_owned())
            })?;
        self.permit = Some(Arc::new(permit));
        Ok(())
    }

    /// Takes the permit to hold a history file in memory, without waiting.
    pub(crate) fn take_history_permit(&mut self) -> Result<(), ApiError> {
        let Ok(permit) = Arc::clone(&self.shared.history_files).try_acquire_owned() else {
            metrics::count_shed("history_files");
            return Err(ApiError::Unavailable(
                "another history import or export is running on this node".to_owned(),
            ));
        };

        self.permit = Some(Arc::new(permit));
        Ok(())
    }

    /// Reads a body that lists keys or histories, if this node has the memory to answer it.
    pub(crate) async fn read_list(
        &mut self,
        request: Request,
        limits: BodyLimits,
        list: List,
    ) -> Result<BufferedBody, ApiError> {
        let (body, reservation) = memory::read_list(request, limits, list).await?;
        self.memory = Some(Arc::new(reservation));
        Ok(body)
    }

    /// Checks the permission again after a barrier, because it may have been revoked while the body
    /// arrived or the call waited. Call this before changing anything (invariant S9).
    pub(crate) async fn recheck_authorization(&self) -> Result<(), ApiError> {
        self.app.barrier().await?;
        self.recheck_locally()
    }

    /// [`Self::recheck_authorization`] without the barrier, for handlers that have just passed one.
    pub(crate) fn recheck_locally(&self) -> Result<(), ApiError> {
        let decision = match authorize_by_token_file(&self.shared, &self.caller) {
            Some(decision) => decision,
            None => authorize_locally(&self.shared, &self.caller, self.requirement).map(drop),
        };

        decision.inspect_err(|error| {
            let access = Operation::access_to(self.requirement.operation());
            self.app.audit.record_refusal(
                AuditRateLimit::Denied,
                &self.actor,
                access,
                &format!("no longer authorized: {error}"),
            );
        })
    }

    pub(crate) fn authorizer(&self) -> Authorizer<'_> {
        Authorizer {
            shared: &self.shared,
            caller: &self.caller,
        }
    }

    /// Whether the call is one of the key manager API.
    pub(crate) const fn is_key_manager(&self) -> bool {
        matches!(
            self.requirement.operation(),
            Some(policy::Operation::KeyManager(_))
        )
    }

    /// The keys on which the caller may use this endpoint.
    pub(crate) fn key_access(&self) -> Result<KeyAccess<'_>, ApiError> {
        let operation = self.requirement.operation().ok_or(ApiError::Internal)?;
        Ok(KeyAccess::new(self.authorizer(), operation))
    }

    /// An audit event that names this caller.
    pub(crate) const fn event<'a>(
        &'a self,
        operation: Operation,
        outcome: Outcome,
        reason: &'a str,
    ) -> Event<'a> {
        Event::new(&self.actor, operation, outcome, reason)
    }

    /// Records `intent` durably, runs `action`, and records its outcome, even if the request is
    /// dropped meanwhile.
    pub(crate) async fn audited<T, F>(
        &self,
        operation: Operation,
        intent: String,
        action: impl FnOnce(Self) -> F + Send + 'static,
    ) -> Result<T, ApiError>
    where
        T: Send + 'static,
        F: Future<Output = Result<Audited<T>, ApiError>> + Send + 'static,
    {
        let admin = self.clone();
        run_to_completion(async move {
            let audit = &admin.app.audit;
            audit
                .record_begun(&admin.event(operation, Outcome::Begun, &intent))
                .await?;

            let audited = action(admin.clone())
                .await
                .unwrap_or_else(|error| Audited::from_result(Err(error)));

            let reason = match &audited.result {
                Ok(_) => audited.reason.unwrap_or(intent),
                Err(error) => format!("{intent}: {error}"),
            };
            let event = admin.event(operation, audited.outcome, &reason);
            audit
                .record_outcome(&Event {
                    log_index: audited.log_index,
                    ..event
                })
                .await?;

            audited.result
        })
        .await
    }
}

/// The result of an action, and what the audit records of it.
pub(crate) struct Audited<T> {
    result: Result<T, ApiError>,
    outcome: Outcome,
    reason: Option<String>,
    log_index: Option<u64>,
}

impl<T> Audited<T> {
    /// Recorded as done, with the intent as its reason.
    pub(crate) const fn done(value: T) -> Self {
        Self::from_result(Ok(value))
    }

    /// Recorded as done or as failed.
    pub(crate) const fn from_result(result: Result<T, ApiError>) -> Self {
        let outcome = if result.is_ok() {
            Outcome::Done
        } else {
            Outcome::Failed
        };
        Self {
            result,
            outcome,
            reason: None,
            log_index: None,
        }
    }

    /// Records a success with this reason instead of the intent.
    pub(crate) fn with_reason(self, reason: String) -> Self {
        Self {
            reason: Some(reason),
            ..self
        }
    }

    pub(crate) fn with_outcome(self, outcome: Outcome) -> Self {
        Self { outcome, ..self }
    }

    /// Records a success as unchanged if there was nothing to do.
    pub(crate) fn unchanged_if(self, is_unchanged: bool) -> Self {
        if is_unchanged && self.result.is_ok() {
            self.with_outcome(Outcome::Unchanged)
        } else {
            self
        }
    }

    pub(crate) fn with_log_index(self, log_index: Option<u64>) -> Self {
        Self { log_index, ..self }
    }
}

/// Authorizes a caller by the key manager's token file alone. Returns `None` if the policy must
/// decide instead.
pub(super) fn authorize_by_token_file(
    shared: &ListenerState,
    caller: &Caller,
) -> Option<Result<(), ApiError>> {
    let keymanager = shared.keymanager.as_ref()?;
    if !matches!(keymanager.proof, KeyManagerProof::Token(_)) {
        return None;
    }

    let has_policy = shared.app.cluster.read(|state| state.policy().is_some());
    match (caller.has_node_token, has_policy) {
        (true, false) => Some(Ok(())),
        (true, true) if !caller.is_named() => Some(Err(ApiError::Unauthorized(
            TOKEN_FILE_WITH_POLICY.to_owned(),
        ))),
        (true, true) | (false, _) => None,
    }
}
