//! Typed access to the JSON body, tracking the path for error messages.
//!
//! The path is a linked list on the stack and is formatted only on error.

use super::error::ParseError;
use super::json::{Json, truncate_for_error};
use super::merkle::{CHUNK_BYTES, Chunk};
use std::fmt::Write;

const NOT_HEXADECIMAL: &str = "expected hexadecimal, two digits per byte";

/// A value and its path.
#[derive(Clone, Copy)]
pub(super) struct Cursor<'j, 'p> {
    pub(super) json: &'j Json<'j>,
    parent: Option<&'p Cursor<'j, 'p>>,
    step: Step,
}

#[derive(Clone, Copy)]
enum Step {
    Field(&'static str),
    Index(usize),
}

impl<'j> Cursor<'j, '_> {
    /// The whole body.
    pub(super) fn root(json: &'j Json<'j>) -> Result<Self, ParseError> {
        let root = Cursor {
            json,
            parent: None,
            step: Step::Field("body"),
        };

        if matches!(json, Json::Object(_)) {
            Ok(root)
        } else {
            Err(root.type_error("an object"))
        }
    }
}

impl<'j, 'p> Cursor<'j, 'p> {
    /// A required field.
    pub(super) fn field<'s>(&'s self, name: &'static str) -> Result<Cursor<'j, 's>, ParseError>
    where
        'p: 's,
    {
        match self.optional_field(name)? {
            Some(cursor) => Ok(cursor),
            None => Err(Cursor {
                json: self.json,
                parent: Some(self),
                step: Step::Field(name),
            }
            .error("missing")),
        }
    }

