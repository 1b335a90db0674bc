//! Checks that no tool can harm the keys of others.

use crate::doctor::report::CheckResult;
use consigner_node::config::Diagnostics;
use consigner_rules::SigningType;
use consigner_rules::policy::{AdminVerb, KeyManagerVerb, Operation, Policy, Role};
use consigner_wire::TokenEntry;
use std::collections::BTreeSet;

const HARMS: [(Operation, &str); 3] = [
    (Operation::KeyManager(KeyManagerVerb::Delete), "delete"),
    (Operation::Sign(SigningType::VoluntaryExit), "exit"),
    (Operation::Sign(SigningType::Deposit), "sign deposits for"),
];

const FIX: &str = "give it a pool of its own with `consigner init pool`, and withdraw its other roles \
     (docs/runbooks/pools.md#confine-an-existing-tool)";

/// Names each client and token that can delete or exit all keys, or all untagged ones, which are those of every client
/// without a pool. One that may write the policy is an administrator, and could give itself that right anyway.
pub fn check_tools(policy: Option<&str>, tokens: &[TokenEntry]) -> CheckResult {
    let policy = match policy.map(Policy::parse) {
        Some(Ok(policy)) => policy,
        Some(Err(error)) => return CheckResult::skip(format!("policy: {error}")),
        None => return CheckResult::skip("without a policy, every tool is an administrator"),
    };

    let clients = policy.clients.iter();
    let clients = clients.map(|client| (format!("client {}", client.name), client.roles.clone()));
    let tokens = tokens.iter().filter(|token| !token.expired);
    let tokens = tokens.map(|token| {
        (
            format!("token {}", token.name),
            token.roles.iter().cloned().collect(),
        )
    });

    let warnings = clients.chain(tokens).filter_map(|(caller, roles)| {
        let harm = harm_to_others(&policy, &roles)?;
        // A cluster that passed `--strict` before there were pools must still pass.
        let problem = format!("{caller} can {harm}{}", Diagnostics::NOT_STRICT);
        Some(CheckResult::warn(problem, FIX))
    });
    CheckResult::worst_of(warnings, "only administrators can delete or exit every key")
}

fn harm_to_others(policy: &Policy, roles: &BTreeSet<String>) -> Option<String> {
    if policy.grants(roles, Operation::Admin(AdminVerb::PolicyWrite)) {
        return None;
    }
    let roles = || roles.iter().filter_map(|name| policy.roles.get(name));
    HARMS.into_iter().find_map(|(operation, harm)| {
        let unconfined = roles().filter(|role| role.includes(operation) && role.covers_tag(None));
        let covers_all = unconfined.map(Role::covers_all).max()?;
        let keys = if covers_all { "key" } else { "untagged key" };
        Some(format!("{harm} every {keys}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_caller_that_is_neither_confined_nor_an_administrator_is_named() {
        for (role, harm) in [
            (
                "{keys: all, operations: ['keymanager.*']}",
                Some("delete every key"),
            ),
            (
                "{operations: [keymanager.delete]}",
                Some("delete every key"),
            ),
            (
                "{keys: all, operations: [duties, VOLUNTARY_EXIT]}",
                Some("exit every key"),
            ),
            (
                "{keys: {tags: [a]}, operations: ['keymanager.*', DEPOSIT]}",
                None,
            ),
            (
                "{keys: untagged, operations: [keymanager.delete]}",
                Some("delete every untagged key"),
            ),
            ("{keys: all, operations: [duties, keymanager.list]}", None),
            ("{operations: ['admin.*', 'keymanager.*']}", None),
        ] {
            let document = format!("version: 1\ntags: {{a: []}}\nroles: {{tool: {role}}}");
            let policy = Policy::parse(&document).unwrap();
            assert_eq!(
                harm_to_others(&policy, &["tool".to_owned()].into()).as_deref(),
                harm,
                "{role}"
            );
        }
    }
}
