//! Compares the database with the rows that this node still has, and inserts the missing ones.
//!
//! This is needed because checking the head of the chain does not reveal a row that was altered or
//! deleted after it was written.

use super::batch::read_outbox;
use super::writer::Writer;
use consigner_postgres::archive::{ArchiveError, ErrorKind};
use consigner_raft::Cluster;
use consigner_rules::archive::ArchiveCursor;

/// The log range `(after, upto]` that is still to be compared.
pub(super) struct Comparison {
    pub(super) after: u64,
    pub(super) upto: u64,
}

impl Comparison {
    pub(super) const fn is_done(&self) -> bool {
        self.after >= self.upto
    }

    /// Compares one batch with a database whose chain ends at `head`. After a conflict, the next
    /// call moves on to the next batch; after any other error, it retries the same batch.
    pub(super) async fn compare_next_batch(
        &mut self,
        writer: &mut Writer<'_>,
        head: &ArchiveCursor,
    ) -> Result<(), ArchiveError> {
        let outbox_start = read_outbox(writer.cluster, Cluster::recorded_since).await?;
        // Start after the last gap: rows inside a gap cannot be added to the chain, even if this
        // node has them.
        let gaps = writer.archive.gaps(&writer.archived).await?;
        self.after = gaps
            .iter()
            .map(|gap| gap.upto)
            .fold(self.after.max(outbox_start), u64::max);
        if self.is_done() {
            return Ok(());
        }

        let from = ArchiveCursor {
            index: self.after,
            ..*head
        };
        let batch = writer.read(from, self.upto).await?;

        let refilled = writer.refill(head, &batch).await;
        let is_batch_done = match &refilled {
            Ok(()) => true,
            Err(error) => error.kind == ErrorKind::Conflict,
        };
        if is_batch_done {
            self.after = batch.after.index;
        }

        refilled
    }
}
