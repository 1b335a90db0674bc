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
    pub(crate) fn among(&self, keys: Vec<PublicKey>) -> Vec<PublicKey> {
        match &self.policy {
            Some(policy) => self.authorizer.allowed_keys(policy, self.operation, keys),
            None => keys,
        }
    }

    /// Why the caller may not use a key.
    pub(crate) fn denial(&self, state: &State, key: &PublicKey) -> String {
        let decision = self.authorizer.may(state, self.operation, Some(key));
        decision.err().unwrap_or_else(|| {
            format!("the policy has changed during the call: retry the call for {key}")
        })
    }

    /// Answers 403, naming the first denied key, unless the caller may use each of `keys`.
    pub(crate) fn all_of(&self, keys: &[PublicKey]) -> Result<(), ApiError> {
        let allowed: BTreeSet<PublicKey> = self.among(keys.to_vec()).into_iter().collect();
        let Some(denied) = keys.iter().find(|key| !allowed.contains(key)) else {
            return Ok(());
        };

        let reason = self
            .authorizer
            .shared
            .app
            .cluster
            .read(|state| self.denial(state, denied));
        Err(self.refuse(reason))
    }

    /// Answers 403, naming no key, unless the caller may use every key of the cluster.
    pub(crate) fn every_key(&self) -> Result<(), ApiError> {
        self.every_key_or("give the role `keys: all`, or leave `keys` out")
    }

    /// Checks [`Self::all_of`] if the call names keys, and [`Self::every_key`] otherwise.
    pub(crate) fn only(
        &self,
        requested_keys: Option<&BTreeSet<PublicKey>>,
    ) -> Result<(), ApiError> {
        match requested_keys {
            Some(keys) => self.all_of(&keys.iter().copied().collect::<Vec<_>>()),
            None => self.every_key_or("list the keys that you may access"),
        }
    }

    pub(crate) fn reaches_every_key(&self) -> bool {
        // Deleted keys count, since the cluster keeps their history.
        let cluster = &self.authorizer.shared.app.cluster;
        let keys: Vec<PublicKey> =
            cluster.read(|state| state.validators().map(|(key, _)| *key).collect());

        let count = keys.len();
        self.among(keys).len() == count
    }

    fn every_key_or(&self, advice: &str) -> Result<(), ApiError> {
        if self.reaches_every_key() {
            return Ok(());
        }

        let reason = format!(
            "the policy grants {} for some keys only, but this call affects all keys",
            self.operation
        );
        Err(self.refuse(format!("{reason}: {advice}")))
    }

    fn refuse(&self, reason: String) -> ApiError {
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
