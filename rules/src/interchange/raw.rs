//! The unvalidated JSON of an interchange file.
//!
//! Missing and mistyped fields are kept as values, so that [`super::parse`] can report their path.
//! Unknown fields are skipped. A duplicate field is a JSON error, because it is ambiguous.

use serde::de::value::MapAccessDeserializer;
use serde::de::{self, Deserialize, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use std::fmt;
use std::marker::PhantomData;

/// The limit on one list of records: the votes of 48 years.
const RECORDS_MAX: usize = 4_000_000;

/// The value found where a `T` is expected.
#[derive(Debug, Default)]
pub(super) enum RawField<T> {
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

/// The whole file. `Data` takes in the validators one by one, so that their JSON is not held all at once.
#[derive(Debug, serde::Deserialize)]
#[serde(bound = "Data: FromJson<'de>")]
pub(super) struct File<Data> {
    #[serde(default)]
    pub(super) metadata: RawField<Metadata>,
    #[serde(default)]
    pub(super) data: RawField<Data>,
    /// The embedded file in a key manager's response to `DELETE /eth/v1/keystores`.
    #[serde(default, alias = "slashingProtection")]
    pub(super) slashing_protection: RawField<Scalar>,
}

/// `metadata`.
#[derive(Debug, Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct Metadata {
    pub(super) interchange_format_version: RawField<Scalar>,
    pub(super) genesis_validators_root: RawField<Scalar>,
}

/// `data[]`.
#[derive(Debug, Default)]
pub(super) struct Validator {
    pub(super) pubkey: RawField<Scalar>,
    pub(super) signed_blocks: RawField<List<Record>>,
    pub(super) signed_attestations: RawField<List<Record>>,
    /// The key's status in a key manager's delete response.
    pub(super) status: RawField<Scalar>,
    /// The name of the first field that EIP-3076 does not have.
    pub(super) unknown_field: Option<String>,
}

/// `data[].signed_blocks[]` and `data[].signed_attestations[]`.
#[derive(Debug, Default)]
pub(super) struct Record {
    pub(super) slot: RawField<Decimal>,
    pub(super) source_epoch: RawField<Decimal>,
    pub(super) target_epoch: RawField<Decimal>,
    pub(super) signing_root: RawField<Scalar>,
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
pub(super) struct List<T>(pub(super) Vec<RawField<T>>);

/// Which JSON types can be a `Self`; everything else becomes [`RawField::Other`].
pub(super) trait FromJson<'de>: Sized {
    /// Whether all required fields are present.
    fn has_required_fields(&self) -> bool {
        true
    }

    /// Whether a list with only this item means an empty list.
    fn is_placeholder(&self) -> bool {
        false
    }

    fn from_number(_number: u64) -> RawField<Self> {
        RawField::Other("a number")
    }

    fn from_text(_text: &str) -> RawField<Self> {
        RawField::Other("a string")
    }

    fn from_array<A: SeqAccess<'de>>(mut items: A) -> Result<RawField<Self>, A::Error> {
        while items.next_element::<IgnoredAny>()?.is_some() {}
        Ok(RawField::Other("an array"))
    }

    fn from_object<A: MapAccess<'de>>(mut entries: A) -> Result<RawField<Self>, A::Error> {
        while entries.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
        Ok(RawField::Other("an object"))
    }
}

impl FromJson<'_> for Scalar {
    fn from_number(number: u64) -> RawField<Self> {
        RawField::Value(Self::Number(number))
    }

    fn from_text(text: &str) -> RawField<Self> {
        RawField::Value(Self::Text(text.to_owned()))
    }
}

impl FromJson<'_> for Decimal {
    fn from_number(number: u64) -> RawField<Self> {
        RawField::Value(Self(Ok(number)))
    }

    fn from_text(text: &str) -> RawField<Self> {
        // `u64::from_str` alone would accept a sign.
        let all_digits = text.bytes().all(|byte| byte.is_ascii_digit());
        let number = all_digits.then(|| text.parse().ok()).flatten();
        RawField::Value(Self(number.ok_or_else(|| text.to_owned())))
    }
}

impl<'de, T: FromJson<'de>> FromJson<'de> for List<T> {
    fn from_array<A: SeqAccess<'de>>(mut items: A) -> Result<RawField<Self>, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element::<RawField<T>>()? {
            let has_required_fields =
                matches!(&item, RawField::Value(value) if value.has_required_fields());
            // `[{}]` stands for an empty list, but only if nothing follows the `{}`.
            let is_placeholder = list.is_empty()
                && matches!(&item, RawField::Value(value) if value.is_placeholder());
            if is_placeholder && items.next_element::<IgnoredAny>()?.is_none() {
                break;
            }

            if list.len() == RECORDS_MAX {
                while items.next_element::<IgnoredAny>()?.is_some() {}
                return Ok(RawField::Other(
                    "one with over 4,000,000 records; put the rest into a further entry",
                ));
            }
            list.push(item);
            if !has_required_fields {
                // This item causes the file to be rejected, so discard the rest.
                while items.next_element::<IgnoredAny>()?.is_some() {}
            }
        }

        Ok(RawField::Value(Self(list)))
    }
}

