//! The keys that a caller may use an operation on: a role's `keys` restricts every call about keys.

use super::permission::Authorizer;
use crate::audit::{self, AuditRateLimit};
use crate::error::ApiError;
use consigner_rules::policy::{KeyTags, Operation, Policy, Rights};
use consigner_rules::{PublicKey, State};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The keys that a caller may use one operation on, by the policy and the tags at the time of construction.
pub(crate) struct KeyAccess<'a> {
    authorizer: Authorizer<'a>,
    operation: Operation,
    /// Without a policy, every admitted caller may use every key.
    policy: Option<Arc<Policy>>,
    tags: Arc<KeyTags>,
}

impl<'a> KeyAccess<'a> {
    pub(crate) fn new(authorizer: Authorizer<'a>, operation: Operation) -> Self {
        let (policy, tags) = authorizer
            .shared
            .app
            .cluster
            .read(|state| (state.policy().cloned(), Arc::clone(state.key_tags())));

        Self {
            authorizer,
            operation,
            policy,
            tags,
        }
    }

    fn rights(&self) -> Option<Rights<'_>> {
        let policy = self.policy.as_ref()?;
        self.authorizer.rights(policy, &self.tags, self.operation)
    }

    /// Filters `keys` to those that the caller may use, keeping their order. Slow for 100,000 keys.
    pub(crate) fn filter_allowed(&self, mut keys: Vec<PublicKey>) -> Vec<PublicKey> {
        if self.policy.is_none() {
            return keys;
        }
        let Some(rights) = self.rights() else {
            return Vec::new();
        };
        keys.retain(|key| rights.allows_key(self.operation, key));
        keys
    }

    /// Those of `keys` that the caller may not use.
    pub(crate) fn denied(&self, keys: &[PublicKey]) -> BTreeSet<PublicKey> {
        let allowed: BTreeSet<_> = self.filter_allowed(keys.to_vec()).into_iter().collect();
        let denied = keys.iter().filter(|key| !allowed.contains(key));
        denied.copied().collect()
    }

    /// Whether the caller may use every key whose own tag is `tag`.
    pub(crate) fn allows_tag(&self, tag: Option<&str>) -> bool {
        let allows = |rights: Rights<'_>| rights.allows_tag(self.operation, tag);
        self.policy.is_none() || self.rights().is_some_and(allows)
    }

    /// Whether the caller may use every key, now and later.
    pub(crate) fn covers_all(&self) -> bool {
        let covers = |rights: Rights<'_>| rights.covers_all(self.operation);
        self.policy.is_none() || self.rights().is_some_and(covers)
    }

    /// Answers 403 unless [`Self::allows_tag`].
    pub(crate) fn require_tag(&self, tag: Option<&str>) -> Result<(), ApiError> {
        if self.allows_tag(tag) {
            return Ok(());
        }
        let keys = tag.map_or_else(
            || "untagged keys".to_owned(),
            |tag| format!("the tag {tag:?}"),
        );
        let operation = self.operation;
        Err(self.audit_and_forbid(format!(
            "the policy does not grant {operation} for {keys} to this caller"
        )))
    }

    /// The tags that the caller's roles name.
    pub(crate) fn own_tags(&self) -> BTreeSet<String> {
        let tags = self.rights().map(|rights| rights.tags(self.operation));
        tags.unwrap_or_default()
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
        let denied = self.denied(keys);
        let Some(denied) = keys.iter().find(|key| denied.contains(key)) else {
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
        self.audit_denial(&reason);
        ApiError::Forbidden(reason)
    }

    pub(crate) fn audit_denial(&self, reason: &str) {
        let Authorizer { shared, caller } = self.authorizer;
        let access = audit::Operation::access_to(Some(self.operation));
        shared.app.audit.record_refusal(
            AuditRateLimit::Administration,
            &caller.actor(),
            access,
            reason,
        );
    }
}
