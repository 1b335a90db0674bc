//! Permanently removes rows that the archive has confirmed, or that exceed retention.
//!
//! The end of the removed range (the base) is made durable before a segment is deleted, so that the
//! range is never mistaken for a hole and the chain can continue. Damaged files are never removed.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use consigner_rules::archive::ArchiveCursor;

use super::{Outbox, OutboxError};
use crate::records;
use crate::segments::{Segment, SegmentError, decode_row, write_base};

/// The retention of rows without an external archive; `None` means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Retention {
    /// The maximum age, by proposal time.
    pub age: Option<Duration>,
    /// The maximum size; the oldest rows go first.
    pub bytes: Option<u64>,
}

impl Outbox {
    /// Removes the rows up to `cursor`, which the archive has confirmed, and the segments that end
    /// at or before it. A segment that spans it stays whole. Returns the number of segments
    /// removed.
    pub fn purge(&self, cursor: &ArchiveCursor) -> Result<usize, OutboxError> {
        let _moving = self.lock_moves();
        let confirmed: Vec<_> = {
            let mut catalog = self.catalog_mut();
            if catalog.base.is_none_or(|base| base.index < cursor.index) {
                // Update the base only in memory. Until a segment is removed, the base file would
                // only repeat the cursor in the replicated state, and writing it every second would
                // be wasteful.
                (catalog.base, catalog.is_base_durable) = (Some(*cursor), false);
            }
            catalog
                .segments
                .iter()
                .filter(|segment| segment.info.upto <= cursor.index)
                .cloned()
                .collect()
        };

        // Run both steps even if one fails, because on a full disk either of them frees space.
        let purge_result = self.store.outbox_purge(cursor.index);
        let removal_result = self.remove_segments(&confirmed, *cursor, true);
        purge_result?;

        self.damaged.lock().retain(|index| *index > cursor.index);
        self.conflicts.lock().retain(|index| *index > cursor.index);
        removal_result
    }

    /// Removes the oldest segments that exceed the age or size limit. Rows in the store and the
    /// newest segment stay.
    ///
    /// Age counts from the newest row or from `now_ms` (Unix milliseconds), whichever is earlier: a
    /// clock that jumps ahead must not empty the archive.
    pub fn retain(&self, retention: Retention, now_ms: u64) -> Result<usize, OutboxError> {
        self.retain_upto(u64::MAX, retention, now_ms)
    }

    /// As [`Outbox::retain`], but only segments that end at or before log index `upto` may go.
    pub fn retain_upto(
        &self,
        upto: u64,
        retention: Retention,
        now_ms: u64,
    ) -> Result<usize, OutboxError> {
        let _moving = self.lock_moves();
        // Persist the base now: with retention there is no purge at the next startup to restore it,
        // so rows that an earlier purge removed would look like a hole.
        self.save_base()?;

        let mut segments = self.catalog().segments.clone();
        if self.store.outbox_len() == 0 {
            segments.pop();
        }
        let removable_count = segments
            .iter()
            .take_while(|segment| segment.info.upto <= upto)
            .count();
        segments.truncate(removable_count);

        let over_size_count = self.count_over_size(&segments, retention.bytes);
        let over_age_count = self.count_over_age(&segments, retention.age, now_ms)?;
        segments.truncate(over_size_count.max(over_age_count));
        let Some(last) = segments.last() else {
            return Ok(0);
        };

        let mut end = last.info.end;
        // If the segment's end is damaged, its chain stops short.
        end.skip(last.info.upto);
        self.remove_segments(&segments, end, false)
    }

    /// Persists the end of the last purge, if it is only in memory.
    pub(super) fn save_base(&self) -> Result<(), SegmentError> {
        let unwritten = {
            let catalog = self.catalog();
            catalog.base.filter(|_| !catalog.is_base_durable)
        };

        if let Some(base) = unwritten {
            write_base(&*self.disk, &self.dir, &self.cluster_id, &base)?;
            self.catalog_mut().is_base_durable = true;
        }
        Ok(())
    }

