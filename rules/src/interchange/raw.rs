//! The unvalidated JSON of an interchange file.
//!
//! Missing and mistyped fields are kept as values, so that [`super::parse`] can report their path.
//! Unknown fields are skipped. A duplicate field is a JSON error, because it is ambiguous.

use serde::de::value::MapAccessDeserializer;
use serde::de::{self, Deserialize, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use std::fmt;
use std::marker::PhantomData;

/// The value found where a `T` is expected.
#[derive(Debug, Default)]
pub(super) enum Given<T> {
    /// The field is absent.
    #[default]
    Missing,
    /// JSON `null`.
    Null,
    /// A value of another JSON type, with that type's name.
    Other(&'static str),
    /// A `T`.
    Value(T),
}

/// Any text, or a JSON number.
#[derive(Debug)]
pub(super) enum Scalar {
    Number(u64),
    Text(String),
}

/// A 64-bit number from a decimal string or a JSON number, or else the invalid text. Parsed early
/// because files hold very many.
#[derive(Debug)]
pub(super) struct Decimal(pub(super) Result<u64, String>);

/// The whole file.
#[derive(Debug, Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct File {
    pub(super) metadata: Given<Metadata>,
    pub(super) data: Given<List<Validator>>,
    /// The embedded file in a key manager's response to `DELETE /eth/v1/keystores`.
    #[serde(alias = "slashingProtection")]
    pub(super) slashing_protection: Given<Scalar>,
}

/// `metadata`.
#[derive(Debug, Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct Metadata {
    pub(super) interchange_format_version: Given<Scalar>,
    pub(super) genesis_validators_root: Given<Scalar>,
}

/// `data[]`.
#[derive(Debug, Default)]
pub(super) struct Validator {
    pub(super) pubkey: Given<Scalar>,
    pub(super) signed_blocks: Given<List<Record>>,
    pub(super) signed_attestations: Given<List<Record>>,
    /// The key's status in a key manager's delete response.
    pub(super) status: Given<Scalar>,
    /// The name of the first field that EIP-3076 does not have.
    pub(super) unknown: Option<String>,
}

/// `data[].signed_blocks[]` and `data[].signed_attestations[]`.
#[derive(Debug, Default)]
pub(super) struct Record {
    pub(super) slot: Given<Decimal>,
    pub(super) source_epoch: Given<Decimal>,
    pub(super) target_epoch: Given<Decimal>,
    pub(super) signing_root: Given<Scalar>,
    /// Whether the object has any field at all. Unknown fields count too, because they may hold the
    /// record under other names.
    has_fields: bool,
}

#[derive(serde::Deserialize)]
#[serde(field_identifier, rename_all = "snake_case")]
enum RecordField {
    Slot,
    SourceEpoch,
    TargetEpoch,
    SigningRoot,
    #[serde(other)]
    Unknown,
}

/// An array, truncated after its first invalid item. That item causes the file to be rejected
/// anyway, and keeping the rest would let a small file (`[0,0,0,...]`) use a great deal of memory.
#[derive(Debug)]
pub(super) struct List<T>(pub(super) Vec<Given<T>>);

/// Which JSON types can be a `Self`; everything else becomes [`Given::Other`].
trait Accept<'de>: Sized {
    /// Whether all required fields are present.
    fn is_whole(&self) -> bool {
        true
    }

    /// Whether a list with only this item means an empty list.
    fn is_placeholder(&self) -> bool {
        false
    }

    fn number(_number: u64) -> Given<Self> {
        Given::Other("a number")
    }

    fn text(_text: &str) -> Given<Self> {
        Given::Other("a string")
    }

    fn array<A: SeqAccess<'de>>(mut items: A) -> Result<Given<Self>, A::Error> {
        while items.next_element::<IgnoredAny>()?.is_some() {}
        Ok(Given::Other("an array"))
    }

    fn object<A: MapAccess<'de>>(mut entries: A) -> Result<Given<Self>, A::Error> {
        while entries.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
        Ok(Given::Other("an object"))
    }
}

impl Accept<'_> for Scalar {
    fn number(number: u64) -> Given<Self> {
        Given::Value(Self::Number(number))
    }

    fn text(text: &str) -> Given<Self> {
        Given::Value(Self::Text(text.to_owned()))
    }
}

impl Accept<'_> for Decimal {
    fn number(number: u64) -> Given<Self> {
        Given::Value(Self(Ok(number)))
    }

    fn text(text: &str) -> Given<Self> {
        // `u64::from_str` alone would accept a sign.
        let all_digits = text.bytes().all(|byte| byte.is_ascii_digit());
        let number = all_digits.then(|| text.parse().ok()).flatten();
        Given::Value(Self(number.ok_or_else(|| text.to_owned())))
    }
}

