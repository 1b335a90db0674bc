//! State changes for the policy, bearer tokens and audit anchors.
//!
//! Any change that reduces rights raises the policy version, which makes intents admitted earlier
//! stale. Verdicts never read the policy itself. An expired token stays stored until it is revoked;
//! expiry is checked on admission.

use super::apply::BatchApplier;
use super::records;
use super::{Cluster, State, StoredPolicy};
use crate::codec;
use crate::command::{AUDIT_ANCHORS_MAX, AuditAnchor, Change, Outcome, Rejection};
use crate::policy::{POLICY_BYTES_MAX, Policy, TOKENS_MAX, TokenRecord};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::sync::Arc;

impl State {
    /// The policy, if one was applied.
    #[must_use]
    pub fn policy(&self) -> Option<&Arc<Policy>> {
        self.policy.as_ref().map(|stored| &stored.policy)
    }

    /// The version at which the current policy was applied, if there is one.
    #[must_use]
    pub fn policy_since(&self) -> Option<u64> {
        self.policy.as_ref().map(|stored| stored.since)
    }

    /// A token by its id, expired or not.
    #[must_use]
    pub fn token(&self, id: &[u8; 8]) -> Option<&Arc<TokenRecord>> {
        self.tokens.get(id)
    }

    /// All tokens, by id.
    pub fn tokens(&self) -> impl ExactSizeIterator<Item = &Arc<TokenRecord>> {
        self.tokens.values()
    }

    /// The audit anchors, ordered by their signing key.
    pub fn audit_anchors(&self) -> impl ExactSizeIterator<Item = &AuditAnchor> {
        self.audit_anchors.values()
    }
}

impl BatchApplier<'_> {
    /// Raises the policy version, which makes every request admitted so far stale.
    pub(super) fn raise_policy_version(&mut self) -> u64 {
        let cluster = self.state.cluster.clone();
        let version = cluster.policy_version.saturating_add(1);
        self.replace_cluster(Cluster {
            policy_version: version,
            ..cluster
        });
        self.admission_changed = true;
        self.changes.push(Change::PolicyRenewed(version));
        version
    }

    pub(super) fn set_policy(&mut self, policy: &Policy, replaces: u64) -> Outcome {
        let version = self.state.cluster.policy_version;
        if let Some(stored) = &self.state.policy
            && Some(stored.since) == replaces.checked_add(1)
            && *stored.policy == *policy
        {
            // A retry of the same proposal after a lost response.
            return Outcome::PolicyRenewed(stored.since);
        }

        if replaces != version {
            return Outcome::Rejected(Rejection::PolicyChangedMeanwhile { version });
        }

        let bytes = codec::encode(policy).len();
        if bytes > POLICY_BYTES_MAX {
            return Outcome::Rejected(Rejection::PolicyTooLarge {
                bytes: bytes as u64,
            });
        }

        let since = self.raise_policy_version();
        let stored = StoredPolicy {
            since,
            policy: Arc::new(policy.clone()),
        };

        let old_record = self.state.policy.as_ref().map(records::policy_record);
        self.state
            .digest
            .replace(old_record, records::policy_record(&stored));
        self.state.policy = Some(stored);

        Outcome::PolicyRenewed(since)
    }

    pub(super) fn add_token(&mut self, token: &TokenRecord, policy_version: u64) -> Outcome {
        if let Err(rejection) = self.check_token(token, policy_version) {
            return Outcome::Rejected(rejection);
        }

        if !self.state.tokens.contains_key(&token.id) {
            self.state
                .digest
                .replace(None, records::token_record(token));
            self.state.tokens.insert(token.id, Arc::new(token.clone()));
            self.admission_changed = true;
            self.changes.push(Change::TokenAdded {
                id: token.id,
                name: token.name.clone(),
            });
        }

        Outcome::TokenHeld
    }

    fn check_token(&self, token: &TokenRecord, policy_version: u64) -> Result<(), Rejection> {
        match self.state.tokens.get(&token.id) {
            Some(existing) if **existing == *token => return Ok(()),
            Some(_) => return Err(Rejection::TokenConflict),
            None => {}
        }

        let version = self.state.cluster.policy_version;
        if policy_version != version {
            return Err(Rejection::PolicyChangedMeanwhile { version });
        }

        token.check().map_err(Rejection::BadToken)?;

        let is_known = |role: &&String| {
            self.state
                .policy()
                .is_some_and(|policy| policy.roles.contains_key(*role))
        };
        if let Some(role) = token.roles.iter().find(|role| !is_known(role)) {
            return Err(Rejection::UnknownRole(role.clone()));
        }

        if self.state.tokens.len() >= TOKENS_MAX {
            Err(Rejection::TooManyTokens)
        } else {
            Ok(())
        }
    }

    pub(super) fn revoke_token(&mut self, id: &[u8; 8]) -> Outcome {
        let Some(token) = self.state.tokens.remove(id) else {
            return Outcome::TokenRevoked {
                was_held: false,
                version: self.state.cluster.policy_version,
            };
        };

        self.state.digest.remove(&records::token_record(&token));
        self.changes.push(Change::TokenRevoked {
            id: *id,
            name: token.name.clone(),
        });

        Outcome::TokenRevoked {
            was_held: true,
            version: self.raise_policy_version(),
        }
    }

    /// Stores the anchor of an audit log. An anchor can only advance, so a node whose log was
    /// truncated or rewritten cannot reset it.
    pub(super) fn anchor_audit(&mut self, anchor: &AuditAnchor) -> Outcome {
        let existing = self.state.audit_anchors.get(&anchor.public_key);
        match existing {
            Some(existing) if existing == anchor => return Outcome::AuditAnchored,
            Some(existing) if existing.node != anchor.node => {
                return Outcome::Rejected(Rejection::AuditKeyOfAnother {
                    node: existing.node,
                });
            }
            Some(existing) if existing.sequence >= anchor.sequence => {
                return Outcome::Rejected(Rejection::AuditWentBack {
                    sequence: existing.sequence,
                });
            }
            None if self.state.audit_anchors.len() >= AUDIT_ANCHORS_MAX => {
                return Outcome::Rejected(Rejection::TooManyAudits);
            }
            Some(_) | None => {}
        }

        let old_record = existing.map(records::audit_anchor_record);
        self.state
            .digest
            .replace(old_record, records::audit_anchor_record(anchor));
        self.state
            .audit_anchors
            .insert(anchor.public_key, anchor.clone());
        self.changes.push(Change::AuditAnchored(anchor.clone()));

        Outcome::AuditAnchored
    }
}

impl Serialize for StoredPolicy {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.since, &*self.policy).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for StoredPolicy {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (since, policy) = <(u64, Policy)>::deserialize(deserializer)?;
        Ok(Self {
            since,
            policy: Arc::new(policy),
        })
    }
}

#[cfg(test)]
mod tests;
