//! Decides whether a caller may perform an operation, by the policy of a given state.
//!
//! Without a policy, the names in the configuration decide: `api.admins` may do everything,
//! `api.clients` may sign and list keys, and nobody may sign commitments. With a policy, only the
//! policy grants permissions; this node's `api.clients` and administrators' CA can only restrict
//! them. Every decision also checks the policy's addresses and hosts, so that these come from the
//! same state as the roles.

use super::caller::Caller;
use crate::app::{ClientPolicy, ListenerState};
use crate::listener::ListenerKind;
use consigner_rules::policy::{self, Denial, KeyTags, Operation, Permission, Policy, Rights};
use consigner_rules::{PublicKey, SignRequest, SigningType, Slot, State};
use std::sync::Arc;

const NOT_AN_ADMIN: &str = "this client certificate is not an administrator's (api.admins)";
const NOT_A_CLIENT: &str = "this client certificate may not sign (api.clients)";
const NO_POLICY: &str = "this node admits clients only by the policy (api.clients), but the cluster has no policy: \
     run `consigner policy apply`";
const NO_COMMITMENTS: &str = "the Commit-Boost API is disabled until a policy is applied: grant COMMIT_BOOST to this \
     client with `consigner policy apply`";
const UNLISTED_CLIENT: &str = "api.clients of this node does not name this client";
const FOREIGN_CA: &str = "this client certificate was not issued by the administrators' CA";

/// A permission, or a refusal that names the identity that was seen.
type Decision = Result<Permission, String>;

/// Decides for one caller on one listener.
#[derive(Clone, Copy)]
pub(crate) struct Authorizer<'a> {
    pub(super) shared: &'a ListenerState,
    pub(super) caller: &'a Caller,
}