// Hand-written, because serde buffers the full content of unknown fields when it collects them.
impl<'de> FromJson<'de> for Validator {
    fn from_object<A: MapAccess<'de>>(mut entries: A) -> Result<RawField<Self>, A::Error> {
        let mut validator = Self::default();
        while let Some(name) = entries.next_key::<String>()? {
            match name.as_str() {
                "pubkey" => validator.pubkey.set_once("pubkey", entries.next_value()?)?,
                "signed_blocks" => validator
                    .signed_blocks
                    .set_once("signed_blocks", entries.next_value()?)?,
                "signed_attestations" => validator
                    .signed_attestations
                    .set_once("signed_attestations", entries.next_value()?)?,
                _ => {
                    if name == "status" {
                        validator.status = entries.next_value()?;
                    } else {
                        entries.next_value::<IgnoredAny>()?;
                    }
                    validator.unknown_field.get_or_insert(name);
                }
            }
        }

        Ok(RawField::Value(validator))
    }
}

impl<'de> FromJson<'de> for Record {
    fn has_required_fields(&self) -> bool {
        matches!(self.slot, RawField::Value(_))
            || matches!(
                (&self.source_epoch, &self.target_epoch),
                (RawField::Value(_), RawField::Value(_))
            )
    }

    /// Older versions of Teku write `[{}]` for a validator that never attested.
    fn is_placeholder(&self) -> bool {
        !self.has_fields
    }

    fn from_object<A: MapAccess<'de>>(mut entries: A) -> Result<RawField<Self>, A::Error> {
        let mut record = Self::default();
        while let Some(field) = entries.next_key()? {
            record.has_fields = true;
            match field {
                RecordField::Slot => record.slot.set_once("slot", entries.next_value()?)?,
                RecordField::SourceEpoch => record
                    .source_epoch
                    .set_once("source_epoch", entries.next_value()?)?,
                RecordField::TargetEpoch => record
                    .target_epoch
                    .set_once("target_epoch", entries.next_value()?)?,
                RecordField::SigningRoot => record
                    .signing_root
                    .set_once("signing_root", entries.next_value()?)?,
                RecordField::Unknown => entries.next_value::<IgnoredAny>().map(drop)?,
            }
        }

        Ok(RawField::Value(record))
    }
}

impl<T> RawField<T> {
    fn set_once<E: de::Error>(&mut self, field: &'static str, value: Self) -> Result<(), E> {
        let is_first = matches!(std::mem::replace(self, value), Self::Missing);
        if is_first {
            Ok(())
        } else {
            Err(E::duplicate_field(field))
        }
    }
}

impl<'de, Data: FromJson<'de>> FromJson<'de> for File<Data> {
    fn from_object<A: MapAccess<'de>>(entries: A) -> Result<RawField<Self>, A::Error> {
        Self::deserialize(MapAccessDeserializer::new(entries)).map(RawField::Value)
    }
}

impl<'de> FromJson<'de> for Metadata {
    fn from_object<A: MapAccess<'de>>(entries: A) -> Result<RawField<Self>, A::Error> {
        Self::deserialize(MapAccessDeserializer::new(entries)).map(RawField::Value)
    }
}

impl<'de, T: FromJson<'de>> Deserialize<'de> for RawField<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(RawFieldVisitor(PhantomData))
    }
}

struct RawFieldVisitor<T>(PhantomData<T>);

impl<'de, T: FromJson<'de>> Visitor<'de> for RawFieldVisitor<T> {
    type Value = RawField<T>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("any JSON value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Self::Value, E> {
        Ok(RawField::Null)
    }

    fn visit_bool<E: de::Error>(self, _: bool) -> Result<Self::Value, E> {
        Ok(RawField::Other("a boolean"))
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Self::Value, E> {
        Ok(T::from_number(number))
    }

    fn visit_i64<E: de::Error>(self, _: i64) -> Result<Self::Value, E> {
        Ok(RawField::Other("a negative number"))
    }

    fn visit_f64<E: de::Error>(self, _: f64) -> Result<Self::Value, E> {
        Ok(RawField::Other(
            "a number with a fraction, an exponent or more than 64 bits",
        ))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        Ok(T::from_text(text))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Self::Value, A::Error> {
        T::from_array(items)
    }

    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<Self::Value, A::Error> {
        T::from_object(entries)
    }
}
