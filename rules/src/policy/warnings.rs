//! Warnings about policies that are valid but probably mistaken.

use super::model::{KeyScope, Policy, Role};
use super::operation::{AdminVerb, Operation};
use crate::message::SigningType;
use std::collections::BTreeSet;

impl Policy {
    /// Likely mistakes in the policy, as messages for the operator.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();

        let assigned_roles: BTreeSet<&String> = self
            .clients
            .iter()
            .flat_map(|client| &client.roles)
            .collect();
        for (name, role) in &self.roles {
            if !assigned_roles.contains(name) {
                warnings.push(format!(
                    "role {name} is not assigned to any client; only tokens can have it"
                ));
            }
            warnings.extend(Self::role_warnings(name, role));
        }

        let used_tags: BTreeSet<&String> = self.roles.values().flat_map(Role::tags).collect();
        let unused = self.tags.keys().filter(|tag| !used_tags.contains(tag));
        warnings.extend(unused.map(|tag| format!("tag {tag} is not used by any role")));

        if !self.has_policy_writer() {
            warnings.push(format!(
                "no client has {}, so once this policy is applied, only a token with that \
                 permission can change it",
                Operation::Admin(AdminVerb::PolicyWrite)
            ));
        }

        warnings
    }

    fn role_warnings(name: &str, role: &Role) -> Vec<String> {
        let mut warnings = Vec::new();
        let grants = |operation| role.includes(operation);

        let may_register = grants(Operation::Sign(SigningType::ValidatorRegistration));
        if may_register && role.fee_recipients.is_none() {
            warnings.push(format!(
                "role {name} may register any fee recipient; set fee-recipients to restrict them"
            ));
        }

        if role.fee_recipients.is_some() && !role.names_fee_recipients() {
            warnings.push(format!(
                "role {name} has fee-recipients, but none of its operations has a fee recipient"
            ));
        }

        if grants(Operation::Sign(SigningType::VoluntaryExit)) && role.keys == Some(KeyScope::All) {
            warnings.push(format!(
                "role {name} may exit every validator, which cannot be undone"
            ));
        }

        if role.withdrawal_credentials.is_some() && !grants(Operation::Sign(SigningType::Deposit)) {
            warnings.push(format!(
                "role {name} has withdrawal-credentials, but may sign no deposit"
            ));
        }

        if !role.covers_all() && grants(Operation::Admin(AdminVerb::PolicyWrite)) {
            warnings.push(format!(
                "role {name} covers only some keys, but can lift that limit with admin.policy-write"
            ));
        }

        warnings
    }

    /// Whether some client has a role that may change the policy.
    fn has_policy_writer(&self) -> bool {
        self.clients
            .iter()
            .flat_map(|client| &client.roles)
            .filter_map(|name| self.roles.get(name))
            .flat_map(|role| &role.operations)
            .any(|grant| grant.includes(Operation::Admin(AdminVerb::PolicyWrite)))
    }
}

impl Role {
    /// Whether it grants a message that names a fee recipient, and restricts that to no addresses.
    #[must_use]
    pub fn may_name_any_fee_recipient(&self) -> bool {
        self.fee_recipients.is_none() && self.names_fee_recipients()
    }

    fn names_fee_recipients(&self) -> bool {
        let mut kinds = SigningType::ALL
            .iter()
            .filter(|kind| kind.names_fee_recipient());
        kinds.any(|kind| self.includes(Operation::Sign(*kind)))
    }
}
