//! The outbox and the archive cursor.

use super::Cluster;
use crate::archive::{PeerAnswers, PeerRows};
use crate::outbox::{Recorded, RecordedError, decode_row};
use consigner_rules::archive::ArchiveCursor;
use consigner_status::OutboxStatus;

impl Cluster {
    /// Index of the last entry whose changes can be read from the outbox.
    #[must_use]
    pub fn applied_index(&self) -> u64 {
        self.consensus.applied_index()
    }

    /// Up to `max` entries after log index `after`, in log order; empty only if there are no more.
    /// Skips entries that changed nothing, and holes: see [`Cluster::recorded_range`]. Blocking.
    pub fn recorded_after(&self, after: u64, max: usize) -> Result<Vec<Recorded>, RecordedError> {
        let rows = self.storage.outbox()?.read_after(after, max)?;
        rows.into_iter()
            .map(|(index, row)| decode_row(index, &row))
            .collect()
    }

    /// The log index after which this node has every recorded change; `u64::MAX` if unknown. It is
    /// 0 until rows are purged or a snapshot replaces entries, unless members supplied those rows
    /// again. Blocking.
    pub fn recorded_since(&self) -> Result<u64, RecordedError> {
        Ok(self.storage.outbox()?.since()?)
    }

    /// The first range `(since, upto]` after log index `after` in which no row is missing here.
    /// Blocking.
    pub fn recorded_range(&self, after: u64) -> Result<Option<(u64, u64)>, RecordedError> {
        Ok(self.storage.outbox()?.covered_after(after)?)
    }

    /// The hash chain that this node has computed over the rows it has removed. Blocking.
    pub fn recorded_base(&self) -> Result<ArchiveCursor, RecordedError> {
        Ok(self.storage.outbox()?.base())
    }

    #[must_use]
    pub fn outbox_status(&self) -> OutboxStatus {
        self.outbox.status()
    }

    /// The first page of rows in `(after, upto]` that any member has; `None` if no member that
    /// answers has any. Waits a few seconds, once, for members that are down.
    pub async fn fetch_rows(
        &self,
        after: u64,
        upto: u64,
        answers: &mut PeerAnswers,
    ) -> Option<PeerRows> {
        self.parts.fetcher.fetch_rows(after, upto, answers).await
    }

    /// The cursor in the applied state; `None` before anything was archived.
    #[must_use]
    pub fn archive_cursor(&self) -> Option<ArchiveCursor> {
        self.consensus.archive_cursor()
    }
}
