//! Parses and validates an [`Interchange`]; reports the first error with its path.

use super::condense::RecordBudget;
use super::raw::{self, Decimal, FromJson, List, RawField, Scalar};
use super::{
    FORMAT_VERSION, Interchange, InterchangeError, Records, SignedAttestation, SignedBlock,
    TEXT_BYTES_MAX,
};
use crate::primitives::{HexError, PublicKey, Root, decode_fixed};
use serde::Deserialize as _;
use serde::de::{IgnoredAny, SeqAccess};
use serde_json::Deserializer;
use std::collections::BTreeMap;
use std::fmt;
use std::io::BufRead;
use std::str::FromStr;

/// Characters of a bad value quoted in an error: enough to recognise it, without exposing more of
/// an unknown file.
const QUOTED_CHARACTERS_MAX: usize = 40;

impl Interchange {
    /// Parses a file given as text or bytes. The first missing or invalid field rejects the whole
    /// file.
    ///
    /// Tolerates: JSON numbers instead of decimal strings; unknown fields; hexadecimal without
    /// `0x`; a signing root that is missing, null or of the wrong length (treated as unknown, the
    /// safest reading); a record list that is `null`, `[{}]` or omitted; repeated public keys
    /// (merged); a file embedded in a key manager's delete response.
    pub fn parse(text: impl AsRef<[u8]>) -> Result<Self, InterchangeError> {
        let text = text.as_ref();
        if text.len() > TEXT_BYTES_MAX {
            return Err(InterchangeError::Invalid(format!(
                "the interchange file has {} bytes, more than {TEXT_BYTES_MAX}; split it by validators",
                text.len()
            )));
        }

        // Windows editors prepend a byte-order mark.
        let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
        Self::validate::<false>(parse_top_level(
            Deserializer::from_slice(text),
            first_byte(text),
            &Path::Root,
        )?)
    }

    /// Like [`Self::parse`], for a stream of UTF-8 of any length. Of a long history only the newest records are
    /// kept; see [`Records::condense`].
    pub fn read_condensed(mut text: impl BufRead) -> Result<Self, InterchangeError> {
        let first = first_byte(text.fill_buf()?);
        Self::validate::<true>(parse_top_level(
            Deserializer::from_reader(text),
            first,
            &Path::Root,
        )?)
    }

    fn validate<const CONDENSES: bool>(
        mut file: raw::File<Entries<CONDENSES>>,
    ) -> Result<Self, InterchangeError> {
        let root = Path::Root;

        // A key manager's delete response has no metadata, and embeds the file as a string.
        if let (RawField::Missing, RawField::Value(Scalar::Text(embedded))) =
            (&file.metadata, &file.slashing_protection)
        {
            if let RawField::Value(Entries {
                failed_deletion: Some(index),
                ..
            }) = file.data
            {
                return Err(root.field("data").index(index).invalid_error(
                    "the other signer could not delete this key and may still sign with it; delete the \
                     key from that signer again",
                ));
            }
            let first = first_byte(embedded.as_bytes());
            file = parse_top_level(
                Deserializer::from_str(embedded),
                first,
                &root.field("slashing_protection"),
            )?;
        }

        let genesis_validators_root = parse_metadata(file.metadata, &root.field("metadata"))?;
        Ok(Self {
            genesis_validators_root,
            validators: require(file.data, &root.field("data"), "an array")?.validators?,
        })
    }
}

/// The entries of `data`. They are validated as they come, but their error waits until the whole file is read,
/// because it counts only if the metadata shows that they are meant as EIP-3076.
struct Entries<const CONDENSES: bool> {
    validators: Result<BTreeMap<PublicKey, Records>, InterchangeError>,
    /// The index of the first key that a key manager has failed to delete.
    failed_deletion: Option<usize>,
}

impl<'de, const CONDENSES: bool> FromJson<'de> for Entries<CONDENSES> {
    fn from_array<A: SeqAccess<'de>>(mut items: A) -> Result<RawField<Self>, A::Error> {
        let mut validators = Ok(BTreeMap::new());
        let mut budget = RecordBudget::default();
        let mut failed_deletion = None;
        for index in 0.. {
            let Some(entry) = items.next_element()? else {
                break;
            };
            failed_deletion = failed_deletion.or(is_failed_deletion(&entry).then_some(index));
            validators = validators.and_then(|mut validators| {
                let (key, records) =
                    parse_validator(entry, &Path::Root.field("data").index(index))?;
                if CONDENSES {
                    budget.add(&mut validators, key, records)?;
                } else {
                    validators.entry(key).or_default().append(records);
                }
                Ok(validators)
            });
        }
        Ok(RawField::Value(Self {
            validators,
            failed_deletion,
        }))
    }
}

