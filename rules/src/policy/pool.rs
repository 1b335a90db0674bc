//! A pool is a tag with the roles and callers that use its keys. The policy has no such section: this module only
//! writes the ordinary entries.

use super::model::{CertificateMatch, KeyScope, Policy, PolicyClient, Role};
use super::operation::{Grant, Operation};
use crate::message::SigningType;
use crate::primitives::{Address, Root};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The role that `keys exit` borrows, for whichever keys it is given.
pub const EXITS_ROLE: &str = "exits";

#[derive(Debug, thiserror::Error)]
#[error(
    "the policy has the role {0} for something else: rename that role, because the pool needs its name"
)]
pub struct RoleTaken(String);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pool {
    pub tag: String,
    /// The common name of its validator client.
    pub client: String,
    /// Empty: any.
    pub fee_recipients: BTreeSet<Address>,
    /// The common name of its key manager tool.
    pub tool: Option<String>,
    /// What the tool's deposits may name. Empty: it signs no deposit.
    pub withdrawal_credentials: BTreeSet<Root>,
}

impl Pool {
    #[must_use]
    pub fn client_role(&self) -> String {
        format!("{}-validator", self.tag)
    }

    #[must_use]
    pub fn tool_role(&self) -> String {
        format!("{}-tool", self.tag)
    }

    /// The pool's callers, each with its role.
    pub fn callers(&self) -> impl Iterator<Item = (&String, String)> {
        let tool = self.tool.iter().map(|tool| (tool, self.tool_role()));
        [(&self.client, self.client_role())].into_iter().chain(tool)
    }

    /// Whether the policy has the roles of the pool's callers. The callers themselves do not count, because the
    /// operator may have withdrawn one.
    #[must_use]
    pub fn is_in(&self, policy: &Policy) -> bool {
        let mut roles = self.callers().map(|(_, role)| policy.roles.get(&role));
        roles.all(|role| role.is_some_and(|role| self.is_covered_by(role)))
    }

    /// Adds the tag, and each role that the policy lacks together with its caller.
    pub fn add_to(&self, policy: &mut Policy) -> Result<(), RoleTaken> {
        policy.tags.entry(self.tag.clone()).or_default();
        for (name, role, caller) in [
            (self.client_role(), self.client_rights(), Some(&self.client)),
            (self.tool_role(), self.tool_rights(), self.tool.as_ref()),
        ] {
            match policy.roles.get(&name) {
                Some(existing) if self.is_covered_by(existing) => continue,
                Some(_) => return Err(RoleTaken(name)),
                None => {}
            }
            if let Some(caller) = caller {
                policy.grant(caller, &name);
            }
            policy.roles.insert(name, role);
        }
        Ok(())
    }

    fn is_covered_by(&self, role: &Role) -> bool {
        role.tags().any(|tag| *tag == self.tag)
    }

    fn client_rights(&self) -> Role {
        Role {
            fee_recipients: Some(self.fee_recipients.clone()).filter(|set| !set.is_empty()),
            ..self.role([Grant::Duties, sign(SigningType::ValidatorRegistration)])
        }
    }

    fn tool_rights(&self) -> Role {
        let mut role = self.role([Grant::AnyKeyManager, sign(SigningType::VoluntaryExit)]);
        if !self.withdrawal_credentials.is_empty() {
            role.operations.insert(sign(SigningType::Deposit));
            role.withdrawal_credentials = Some(self.withdrawal_credentials.clone());
        }
        role
    }

    fn role(&self, operations: [Grant; 2]) -> Role {
        Role {
            keys: Some(KeyScope::Tags([self.tag.clone()].into())),
            operations: operations.into(),
            fee_recipients: None,
            withdrawal_credentials: None,
        }
    }
}

const fn sign(signing_type: SigningType) -> Grant {
    Grant::One(Operation::Sign(signing_type))
}

impl Policy {
    /// Gives a role to the client of this name, or else to the certificate with this common name.
    pub fn grant(&mut self, name: &str, role: &str) {
        if let Some(client) = self.clients.iter_mut().find(|client| client.name == name) {
            client.roles.insert(role.to_owned());
            return;
        }

        self.clients.push(PolicyClient {
            name: name.to_owned(),
            certificate: Some(CertificateMatch {
                common_name: Some(name.to_owned()),
                ..CertificateMatch::default()
            }),
            jwt: None,
            roles: [role.to_owned()].into(),
            rate: None,
        });
    }

    /// Keeps the roles of validator clients and tools that cover all keys away from the keys of pools. That takes
    /// no key from them as long as none has a tag of its own.
    pub fn confine_to_untagged(&mut self) {
        for (name, role) in &mut self.roles {
            let administers = role.operations.iter().any(|grant| grant.administers());
            if role.covers_all() && !administers && name != EXITS_ROLE {
                role.keys = Some(KeyScope::Untagged);
            }
        }
    }
}
