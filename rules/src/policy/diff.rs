//! A line-by-line diff of two policies.

use super::model::{CertificateMatch, JwtMatch, KeyScope, Policy, PolicyClient, Rate, Role};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

/// Maximum list items shown; the rest are counted.
const NAMED_MAX: usize = 8;

/// The changes from `old` to `new`, as lines that start with `+`, `-` or `~`, in a fixed order.
#[must_use]
pub fn diff(old: Option<&Policy>, new: &Policy) -> Vec<String> {
    let empty = Policy::default();
    let mut lines = Lines(Vec::new());

    if old.is_none() {
        lines.push(
            "+ a policy: from now on, everything that it does not grant is denied".to_owned(),
        );
    }
    let old = old.unwrap_or(&empty);

    lines.push_value_change(
        "hosts",
        old.hosts.as_ref().map(|list| list.join(", ")),
        new.hosts.as_ref().map(|list| list.join(", ")),
    );
    for ((listener, old), (_, new)) in old
        .addresses
        .by_listener()
        .into_iter()
        .zip(new.addresses.by_listener())
    {
        let text = |list: &Option<Vec<String>>| list.as_ref().map(|list| list.join(", "));
        lines.push_value_change(&format!("addresses.{listener}"), text(old), text(new));
    }
    lines.push_value_change("future-slots", old.future_slots, new.future_slots);

    lines.push_map_changes(
        "tag",
        &old.tags,
        &new.tags,
        |keys| format!("{} keys", keys.len()),
        |old, new| describe_set_changes("", old, new),
    );
    lines.push_map_changes("role", &old.roles, &new.roles, describe_role, role_changes);
    lines.push_map_changes(
        "client",
        &clients_by_name(old),
        &clients_by_name(new),
        |client| describe_client(client),
        |old, new| client_changes(old, new),
    );

    if shared_client_order(old, new) != shared_client_order(new, old) {
        lines.push("~ the order of clients (the first match identifies the caller)".to_owned());
    }

    lines.0
}

fn clients_by_name(policy: &Policy) -> BTreeMap<String, &PolicyClient> {
    policy
        .clients
        .iter()
        .map(|client| (client.name.clone(), client))
        .collect()
}

/// The names of the clients of `policy` that `other` also has, in the order of `policy`.
fn shared_client_order<'p>(policy: &'p Policy, other: &Policy) -> Vec<&'p str> {
    let other_names: BTreeSet<&str> = other
        .clients
        .iter()
        .map(|client| client.name.as_str())
        .collect();
    policy
        .clients
        .iter()
        .map(|client| client.name.as_str())
        .filter(|name| other_names.contains(name))
        .collect()
}

struct Lines(Vec<String>);

impl Lines {
    fn push(&mut self, line: String) {
        self.0.push(line);
    }

    fn push_value_change<T: Display + PartialEq>(
        &mut self,
        name: &str,
        old: Option<T>,
        new: Option<T>,
    ) {
        match (old, new) {
            (None, Some(new)) => self.push(format!("+ {name}: {new}")),
            (Some(old), None) => self.push(format!("- {name}: {old}")),
            (Some(old), Some(new)) if old != new => self.push(format!("~ {name}: {old} -> {new}")),
            (None, None) | (Some(_), Some(_)) => {}
        }
    }

    fn push_map_changes<T: PartialEq>(
        &mut self,
        kind: &str,
        old: &BTreeMap<String, T>,
        new: &BTreeMap<String, T>,
        describe: impl Fn(&T) -> String,
        changes: impl Fn(&T, &T) -> Vec<String>,
    ) {
        for (name, removed) in old.iter().filter(|(name, _)| !new.contains_key(*name)) {
            self.push(format!("- {kind} {name}: {}", describe(removed)));
        }

        for (name, current) in new {
            match old.get(name) {
                None => self.push(format!("+ {kind} {name}: {}", describe(current))),
                Some(before) if before != current => {
                    let changes = changes(before, current);
                    self.0.extend(
                        changes
                            .into_iter()
                            .map(|change| format!("~ {kind} {name}: {change}")),
                    );
                }
                Some(_) => {}
            }
        }
    }
}

