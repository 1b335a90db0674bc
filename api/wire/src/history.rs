//! Messages below `/admin/v1/history`.

use consigner_rules::PublicKey;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

/// An EIP-3076 interchange file, with its values as text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct File {
    /// The format version and the chain, passed through unchanged.
    pub metadata: Value,
    /// Sorted by public key.
    pub data: Vec<Validator>,
}

/// The records of one validator.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Validator {
    /// Public key, in lower-case hexadecimal with prefix.
    pub pubkey: String,
    pub signed_blocks: Vec<Block>,
    pub signed_attestations: Vec<Attestation>,
}

/// A signed block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    /// Decimal.
    pub slot: String,
    /// Hexadecimal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signing_root: Option<String>,
}

/// A signed attestation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attestation {
    /// Decimal.
    pub source_epoch: String,
    /// Decimal.
    pub target_epoch: String,
    /// Hexadecimal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signing_root: Option<String>,
}

/// One part of a complete export.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Page {
    /// The node whose outbox supplied the page.
    pub node: u64,
    /// The log index from which that node has every record, decimal.
    pub complete_from_log_index: String,
    /// The log index at which the export ends, decimal.
    pub upto: String,
    /// The log index after which the next page starts, decimal; `None` on the last page.
    pub next: Option<String>,
    pub interchange: File,
}

/// The result of a history import for one validator.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedHistory {
    pub pubkey: String,
    /// `merged`, `unchanged` or `error`.
    pub status: String,
    /// The greatest block slot in the file, decimal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slot: Option<String>,
    /// The greatest source epoch in the file, decimal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_epoch: Option<String>,
    /// The greatest target epoch in the file, decimal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target_epoch: Option<String>,
    pub message: String,
    /// Whether the records prove that two signers ran with this key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub two_signers: bool,
}

/// Low watermarks of one validator.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Marks {
    /// Greatest block slot, decimal.
    pub slot: Option<String>,
    /// Greatest source epoch, decimal.
    pub source_epoch: Option<String>,
    /// Greatest target epoch, decimal.
    pub target_epoch: Option<String>,
}

/// The high watermark, which limits what any validator may sign.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HighMark {
    /// Decimal.
    pub epoch: String,
    /// Decimal.
    pub slot: String,
}

/// One validator and its watermarks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValidatorWatermarks {
    pub pubkey: String,
    /// Whether the cluster holds its key.
    pub held: bool,
    /// What the validator has signed, or its floor where that is higher.
    #[serde(flatten)]
    pub marks: Marks,
    /// Present while a floor is above what the validator has signed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub floor: Option<ValidatorFloor>,
}

/// A floor that is part of a validator's watermarks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValidatorFloor {
    /// Why the floor was set, as text for the operator.
    pub cause: String,
    /// The date at which the floor was set.
    pub set_at: String,
    /// The watermarks without the floor.
    pub recorded: Marks,
}

/// All watermarks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watermarks {
    /// `None` unless an operator has set one.
    pub high_watermark: Option<HighMark>,
    /// Sorted by public key.
    pub data: Vec<ValidatorWatermarks>,
}

/// The result of [`RaiseWatermarks`] for one validator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaisedValidator {
    pub pubkey: String,
    /// `raised`, `unchanged` or `error`.
    pub status: String,
    pub before: Marks,
    pub after: Marks,
    /// Details, or empty.
    pub message: String,
}

/// The response to [`RaiseWatermarks`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Raised {
    /// Whether this was a dry run, which changes nothing.
    pub dry_run: bool,
    /// Sorted by public key.
    pub data: Vec<RaisedValidator>,
}

/// The response to a change of the high watermark.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HighWatermarkChanged {
    /// Whether this was a dry run, which changes nothing.
    pub dry_run: bool,
    pub before: Option<HighMark>,
    pub after: Option<HighMark>,
}

/// Raises low watermarks.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RaiseWatermarks {
    /// Block slot.
    pub slot: Option<Number>,
    /// Requires `target_epoch`.
    pub source_epoch: Option<Number>,
    /// Requires `source_epoch`.
    pub target_epoch: Option<Number>,
    /// The validators, unless `all` is set.
    pub pubkeys: Option<BTreeSet<PublicKey>>,
    /// All validators that the cluster knows.
    #[serde(default)]
    pub all: bool,
    /// Only report what would change.
    #[serde(default)]
    pub dry_run: bool,
    /// Accept watermarks far ahead of the clock.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_future: bool,
}

/// Sets the high watermark.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetHighWatermark {
    /// The limit for attestations.
    pub epoch: Number,
    /// The limit for blocks.
    pub slot: Number,
    /// Only report what would change.
    #[serde(default)]
    pub dry_run: bool,
}

/// Removes the high watermark.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClearHighWatermark {
    /// Only report what would change.
    #[serde(default)]
    pub dry_run: bool,
}

/// A number in a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Number {
    /// A JSON number.
    Whole(u64),
    /// Decimal text, as in the Ethereum APIs.
    Text(String),
}

impl Number {
    /// The value; `field` names it in the error.
    pub fn read(&self, field: &str) -> Result<u64, String> {
        match self {
            Self::Whole(number) => Ok(*number),
            Self::Text(text) => parse_decimal(field, text),
        }
    }
}

/// Parses a decimal number; `field` names it in the error.
pub fn parse_decimal(field: &str, text: &str) -> Result<u64, String> {
    // `u64::from_str` alone would also accept a leading `+`.
    let is_digits = text.bytes().all(|byte| byte.is_ascii_digit());
    match text.parse::<u64>() {
        Ok(number) if is_digits => Ok(number),
        Ok(_) | Err(_) => Err(format!(
            "{field}: {text:?} is not an unsigned 64-bit number"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_decimal_and_fit_64_bits() {
        assert_eq!(Number::Whole(7).read("slot"), Ok(7));
        assert_eq!(
            Number::Text("18446744073709551615".into()).read("slot"),
            Ok(u64::MAX)
        );

        for text in ["+1", "-1", "", "0x1", "1.0", "18446744073709551616"] {
            assert!(
                Number::Text(text.into())
                    .read("slot")
                    .unwrap_err()
                    .contains("slot"),
                "{text}"
            );
        }
    }
}