impl<'de, T: Accept<'de>> Accept<'de> for List<T> {
    fn array<A: SeqAccess<'de>>(mut items: A) -> Result<Given<Self>, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element::<Given<T>>()? {
            let is_whole = matches!(&item, Given::Value(value) if value.is_whole());
            let is_placeholder =
                list.is_empty() && matches!(&item, Given::Value(value) if value.is_placeholder());
            if is_placeholder && items.next_element::<IgnoredAny>()?.is_none() {
                break;
            }

            list.push(item);
            if !is_whole {
                while items.next_element::<IgnoredAny>()?.is_some() {}
            }
        }

        Ok(Given::Value(Self(list)))
    }
}

// Hand-written, because serde buffers the full content of unknown fields when it collects them.
impl<'de> Accept<'de> for Validator {
    fn is_whole(&self) -> bool {
        matches!(self.pubkey, Given::Value(_)) || matches!(self.status, Given::Value(_))
    }

    fn object<A: MapAccess<'de>>(mut entries: A) -> Result<Given<Self>, A::Error> {
        let mut validator = Self::default();
        while let Some(name) = entries.next_key::<String>()? {
            match name.as_str() {
                "pubkey" => validator.pubkey.set("pubkey", entries.next_value()?)?,
                "signed_blocks" => validator
                    .signed_blocks
                    .set("signed_blocks", entries.next_value()?)?,
                "signed_attestations" => validator
                    .signed_attestations
                    .set("signed_attestations", entries.next_value()?)?,
                _ => {
                    if name == "status" {
                        validator.status = entries.next_value()?;
                    } else {
                        entries.next_value::<IgnoredAny>()?;
                    }
                    validator.unknown.get_or_insert(name);
                }
            }
        }

        Ok(Given::Value(validator))
    }
}

impl<'de> Accept<'de> for Record {
    fn is_whole(&self) -> bool {
        matches!(self.slot, Given::Value(_))
            || matches!(
                (&self.source_epoch, &self.target_epoch),
                (Given::Value(_), Given::Value(_))
            )
    }

    /// Older versions of Teku write `[{}]` for a validator that never attested.
    fn is_placeholder(&self) -> bool {
        !self.has_fields
    }

    fn object<A: MapAccess<'de>>(mut entries: A) -> Result<Given<Self>, A::Error> {
        let mut record = Self::default();
        while let Some(field) = entries.next_key()? {
            record.has_fields = true;
            match field {
                RecordField::Slot => record.slot.set("slot", entries.next_value()?)?,
                RecordField::SourceEpoch => record
                    .source_epoch
                    .set("source_epoch", entries.next_value()?)?,
                RecordField::TargetEpoch => record
                    .target_epoch
                    .set("target_epoch", entries.next_value()?)?,
                RecordField::SigningRoot => record
                    .signing_root
                    .set("signing_root", entries.next_value()?)?,
                RecordField::Unknown => entries.next_value::<IgnoredAny>().map(drop)?,
            }
        }

        Ok(Given::Value(record))
    }
}

impl<T> Given<T> {
    fn set<E: de::Error>(&mut self, field: &'static str, value: Self) -> Result<(), E> {
        let is_first = matches!(std::mem::replace(self, value), Self::Missing);
        if is_first {
            Ok(())
        } else {
            Err(E::duplicate_field(field))
        }
    }
}

impl<'de> Accept<'de> for File {
    fn object<A: MapAccess<'de>>(entries: A) -> Result<Given<Self>, A::Error> {
        Self::deserialize(MapAccessDeserializer::new(entries)).map(Given::Value)
    }
}

impl<'de> Accept<'de> for Metadata {
    fn object<A: MapAccess<'de>>(entries: A) -> Result<Given<Self>, A::Error> {
        Self::deserialize(MapAccessDeserializer::new(entries)).map(Given::Value)
    }
}

impl<'de, T: Accept<'de>> Deserialize<'de> for Given<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(GivenVisitor(PhantomData))
    }
}

struct GivenVisitor<T>(PhantomData<T>);

impl<'de, T: Accept<'de>> Visitor<'de> for GivenVisitor<T> {
    type Value = Given<T>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("any JSON value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Self::Value, E> {
        Ok(Given::Null)
    }

    fn visit_bool<E: de::Error>(self, _: bool) -> Result<Self::Value, E> {
        Ok(Given::Other("a boolean"))
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Self::Value, E> {
        Ok(T::number(number))
    }

    fn visit_i64<E: de::Error>(self, _: i64) -> Result<Self::Value, E> {
        Ok(Given::Other("a negative number"))
    }

    fn visit_f64<E: de::Error>(self, _: f64) -> Result<Self::Value, E> {
        Ok(Given::Other(
            "a number with a fraction, an exponent or more than 64 bits",
        ))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        Ok(T::text(text))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Self::Value, A::Error> {
        T::array(items)
    }

    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<Self::Value, A::Error> {
        T::object(entries)
    }
}