fn is_failed_deletion(entry: &RawField<raw::Validator>) -> bool {
    matches!(
        entry,
        RawField::Value(raw::Validator { status: RawField::Value(Scalar::Text(status)), .. })
            if status.eq_ignore_ascii_case("error")
    )
}

fn parse_validator(
    raw: RawField<raw::Validator>,
    path: &Path<'_>,
) -> Result<(PublicKey, Records), InterchangeError> {
    let validator = require(raw, path, "an object")?;
    let public_key = parse_hex(
        validator.pubkey,
        &path.field("pubkey"),
        "a public key of 48 bytes as hexadecimal text",
    )?;
    let mut records = Records::default();
    let unknown_field = validator.unknown_field.as_deref();

    let blocks_path = path.field("signed_blocks");
    let blocks = parse_record_list(validator.signed_blocks, &blocks_path, unknown_field)?;
    for (index, raw) in blocks.into_iter().enumerate() {
        let path = blocks_path.index(index);
        let block = require(raw, &path, "an object")?;
        let slot = parse_number(block.slot, &path.field("slot"))?;
        let signing_root =
            parse_signing_root(block.signing_root, &path, &mut records.unusable_roots)?;
        records.blocks.push(SignedBlock { slot, signing_root });
    }

    let attestations_path = path.field("signed_attestations");
    let attestations = parse_record_list(
        validator.signed_attestations,
        &attestations_path,
        unknown_field,
    )?;
    for (index, raw) in attestations.into_iter().enumerate() {
        let path = attestations_path.index(index);
        let vote = require(raw, &path, "an object")?;
        let source_epoch = parse_number(vote.source_epoch, &path.field("source_epoch"))?;
        let target_epoch = parse_number(vote.target_epoch, &path.field("target_epoch"))?;
        let signing_root =
            parse_signing_root(vote.signing_root, &path, &mut records.unusable_roots)?;
        records.attestations.push(SignedAttestation {
            source_epoch,
            target_epoch,
            signing_root,
        });
    }

    Ok((public_key, records))
}

fn first_byte(text: &[u8]) -> Option<u8> {
    text.trim_ascii_start().first().copied()
}

/// Parses one JSON document, whose first byte that is no space is `first`.
fn parse_top_level<'de, Data: FromJson<'de>>(
    mut json: Deserializer<impl serde_json::de::Read<'de>>,
    first: Option<u8>,
    path: &Path<'_>,
) -> Result<raw::File<Data>, InterchangeError> {
    let file = RawField::deserialize(&mut json).map_err(|error| json_error(first, error, false))?;
    if let Err(error) = json.end() {
        let has_second_document = IgnoredAny::deserialize(&mut json).is_ok();
        return Err(json_error(first, error, has_second_document));
    }
    require(file, path, "an object")
}

fn json_error(
    first: Option<u8>,
    error: serde_json::Error,
    has_second_document: bool,
) -> InterchangeError {
    let location = format!("line {} column {}", error.line(), error.column());
    InterchangeError::Json(match first {
        _ if error.is_io() => return InterchangeError::Io(error.into()),
        None if error.is_eof() => "is empty".to_owned(),
        Some(b'<') => "is a web page or XML, not JSON".to_owned(),
        _ if error.is_eof() => format!("is truncated: its JSON ends at {location}"),
        _ if error.is_data() => format!("has the same field twice, at {location}"),
        Some(b'{') if has_second_document => {
            format!("holds a second document at {location}: put each into a file of its own")
        }
        _ => format!("is not valid JSON at {location}"),
    })
}

/// Checks the version first: the fields of another version may have other names.
fn parse_metadata(raw: RawField<raw::Metadata>, path: &Path<'_>) -> Result<Root, InterchangeError> {
    let metadata = require(raw, path, "an object")?;
    let version = path.field("interchange_format_version");
    let found = match require(
        metadata.interchange_format_version,
        &version,
        "the text \"5\"",
    )? {
        Scalar::Text(text) => text,
        Scalar::Number(number) => number.to_string(),
    };

    if found != FORMAT_VERSION {
        return Err(version.invalid_error(format!(
            "version \"{}\" is not supported, only \"{FORMAT_VERSION}\"; export the history again with a current release \
             of the other signer",
            shorten(&found)
        )));
    }

    parse_hex(
        metadata.genesis_validators_root,
        &path.field("genesis_validators_root"),
        "32 bytes as hexadecimal text",
    )
}