impl Authorizer<'_> {
    /// Decides whether the caller may perform `operation`, on `key` if one is given.
    pub(crate) fn may(
        &self,
        state: &State,
        operation: Operation,
        key: Option<&PublicKey>,
    ) -> Decision {
        let Some(policy) = state.policy() else {
            return self.decide_without_policy(operation);
        };

        self.check_address_and_host(policy, operation)?;
        self.may_under_policy(policy, state, operation, key)
    }

    /// Like [`Self::may`], but under `policy` instead of the state's policy, and without checking
    /// the address and host. Tokens are still looked up in `state`.
    pub(crate) fn may_under_policy(
        &self,
        policy: &Policy,
        state: &State,
        operation: Operation,
        key: Option<&PublicKey>,
    ) -> Decision {
        self.decide_by_policy(state, operation, |credentials| {
            policy
                .rights(credentials, state.key_tags())?
                .decide(operation, key)
        })
    }

    /// Whether the caller may change the cluster or its policy, from any address.
    pub(super) fn is_administrator(&self, state: &State) -> bool {
        let is_allowed = |operation| match state.policy() {
            Some(policy) => self
                .may_under_policy(policy, state, operation, None)
                .is_ok(),
            None => self.decide_without_policy(operation).is_ok(),
        };

        is_allowed(Operation::Admin(policy::AdminVerb::Cluster))
            || is_allowed(Operation::Admin(policy::AdminVerb::PolicyWrite))
    }

    /// Whether this node's `api.clients` keeps the caller's certificate from signing.
    pub(super) fn is_unlisted(&self, state: &State) -> bool {
        let clients = &self.shared.app.clients;
        let lacks_policy = *clients == ClientPolicy::ByPolicy && state.policy().is_none();
        self.caller.certificate().is_some() && (lacks_policy || !clients.allows(self.common_name()))
    }

    /// Checks that the caller is known at all, which decides whether its sign request is worth
    /// reading.
    pub(super) fn check_known(&self, state: &State) -> Decision {
        let Some(policy) = state.policy() else {
            return self.decide_without_policy(Operation::ListKeys);
        };

        self.check_address_and_host(policy, Operation::ListKeys)?;
        self.decide_by_policy(state, Operation::ListKeys, |credentials| {
            let rights = policy.rights(credentials, state.key_tags())?;
            Ok(Permission {
                client: rights.client().to_owned(),
                role: String::new(),
                rate: rights.rate(),
            })
        })
    }

    /// Decides whether `request` may be signed for the caller. `now` is the wall-clock slot at
    /// which the request was admitted.
    pub(super) fn may_sign(
        &self,
        state: &State,
        request: &SignRequest,
        now: Option<Slot>,
    ) -> Decision {
        let operation = Operation::Sign(request.signing_type);
        let Some(policy) = state.policy() else {
            return self.decide_without_policy(operation);
        };

        self.check_address_and_host(policy, operation)?;
        self.decide_by_policy(state, operation, |credentials| {
            policy
                .rights(credentials, state.key_tags())?
                .admit(request, now)
        })
    }

    /// The caller's rights for `operation`; `None` if its address, host or credentials give it none.
    pub(crate) fn rights<'p>(
        &self,
        policy: &'p Arc<Policy>,
        tags: &'p KeyTags,
        operation: Operation,
    ) -> Option<Rights<'p>> {
        self.check_address_and_host(policy, operation).ok()?;
        let credentials = self.accepted_credentials(operation).ok()?;
        policy.rights(&credentials, tags).ok()
    }

    fn decide_by_policy(
        &self,
        state: &State,
        operation: Operation,
        by_policy: impl FnOnce(&policy::Caller<'_>) -> Result<Permission, Denial>,
    ) -> Decision {
        let credentials = self.accepted_credentials(operation)?;
        self.caller.check_not_revoked(state)?;

        by_policy(&credentials).map_err(|denial| {
            let denial_names_caller = matches!(denial, Denial::UnknownCaller { .. });
            if denial_names_caller {
                denial.to_string()
            } else {
                format!("{denial}; seen: {}", credentials.describe())
            }
        })
    }

    fn decide_without_policy(&self, operation: Operation) -> Decision {
        let app = &self.shared.app;
        let name = self.common_name();
        let is_admin = name.is_some_and(|name| app.admins.iter().any(|admin| admin == name));

        let role = match operation {
            Operation::Sign(SigningType::CommitBoost) => {
                return Err(self.refusal_with_identity(NO_COMMITMENTS));
            }
            Operation::Sign(_) | Operation::ListKeys if is_admin => "api.admins",
            Operation::Sign(_) | Operation::ListKeys if app.clients == ClientPolicy::ByPolicy => {
                return Err(self.refusal_with_identity(NO_POLICY));
            }
            Operation::Sign(_) | Operation::ListKeys => {
                if self.caller.certificate().is_none() || !app.clients.allows(name) {
                    return Err(self.refusal_with_identity(NOT_A_CLIENT));
                }
                "api.clients"
            }
            Operation::KeyManager(_) | Operation::Admin(_) => {
                if !is_admin {
                    return Err(self.refusal_with_identity(NOT_AN_ADMIN));
                }
                if !self.has_admin_issuer() {
                    return Err(self.refusal_with_identity(FOREIGN_CA));
                }
                "api.admins"
            }
        };

        Ok(Permission {
            client: self.caller.name(),
            role: role.to_owned(),
            rate: None,
        })
    }

    /// Checks the policy's addresses and hosts.
    fn check_address_and_host(
        &self,
        policy: &Arc<Policy>,
        operation: Operation,
    ) -> Result<(), String> {
        let source_rules = self.shared.source_rules.for_policy(policy);
        source_rules.check_address(operation, self.caller.peer.addr.ip())?;

        if source_rules
            .hosts()
            .is_some_and(|hosts| !self.caller.hosts.iter().all(|host| hosts.allows(host)))
        {
            return Err("the policy does not allow this Host header".to_owned());
        }

        Ok(())
    }

    /// The caller's credentials, without its certificate if this node's configuration does not
    /// accept that certificate for `operation`. If the listener requires a certificate, such a
    /// caller is refused.
    fn accepted_credentials(&self, operation: Operation) -> Result<policy::Caller<'_>, String> {
        let (is_certificate_accepted, reason) = match operation {
            Operation::Sign(_) | Operation::ListKeys => (
                self.shared.app.clients.allows(self.common_name()),
                UNLISTED_CLIENT,
            ),
            Operation::KeyManager(_) | Operation::Admin(_) => (self.has_admin_issuer(), FOREIGN_CA),
        };

        let is_certificate_required = match operation {
            Operation::Sign(_) | Operation::ListKeys => self.shared.listener == ListenerKind::Api,
            Operation::KeyManager(_) | Operation::Admin(_) => {
                self.shared.listener.requires_certificate()
            }
        };

        if is_certificate_required && !is_certificate_accepted {
            return Err(self.refusal_with_identity(reason));
        }

        let credentials = self.caller.credentials();
        Ok(policy::Caller {
            certificate: credentials.certificate.filter(|_| is_certificate_accepted),
            ..credentials
        })
    }

    fn common_name(&self) -> Option<&str> {
        self.caller.certificate()?.common_name.as_deref()
    }

    /// Whether the administrators' CA issued the certificate, if this node requires that.
    fn has_admin_issuer(&self) -> bool {
        !self.shared.app.admin_ca_required
            || self
                .caller
                .certificate()
                .is_some_and(|certificate| certificate.from_admin_ca)
    }

    fn refusal_with_identity(&self, reason: &str) -> String {
        format!("{reason}; seen: {}", self.caller.credentials().describe())
    }
}
