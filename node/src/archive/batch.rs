//! The rows that go into one database transaction. The rows of a log entry are never split across
//! batches, because the cursor can only point between entries.

use consigner_base::error::one_line;
use consigner_postgres::archive::{ArchiveError, ErrorKind};
use consigner_raft::{Cluster, Recorded, RecordedError};
use consigner_rules::archive::{ArchiveCursor, ArchiveRow, archive_rows};
use consigner_rules::codec;
use std::time::Duration;

/// Entries read from the outbox at a time. Each entry has at most 256 KiB.
const ENTRIES_PER_READ: usize = 32;

/// Maximum size of a batch. Bounds memory even when single changes are large: a policy has up to
/// 256 KiB.
const BYTES_MAX: usize = 8 << 20;

/// Rows that go to the database together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Batch {
    pub(super) before: ArchiveCursor,
    pub(super) rows: Vec<ArchiveRow>,
    pub(super) after: ArchiveCursor,
    bytes: usize,
}

impl Batch {
    pub(super) const fn new(before: ArchiveCursor) -> Self {
        Self {
            before,
            rows: Vec::new(),
            after: before,
            bytes: 0,
        }
    }

    /// Reads about `rows` rows after `from` out of this node's outbox, stopping at log index `upto`
    /// or before a hole. Fails if the hole comes first.
    pub(super) async fn read(
        cluster: &Cluster,
        from: ArchiveCursor,
        upto: u64,
        rows: usize,
    ) -> Result<Self, ArchiveError> {
        let batch = read_outbox(cluster, move |cluster| {
            Self::read_blocking(cluster, from, upto, rows)
        })
        .await?;

        batch.ok_or_else(|| {
            ErrorKind::Hole.error(format!(
                "this node lacks records after log index {}; requesting them from the other \
                 members. A gap is recorded only after every member has responded",
                from.index
            ))
        })
    }

    fn read_blocking(
        cluster: &Cluster,
        from: ArchiveCursor,
        upto: u64,
        rows_max: usize,
    ) -> Result<Option<Self>, RecordedError> {
        let Some(complete_end) = end_of_contiguous_rows(cluster, from.index)? else {
            return Ok(None);
        };
        let upto = complete_end.min(upto);

        let mut batch = Self::new(from);
        let mut reached_end = false;
        while !reached_end && !batch.is_full(rows_max) {
            let entries = cluster.recorded_after(batch.after.index, ENTRIES_PER_READ)?;
            reached_end = entries.is_empty();
            for entry in entries {
                reached_end = entry.index > upto;
                if reached_end || batch.is_full(rows_max) {
                    break;
                }
                batch.push(entry);
            }
            reached_end |= batch.after.index >= upto;
        }

        // Check for holes again: reading may have discovered damaged rows, and the batch must not
        // skip over them.
        let complete_end = end_of_contiguous_rows(cluster, from.index)?;
        let is_contiguous = batch.try_finish(complete_end, upto, reached_end);
        Ok(is_contiguous.then_some(batch))
    }

    pub(super) fn push(&mut self, entry: Recorded) {
        for row in archive_rows(entry.index, entry.proposed_at_ms, entry.changes) {
            self.after.add(&row);
            self.bytes += codec::encode(&row.change).len();
            self.rows.push(row);
        }
    }

    /// Returns `false` if the batch spans a hole. If everything up to `upto` was read, extends the
    /// batch over the trailing entries that have no rows.
    #[must_use]
    fn try_finish(&mut self, complete_upto: Option<u64>, upto: u64, reached_end: bool) -> bool {
        let Some(end_index) = complete_upto.map(|end| end.min(upto)) else {
            return false;
        };

        // `u64::MAX` means that there is no upper bound; the batch then ends with its last row.
        if reached_end && end_index != u64::MAX && self.after.index <= end_index {
            self.after.pass(end_index);
        }
        self.after.index <= end_index
    }

    pub(super) const fn is_full(&self, rows: usize) -> bool {
        self.rows.len() >= rows || self.bytes >= BYTES_MAX
    }
}

/// The log index up to which this node's outbox has every row after `after`. Returns `None` if the
/// very next entry lies in a hole.
fn end_of_contiguous_rows(cluster: &Cluster, after: u64) -> Result<Option<u64>, RecordedError> {
    Ok(cluster
        .recorded_range(after)?
        .filter(|(range_start, _)| *range_start == after)
        .map(|(_, upto)| upto))
}

