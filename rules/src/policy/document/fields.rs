//! Typed access to the YAML tree, with an error message for each mismatch.

use crate::nearest::nearest;
use crate::policy::is_valid_name;
use crate::text::quoted;
use crate::yaml::{Entry, Node, Position, Value, YamlError};
use std::collections::BTreeMap;
use std::fmt::Display;

/// Longest value from a certificate or a JWT.
const TEXT_BYTES_MAX: usize = 512;

/// Maximum number of names listed in an error.
const LISTED_MAX: usize = 40;

/// A mapping whose keys are all known.
pub(super) struct Fields<'n> {
    at: Position,
    what: &'static str,
    entries: &'n [Entry],
}

impl<'n> Fields<'n> {
    pub(super) fn from_mapping(
        node: &'n Node,
        what: &'static str,
        known: &[&str],
    ) -> Result<Self, YamlError> {
        let entries = node.mapping(what)?;
        if let Some(entry) = entries
            .iter()
            .find(|entry| !known.contains(&entry.name.as_str()))
        {
            let problem = unknown_name_message(
                &format!("field of {what}"),
                &entry.name,
                known.iter().copied(),
            );
            return Err(entry.at.error(problem));
        }

        Ok(Self {
            at: node.at,
            what,
            entries,
        })
    }

    fn get(&self, name: &str) -> Option<&'n Node> {
        self.entries
            .iter()
            .find(|entry| entry.name == name)
            .map(|entry| &entry.node)
    }

    /// Reads a field that may be absent.
    pub(super) fn optional<T>(
        &self,
        name: &str,
        read: impl FnOnce(&Node) -> Result<T, YamlError>,
    ) -> Result<Option<T>, YamlError> {
        self.get(name).map(read).transpose()
    }

    pub(super) fn require(&self, name: &str) -> Result<&'n Node, YamlError> {
        self.get(name).ok_or_else(|| {
            self.at
                .error(format!("{} needs the field \"{name}\"", self.what))
        })
    }

    pub(super) const fn at(&self) -> Position {
        self.at
    }
}

impl Node {
    pub(super) fn mapping(&self, what: &str) -> Result<&[Entry], YamlError> {
        match &self.value {
            Value::Map(entries) => Ok(entries),
            Value::Null | Value::Text(_) | Value::List(_) => {
                Err(self.type_error(what, "a mapping"))
            }
        }
    }

    /// A mapping with names that the operator chose.
    pub(super) fn named_entries(&self, what: &str, max: usize) -> Result<&[Entry], YamlError> {
        let entries = self.mapping(what)?;
        if let Some(first_over_limit) = entries.get(max) {
            return Err(first_over_limit.at.error(format!(
                "{what} has {} entries; the limit is {max}",
                entries.len()
            )));
        }

        match entries.iter().find(|entry| !is_valid_name(&entry.name)) {
            Some(entry) => Err(entry.at.error(invalid_name_message(&entry.name))),
            None => Ok(entries),
        }
    }

    /// A list with at least one item.
    pub(super) fn non_empty_list(&self, what: &str, max: usize) -> Result<&[Node], YamlError> {
        match &self.value {
            Value::List(items) if items.is_empty() => Err(self.at.error(format!(
                "{what} is an empty list, which would allow nothing; add an item or leave it out"
            ))),
            Value::List(items) => match items.get(max) {
                Some(first_over_limit) => Err(first_over_limit.at.error(format!(
                    "{what} has {} items; the limit is {max}",
                    items.len()
                ))),
                None => Ok(items),
            },
            Value::Null | Value::Text(_) | Value::Map(_) => Err(self.type_error(what, "a list")),
        }
    }

    /// A list without duplicates, in document order.
    pub(super) fn distinct_items<T: Ord + Clone>(
        &self,
        what: &str,
        max: usize,
        read: impl Fn(&Self) -> Result<T, YamlError>,
    ) -> Result<Vec<T>, YamlError> {
        let mut first_lines = BTreeMap::new();
        let mut items = Vec::new();
        for node in self.non_empty_list(what, max)? {
            let item = read(node)?;
            if let Some(first_line) = first_lines.insert(item.clone(), node.at.line()) {
                return Err(node.at.error(format!(
                    "{what} already lists this item in line {first_line}"
                )));
            }
            items.push(item);
        }

        Ok(items)
    }

    pub(super) fn scalar(&self, what: &str) -> Result<&str, YamlError> {
        match &self.value {
            Value::Text(text) => Ok(text),
            Value::Null | Value::List(_) | Value::Map(_) => Err(self.type_error(what, "a string")),
        }
    }

