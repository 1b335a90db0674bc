//! Reads each entry's changes from this node's outbox.

use crate::cluster::Cluster;
use crate::disk::recover::Recovered;
use crate::types::Unavailable;
use consigner_rules::archive::ArchiveCursor;
use consigner_rules::{Change, codec};
use consigner_storage::{Outbox, OutboxError};
use std::sync::Arc;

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

impl Cluster {
    /// Up to `max` entries after log index `after`, in log order; empty only if there are no more.
    /// Skips entries that changed nothing, and holes: see [`Cluster::recorded_range`]. Blocking.
    pub fn recorded_after(&self, after: u64, max: usize) -> Result<Vec<Recorded>, RecordedError> {
        let rows = self.outbox()?.read_after(after, max)?;
        rows.into_iter()
            .map(|(index, row)| decoded(index, &row))
            .collect()
    }

    /// The log index after which this node has every recorded change; `u64::MAX` if unknown. It is
    /// 0 until rows are purged or a snapshot replaces entries, unless members supplied those rows
    /// again. Blocking.
    pub fn recorded_since(&self) -> Result<u64, RecordedError> {
        Ok(self.outbox()?.since()?)
    }

    /// The first range `(since, upto]` after log index `after` in which no row is missing here.
    /// Blocking.
    pub fn recorded_range(&self, after: u64) -> Result<Option<(u64, u64)>, RecordedError> {
        Ok(self.outbox()?.covered_after(after)?)
    }

    /// The hash chain that this node has computed over the rows it has removed. Blocking.
    pub fn recorded_base(&self) -> Result<ArchiveCursor, RecordedError> {
        Ok(self.outbox()?.base())
    }

    /// Index of the last entry whose changes can be read from the outbox.
    #[must_use]
    pub fn applied_index(&self) -> u64 {
        self.consensus
            .applied
            .watch_index()
            .borrow()
            .map_or(0, |position| position.index)
    }

    /// The outbox, until the node stops.
    pub(crate) fn outbox(&self) -> Result<Arc<Outbox>, Unavailable> {
        let outbox = self.recovered(|recovered| Arc::clone(&recovered.outbox));
        outbox.ok_or_else(|| Unavailable::because("the node is stopping"))
    }

    /// Rows waiting in the store and in segments, as the keeper last counted them. Cached because
    /// the outbox may block on a hung disk, and statuses are built on async threads.
    pub(crate) fn outbox_rows(&self) -> u64 {
        self.outbox.status().rows
    }

    /// The last log index that a durable snapshot covers: entries up to it are never applied again.
    pub(crate) fn durable_index(&self) -> u64 {
        let position = self.recovered(|recovered| recovered.snapshots.position());
        position.flatten().map_or(0, |position| position.index)
    }

    /// Reads from the open storage; `None` once it is closed.
    pub(crate) fn recovered<T>(&self, read: impl FnOnce(&Recovered) -> T) -> Option<T> {
        let recovered = self.recovered.lock();
        recovered.as_ref().map(read)
    }
}

/// Decodes a stored outbox row.
pub(crate) fn decoded(index: u64, row: &[u8]) -> Result<Recorded, RecordedError> {
    let (proposed_at_ms, changes) =
        codec::decode(row).map_err(|source| RecordedError::Row { index, source })?;
    Ok(Recorded {
        index,
        proposed_at_ms,
        changes,
    })
}