/// Runs `read` on a thread that may block.
pub(super) async fn read_outbox<T: Send + 'static>(
    cluster: &Cluster,
    read: impl FnOnce(&Cluster) -> Result<T, RecordedError> + Send + 'static,
) -> Result<T, ArchiveError> {
    let cluster = cluster.clone();
    let joined = tokio::task::spawn_blocking(move || read(&cluster)).await;
    let result = joined.map_err(|_| ErrorKind::Other.error("reading the outbox failed"))?;
    result.map_err(|error| ErrorKind::Other.error(one_line(&error)))
}

/// How many rows go into a batch: as configured, or fewer while the database is too slow for that
/// many.
#[derive(Debug)]
pub(super) struct BatchSize {
    configured: usize,
    rows: usize,
}

impl BatchSize {
    pub(super) const fn new(configured: usize) -> Self {
        Self {
            configured,
            rows: configured,
        }
    }

    pub(super) const fn rows(&self) -> usize {
        self.rows
    }

    /// Shrinks after a batch of this many rows missed its deadline.
    pub(super) fn shrink_after_timeout(&mut self, batch_rows: usize) {
        self.rows = (batch_rows.min(self.rows) / 4).max(1);
    }

    /// Grows if twice as many rows would easily have met the deadline.
    pub(super) fn grow_if_fast(&mut self, rows: usize, elapsed: Duration, deadline: Duration) {
        if elapsed < deadline / 4 {
            self.rows = self.rows.max(rows.saturating_mul(2)).min(self.configured);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_rules::Change;
    use consigner_rules::primitives::{ClusterId, PublicKey};

    fn batch(entries: &[u64]) -> Batch {
        let mut batch = Batch::new(ArchiveCursor {
            index: 100,
            ..ArchiveCursor::begin(&ClusterId([1; 16]))
        });
        for &index in entries {
            let changes = vec![Change::KeyAdded(PublicKey([1; 48]))];
            batch.push(Recorded {
                index,
                proposed_at_ms: 1,
                changes,
            });
        }
        batch
    }

    /// The batch's last log index, if it may be written.
    fn closed(entries: &[u64], reach: Option<u64>, upto: u64, is_read: bool) -> Option<u64> {
        let mut batch = batch(entries);
        batch
            .try_finish(reach, upto, is_read)
            .then_some(batch.after.index)
    }

    #[test]
    fn batches_shrink_after_a_missed_deadline_and_grow_back() {
        let second = Duration::from_secs(1);
        let deadline = Duration::from_secs(30);
        let mut size = BatchSize::new(5_000);

        size.shrink_after_timeout(400);
        assert_eq!(size.rows(), 100);
        size.grow_if_fast(100, second * 20, deadline);
        size.grow_if_fast(3, second, deadline);
        assert_eq!(size.rows(), 100, "neither shows that more would fit");
        size.grow_if_fast(100, second, deadline);
        assert_eq!(size.rows(), 200);
        size.grow_if_fast(4_000, second, deadline);
        assert_eq!(size.rows(), 5_000);
        size.shrink_after_timeout(2);
        assert_eq!(size.rows(), 1);
    }

    #[test]
    fn a_batch_never_passes_over_a_hole() {
        const END: u64 = u64::MAX;
        // Nothing is missing.
        assert_eq!(closed(&[120, 140], Some(END), END, true), Some(140));
        assert_eq!(
            closed(&[], Some(END), END, true),
            Some(100),
            "nothing is there yet"
        );
        assert_eq!(
            closed(&[120], Some(END), 150, true),
            Some(150),
            "up to a hole that is known"
        );
        assert_eq!(
            closed(&[120], Some(END), 150, false),
            Some(120),
            "full: what follows comes next"
        );
        // A hole that is known, and another one below it that is not.
        assert_eq!(
            closed(&[], None, 500, true),
            None,
            "right behind the cursor"
        );
        assert_eq!(closed(&[301, 400], None, 500, true), None);
        assert_eq!(
            closed(&[120, 301], Some(130), 500, true),
            None,
            "among the rows"
        );
        assert_eq!(
            closed(&[120], Some(130), 500, true),
            Some(130),
            "as far as nothing is missing"
        );
        assert_eq!(closed(&[], Some(130), END, true), Some(130));
    }
}