/// One line for the added items (`+ a, b`) and one for the removed items (`- c`). Long lists are
/// truncated.
fn describe_set_changes<T: Ord + Display>(
    name: &str,
    old: &BTreeSet<T>,
    new: &BTreeSet<T>,
) -> Vec<String> {
    let prefix = if name.is_empty() {
        String::new()
    } else {
        format!("{name} ")
    };
    let difference_line = |sign: char, left: &BTreeSet<T>, right: &BTreeSet<T>| {
        let items: Vec<&T> = left.difference(right).collect();
        (!items.is_empty())
            .then(|| format!("{prefix}{sign} {}", abbreviated_list(items.into_iter())))
    };

    [
        difference_line('+', new, old),
        difference_line('-', old, new),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// The first few items and a count of the rest.
fn abbreviated_list<T: Display>(items: impl ExactSizeIterator<Item = T>) -> String {
    let omitted_count = items.len().saturating_sub(NAMED_MAX);
    let shown: Vec<String> = items.take(NAMED_MAX).map(|item| item.to_string()).collect();
    let shown = shown.join(", ");

    if omitted_count > 0 {
        format!("{shown} and {omitted_count} more")
    } else {
        shown
    }
}

fn describe_role(role: &Role) -> String {
    let mut text = abbreviated_list(role.operations.iter().map(|grant| grant.name()));
    if let Some(keys) = &role.keys {
        text.push_str(&format!("; keys {}", describe_scope(keys)));
    }
    if let Some(recipients) = &role.fee_recipients {
        text.push_str(&format!(
            "; fee recipients {}",
            abbreviated_list(recipients.iter())
        ));
    }
    if let Some(credentials) = &role.withdrawal_credentials {
        text.push_str(&format!(
            "; withdrawal credentials {}",
            abbreviated_list(credentials.iter())
        ));
    }
    text
}

fn describe_scope(scope: &KeyScope) -> String {
    match scope {
        KeyScope::All => "all".to_owned(),
        KeyScope::Untagged => "untagged".to_owned(),
        KeyScope::Keys(keys) => format!("{} by name", keys.len()),
        KeyScope::Tags(tags) => format!("of tags {}", abbreviated_list(tags.iter())),
    }
}

/// Like [`describe_scope`], for a role that may have no key scope.
fn describe_optional_scope(scope: Option<&KeyScope>) -> String {
    scope.map_or_else(|| "any".to_owned(), describe_scope)
}

fn operation_names(role: &Role) -> BTreeSet<&'static str> {
    role.operations.iter().map(|grant| grant.name()).collect()
}

fn role_changes(old: &Role, new: &Role) -> Vec<String> {
    let mut changes =
        describe_set_changes("operations", &operation_names(old), &operation_names(new));

    match (&old.keys, &new.keys) {
        (Some(KeyScope::Keys(old)), Some(KeyScope::Keys(new))) => {
            changes.extend(describe_set_changes("keys", old, new))
        }
        (Some(KeyScope::Tags(old)), Some(KeyScope::Tags(new))) => {
            changes.extend(describe_set_changes("tags", old, new))
        }
        (old, new) if old != new => {
            let old = describe_optional_scope(old.as_ref());
            let new = describe_optional_scope(new.as_ref());
            changes.push(format!("keys {old} -> {new}"));
        }
        (_, _) => {}
    }

    changes.extend(pin_changes(
        "fee recipients",
        old.fee_recipients.as_ref(),
        new.fee_recipients.as_ref(),
    ));
    changes.extend(pin_changes(
        "withdrawal credentials",
        old.withdrawal_credentials.as_ref(),
        new.withdrawal_credentials.as_ref(),
    ));
    changes
}

fn pin_changes<T: Ord + Display>(
    name: &str,
    old: Option<&BTreeSet<T>>,
    new: Option<&BTreeSet<T>>,
) -> Vec<String> {
    match (old, new) {
        (Some(old), Some(new)) => describe_set_changes(name, old, new),
        (None, Some(new)) => vec![format!("{name} any -> {}", abbreviated_list(new.iter()))],
        (Some(_), None) => vec![format!("{name} any")],
        (None, None) => Vec::new(),
    }
}

fn describe_client(client: &PolicyClient) -> String {
    let mut parts = Vec::new();
    parts.extend(client.certificate.as_ref().map(describe_certificate));
    parts.extend(client.jwt.as_ref().map(describe_jwt));
    parts.push(format!("roles {}", abbreviated_list(client.roles.iter())));
    parts.extend(client.rate.map(describe_rate));
    parts.join("; ")
}

fn describe_certificate(criteria: &CertificateMatch) -> String {
    let CertificateMatch {
        common_name,
        dns,
        uri,
        fingerprint,
    } = criteria;
    let fingerprint = fingerprint.map(hex::encode);
    let parts = [
        ("CN", common_name),
        ("DNS", dns),
        ("URI", uri),
        ("SHA-256", &fingerprint),
    ];

    let criteria: Vec<String> = parts
        .into_iter()
        .filter_map(|(kind, value)| value.as_ref().map(|value| format!("{kind} {value}")))
        .collect();
    format!("certificate {}", criteria.join(" and "))
}

fn describe_jwt(criteria: &JwtMatch) -> String {
    let mut parts = vec![format!("issuer {}", criteria.issuer)];
    parts.extend(
        criteria
            .subject
            .as_ref()
            .map(|subject| format!("subject {subject}")),
    );
    parts.extend(
        criteria
            .claims
            .iter()
            .map(|(name, values)| format!("{name} {}", abbreviated_list(values.iter()))),
    );
    format!("JWT of {}", parts.join(" and "))
}

fn describe_rate(rate: Rate) -> String {
    format!(
        "{} requests per second, {} at once",
        rate.per_second, rate.burst
    )
}

/// `old -> new` if an optional setting has changed. `unset` is shown for a missing value.
fn setting_change(old: Option<String>, new: Option<String>, unset: &str) -> Option<String> {
    if old == new {
        return None;
    }

    let old = old.unwrap_or_else(|| unset.to_owned());
    let new = new.unwrap_or_else(|| unset.to_owned());
    Some(format!("{old} -> {new}"))
}

fn client_changes(old: &PolicyClient, new: &PolicyClient) -> Vec<String> {
    let mut changes: Vec<String> = Vec::new();
    changes.extend(setting_change(
        old.certificate.as_ref().map(describe_certificate),
        new.certificate.as_ref().map(describe_certificate),
        "no certificate",
    ));
    changes.extend(setting_change(
        old.jwt.as_ref().map(describe_jwt),
        new.jwt.as_ref().map(describe_jwt),
        "no JWT",
    ));
    changes.extend(setting_change(
        old.rate.map(describe_rate),
        new.rate.map(describe_rate),
        "no rate limit of its own",
    ));
    changes.extend(describe_set_changes("roles", &old.roles, &new.roles));
    changes
}
