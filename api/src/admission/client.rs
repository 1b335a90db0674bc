//! The extractor that admits validator clients.

use super::authorize::{Requirement, admit, authorize_locally};
use super::caller::Caller;
use super::permission::Authorizer;
use super::recent::Purpose;
use crate::app::ListenerState;
use crate::audit::{self, AuditRateLimit};
use crate::error::ApiError;
use crate::limits::RateLimit;
use axum::extract::FromRequestParts;
use consigner_base::time::now_ms;
use consigner_net::wire::{CAN_WAIT_HEADER, HAS_WAITED_HEADER, NOT_AS_ADMIN_HEADER};
use consigner_raft::Denied;
use consigner_rules::policy::{Operation, Rate};
use consigner_rules::{SignRequest, Slot, State};
use http::request::Parts;
use std::sync::Arc;

const ADMIN_IN_SIDECAR: &str = "the sidecar is using an administrator's certificate from CONSIGNER_CERT or \
     CONSIGNER_PROFILE: start it with --cert and --key set to a certificate that is meant for \
     signing";

/// A caller that may use the endpoints of validator clients.
pub(crate) struct Client {
    pub(crate) shared: Arc<ListenerState>,
    /// The caller's name, for records and logs.
    pub(crate) name: String,
    pub(crate) caller: Caller,
    /// Whether the caller has sent [`CAN_WAIT_HEADER`].
    pub(crate) can_wait: bool,
    /// Whether it has sent [`HAS_WAITED_HEADER`].
    pub(crate) has_waited: bool,
    admitted_at_ms: u64,
    /// The wall-clock slot at admission. Safety does not depend on it.
    slot: Option<Slot>,
}

impl Client {
    pub(crate) fn authorizer(&self) -> Authorizer<'_> {
        Authorizer {
            shared: &self.shared,
            caller: &self.caller,
        }
    }

    /// Checks that the policy in `state` allows the caller this signature. Called when the request
    /// arrives, each time its intent is proposed again, and before the signature is released.
    pub(crate) fn may_sign(&self, state: &State, request: &SignRequest) -> Result<(), Denied> {
        self.authorizer()
            .may_sign(state, request, self.slot)
            .map_err(Denied)?;

        if self.shared.app.has_clock_protection {
            request
                .particulars
                .check_timestamp(self.admitted_at_ms)
                .map_err(Denied)?;
        }
        Ok(())
    }

    /// Charges `calls` further calls to the caller's rate limits, in addition to the one charged on
    /// admission. Returns an error for each call over the limit.
    pub(crate) fn charge_extra_calls(&self, calls: usize) -> Result<Vec<ApiError>, ApiError> {
        // If the permission is gone, answer 503 instead of 403. The retry goes through admission
        // again, which denies only while the node is in contact with a quorum.
        let policy_changed =
            |_| ApiError::Unavailable("the access policy changed during the request".to_owned());
        let permission = authorize_locally(&self.shared, &self.caller, Requirement::Signing)
            .map_err(policy_changed)?;

        let rate = permission
            .rate
            .map(|Rate { per_second, burst }| RateLimit { burst, per_second });

        Ok((0..calls)
            .filter_map(|_| self.shared.limiter.admit(&permission.client, rate).err())
            .collect())
    }

    /// Checks again that the caller may list keys. Call it after a barrier, which may have applied
    /// a new policy.
    pub(crate) fn check_may_list(&self) -> Result<(), ApiError> {
        authorize_locally(
            &self.shared,
            &self.caller,
            Requirement::Operation(Operation::ListKeys),
        )
        .map(drop)
    }
}

impl FromRequestParts<Arc<ListenerState>> for Client {
    type Rejection = ApiError;

    async fn from_request_parts(
        parts: &mut Parts,
        shared: &Arc<ListenerState>,
    ) -> Result<Self, ApiError> {
        let caller = admit(parts, shared, audit::Operation::Access).await?;

        let authorizer = Authorizer {
            shared,
            caller: &caller,
        };
        if parts.headers.contains_key(NOT_AS_ADMIN_HEADER)
            && shared
                .app
                .cluster
                .read(|state| authorizer.is_administrator(state))
        {
            shared.app.audit.record_refusal(
                AuditRateLimit::Denied,
                &caller.actor(),
                audit::Operation::Access,
                ADMIN_IN_SIDECAR,
            );
            return Err(ApiError::Forbidden(ADMIN_IN_SIDECAR.to_owned()));
        }

        shared
            .app
            .recent_callers
            .record_request(Purpose::Duties, &caller);
        let admitted_at_ms = now_ms();

        Ok(Self {
            shared: Arc::clone(shared),
            name: caller.name(),
            caller,
            can_wait: parts.headers.contains_key(CAN_WAIT_HEADER),
            has_waited: parts.headers.contains_key(HAS_WAITED_HEADER),
            admitted_at_ms,
            slot: shared.app.network.slot_at_time(admitted_at_ms),
        })
    }
}
