//! The keys that a caller may use an operation on: a role's `keys` restricts every call about keys.

use super::permission::Authorizer;
use crate::audit::{self, AuditRateLimit};
use crate::error::ApiError;
use consigner_rules::policy::{Operation, Policy};
use consigner_rules::{PublicKey, State};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The keys that a caller may use one operation on, by the policy at the time of construction.
pub(crate) struct KeyAccess<'a> {
    authorizer: Authorizer<'a>,
    operation: Operation,
    /// Without a policy, every admitted caller may use every key.
    policy: Option<Arc<Policy>>,
}

impl<'a> KeyAccess<'a> {
    pub(crate) fn new(authorizer: Authorizer<'a>, operation: Operation) -> Self {
        let policy = authorizer
            .shared
            .app
            .cluster
            .read(|state| state.policy().cloned());

        Self {
            authorizer,
            operation,
            policy,
        }
    }

    /// Filters `keys` to those that the caller may use, keeping their order.
    pub(crate) fn filter_allowed(&self, keys: Vec<PublicKey>) -> Vec<PublicKey> {
        match &self.policy {
            Some(policy) => self.authorizer.allowed_keys(policy, self.operation, keys),
            None => keys,
        }
    }

    /// Why the caller may not use a key.
    pub(crate) fn denial_reason(&self, state: &State, key: &PublicKey) -> String {
        let decision = self.authorizer.may(state, self.operation, Some(key));
        decision.err().unwrap_or_else(|| {
            format!("the policy has changed during the call: retry the call for {key}")
        })
    }

    /// Answers 403, naming the first denied key, unless the caller may use each of `keys`.
    pub(crate) fn require_keys(&self, keys: &[PublicKey]) -> Result<(), ApiError> {
        let allowed: BTreeSet<PublicKey> = self.filter_allowed(keys.to_vec()).into_iter().collect();
        let Some(denied) = keys.iter().find(|key| !allowed.contains(key)) else {
            return Ok(());
        };

        let reason = self
            .authorizer
            .shared
            .app
            .cluster
            .read(|state| self.denial_reason(state, denied));
        Err(self.audit_and_forbid(reason))
    }

    /// Answers 403, naming no key, unless the caller may use every key of the cluster.
    pub(crate) fn require_all_keys(&self) -> Result<(), ApiError> {
        self.require_all_keys_with_advice("give the role `keys: all`, or leave `keys` out")
    }

    /// Checks [`Self::require_keys`] if the call names keys, and [`Self::require_all_keys`]
    /// otherwise.
    pub(crate) fn require_requested_keys(
        &self,
        requested_keys: Option<&BTreeSet<PublicKey>>,
    ) -> Result<(), ApiError> {
        match requested_keys {
            Some(keys) => self.require_keys(&keys.iter().copied().collect::<Vec<_>>()),
            None => self.require_all_keys_with_advice("limit the call to keys that you may access"),
        }
    }

    pub(crate) fn allows_every_key(&self) -> bool {
        // Deleted keys count, since the cluster keeps their history.
        let cluster = &self.authorizer.shared.app.cluster;
        let keys: Vec<PublicKey> =
            cluster.read(|state| state.validators().map(|(key, _)| *key).collect());

        let count = keys.len();
        self.filter_allowed(keys).len() == count
    }

    fn require_all_keys_with_advice(&self, advice: &str) -> Result<(), ApiError> {
        if self.allows_every_key() {
            return Ok(());
        }

        let reason = format!(
            "the policy grants {} for some keys only, but this call affects all keys",
            self.operation
        );
        Err(self.audit_and_forbid(format!("{reason}: {advice}")))
    }

    fn audit_and_forbid(&self, reason: String) -> ApiError {
        let Authorizer { shared, caller } = self.authorizer;
        let access = audit::Operation::access_to(Some(self.operation));
        shared.app.audit.record_refusal(
            AuditRateLimit::Administration,
            &caller.actor(),
            access,
            &reason,
        );

        ApiError::Forbidden(reason)
    }
}
