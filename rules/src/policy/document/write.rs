//! Writes a policy as canonical YAML that parses back to the same policy.

use crate::policy::model::{
    Addresses, CertificateMatch, JwtMatch, KeyScope, Policy, PolicyClient, Role,
};
use std::fmt::Write;

/// The whole document.
pub(super) fn document(policy: &Policy) -> String {
    let Policy {
        hosts,
        addresses,
        future_slots,
        tags,
        roles,
        clients,
    } = policy;

    let mut yaml = YamlWriter(String::new());
    yaml.push_line(0, "version: 1");
    if let Some(hosts) = hosts {
        yaml.push_list(0, "hosts", hosts.iter());
    }
    write_addresses(&mut yaml, addresses);
    if let Some(slots) = future_slots {
        yaml.push_line(0, &format!("future-slots: {slots}"));
    }

    if !tags.is_empty() {
        yaml.push_line(0, "tags:");
        for (name, keys) in tags {
            yaml.push_list(1, &quote_if_needed(name), keys);
        }
    }

    if !roles.is_empty() {
        yaml.push_line(0, "roles:");
        for (name, role) in roles {
            write_role(&mut yaml, name, role);
        }
    }

    if !clients.is_empty() {
        yaml.push_line(0, "clients:");
        for client in clients {
            write_client(&mut yaml, client);
        }
    }

    yaml.0
}

fn write_addresses(yaml: &mut YamlWriter, addresses: &Addresses) {
    if *addresses == Addresses::default() {
        return;
    }

    yaml.push_line(0, "addresses:");
    for (name, list) in addresses.by_listener() {
        if let Some(list) = list {
            yaml.push_list(1, name, list.iter());
        }
    }
}

fn write_role(yaml: &mut YamlWriter, name: &str, role: &Role) {
    yaml.push_line(1, &format!("{}:", quote_if_needed(name)));
    match &role.keys {
        None => {}
        Some(KeyScope::All) => yaml.push_line(2, "keys: all"),
        Some(KeyScope::Untagged) => yaml.push_line(2, "keys: untagged"),
        Some(KeyScope::Keys(keys)) => yaml.push_list(2, "keys", keys),
        Some(KeyScope::Tags(tags)) => {
            yaml.push_line(2, "keys:");
            yaml.push_list(3, "tags", tags);
        }
    }

    yaml.push_list(
        2,
        "operations",
        role.operations.iter().map(|grant| grant.name()),
    );
    if let Some(recipients) = &role.fee_recipients {
        yaml.push_list(2, "fee-recipients", recipients);
    }
    if let Some(credentials) = &role.withdrawal_credentials {
        yaml.push_list(2, "withdrawal-credentials", credentials);
    }
}

fn write_client(yaml: &mut YamlWriter, client: &PolicyClient) {
    yaml.push_line(1, &format!("- name: {}", quote_if_needed(&client.name)));

    if let Some(CertificateMatch {
        common_name,
        dns,
        uri,
        fingerprint,
    }) = &client.certificate
    {
        yaml.push_line(2, "certificate:");
        let fingerprint = fingerprint.map(hex::encode);
        for (name, value) in [
            ("common-name", common_name),
            ("dns", dns),
            ("uri", uri),
            ("fingerprint", &fingerprint),
        ] {
            if let Some(value) = value {
                yaml.push_line(3, &format!("{name}: {}", quote_if_needed(value)));
            }
        }
    }

    if let Some(JwtMatch {
        issuer,
        subject,
        claims,
    }) = &client.jwt
    {
        yaml.push_line(2, "jwt:");
        yaml.push_line(3, &format!("issuer: {}", quote_if_needed(issuer)));
        if let Some(subject) = subject {
            yaml.push_line(3, &format!("subject: {}", quote_if_needed(subject)));
        }
        if !claims.is_empty() {
            yaml.push_line(3, "claims:");
            for (name, values) in claims {
                yaml.push_list(4, &quote_if_needed(name), values);
            }
        }
    }

    yaml.push_list(2, "roles", &client.roles);
    if let Some(rate) = client.rate {
        yaml.push_line(
            2,
            &format!(
                "rate: {{per-second: {}, burst: {}}}",
                rate.per_second, rate.burst
            ),
        );
    }
}

struct YamlWriter(String);

impl YamlWriter {
    fn push_line(&mut self, depth: usize, line: &str) {
        for _ in 0..depth {
            self.0.push_str("  ");
        }
        self.0.push_str(line);
        self.0.push('\n');
    }

    fn push_list<T: ToString>(
        &mut self,
        depth: usize,
        name: &str,
        items: impl IntoIterator<Item = T>,
    ) {
        let items: Vec<String> = items
            .into_iter()
            .map(|item| quote_if_needed(&item.to_string()))
            .collect();
        if items.is_empty() {
            return self.push_line(depth, &format!("{name}: []"));
        }

        self.push_line(depth, &format!("{name}:"));
        for item in items {
            self.push_line(depth + 1, &format!("- {item}"));
        }
    }
}

/// Words that a YAML parser may not treat as strings.
const RESERVED_WORDS: [&str; 9] = ["null", "true", "false", "yes", "no", "on", "off", "y", "n"];

/// A scalar that every YAML parser reads as this string: bare if it is a simple word, else
/// double-quoted.
fn quote_if_needed(text: &str) -> String {
    let is_simple = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    let is_word = text
        .bytes()
        .next()
        .is_some_and(|byte| byte.is_ascii_alphabetic())
        && text.bytes().all(is_simple);
    if is_word && !RESERVED_WORDS.contains(&text.to_ascii_lowercase().as_str()) {
        return text.to_owned();
    }

    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => quoted.extend(['\\', character]),
            ' '..='~' => quoted.push(character),
            _ if character.is_alphanumeric() => quoted.push(character),
            // Writing to a string does not fail.
            _ => drop(write!(quoted, "\\U{:08X}", u32::from(character))),
        }
    }

    quoted.push('"');
    quoted
}
