//! YAML as a tree with source positions, for policies and configurations.
//!
//! Scalars stay text, so that a long id is never taken for a number. Anchors, aliases, tags,
//! duplicate keys and further documents are refused.
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "every event of YAML that is not named is refused"
)]

use crate::text::quoted;
use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle, ScanError, Span, StrInput};
use std::collections::BTreeMap;

/// An error in a YAML document.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {what}")]
pub struct YamlError {
    /// Line, from 1.
    pub line: usize,
    /// Column in characters, from 1.
    pub column: usize,
    /// What is wrong there.
    pub what: String,
}

/// A position in the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    line: usize,
    column: usize,
}

/// A value and its position.
#[derive(Debug)]
pub struct Node {
    /// Where the value starts.
    pub at: Position,
    pub value: Value,
}

/// A YAML value.
#[derive(Debug)]
pub enum Value {
    /// Nothing, `~` or `null`.
    Null,
    /// A scalar, as written.
    Text(String),
    /// A sequence.
    List(Vec<Node>),
    /// A mapping in document order, without duplicate keys.
    Map(Vec<Entry>),
}

/// One entry of a mapping.
#[derive(Debug)]
pub struct Entry {
    /// The key.
    pub name: String,
    /// Where the key starts.
    pub at: Position,
    pub node: Node,
}

impl Position {
    /// The start of the text.
    pub(crate) const TOP: Self = Self { line: 1, column: 1 };

    /// An error at this position.
    pub(crate) fn error(self, what: impl Into<String>) -> YamlError {
        YamlError {
            line: self.line,
            column: self.column,
            what: what.into(),
        }
    }

    /// The line, from 1.
    #[must_use]
    pub const fn line(self) -> usize {
        self.line
    }

    fn of(span: &Span) -> Self {
        // The parser counts lines from 1 and columns from 0; before the first event both are 0.
        Self {
            line: span.start.line().max(1),
            column: span.start.col() + 1,
        }
    }
}

impl Node {
    /// Reads one document; an empty one is [`Value::Null`]. `depth_max` bounds the recursion over a
    /// hostile text.
    pub fn parse(text: &str, depth_max: usize) -> Result<Self, YamlError> {
        let mut reader = Reader {
            parser: Parser::new_from_str(text),
            depth_max,
        };

        let mut root = None;
        loop {
            let (event, at) = reader.next_event()?;
            match event {
                Event::StreamEnd { .. } => break,
                Event::StreamStart { .. }
                | Event::DocumentStart { .. }
                | Event::DocumentEnd { .. } => {}
                _ if root.is_some() => {
                    return Err(at.error("a second document starts here; only one is allowed"));
                }
                event => root = Some(reader.read_node(event, at, 0)?),
            }
        }

        Ok(root.unwrap_or(Self {
            at: Position::TOP,
            value: Value::Null,
        }))
    }
}

struct Reader<'t> {
    parser: Parser<'t, StrInput<'t>>,
    depth_max: usize,
}

impl<'t> Reader<'t> {
    fn next_event(&mut self) -> Result<(Event<'t>, Position), YamlError> {
        loop {
            match self.parser.next_event() {
                None => return Err(Position::TOP.error("not YAML: the text ends too early")),
                Some(Ok((Event::Comment { .. }, _))) => {}
                Some(Ok((event, span))) => return Ok((event, Position::of(&span))),
                Some(Err(error)) => return Err(scan_error(&error)),
            }
        }
    }

    fn read_node(
        &mut self,
        event: Event<'t>,
        at: Position,
        depth: usize,
    ) -> Result<Node, YamlError> {
        if depth > self.depth_max {
            return Err(at.error("nested too deeply"));
        }

        let value = match event {
            Event::Scalar {
                value,
                style,
                anchor_id: 0,
                tag: None,
                ..
            } => scalar_value(&value, style),
            Event::SequenceStart {
                anchor_id: 0,
                tag: None,
                ..
            } => self.read_list(depth)?,
            Event::MappingStart {
                anchor_id: 0,
                tag: None,
                ..
            } => self.read_mapping(depth)?,
            Event::Alias { .. } => {
                return Err(at.error("aliases are not accepted; write the value out"));
            }
            _ => {
                return Err(at.error("anchors and YAML tags are not accepted; write the value out"));
            }
        };

        Ok(Node { at, value })
    }

    fn read_list(&mut self, depth: usize) -> Result<Value, YamlError> {
        let mut items = Vec::new();
        loop {
            let (event, at) = self.next_event()?;
            if matches!(event, Event::SequenceEnd { .. }) {
                return Ok(Value::List(items));
            }
            items.push(self.read_node(event, at, depth + 1)?);
        }
    }

    fn read_mapping(&mut self, depth: usize) -> Result<Value, YamlError> {
        let mut entries = Vec::new();
        let mut first_lines = BTreeMap::new();
        loop {
            let (event, at) = self.next_event()?;
            let name = match event {
                Event::MappingEnd { .. } => return Ok(Value::Map(entries)),
                Event::Scalar {
                    value,
                    anchor_id: 0,
                    tag: None,
                    ..
                } => value.into_owned(),
                _ => return Err(at.error("a field name must be a plain word")),
            };
            if let Some(first_line) = first_lines.insert(name.clone(), at.line) {
                return Err(at.error(format!(
                    "{} is already set in line {first_line}",
                    quoted(&name)
                )));
            }

            let (event, value_at) = self.next_event()?;
            let node = self.read_node(event, value_at, depth + 1)?;
            entries.push(Entry { name, at, node });
        }
    }
}

fn scalar_value(text: &str, style: ScalarStyle) -> Value {
    let is_unquoted = matches!(style, ScalarStyle::Plain { .. });
    if is_unquoted && matches!(text, "" | "~" | "null" | "Null" | "NULL") {
        Value::Null
    } else {
        Value::Text(text.to_owned())
    }
}

fn scan_error(error: &ScanError) -> YamlError {
    let marker = error.marker();
    let at = Position {
        line: marker.line().max(1),
        column: marker.col() + 1,
    };
    at.error(format!("not YAML: {}", error.info()))
}