    /// A scalar read by `parse`, whose error continues a sentence that begins with the quoted
    /// scalar.
    pub(super) fn parse_with<T, E: Display>(
        &self,
        what: &str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<T, YamlError> {
        let text = self.scalar(what)?;
        parse(text).map_err(|problem| self.at.error(format!("{} {problem}", quoted(text))))
    }

    /// The name of one of the `known` roles or tags.
    pub(super) fn known_name<T>(
        &self,
        kind: &str,
        known: &BTreeMap<String, T>,
    ) -> Result<String, YamlError> {
        let name = self.scalar(&format!("a {kind}"))?;
        if !known.contains_key(name) {
            return Err(self.at.error(unknown_name_message(
                kind,
                name,
                known.keys().map(String::as_str),
            )));
        }

        Ok(name.to_owned())
    }

    /// A certificate or JWT value, without invisible characters.
    pub(super) fn visible_text(&self, what: &str) -> Result<String, YamlError> {
        let text = self.scalar(what)?;
        let problem = if text.is_empty() {
            "is empty".to_owned()
        } else if text.len() > TEXT_BYTES_MAX {
            format!("has {} bytes; the limit is {TEXT_BYTES_MAX}", text.len())
        } else if text.trim() != text {
            "begins or ends with a space".to_owned()
        } else if text.chars().any(is_invisible) {
            "contains an invisible character".to_owned()
        } else {
            return Ok(text.to_owned());
        };

        Err(self.at.error(format!("{what} {problem}")))
    }

    /// A value that is matched exactly, and so must not look like a pattern.
    pub(super) fn exact_text(&self, what: &str) -> Result<String, YamlError> {
        let text = self.visible_text(what)?;
        if text.contains('*') {
            return Err(self.at.error(format!(
                "{what} is matched exactly; wildcards are not supported"
            )));
        }

        Ok(text)
    }

    /// The name of a role, tag or client.
    pub(super) fn valid_name(&self, what: &str) -> Result<String, YamlError> {
        let name = self.scalar(what)?;
        if is_valid_name(name) {
            Ok(name.to_owned())
        } else {
            Err(self.at.error(invalid_name_message(name)))
        }
    }

    /// A decimal number.
    pub(super) fn number(&self, what: &str, max: u64) -> Result<u64, YamlError> {
        let text = self.scalar(what)?;
        // Check the digits explicitly, because `parse` would accept a leading `+`.
        let all_digits = text.bytes().all(|byte| byte.is_ascii_digit());
        match text.parse() {
            Ok(number) if all_digits && number <= max => Ok(number),
            Ok(number) if all_digits => Err(self
                .at
                .error(format!("{what} is {number}; the limit is {max}"))),
            Ok(_) | Err(_) => Err(self
                .at
                .error(format!("{what}: {} is not a number", quoted(text)))),
        }
    }

    /// An error for a value of the wrong kind.
    pub(super) fn type_error(&self, what: &str, expected: &str) -> YamlError {
        let found = match &self.value {
            Value::Null => "nothing",
            Value::Text(_) => "a string",
            Value::List(_) => "a list",
            Value::Map(_) => "a mapping",
        };
        self.at
            .error(format!("{what} must be {expected}, not {found}"))
    }
}

/// Whether a character is invisible, and could make two different names look the same: control
/// characters, direction marks, joiners and the byte order mark.
fn is_invisible(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}')
        || matches!(character, '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fff0}'..='\u{ffff}' | '\u{e0000}'..='\u{e0fff}')
}

/// The message for an unknown name, with the known names and a suggestion.
pub(super) fn unknown_name_message<'a>(
    kind: &str,
    word: &str,
    known: impl Iterator<Item = &'a str> + Clone,
) -> String {
    let listed: Vec<&str> = known.clone().take(LISTED_MAX).collect();
    let suggestion = nearest(word, known).map_or_else(String::new, |suggestion| {
        format!("did you mean \"{suggestion}\"? ")
    });
    let alternatives = if listed.is_empty() {
        "there are none".to_owned()
    } else {
        format!("known: {}", listed.join(", "))
    };

    format!(
        "unknown {kind} {}; {suggestion}{alternatives}",
        quoted(word)
    )
}

fn invalid_name_message(text: &str) -> String {
    format!(
        "{} is not a valid name: use 1 to 64 letters, digits and . _ - @ /",
        quoted(text)
    )
}
