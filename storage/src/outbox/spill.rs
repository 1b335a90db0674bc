//! Moves old rows out of the store into a segment.
//!
//! The rows leave the store only after the segment is durable under its name and was read back. A
//! crash in between leaves them in both places; the next spill compares them and finishes the move.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Outbox, OutboxError, open_range_after};
use crate::segments::{Page, Ranges, Segment, SegmentError, SegmentWriter};

/// When the store exceeds either limit, its oldest rows move to a segment until it is down to half
/// of the limits. Limits of zero spill everything.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SpillLimits {
    /// The number of rows.
    pub rows: u64,
    /// Their size in bytes.
    pub bytes: u64,
}

impl Outbox {
    /// Moves the store's oldest rows into one segment if it holds more than `limits`, but none
    /// after log index `upto`. Returns the number of rows moved.
    pub fn spill(&self, limits: SpillLimits, upto: u64) -> Result<u64, OutboxError> {
        let _moving = self.lock_moves();
        self.remove_duplicates()?;

        let rows = self.store.outbox_len();
        let bytes = self.store.outbox_bytes();
        if rows <= limits.rows && bytes <= limits.bytes {
            return Ok(0);
        }

        let goal = SpillLimits {
            rows: rows.saturating_sub(limits.rows / 2).min(SEGMENT_ROWS),
            bytes: bytes.saturating_sub(limits.bytes / 2).min(SEGMENT_BYTES),
        };

        let mut store_only = self.store_coverage()?;
        store_only.remove_all(&self.catalog().coverage());
        let open_range_start = open_range_after(&store_only);
        for &(after, end) in store_only.within(0, upto).as_slice() {
            // A range before a hole is covered to its end, even if its last entries have no rows.
            let precedes_hole = after < open_range_start;
            if let Some(segment) = self.write_segment(after, end, precedes_hole, goal)? {
                let info = segment.info.clone();
                self.add_to_catalog(Arc::new(segment));
                self.store
                    .outbox_remove_spilled(info.after, info.upto, &BTreeSet::new())?;
                return Ok(info.entries);
            }
        }

        Ok(0)
    }

    /// Writes rows from the start of `(after, end]` into a segment, until `goal` is met, the
    /// segment is full or the rows run out. Returns `None` if the range has no rows or its first
    /// row is damaged.
    fn write_segment(
        &self,
        after: u64,
        end: u64,
        precedes_hole: bool,
        goal: SpillLimits,
    ) -> Result<Option<Segment>, OutboxError> {
        let mut rows = self.scan_store(after, end, SCAN_BATCH_ROWS)?;
        if rows.first().is_none_or(|(_, row)| row.is_none()) {
            return Ok(None);
        }

        let mut writer = self.begin_segment(after)?;
        let mut upto = after;
        let mut count = 0;
        let mut bytes = 0;
        let mut is_drained = false;

        'run: while !is_drained {
            for (index, row) in rows {
                // A damaged row ends the segment: its entry is a hole, and the rest goes into
                // another segment.
                let Some(row) = row else { break 'run };
                if let Err(error) = writer.add(index, &row) {
                    writer.abort_segment();
                    return Err(error.into());
                }

                upto = index;
                count += 1;
                bytes += row.len() as u64;
                let is_goal_met = count >= goal.rows && bytes >= goal.bytes;
                let is_segment_full = count >= SEGMENT_ROWS || bytes >= SEGMENT_BYTES;
                if is_goal_met || is_segment_full {
                    break 'run;
                }
            }

            rows = self.scan_store(upto, end, SCAN_BATCH_ROWS)?;
            is_drained = rows.is_empty();
        }

        let upto = if is_drained && precedes_hole {
            end
        } else {
            upto
        };
        Ok(Some(self.finish_segment(writer, upto)?))
    }

    /// Makes a segment visible to readers.
    pub(super) fn add_to_catalog(&self, segment: Arc<Segment>) {
        let mut catalog = self.catalog_mut();
        catalog.segments.push(segment);
        catalog.sort();
    }

