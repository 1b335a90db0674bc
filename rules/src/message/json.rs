//! Parses a request body into a [`Json`] tree that borrows from it.
//!
//! Stricter than JSON in two ways. Duplicate fields are rejected, because parsers disagree on which
//! one wins and the signer must sign exactly what was checked. The number of values is limited.
//! Numbers other than unsigned 64-bit integers parse, but no field accepts them.

use super::error::ParseError;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use std::borrow::Cow;
use std::cell::Cell;
use std::fmt;

/// Maximum number of values in a body. The largest valid bodies (an execution payload envelope full
/// of deposit requests, a phase 0 block full of attester slashings) hold under 100,000. 16 MiB of
/// `0,0,0,...` would hold eight million, which take gigabytes as a tree.
const VALUES_MAX: u32 = 1 << 18;

/// Upper bound of fields in one object; the largest container (an execution payload) has 19.
const FIELDS_MAX: usize = 64;

/// One JSON value.
#[derive(Debug)]
pub(super) enum Json<'a> {
    /// `null`
    Null,
    /// `true` or `false`
    Bool(bool),
    /// An unsigned integer of at most 64 bits.
    Integer(u64),
    /// Any other number.
    OtherNumber,
    /// A string.
    Text(Cow<'a, str>),
    /// An array.
    Array(Vec<Json<'a>>),
    /// An object, fields in the order of the text.
    Object(Vec<(Cow<'a, str>, Json<'a>)>),
}

impl<'a> Json<'a> {
    /// Reads a whole body.
    pub(super) fn read(body: &'a [u8]) -> Result<Self, ParseError> {
        let remaining_values = Cell::new(VALUES_MAX);
        let mut deserializer = serde_json::Deserializer::from_slice(body);
        let builder = TreeBuilder {
            remaining_values: &remaining_values,
        };
        let syntax_error = |error: serde_json::Error| ParseError::Json(error.to_string());

        let json = builder
            .deserialize(&mut deserializer)
            .map_err(syntax_error)?;
        deserializer.end().map_err(syntax_error)?;
        Ok(json)
    }

    /// The field of an object; a field that is `null` counts as absent, as clients write either.
    pub(super) fn get(&self, name: &str) -> Option<&Self> {
        let Self::Object(fields) = self else {
            return None;
        };

        fields
            .iter()
            .find(|(key, _)| key == name)
            .map(|(_, value)| value)
            .filter(|value| !matches!(value, Self::Null))
    }
}

/// Builds the tree; the recursion is bounded by `serde_json` (128 levels).
struct TreeBuilder<'c> {
    remaining_values: &'c Cell<u32>,
}

impl<'de> DeserializeSeed<'de> for TreeBuilder<'_> {
    type Value = Json<'de>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Json<'de>, D::Error> {
        match self.remaining_values.get().checked_sub(1) {
            Some(remaining) => self.remaining_values.set(remaining),
            None => {
                return Err(D::Error::custom(format_args!(
                    "more than {VALUES_MAX} values in one body"
                )));
            }
        }

        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for TreeBuilder<'_> {
    type Value = Json<'de>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JSON")
    }

    fn visit_unit<E: Error>(self) -> Result<Json<'de>, E> {
        Ok(Json::Null)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Json<'de>, E> {
        Ok(Json::Bool(value))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Json<'de>, E> {
        Ok(Json::Integer(value))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Json<'de>, E> {
        Ok(u64::try_from(value).map_or(Json::OtherNumber, Json::Integer))
    }

    fn visit_f64<E: Error>(self, _value: f64) -> Result<Json<'de>, E> {
        Ok(Json::OtherNumber)
    }

    fn visit_borrowed_str<E: Error>(self, value: &'de str) -> Result<Json<'de>, E> {
        Ok(Json::Text(Cow::Borrowed(value)))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Json<'de>, E> {
        Ok(Json::Text(Cow::Owned(value.to_owned())))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Json<'de>, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element_seed(TreeBuilder {
            remaining_values: self.remaining_values,
        })? {
            items.push(item);
        }
        Ok(Json::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Json<'de>, A::Error> {
        let mut fields: Vec<(Cow<'de, str>, Json<'de>)> = Vec::with_capacity(8);
        while let Some(Key(key)) = access.next_key()? {
            if fields.iter().any(|(known, _)| *known == key) {
                return Err(A::Error::custom(format_args!(
                    "the field \"{}\" is given twice",
                    truncate_for_error(&key)
                )));
            }
            if fields.len() == FIELDS_MAX {
                return Err(A::Error::custom(format_args!(
                    "more than {FIELDS_MAX} fields in one object"
                )));
            }

            let value = access.next_value_seed(TreeBuilder {
                remaining_values: self.remaining_values,
            })?;
            fields.push((key, value));
        }

        Ok(Json::Object(fields))
    }
}

/// A field name, borrowed where the text has no escapes.
#[derive(serde::Deserialize)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

/// Truncates untrusted text for an error message.
pub(super) fn truncate_for_error(text: &str) -> Cow<'_, str> {
    /// Maximum characters of untrusted text in an error message.
    const CHARS_MAX: usize = 40;

    match text.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => Cow::Owned(format!("{}...", &text[..end])),
        None => Cow::Borrowed(text),
    }
}
