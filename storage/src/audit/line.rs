//! The format of a line: `{"seq":7,"prev":"<hash of line 6>",...,"hash":"<hash>"}`.
//!
//! `hash` is the SHA-256 of the line's own bytes up to `,"hash":"`, so nothing needs to be
//! canonicalised. A checkpoint has a signature before its hash, over the bytes up to
//! `,"signature":"`.

use aws_lc_rs::digest::{SHA256, digest};
use consigner_rules::AuditEntry;
use serde::{Deserialize, Serialize};

use super::key::{SIGNATURE_FIELD, is_signed, unhex};
use crate::records::{ChainHead, Link};

/// Version of the format, named in every checkpoint.
pub(super) const FORMAT: u32 = 1;

/// The highest sequence number. Every JSON parser can represent it exactly, and adding to it cannot
/// overflow.
pub(super) const SEQ_MAX: u64 = 1 << 53;

/// Room for ten fields of 2 KiB, even if every byte needs a six-byte JSON escape.
pub(super) const LINE_BYTES_MAX: usize = 256 * 1024;

pub(super) const CHECKPOINT_PURPOSE: &str = "consigner audit checkpoint 1";
pub(super) const HASH_FIELD: &str = r#","hash":""#;

/// `,"hash":"`, 64 digits, `"}`.
const TAIL_BYTES: usize = HASH_FIELD.len() + 64 + 2;

/// SHA-256.
pub(super) type Hash = [u8; 32];

pub(super) fn hash_of(bytes: &[u8]) -> Hash {
    digest(&SHA256, bytes)
        .as_ref()
        .try_into()
        .unwrap_or_default()
}

/// The content of a line, without its position in the chain.
#[derive(Serialize, Debug)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub(super) enum Body {
    Event(AuditEntry),
    Checkpoint {
        why: CheckpointCause,
        reason: String,
        /// The last line before a gap.
        #[serde(skip_serializing_if = "Option::is_none")]
        after: Option<u64>,
        format: u32,
        cluster: String,
        public_key: String,
    },
    /// Lines were dropped.
    LeftOut {
        count: u64,
        reason: String,
    },
    /// An incomplete write was cut from the end of `file` after a crash, just before line `before`.
    /// The removed bytes are saved in the file named by `kept`.
    Torn {
        file: String,
        before: u64,
        bytes: u64,
        kept: String,
        sha256: String,
    },
    /// Retention deletes a file whose last line is `upto`. Counts only if a checkpoint follows
    /// directly.
    Deleted {
        file: String,
        upto: u64,
    },
}

/// Why a checkpoint was written.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "kebab-case")]
pub(super) enum CheckpointCause {
    /// The first line ever.
    First,
    Start,
    Periodic,
    /// The last line of a full file.
    Full,
    /// The first line of the file that follows a full one.
    File,
    /// Confirms the deletion in the line before.
    Deleted,
    Stop,
    /// The first line of a fresh file after a failed write; the sequence numbers between `after`
    /// and this line are unused.
    Gap,
    /// The first line of a new segment: the chain before it is broken.
    Break,
}

/// A line as it is in the file.
pub(super) struct RawLine {
    /// Without the newline; only the start of a line that is too long.
    pub(super) bytes: Vec<u8>,
    /// Position in the file, from 1.
    pub(super) number: u64,
    /// Offset of the next line.
    pub(super) end: u64,
    /// Whether the file ends in the middle of this line.
    pub(super) is_cut: bool,
}

impl RawLine {
    /// Parses the line and checks its own hash, without checking its place in the chain.
    pub(super) fn parse(&self) -> Result<Record<'_>, String> {
        let damaged = |reason: &str| format!("damaged: this is not an audit log line ({reason})");
        if self.bytes.len() > LINE_BYTES_MAX {
            return Err(damaged("longer than any line"));
        }

        let text = std::str::from_utf8(&self.bytes).unwrap_or_default();
        let (hashed, hash) =
            split_hash(text).ok_or_else(|| damaged("it does not end with a hash"))?;
        if hash_of(hashed.as_bytes()) != hash {
            return Err("altered: this line does not match its hash".to_owned());
        }

        let fields: Fields =
            serde_json::from_str(text).map_err(|error| damaged(&error.to_string()))?;
        if fields.seq > SEQ_MAX {
            return Err(damaged(&format!("its number is above {SEQ_MAX}")));
        }