fn require<T>(
    raw: RawField<T>,
    path: &Path<'_>,
    expected: &'static str,
) -> Result<T, InterchangeError> {
    match raw {
        RawField::Value(value) => Ok(value),
        RawField::Missing => Err(path.invalid_error("missing")),
        RawField::Null => Err(path.type_error(expected, "null")),
        RawField::Other(found) => Err(path.type_error(expected, found)),
    }
}

/// A list of records. Go programs write an empty one as `null` or omit it. Omitting it is an error
/// if there is an unknown field, so that a mistyped name is not read as "nothing was signed".
fn parse_record_list<T>(
    raw: RawField<List<T>>,
    path: &Path<'_>,
    unknown_field: Option<&str>,
) -> Result<Vec<RawField<T>>, InterchangeError> {
    match (raw, unknown_field) {
        (RawField::Null, _) | (RawField::Missing, None) => Ok(Vec::new()),
        (RawField::Missing, Some(name)) => Err(path.invalid_error(format!(
            "missing, and the field \"{}\" is unknown: rename it if it holds these records, or else remove it",
            shorten(name)
        ))),
        (raw, _) => require(raw, path, "an array").map(|list| list.0),
    }
}

fn parse_number(raw: RawField<Decimal>, path: &Path<'_>) -> Result<u64, InterchangeError> {
    let Decimal(number) = require(raw, path, "a decimal number as text")?;
    number.map_err(|text| {
        path.invalid_error(format!(
            "expected a decimal number from 0 to {}, got \"{}\"",
            u64::MAX,
            shorten(&text)
        ))
    })
}

fn parse_hex<T>(
    raw: RawField<Scalar>,
    path: &Path<'_>,
    expected: &'static str,
) -> Result<T, InterchangeError>
where
    T: FromStr<Err = HexError>,
{
    match require(raw, path, expected)? {
        Scalar::Text(text) => text
            .parse()
            .map_err(|error: HexError| path.invalid_error(error)),
        Scalar::Number(_) => Err(path.type_error(expected, "a number")),
    }
}

/// Parses the optional signing root. A root of the wrong length is counted in `unusable` and
/// treated as unknown. That is safe: it cannot equal any of our roots, and an unknown root
/// conflicts with every message at its slot or target.
fn parse_signing_root(
    raw: RawField<Scalar>,
    record: &Path<'_>,
    unusable: &mut usize,
) -> Result<Option<Root>, InterchangeError> {
    let path = record.field("signing_root");
    if matches!(raw, RawField::Missing | RawField::Null) {
        return Ok(None);
    }

    let expected = "hexadecimal text or null";
    let text = match require(raw, &path, expected)? {
        Scalar::Text(text) => text,
        Scalar::Number(_) => return Err(path.type_error(expected, "a number")),
    };

    match decode_fixed(&text) {
        Ok(bytes) => Ok(Some(Root(bytes))),
        Err(HexError::Length { .. }) if is_hexadecimal(&text) => {
            *unusable += 1;
            Ok(None)
        }
        Err(HexError::Length { .. } | HexError::Digit) => Err(path.invalid_error(HexError::Digit)),
    }
}

fn is_hexadecimal(text: &str) -> bool {
    text.strip_prefix("0x")
        .unwrap_or(text)
        .bytes()
        .all(|byte| byte.is_ascii_hexdigit())
}

fn shorten(text: &str) -> String {
    text.chars()
        .take(QUOTED_CHARACTERS_MAX)
        .filter(|character| !character.is_control())
        .collect()
}

/// A location in the file; allocates only on error.
enum Path<'a> {
    Root,
    Field(&'a Path<'a>, &'static str),
    Index(&'a Path<'a>, usize),
}

impl Path<'_> {
    const fn field(&self, name: &'static str) -> Path<'_> {
        Path::Field(self, name)
    }

    const fn index(&self, index: usize) -> Path<'_> {
        Path::Index(self, index)
    }

    fn invalid_error(&self, problem: impl fmt::Display) -> InterchangeError {
        InterchangeError::Invalid(format!("{self}: {problem}"))
    }

    fn type_error(&self, expected: &str, found: &str) -> InterchangeError {
        self.invalid_error(format!("expected {expected}, got {found}"))
    }
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root => formatter.write_str("file"),
            Self::Field(Path::Root, name) => formatter.write_str(name),
            Self::Field(parent, name) => write!(formatter, "{parent}.{name}"),
            Self::Index(parent, index) => write!(formatter, "{parent}[{index}]"),
        }
    }
}
