//! A configuration as a tree that remembers lines, and that can be built, merged and written.

use super::error::{Origin, Problem, is_transient};
use crate::report::no_break_space_hint;
use consigner_rules::yaml::{self, Node, YamlError};
use serde::{Serialize, Serializer};
use std::path::Path;

/// A node of the document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tree {
    /// Line of the value (of the key, for values in a mapping), from 1; 0 when made by the program.
    pub line: usize,
    pub value: Value,
}

/// The content of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// Nothing, `~` or `null`.
    Null,
    /// A scalar, as written.
    Text(String),
    /// A sequence.
    List(Vec<Tree>),
    /// A mapping in the order of the file.
    Map(Vec<(String, Tree)>),
}

/// A configuration is a few hundred lines long, but the exits of 100,000 validators add 11 MB.
pub const FILE_BYTES_MAX: u64 = 32 << 20;

/// Deeper than any key; bounds the recursion over a hostile file.
const DEPTH_MAX: usize = 16;

impl Tree {
    /// Reads a file that holds one document.
    pub(super) fn read(file: &Path) -> Result<Self, Problem> {
        let problem = |line, what, is_transient| Problem {
            is_transient,
            ..Problem::new(
                Origin::File {
                    file: file.to_owned(),
                    line,
                },
                "",
                what,
            )
        };

        let text = consigner_base::text::read(file, FILE_BYTES_MAX).map_err(|error| {
            problem(0, format!("cannot be read: {error}"), is_transient(&error))
        })?;
        Self::parse(&text).map_err(|error| {
            problem(
                error.line,
                error.what + &no_break_space_hint(&text),
                text.is_empty(),
            )
        })
    }

    /// Parses one document. An empty document is an empty mapping, and a duplicate key is an error.
    pub fn parse(text: &str) -> Result<Self, YamlError> {
        let root = Node::parse(text, DEPTH_MAX)?;
        Ok(if matches!(root.value, yaml::Value::Null) {
            Self::map()
        } else {
            Self::from_yaml_node(root.at.line(), root)
        })
    }

    fn from_yaml_node(line: usize, node: Node) -> Self {
        let value = match node.value {
            yaml::Value::Null => Value::Null,
            yaml::Value::Text(text) => Value::Text(text),
            yaml::Value::List(items) => Value::List(
                items
                    .into_iter()
                    .map(|item| Self::from_yaml_node(item.at.line(), item))
                    .collect(),
            ),
            yaml::Value::Map(entries) => Value::Map(
                entries
                    .into_iter()
                    .map(|entry| {
                        (
                            entry.name,
                            Self::from_yaml_node(entry.at.line(), entry.node),
                        )
                    })
                    .collect(),
            ),
        };
        Self { line, value }
    }

    /// An empty mapping.
    #[must_use]
    pub const fn map() -> Self {
        Self {
            line: 0,
            value: Value::Map(Vec::new()),
        }
    }

    /// A scalar made by the program.
    #[must_use]
    pub fn text(text: impl Into<String>) -> Self {
        Self {
            line: 0,
            value: Value::Text(text.into()),
        }
    }

    /// A list of scalars made by the program.
    #[must_use]
    pub fn list<T: Into<String>>(items: impl IntoIterator<Item = T>) -> Self {
        Self {
            line: 0,
            value: Value::List(items.into_iter().map(Self::text).collect()),
        }
    }

    /// Sets the value at a dotted path, making the mappings on the way.
    pub fn set(&mut self, path: &str, value: Self) {
        let (name, rest) = match path.split_once('.') {
            Some((name, rest)) => (name, Some(rest)),
            None => (path, None),
        };

        if !matches!(self.value, Value::Map(_)) {
            self.value = Value::Map(Vec::new());
        }
        let Value::Map(entries) = &mut self.value else {
            return;
        };

        let position = entries
            .iter()
            .position(|(existing, _)| existing == name)
            .unwrap_or_else(|| {
                entries.push((name.to_owned(), Self::map()));
                entries.len() - 1
            });

        match rest {
            None => entries[position].1 = value,
            Some(rest) => entries[position].1.set(rest, value),
        }
    }

    /// Merges `overlay` into this tree: mappings merge key by key, everything else is replaced.
    pub fn merge(&mut self, overlay: Self) {
        match (&mut self.value, overlay.value) {
            (Value::Map(entries), Value::Map(overlay_entries)) => {
                for (name, overlay_entry) in overlay_entries {
                    match entries.iter_mut().find(|(existing, _)| *existing == name) {
                        Some((_, entry)) => entry.merge(overlay_entry),
                        None => entries.push((name, overlay_entry)),
                    }
                }
            }
            (_, value) => {
                *self = Self {
                    line: overlay.line,
                    value,
                };
            }
        }
    }
}

impl Serialize for Tree {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.value {
            Value::Null => serializer.serialize_unit(),
            Value::Text(text) => serializer.serialize_str(text),
            Value::List(items) => serializer.collect_seq(items),
            Value::Map(entries) => {
                serializer.collect_map(entries.iter().map(|(name, value)| (name, value)))
            }
        }
    }
}
