//! Parses a policy's hosts, addresses, tags and roles.

use super::fields::{Fields, unknown_name_message};
use super::network;
use crate::policy::model::{Addresses, KeyScope, Role};
use crate::policy::operation::Grant;
use crate::primitives::{Address, PublicKey, Root};
use crate::yaml::{Node, Value, YamlError};
use std::collections::{BTreeMap, BTreeSet};

/// Size limits of a policy: far more than any deployment needs, and far less than would slow down
/// access decisions.
const HOSTS_MAX: usize = 256;
const ADDRESSES_MAX: usize = 1_024;
const TAGS_MAX: usize = 256;
const TAGS_OF_ROLE_MAX: usize = 64;
const ROLES_MAX: usize = 256;
const OPERATIONS_MAX: usize = 64;
/// The most fee recipients of one role, and the most withdrawal credentials.
pub const FEE_RECIPIENTS_MAX: usize = 256;
/// As many as fit in a document of the maximum size.
const KEYS_MAX: usize = 4_096;
/// A mainnet year has 2.6 million slots; a larger bound would be meaningless.
const FUTURE_SLOTS_MAX: u64 = 10_000_000;

pub(super) fn parse_hosts(node: &Node) -> Result<Vec<String>, YamlError> {
    node.distinct_items("hosts", HOSTS_MAX, |item| {
        item.parse_with("a host", network::normalize_host)
    })
}

pub(super) fn parse_addresses(node: &Node) -> Result<Addresses, YamlError> {
    let fields = Fields::from_mapping(
        node,
        "addresses",
        &["sign", "keymanager", "admin", "metrics"],
    )?;
    Ok(Addresses {
        sign: fields.optional("sign", parse_networks)?,
        keymanager: fields.optional("keymanager", parse_networks)?,
        admin: fields.optional("admin", parse_networks)?,
        metrics: fields.optional("metrics", parse_networks)?,
    })
}

fn parse_networks(node: &Node) -> Result<Vec<String>, YamlError> {
    node.distinct_items("a list of addresses", ADDRESSES_MAX, |item| {
        item.parse_with("an address", network::normalize_network)
    })
}

pub(super) fn parse_future_slots(node: &Node) -> Result<u64, YamlError> {
    node.number("future-slots", FUTURE_SLOTS_MAX)
}

/// A tag with an empty list has only the keys that were given it.
pub(super) fn parse_tags(node: &Node) -> Result<BTreeMap<String, BTreeSet<PublicKey>>, YamlError> {
    let mut tags = BTreeMap::new();
    for entry in node.named_entries("tags", TAGS_MAX)? {
        let is_empty = matches!(&entry.node.value, Value::List(items) if items.is_empty());
        let keys = if is_empty {
            BTreeSet::new()
        } else {
            parse_keys(&entry.node, "a tag")?
        };
        tags.insert(entry.name.clone(), keys);
    }

    Ok(tags)
}

fn parse_keys(node: &Node, what: &str) -> Result<BTreeSet<PublicKey>, YamlError> {
    let parse_key = |text: &str| {
        text.parse::<PublicKey>()
            .map_err(|error| format!("is not a public key: {error}"))
    };
    Ok(node
        .distinct_items(what, KEYS_MAX, |item| item.parse_with("a key", parse_key))?
        .into_iter()
        .collect())
}

type Tags = BTreeMap<String, BTreeSet<PublicKey>>;

pub(super) fn parse_roles(node: &Node, tags: &Tags) -> Result<BTreeMap<String, Role>, YamlError> {
    let entries = node.named_entries("roles", ROLES_MAX)?;
    entries
        .iter()
        .map(|entry| Ok((entry.name.clone(), parse_role(&entry.node, tags)?)))
        .collect()
}

fn parse_role(node: &Node, tags: &Tags) -> Result<Role, YamlError> {
    let known = [
        "keys",
        "operations",
        "fee-recipients",
        "withdrawal-credentials",
    ];
    let fields = Fields::from_mapping(node, "a role", &known)?;
    let operations =
        fields
            .require("operations")?
            .distinct_items("operations", OPERATIONS_MAX, |item| {
                let name = item.scalar("an operation")?;
                Grant::parse(name).ok_or_else(|| item.at.error(unknown_operation(name)))
            })?;

    let keys = fields.optional("keys", |node| parse_key_scope(node, tags))?;
    if keys.is_none() && operations.iter().any(|grant| grant.is_about_keys()) {
        return Err(fields.at().error(KEYS_REQUIRED_MESSAGE));
    }

    let fee_recipients = fields.optional("fee-recipients", parse_fee_recipients)?;
    Ok(Role {
        keys,
        operations: operations.into_iter().collect(),
        fee_recipients,
        withdrawal_credentials: fields
            .optional("withdrawal-credentials", parse_withdrawal_credentials)?,
    })
}

/// `keys` has no default for a signing role: both "all" and "none" would surprise somebody.
const KEYS_REQUIRED_MESSAGE: &str = "a role that signs or lists keys must specify which keys: \"keys: all\", a list of keys, or \
     \"keys: {tags: [..]}\"";

fn unknown_operation(name: &str) -> String {
    let names: Vec<&str> = Grant::names().collect();
    unknown_name_message("operation", name, names.into_iter())
}

fn parse_key_scope(node: &Node, tags: &Tags) -> Result<KeyScope, YamlError> {
    match &node.value {
        Value::Text(text) if text == "all" => Ok(KeyScope::All),
        Value::Text(text) if text == "untagged" => Ok(KeyScope::Untagged),
        Value::List(_) => Ok(KeyScope::Keys(parse_keys(node, "keys")?)),
        Value::Map(_) => {
            let fields = Fields::from_mapping(node, "keys", &["tags"])?;
            let names =
                fields
                    .require("tags")?
                    .distinct_items("tags", TAGS_OF_ROLE_MAX, |item| {
                        item.known_name("tag", tags)
                    })?;
            Ok(KeyScope::Tags(names.into_iter().collect()))
        }
        Value::Text(_) | Value::Null => Err(node.type_error(
            "keys",
            "\"all\", \"untagged\", a list of keys, or {tags: [..]}",
        )),
    }
}

fn parse_fee_recipient(node: &Node) -> Result<Address, YamlError> {
    node.parse_with("a fee recipient", |text| {
        text.parse::<Address>()
            .map_err(|error| format!("is not an address: {error}"))
    })
}

fn parse_fee_recipients(node: &Node) -> Result<BTreeSet<Address>, YamlError> {
    Ok(node
        .distinct_items("fee-recipients", FEE_RECIPIENTS_MAX, parse_fee_recipient)?
        .into_iter()
        .collect())
}

fn parse_withdrawal_credentials(node: &Node) -> Result<BTreeSet<Root>, YamlError> {
    let parse = |text: &str| {
        text.parse::<Root>().map_err(|error| {
            format!("is not withdrawal credentials, which are 0x01 or 0x02, 22 zeros and an address: {error}")
        })
    };
    let items = node.distinct_items("withdrawal-credentials", FEE_RECIPIENTS_MAX, |item| {
        item.parse_with("withdrawal credentials", parse)
    })?;
    Ok(items.into_iter().collect())
}