    /// How many of the oldest segments exceed `limit`.
    fn count_over_size(&self, segments: &[Arc<Segment>], limit: Option<u64>) -> usize {
        let Some(limit) = limit else { return 0 };

        let mut bytes = self.bytes();
        let mut count = 0;
        for segment in segments {
            if bytes <= limit {
                break;
            }
            bytes = bytes.saturating_sub(segment.info.bytes);
            count += 1;
        }

        count
    }

    /// How many of the oldest segments are older than `age`.
    fn count_over_age(
        &self,
        segments: &[Arc<Segment>],
        age: Option<Duration>,
        now_ms: u64,
    ) -> Result<usize, OutboxError> {
        let Some(age) = age else { return Ok(0) };
        let age = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        let now_ms = now_ms.min(self.newest_ms()?.unwrap_or(now_ms));
        let Some(cutoff_ms) = now_ms.checked_sub(age) else {
            return Ok(0);
        };

        // A row counts as no newer than the rows after it, so one wrong clock cannot keep a segment
        // for ever.
        let mut newest = u64::MAX;
        let mut count = 0;
        for (i, segment) in segments.iter().enumerate().rev() {
            newest = newest.min(segment.info.newest_ms);
            if newest < cutoff_ms && count == 0 {
                count = i + 1;
            }
        }

        Ok(count)
    }

    /// When the newest row was proposed.
    fn newest_ms(&self) -> Result<Option<u64>, OutboxError> {
        if let Some((index, row)) = self.store.outbox_last()? {
            let (proposed_at_ms, _) = decode_row(index, &row)?;
            return Ok(Some(proposed_at_ms));
        }

        Ok(self
            .catalog()
            .segments
            .last()
            .map(|segment| segment.info.newest_ms))
    }

    /// Makes `cursor` the new base, then removes the segments. A segment that cannot be removed
    /// stays.
    ///
    /// On a full disk the base may be written after the removal instead, but only if the replicated
    /// state also holds the cursor (`is_cursor_replicated`).
    fn remove_segments(
        &self,
        segments_to_remove: &[Arc<Segment>],
        cursor: ArchiveCursor,
        is_cursor_replicated: bool,
    ) -> Result<usize, OutboxError> {
        if segments_to_remove.is_empty() {
            return Ok(0);
        }

        let advances_base = self
            .catalog()
            .base
            .is_none_or(|base| base.index <= cursor.index);
        let mut is_durable = true;
        if advances_base {
            match write_base(&*self.disk, &self.dir, &self.cluster_id, &cursor) {
                Err(error) if is_cursor_replicated && is_disk_full(&error) => is_durable = false,
                result => result?,
            }
        }

        {
            let mut catalog = self.catalog_mut();
            if advances_base {
                (catalog.base, catalog.is_base_durable) = (Some(cursor), is_durable);
            }
            catalog.segments.retain(|kept| {
                !segments_to_remove
                    .iter()
                    .any(|gone| Arc::ptr_eq(kept, gone))
            });
        }

        // The catalog lock has been released, so readers do not wait for the disk.
        let removed = self.unlink(segments_to_remove);
        if !is_durable {
            match write_base(&*self.disk, &self.dir, &self.cluster_id, &cursor) {
                // The base will be written with the next segment, or by the purge at the next
                // startup.
                Err(error) if is_disk_full(&error) => {}
                result => {
                    result?;
                    self.catalog_mut().is_base_durable = true;
                }
            }
        }

        removed
    }

    /// Deletes the files of segments that were removed from the catalog. If a file cannot be
    /// deleted, its segment is put back into the catalog.
    fn unlink(&self, segments: &[Arc<Segment>]) -> Result<usize, OutboxError> {
        let mut first_error = None;
        for segment in segments {
            if let Err(source) = self.disk.remove(segment.path())
                && source.kind() != ErrorKind::NotFound
            {
                self.add_to_catalog(Arc::clone(segment));
                let error = records::failed("removing", segment.path())(source);
                first_error.get_or_insert(SegmentError::Io(error));
            }
        }

        // A file that reappears after a crash is harmless: it is removed again.
        match first_error {
            Some(error) => Err(error.into()),
            None => Ok(segments.len()),
        }
    }
}

fn is_disk_full(error: &SegmentError) -> bool {
    matches!(error, SegmentError::Io(error) if error.source.kind() == ErrorKind::StorageFull)
}
