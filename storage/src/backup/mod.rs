//! The format of a backup before encryption, and read-only access to the disk of a lost node
//! ([`Survivor`]).
//!
//! ```text
//! 0..8 magic "CNSGNbks" | 8..12 version u32 | 12..16 bytes of meta u32 | meta
//! number of records u64 | each record: length u32, key, length u32, value | SHA-256 of everything before
//! ```
//! Integers are little-endian. Meta and records are opaque here: `raft` interprets them, and `keys`
//! encrypts the result.

mod overlay;
mod restored;
mod superseded;
mod survivor;
#[cfg(test)]
mod tests;

use aws_lc_rs::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use consigner_base::bail;
use consigner_base::error::{Context as _, Error};
use consigner_rules::state::Record;

use crate::snapshot_body::{self, KeyValue};

pub use restored::{OldMember, Predecessors, Restored};
pub use superseded::Superseded;
pub use survivor::Survivor;

/// The decoded content of a backup.
#[derive(Clone, PartialEq, Eq)]
pub struct Content {
    /// The caller's metadata, opaque.
    pub meta: Vec<u8>,
    /// The records, in the order they were written.
    pub records: Vec<KeyValue>,
}

/// Format version; the only one that is read or written.
const VERSION: u32 = 1;
const MAGIC: &[u8; 8] = b"CNSGNbks";
const DAMAGED: &str = "the backup's checksum is wrong: it is damaged or cut short";

/// Encodes metadata and records as the content of a backup.
pub fn encode(meta: &[u8], records: impl IntoIterator<Item = Record>) -> Vec<u8> {
    let mut count = 0_u64;
    let body = snapshot_body::encode(records.into_iter().inspect(|_| count += 1));

    let mut bytes = MAGIC.to_vec();
    bytes.extend_from_slice(&VERSION.to_le_bytes());
    snapshot_body::put_field(&mut bytes, meta);
    bytes.extend_from_slice(&count.to_le_bytes());
    bytes.extend_from_slice(&body);

    let sum = digest(&SHA256, &bytes);
    bytes.extend_from_slice(sum.as_ref());
    bytes
}

/// The inverse of [`encode`]. Checks the version before the checksum, so that a newer format is not
/// reported as damage.
pub fn decode(bytes: &[u8]) -> Result<Content, Error> {
    let rest = bytes
        .strip_prefix(MAGIC)
        .context("the content is not a backup")?;

    let (version, rest) = rest.split_first_chunk().context(DAMAGED)?;
    let version = u32::from_le_bytes(*version);
    if version != VERSION {
        bail!("the backup has format {version}; this version reads {VERSION}: use a newer version");
    }

    let (rest, sum) = rest
        .split_last_chunk::<SHA256_OUTPUT_LEN>()
        .context(DAMAGED)?;
    if digest(&SHA256, &bytes[..bytes.len() - sum.len()]).as_ref() != sum {
        bail!("{DAMAGED}");
    }

    parse_content(rest).context(
        "the backup is malformed, although its checksum is correct, so another program must \
             have written it",
    )
}

/// Whether this is an undamaged backup in a format that only a newer release reads. Every format
/// begins with the magic and its version, and ends with the checksum.
#[must_use]
pub fn is_intact_newer_format(bytes: &[u8]) -> bool {
    let Some((content, sum)) = bytes.split_last_chunk::<SHA256_OUTPUT_LEN>() else {
        return false;
    };

    let version = content.strip_prefix(MAGIC).and_then(<[u8]>::first_chunk);
    version.is_some_and(|version| u32::from_le_bytes(*version) > VERSION)
        && digest(&SHA256, content).as_ref() == sum
}

fn parse_content(bytes: &[u8]) -> Option<Content> {
    let (meta, rest) = snapshot_body::field(bytes)?;
    let (count, body) = rest.split_first_chunk()?;
    let records = snapshot_body::decode(body).ok()?;
    (records.len() as u64 == u64::from_le_bytes(*count)).then(|| Content {
        meta: meta.to_vec(),
        records,
    })
}
