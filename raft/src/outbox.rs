//! Each entry's changes, as they are read from this node's outbox.

use crate::types::Unavailable;
use consigner_rules::{Change, codec};
use consigner_storage::OutboxError;

/// The changes made by one log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recorded {
    /// Index of the entry.
    pub index: u64,
    /// When its proposer sent it, in milliseconds since the Unix epoch; information only.
    pub proposed_at_ms: u64,
    /// In the order in which they happened.
    pub changes: Vec<Change>,
}

/// Why the outbox could not be read.
#[derive(Debug, thiserror::Error)]
pub enum RecordedError {
    /// The node is stopping.
    #[error(transparent)]
    Stopping(#[from] Unavailable),
    /// The store or a segment failed.
    #[error("the outbox cannot be read")]
    Outbox(#[from] OutboxError),
    /// A row was written by another version.
    #[error("the outbox row of log index {index} cannot be read by this version")]
    Row {
        /// The row's log index.
        index: u64,
        #[source]
        source: codec::DecodeError,
    },
}

/// Decodes a stored outbox row.
pub(crate) fn decode_row(index: u64, row: &[u8]) -> Result<Recorded, RecordedError> {
    let (proposed_at_ms, changes) =
        codec::decode(row).map_err(|source| RecordedError::Row { index, source })?;
    Ok(Recorded {
        index,
        proposed_at_ms,
        changes,
    })
}