    /// A field that may be absent or `null`.
    pub(super) fn optional_field<'s>(
        &'s self,
        name: &'static str,
    ) -> Result<Option<Cursor<'j, 's>>, ParseError>
    where
        'p: 's,
    {
        if !matches!(self.json, Json::Object(_)) {
            return Err(self.type_error("an object"));
        }

        Ok(self.json.get(name).map(|json| Cursor {
            json,
            parent: Some(self),
            step: Step::Field(name),
        }))
    }

    /// The elements of an array.
    pub(super) fn elements<'s>(
        &'s self,
    ) -> Result<impl ExactSizeIterator<Item = Cursor<'j, 's>>, ParseError>
    where
        'p: 's,
    {
        let Json::Array(items) = self.json else {
            return Err(self.type_error("an array"));
        };

        Ok(items.iter().enumerate().map(move |(index, json)| Cursor {
            json,
            parent: Some(self),
            step: Step::Index(index),
        }))
    }

    /// A string.
    pub(super) fn text(&self) -> Result<&'j str, ParseError> {
        if let Json::Text(text) = self.json {
            Ok(text)
        } else {
            Err(self.type_error("a string"))
        }
    }

    /// `true` or `false`.
    pub(super) fn boolean(&self) -> Result<bool, ParseError> {
        if let Json::Bool(value) = self.json {
            Ok(*value)
        } else {
            Err(self.type_error("true or false"))
        }
    }

    /// A 64-bit number: a decimal string, or a plain JSON number, which some clients write.
    pub(super) fn uint64(&self) -> Result<u64, ParseError> {
        if let Json::Integer(value) = self.json {
            return Ok(*value);
        }

        let text = self.text()?;
        // Check the digits explicitly, because `parse` would accept a leading `+`.
        let all_digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        match text.parse() {
            Ok(value) if all_digits => Ok(value),
            Ok(_) | Err(_) => Err(self.error(format!(
                "expected a decimal number below 2^64 (as a string), found \"{}\"",
                truncate_for_error(text)
            ))),
        }
    }

    /// A 256-bit number, as little-endian bytes.
    pub(super) fn uint256(&self) -> Result<Chunk, ParseError> {
        if let Json::Integer(value) = self.json {
            return Ok(super::merkle::uint64_chunk(*value));
        }

        let text = self.text()?;
        parse_uint256(text).ok_or_else(|| {
            self.error(format!(
                "expected a decimal number below 2^256 (as a string), found \"{}\"",
                truncate_for_error(text)
            ))
        })
    }

    /// The digits of a hexadecimal string, without the prefix.
    pub(super) fn hex_digits(&self) -> Result<&'j [u8], ParseError> {
        let text = self.text()?;
        // Like Web3Signer, accept hexadecimal without the prefix.
        let digits = text
            .strip_prefix("0x")
            .or_else(|| text.strip_prefix("0X"))
            .unwrap_or(text)
            .as_bytes();

        if digits.len().is_multiple_of(2) {
            Ok(digits)
        } else {
            Err(self.error(NOT_HEXADECIMAL))
        }
    }

    /// Exactly `N` bytes of hexadecimal.
    pub(super) fn bytes<const N: usize>(&self) -> Result<[u8; N], ParseError> {
        let digits = self.hex_digits()?;
        if digits.len() != 2 * N {
            return Err(self.error(format!("expected {N} bytes, found {}", digits.len() / 2)));
        }

        let mut bytes = [0_u8; N];
        self.decode_hex(digits, &mut bytes)?;
        Ok(bytes)
    }

    /// Decodes this field's digits into a buffer of half their length.
    pub(super) fn decode_hex(&self, digits: &[u8], bytes: &mut [u8]) -> Result<(), ParseError> {
        hex::decode_to_slice(digits, bytes).map_err(|_| self.error(NOT_HEXADECIMAL))
    }

    /// An error at this path.
    pub(super) fn error(&self, problem: impl Into<String>) -> ParseError {
        let mut path = String::new();
        self.write_path(&mut path);
        ParseError::Field {
            path,
            problem: problem.into(),
        }
    }

    /// An error for a text that is none of the `known` names.
    pub(super) fn unknown_name_error(
        &self,
        what: &str,
        found: &str,
        known: impl Iterator<Item = &'static str>,
    ) -> ParseError {
        self.error(format!(
            "unknown {what} \"{}\"; expected one of {}",
            truncate_for_error(found),
            known.into_iter().collect::<Vec<_>>().join(", ")
        ))
    }

    /// An error for an unexpected JSON type at this path.
    pub(super) fn type_error(&self, expected: &'static str) -> ParseError {
        let found = match self.json {
            Json::Null => "null",
            Json::Bool(_) => "a boolean",
            Json::Integer(_) | Json::OtherNumber => "a number",
            Json::Text(_) => "a string",
            Json::Array(_) => "an array",
            Json::Object(_) => "an object",
        };
        self.error(format!("expected {expected}, found {found}"))
    }

    fn write_path(&self, path: &mut String) {
        if let Some(parent) = self.parent {
            parent.write_path(path);
        }

        match self.step {
            // The root appears in a path only if the error is in the root itself.
            Step::Field(name) => {
                if path == "body" {
                    path.clear();
                }
                if !path.is_empty() {
                    path.push('.');
                }
                path.push_str(name);
            }
            Step::Index(index) => {
                // Writing to a string does not fail.
                let _ = write!(path, "[{index}]");
            }
        }
    }
}

/// Converts decimal text to 32 little-endian bytes; `None` unless it is a number below 2^256.
fn parse_uint256(text: &str) -> Option<Chunk> {
    /// 2^256 has 78 decimal digits.
    const DIGITS_MAX: usize = 78;
    if text.is_empty() || text.len() > DIGITS_MAX {
        return None;
    }

    let mut limbs = [0_u64; 4];
    for byte in text.bytes() {
        let mut carry = u128::from(byte.checked_sub(b'0').filter(|digit| *digit < 10)?);
        for limb in &mut limbs {
            let wide = u128::from(*limb) * 10 + carry;
            *limb = wide as u64;
            carry = wide >> 64;
        }
        if carry > 0 {
            return None;
        }
    }

    let mut chunk = [0_u8; CHUNK_BYTES];
    for (bytes, limb) in chunk.as_chunks_mut().0.iter_mut().zip(limbs) {
        *bytes = limb.to_le_bytes();
    }
    Some(chunk)
}
