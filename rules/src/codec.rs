//! Encoding of commands and records in the Raft log, on the wire and in the state store: one
//! version byte, then MessagePack. Storage and the peer channel add their own checksums and
//! framing.
//!
//! | format version | written by | read by |
//! |---|---|---|
//! | 1 | 0.1 | 0.1 |

mod reader;
mod token;

use reader::Reader;
use serde::Serialize;
use serde::de::{self, DeserializeOwned};
use std::fmt::Display;

/// The format version that this binary writes.
pub const FORMAT_VERSION: u8 = 1;

/// Maximum size of an encoded command or batch, in bytes.
///
/// openraft 0.9 times out an append after one heartbeat interval and retries forever, so an entry
/// must transfer quickly on any reasonable link.
pub const COMMAND_BYTES_MAX: usize = 256 * 1024;

/// Room for a key's history, which every signed vote encodes.
const USUAL_RECORD_BYTES: usize = 128;

/// Why bytes could not be decoded.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// No bytes at all.
    #[error("empty record")]
    Empty,
    /// The format version is not the one this binary reads.
    #[error(
        "record format {found} is not readable by this binary (it reads format {FORMAT_VERSION})"
    )]
    Version {
        /// The version byte found.
        found: u8,
    },
    /// The body does not have the expected shape.
    #[error("malformed record")]
    Malformed(#[source] de::value::Error),
    /// The body holds a command, or another variant, that this binary does not know.
    #[error("the record was written by a newer release, or is damaged ({0}); run a newer binary")]
    Unknown(String),
    /// Bytes follow the record.
    #[error("{0} unexpected bytes follow the record")]
    Trailing(usize),
}

impl de::Error for Box<DecodeError> {
    #[cold]
    #[inline(never)]
    fn custom<T: Display>(problem: T) -> Self {
        Self::new(DecodeError::Malformed(de::Error::custom(problem)))
    }

    fn unknown_variant(variant: &str, expected: &'static [&'static str]) -> Self {
        let problem = de::value::Error::unknown_variant(variant, expected);
        Self::new(DecodeError::Unknown(problem.to_string()))
    }
}

fn malformed(problem: &str) -> Box<DecodeError> {
    de::Error::custom(problem)
}

impl DecodeError {
    /// Whether a newer release may be able to read the record.
    #[must_use]
    pub const fn is_newer(&self) -> bool {
        match self {
            Self::Unknown(_) => true,
            Self::Version { found } => *found > FORMAT_VERSION,
            Self::Empty | Self::Malformed(_) | Self::Trailing(_) => false,
        }
    }
}

/// Encodes a value: version byte, then MessagePack.
///
/// # Panics
/// On a sequence of unknown length, which MessagePack cannot express. No type of this crate has
/// one.
#[must_use]
#[inline(never)] // As for `decode`.
#[expect(
    clippy::expect_used,
    reason = "writing plain data to memory cannot fail"
)]
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(USUAL_RECORD_BYTES);
    bytes.push(FORMAT_VERSION);

    // rmp_serde also compiles each encoder for an owned `Vec`, so a borrowed one would double them.
    let mut serializer = rmp_serde::Serializer::new(bytes);
    value
        .serialize(&mut serializer)
        .expect("plain data encodes");
    serializer.into_inner()
}

/// Like [`encode`], but with field names. Readers skip unknown fields, so fields can be added
/// later.
///
/// # Panics
/// As [`encode`].
#[must_use]
#[expect(
    clippy::expect_used,
    reason = "writing plain data to memory cannot fail"
)]
pub fn encode_named<T: Serialize>(value: &T) -> Vec<u8> {
    let mut bytes = vec![FORMAT_VERSION];
    rmp_serde::encode::write_named(&mut bytes, value).expect("plain data encodes");
    bytes
}