    /// Starts a segment that continues the chain.
    pub(super) fn begin_segment(&self, after: u64) -> Result<SegmentWriter<'_>, SegmentError> {
        // Without a durable base, a segment that follows it would seem to follow a hole.
        self.save_base()?;
        let cursor = self.catalog().cursor_before(after, &self.cluster_id);
        SegmentWriter::begin(&*self.disk, &self.dir, self.cluster_id, cursor, after)
    }

    /// Makes a segment durable and reads it back, every block.
    pub(super) fn finish_segment(
        &self,
        writer: SegmentWriter<'_>,
        upto: u64,
    ) -> Result<Segment, SegmentError> {
        let name = writer.finish(upto)?;
        let result = self.read_back(&name);
        if result.is_err() {
            // The rows are still in the store, so the bad file is of no value.
            let _removed = self.disk.remove(&self.dir.join(&name));
        }
        result
    }

    fn read_back(&self, name: &str) -> Result<Segment, SegmentError> {
        let segment = Segment::open(&*self.disk, &self.dir, name, &self.cluster_id)?;
        let file = segment.file(&*self.disk)?;
        for block in segment.blocks_after(0) {
            segment.read_block(&*file, block)?;
        }

        let fault = segment.faults().first().cloned();
        match fault {
            Some(fault) => Err(SegmentError::Fault(fault)),
            None => Ok(segment),
        }
    }

    /// Removes from the store the rows that a segment holds identically. Duplicates arise from a
    /// crash between the two steps of a spill, and from rebuilding the store by applying old
    /// entries again.
    pub(super) fn remove_duplicates(&self) -> Result<(), OutboxError> {
        let covered = self.catalog().coverage();
        for &(after, upto) in covered.as_slice() {
            let mut after = after;
            while let Some(next) = self.remove_duplicates_after(after, upto, &covered)? {
                after = next;
            }
        }
        Ok(())
    }

    /// Handles one page of duplicates; `None` when there are no more.
    fn remove_duplicates_after(
        &self,
        after: u64,
        upto: u64,
        covered: &Ranges,
    ) -> Result<Option<u64>, OutboxError> {
        let rows = self.scan_store(after, upto, SCAN_BATCH_ROWS)?;
        let Some(last) = rows.last().map(|(index, _)| *index) else {
            return Ok(None);
        };

        let mut page = Page::new(after, last, usize::MAX);
        page.read(&*self.disk, &self.catalog().segments)?;
        let end = page.bound();
        let segment_rows = match page.finish() {
            Err(SegmentError::Conflict(index)) => {
                // Two segments differ; spilling continues anyway.
                self.record_conflict(index);
                return Ok(None);
            }
            result => result?,
        };

        if self.catalog().coverage() != *covered {
            // A block turned out to be damaged, so the store may have the only copy.
            return Ok(None);
        }

        let mut conflicting = BTreeSet::new();
        for (index, row) in rows.into_iter().take_while(|(index, _)| *index <= end) {
            let in_segment = segment_rows
                .binary_search_by_key(&index, |(segment_index, _)| *segment_index)
                .ok()
                .and_then(|i| segment_rows.get(i));
            let is_same = match (&row, in_segment) {
                (Some(row), Some((_, segment_row))) => row == segment_row,
                // Damaged in the store, and intact in the segment.
                (None, Some(_)) => true,
                (_, None) => false,
            };
            if !is_same {
                conflicting.insert(index);
                self.record_conflict(index);
            }
        }

        self.store.outbox_remove_spilled(after, end, &conflicting)?;
        self.damaged
            .lock()
            .retain(|index| *index <= after || *index > end);
        Ok(Some(end))
    }

    fn record_conflict(&self, index: u64) {
        if self.conflicts.lock().insert(index) {
            tracing::error!(
                index,
                "the outbox has two different rows for the same log index; both are kept"
            );
        }
    }
}

/// Rows read from the store at once.
const SCAN_BATCH_ROWS: usize = 4096;
/// The maximum rows per segment. A segment is removed as a whole, so this bounds the granularity of
/// purging and retention. It also bounds the read-back before rows leave the store.
const SEGMENT_ROWS: u64 = 500_000;
/// Bytes before compression, for the same reason.
const SEGMENT_BYTES: u64 = 64 * 1024 * 1024;
