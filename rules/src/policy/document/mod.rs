//! Strict parsing and canonical writing of a [`Policy`] as YAML.
//!
//! Anything unknown is a [`YamlError`] with line and column, as are YAML anchors, aliases, tags and
//! multiple documents. No default grants anything.
//!
//! ```text
//! text -> tree (with positions) -> fields: known names only -> sections: values, names resolved -> Policy
//! ```

mod clients;
mod fields;
mod network;
mod sections;
#[cfg(test)]
mod tests;
mod write;

use super::model::{POLICY_BYTES_MAX, Policy};
use crate::codec;
use crate::yaml::{Entry, Node, Position, Value, YamlError};
use fields::Fields;
use std::fmt::Display;

pub use sections::FEE_RECIPIENTS_MAX;

/// Maximum size of a policy document in bytes; the policy must fit into one log command.
pub const POLICY_TEXT_BYTES_MAX: usize = 192 * 1024;

/// The version of the document that this binary reads.
const VERSION: u64 = 1;

/// Maximum nesting depth of the YAML; more than any valid policy needs.
const DEPTH_MAX: usize = 8;

impl Policy {
    /// Parses a policy and resolves every name in it. Reports the first error with its position.
    pub fn parse(yaml: &str) -> Result<Self, YamlError> {
        if yaml.len() > POLICY_TEXT_BYTES_MAX {
            let bytes = yaml.len();
            return Err(Position::TOP.error(format!(
                "the policy has {bytes} bytes, more than {POLICY_TEXT_BYTES_MAX}"
            )));
        }

        let root = Node::parse(yaml, DEPTH_MAX)?;
        if matches!(root.value, Value::Null) {
            return Err(Position::TOP.error("the policy is empty"));
        }

        let policy = parse_policy(&root)?;

        let bytes = codec::encode(&policy).len();
        let text_bytes = policy.to_yaml().len();
        if bytes > POLICY_BYTES_MAX {
            let problem =
                format!("the policy takes {bytes} bytes in the log, more than {POLICY_BYTES_MAX}");
            return Err(Position::TOP.error(problem));
        }
        // The canonical text must fit too, so that it can be edited and applied again.
        if text_bytes > POLICY_TEXT_BYTES_MAX {
            let problem = format!(
                "when formatted as YAML, the policy has {text_bytes} bytes, more than \
                 {POLICY_TEXT_BYTES_MAX}"
            );
            return Err(Position::TOP.error(problem));
        }

        Ok(policy)
    }

    /// Like [`Policy::parse`], for a document that a person wrote. `check` gets each fee recipient
    /// as written, because its checksum lies in the letter case, which a policy does not keep.
    pub fn parse_checked<E: Display>(
        yaml: &str,
        check: impl Fn(&str) -> Result<(), E>,
    ) -> Result<Self, YamlError> {
        let policy = Self::parse(yaml)?;

        let root = Node::parse(yaml, DEPTH_MAX)?;
        let lists = field(&root, "roles")
            .into_iter()
            .flat_map(entries)
            .filter_map(|role| field(&role.node, "fee-recipients"));
        for list in lists {
            let Value::List(recipients) = &list.value else {
                continue;
            };
            for recipient in recipients {
                check(recipient.scalar("a fee recipient")?)
                    .map_err(|error| recipient.at.error(error.to_string()))?;
            }
        }

        Ok(policy)
    }

    /// The policy as a document that [`Policy::parse`] reads to the same policy; comments of the
    /// original are lost.
    #[must_use]
    pub fn to_yaml(&self) -> String {
        write::document(self)
    }
}

fn entries(node: &Node) -> &[Entry] {
    node.mapping("a section").unwrap_or_default()
}

fn field<'n>(node: &'n Node, name: &str) -> Option<&'n Node> {
    let entry = entries(node).iter().find(|entry| entry.name == name)?;
    Some(&entry.node)
}

fn parse_policy(root: &Node) -> Result<Policy, YamlError> {
    let known_fields = [
        "version",
        "hosts",
        "addresses",
        "future-slots",
        "tags",
        "roles",
        "clients",
    ];
    let fields = Fields::from_mapping(root, "a policy", &known_fields)?;

    let version = fields.require("version")?;
    let found = version.number("version", u64::MAX)?;
    if found != VERSION {
        return Err(version.at.error(format!(
            "version {found} is not supported; this binary reads version {VERSION}"
        )));
    }

    let tags = fields
        .optional("tags", sections::parse_tags)?
        .unwrap_or_default();
    let roles = fields
        .optional("roles", |node| sections::parse_roles(node, &tags))?
        .unwrap_or_default();

    Ok(Policy {
        hosts: fields.optional("hosts", sections::parse_hosts)?,
        addresses: fields
            .optional("addresses", sections::parse_addresses)?
            .unwrap_or_default(),
        future_slots: fields.optional("future-slots", sections::parse_future_slots)?,
        clients: fields
            .optional("clients", |node| clients::parse_clients(node, &roles))?
            .unwrap_or_default(),
        tags,
        roles,
    })
}