/// Decodes the output of [`encode`] or [`encode_named`]. Rejects other versions and trailing bytes.
#[inline(never)] // So that a crate reuses the decoders that its dependencies have compiled.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let (version, body) = bytes.split_first().ok_or(DecodeError::Empty)?;
    if *version != FORMAT_VERSION {
        return Err(DecodeError::Version { found: *version });
    }

    let mut reader = Reader::new(body);
    let value = T::deserialize(&mut reader).map_err(|error| *error)?;
    match reader.unread_bytes() {
        0 => Ok(value),
        count => Err(DecodeError::Trailing(count)),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::command::{
        Command, CommandBatch, HistoryImport, ImportedAttestation, ImportedBlock,
    };
    use crate::primitives::{PublicKey, Root};
    use crate::slashing::{AttestationMark, BlockMark, History, NewestAttestation};

    #[test]
    fn what_is_no_record_is_refused_with_the_reason() {
        let bytes = encode(&7_u64);
        assert_eq!(decode::<u64>(&bytes).unwrap(), 7);

        assert!(matches!(decode::<u64>(&[]), Err(DecodeError::Empty)));
        assert!(matches!(
            decode::<u64>(&[2, 7]),
            Err(DecodeError::Version { found: 2 })
        ));
        assert!(matches!(
            decode::<u64>(&[0, 7]),
            Err(DecodeError::Version { found: 0 })
        ));
        assert!(matches!(
            decode::<u64>(&bytes[..1]),
            Err(DecodeError::Malformed(_))
        ));
        assert!(matches!(
            decode::<u64>(&[1, 7, 7, 7]),
            Err(DecodeError::Trailing(2))
        ));
    }

    #[test]
    fn a_length_without_bytes_behind_it_allocates_nothing_and_fails() {
        // An array, a text and a byte string that claim 4 GiB each.
        for marker in [0xdd, 0xdb, 0xc6] {
            let bytes = [FORMAT_VERSION, marker, 0xff, 0xff, 0xff, 0xff];
            assert!(decode::<CommandBatch>(&bytes).is_err());
            assert!(decode::<Vec<u8>>(&bytes).is_err());
            assert!(decode::<String>(&bytes).is_err());
            assert!(decode::<PublicKey>(&bytes).is_err());
        }

        let mut deep = vec![0x91; 100_000];
        deep.insert(0, FORMAT_VERSION);
        assert!(decode::<CommandBatch>(&deep).is_err());
    }

    /// Format 1 is stored on disk: these bytes must stay readable as long as the table above lists
    /// it.
    #[test]
    fn format_1_is_pinned() {
        let history = History {
            block: Some(BlockMark {
                max_slot: 7,
                signed_root: None,
            }),
            attestation: Some(AttestationMark {
                max_source: 3,
                max_target: 300,
                newest: Some(NewestAttestation {
                    source: 3,
                    root: Root([0xaa; 32]),
                }),
            }),
        };

        let expected = format!("01929207c09303cd012c9203c420{}", "aa".repeat(32));
        assert_eq!(hex::encode(encode(&history)), expected);
        assert_eq!(
            decode::<History>(&hex::decode(expected).unwrap()).unwrap(),
            history
        );

        let import = HistoryImport {
            public_key: PublicKey([1; 48]),
            block: Some(ImportedBlock {
                slot: 9,
                signing_root: Some(Root([0xbb; 32])),
            }),
            attestation: Some(ImportedAttestation {
                max_source_epoch: 1,
                max_target_epoch: 2,
                at_max_target: None,
            }),
        };
        let commands = vec![Command::ImportHistory(import), Command::RenewPolicy];
        let batch = CommandBatch {
            proposed_at_ms: 1,
            checkpoint: None,
            commands,
        };

        let name = hex::encode("ImportHistory");
        let key = "01".repeat(48);
        let root = "bb".repeat(32);
        let renew = hex::encode("RenewPolicy");
        let expected = format!("019301c09281ad{name}93c430{key}9209c420{root}930102c0ab{renew}");
        assert_eq!(hex::encode(encode(&batch)), expected);
    }
}
