//! Adds clients to a policy and removes them, for `consigner policy apply` without a document.

use clap::Args;
use consigner_rules::Policy;
use consigner_rules::policy::PolicyClient;
use std::collections::BTreeSet;

/// Changes to the policy that the cluster has.
#[derive(Debug, Args)]
pub(super) struct Edits {
    /// Instead of a document: give this role to the client of this name, or else to the certificate
    /// with this common name
    #[arg(long, value_name = "NAME=ROLE", value_parser = parse_grant, group = "change")]
    grant: Vec<(String, String)>,
    /// Instead of a document: remove the client with this name or common name from the policy
    #[arg(long, value_name = "NAME", group = "change")]
    withdraw: Vec<String>,
}

fn parse_grant(text: &str) -> Result<(String, String), &'static str> {
    match text.split_once('=') {
        Some((name, role)) if !name.is_empty() && !role.is_empty() => {
            Ok((name.to_owned(), role.to_owned()))
        }
        _ => Err("expected NAME=ROLE, such as teku=validator"),
    }
}

impl Edits {
    pub fn granted_names(&self) -> impl Iterator<Item = &String> {
        self.grant.iter().map(|(name, _)| name)
    }

    /// Using both flags for one client replaces its roles. It keeps its conditions, such as a fingerprint, and its rate.
    pub fn apply_to(&self, policy: &mut Policy) -> Result<(), String> {
        for name in &self.withdraw {
            let is_granted = self.granted_names().any(|granted| granted == name);
            let entry = policy.clients.iter().find(|client| client.name == *name);
            let kept = entry.filter(|_| is_granted).cloned();
            withdraw(policy, name)?;
            policy.clients.extend(kept.map(|entry| PolicyClient {
                roles: BTreeSet::new(),
                ..entry
            }));
        }
        for (name, role) in &self.grant {
            grant(policy, name, role)?;
        }
        Ok(())
    }
}

fn withdraw(policy: &mut Policy, name: &str) -> Result<(), String> {
    // Fail on an unknown name, so that a typo is not mistaken for a successful withdrawal.
    if !policy.clients.iter().any(|client| client.has_name(name)) {
        let names: Vec<&str> = policy
            .clients
            .iter()
            .map(|client| client.name.as_str())
            .collect();
        return Err(format!(
            "--withdraw {name}: the policy has no such client; it has {}",
            names.join(", ")
        ));
    }

    policy.clients.retain(|client| !client.has_name(name));
    Ok(())
}

fn grant(policy: &mut Policy, name: &str, role: &str) -> Result<(), String> {
    if !policy.roles.contains_key(role) {
        let roles: Vec<&str> = policy.roles.keys().map(String::as_str).collect();
        return Err(format!(
            "--grant {name}={role}: the policy has no such role; it has {}",
            roles.join(", ")
        ));
    }

    policy.grant(name, role);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(clients: &str) -> Policy {
        let roles = "{validator: {keys: all, operations: [duties]}, exits: {keys: all, operations: [VOLUNTARY_EXIT]}}";
        Policy::parse(&format!(
            "version: 1\nroles: {roles}\nclients: [{clients}]\n"
        ))
        .unwrap()
    }

    #[test]
    fn a_grant_keeps_the_conditions_of_an_existing_client() {
        let mut edited = policy("{name: a, certificate: {dns: a.example}, roles: [validator]}");

        grant(&mut edited, "a", "exits").unwrap();
        grant(&mut edited, "b", "validator").unwrap();
        grant(&mut edited, "b", "validator").unwrap();

        let expected = policy(
            "{name: a, certificate: {dns: a.example}, roles: [validator, exits]}, \
             {name: b, certificate: {common-name: b}, roles: [validator]}",
        );
        assert_eq!(edited, expected);
    }

    #[test]
    fn replaced_roles_keep_the_conditions_too() {
        let client =
            |role| format!("{{name: a, certificate: {{dns: a.example}}, roles: [{role}]}}");
        let mut edited = policy(&client("validator"));
        let edits = Edits {
            grant: vec![("a".to_owned(), "exits".to_owned())],
            withdraw: vec!["a".to_owned()],
        };

        edits.apply_to(&mut edited).unwrap();

        assert_eq!(edited, policy(&client("exits")));
    }

    #[test]
    fn a_withdrawal_removes_every_entry_for_the_certificate() {
        let other = "{name: b, certificate: {common-name: b}, roles: [validator]}";
        let mut edited = policy(&format!(
            "{{name: a, certificate: {{common-name: a}}, roles: [validator]}}, {other}, \
             {{name: a-exits, certificate: {{common-name: a, dns: a.example}}, roles: [exits]}}"
        ));

        withdraw(&mut edited, "a").unwrap();

        assert_eq!(edited, policy(other));
    }

    #[test]
    fn a_misspelled_name_is_refused_with_the_known_ones() {
        let mut edited =
            policy("{name: teku, certificate: {common-name: teku}, roles: [validator]}");

        assert!(
            withdraw(&mut edited, "Teku")
                .unwrap_err()
                .ends_with("it has teku")
        );
        assert!(
            grant(&mut edited, "teku", "exit")
                .unwrap_err()
                .ends_with("it has exits, validator")
        );
    }
}
