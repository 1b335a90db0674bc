//! Encoding of commands and records in the Raft log, on the wire and in the state store: one
//! version byte, then MessagePack. Storage and the peer channel add their own checksums and
//! framing.
//!
//! | format version | written by | read by |
//! |---|---|---|
//! | 1 | 0.1 | 0.1 |

use serde::{Serialize, de::DeserializeOwned};

/// The format version that this binary writes.
pub const FORMAT_VERSION: u8 = 1;

/// Keeps a hostile message from overflowing the stack. Real ones nest about ten levels deep.
///
/// Only arrays and maps count, so no decoded enum may hold itself without one in between.
const DEPTH_MAX: usize = 128;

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
    Malformed(#[source] rmp_serde::decode::Error),
    /// The body holds a command, or another variant, that this binary does not know.
    #[error("the record was written by a newer release, or is damaged ({0}); run a newer binary")]
    Unknown(String),
    /// Bytes follow the record.
    #[error("{0} unexpected bytes follow the record")]
    Trailing(usize),
}

impl DecodeError {
    /// serde reports an unknown variant only in the error text.
    fn classify(error: rmp_serde::decode::Error) -> Self {
        if let rmp_serde::decode::Error::Syntax(text) = &error
            && text.starts_with("unknown variant")
        {
            return Self::Unknown(text.clone());
        }
        Self::Malformed(error)
    }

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
#[expect(
    clippy::expect_used,
    reason = "writing plain data to memory cannot fail"
)]
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(USUAL_RECORD_BYTES);
    bytes.push(FORMAT_VERSION);
    rmp_serde::encode::write(&mut bytes, value).expect("plain data encodes");
    bytes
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
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let (version, mut rest) = bytes.split_first().ok_or(DecodeError::Empty)?;
    if *version != FORMAT_VERSION {
        return Err(DecodeError::Version { found: *version });
    }

    let mut reader = rmp_serde::Deserializer::new(&mut rest);
    // It refuses the depth that it is given.
    reader.set_max_depth(DEPTH_MAX + 1);
    let value = T::deserialize(&mut reader).map_err(DecodeError::classify)?;
    if !rest.is_empty() {
        return Err(DecodeError::Trailing(rest.len()));
    }

    Ok(value)
}

#[cfg(test)]
mod tests;