        Ok(Record { text, hash, fields })
    }

    /// The number that the line starts with, even if the rest is damaged.
    pub(super) fn claimed_seq(&self) -> Option<u64> {
        let digits = self.bytes.strip_prefix(br#"{"seq":"#)?;
        let end = digits.iter().position(|byte| !byte.is_ascii_digit())?;
        std::str::from_utf8(&digits[..end]).ok()?.parse().ok()
    }
}

fn split_hash(text: &str) -> Option<(&str, Hash)> {
    let hashed_len = text.len().checked_sub(TAIL_BYTES)?;
    let (hashed, tail) = text.split_at_checked(hashed_len)?;
    let digits = tail.strip_prefix(HASH_FIELD)?.strip_suffix("\"}")?;
    Some((hashed, unhex(digits)?))
}

/// A line that matches its own hash.
pub(super) struct Record<'a> {
    pub(super) text: &'a str,
    pub(super) hash: Hash,
    pub(super) fields: Fields,
}

/// The fields that verification checks.
#[derive(Deserialize)]
pub(super) struct Fields {
    pub(super) seq: u64,
    prev: String,
    pub(super) time_ms: u64,
    pub(super) node: u64,
    kind: String,
    pub(super) why: Option<CheckpointCause>,
    #[serde(default)]
    pub(super) reason: String,
    pub(super) after: Option<u64>,
    pub(super) format: Option<u32>,
    pub(super) cluster: Option<String>,
    public_key: Option<String>,
    signature: Option<String>,
    file: Option<String>,
    pub(super) upto: Option<u64>,
    count: Option<u64>,
    bytes: Option<u64>,
    kept: Option<String>,
}

impl Record<'_> {
    pub(super) fn is_deletion(&self) -> bool {
        self.fields.kind == "deleted"
    }

    pub(super) fn is_checkpoint(&self) -> bool {
        self.fields.kind == "checkpoint"
    }

    pub(super) fn link(&self) -> Link {
        let seq = self.fields.seq;
        Link {
            first: seq,
            prev: unhex(&self.fields.prev),
            end: ChainHead {
                seq,
                hash: self.hash,
            },
        }
    }

    /// The notice to show the operator if this line records an event of the log itself, such as
    /// dropped lines or a deleted file.
    pub(super) fn notice(&self) -> Option<String> {
        let fields = &self.fields;
        let reason = &fields.reason;
        Some(match (fields.kind.as_str(), fields.why) {
            ("left-out", _) => format!(
                "{} lines were left out: {reason}",
                fields.count.unwrap_or_default()
            ),
            ("torn", _) => format!(
                "a crash tore the end of the file; {} bytes were cut and are kept in {}",
                fields.bytes.unwrap_or_default(),
                fields.kept.as_deref().unwrap_or_default()
            ),
            ("deleted", _) => format!(
                "{} was deleted (files-max)",
                fields.file.as_deref().unwrap_or_default()
            ),
            ("checkpoint", Some(CheckpointCause::Gap)) => {
                format!(
                    "the disk failed after line {}: {reason}",
                    fields.after.unwrap_or_default()
                )
            }
            ("checkpoint", Some(CheckpointCause::Start)) if !reason.is_empty() => reason.clone(),
            ("checkpoint", Some(CheckpointCause::Break)) => {
                format!("a new segment begins: {reason}")
            }
            _ => return None,
        })
    }

    /// The key that a checkpoint names, if its signature is valid.
    pub(super) fn signer(&self) -> Option<[u8; 32]> {
        let public = unhex(self.fields.public_key.as_deref()?)?;
        let signature: [u8; 64] = unhex(self.fields.signature.as_deref()?)?;

        let unsigned_tail_len = SIGNATURE_FIELD.len() + 2 * signature.len() + 1 + TAIL_BYTES;
        let signed_len = self.text.len().checked_sub(unsigned_tail_len)?;
        let (signed, rest) = self.text.split_at_checked(signed_len)?;

        let is_last_field = rest.starts_with(SIGNATURE_FIELD);
        (is_last_field && is_signed(&public, CHECKPOINT_PURPOSE, signed, &signature))
            .then_some(public)
    }
}
