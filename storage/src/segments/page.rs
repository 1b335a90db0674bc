//! Merges rows from sources that may overlap into a bounded page. The page ends where two sources
//! disagree.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::error::SegmentError;
use super::format::Row;
use super::segment::Segment;
use crate::disk::Disk;

/// Rows of the entries after one index.
pub(crate) struct Page {
    after: u64,
    rows: BTreeMap<u64, Vec<u8>>,
    bytes: usize,
    max: usize,
    /// The last index that may still belong to the page.
    bound: u64,
    conflict: Option<u64>,
}

impl Page {
    /// A page of at most `max` rows of the entries `(after, upto]`.
    pub(crate) fn new(after: u64, upto: u64, max: usize) -> Self {
        Self {
            after,
            rows: BTreeMap::new(),
            bytes: 0,
            max,
            bound: upto,
            conflict: None,
        }
    }

    /// The page starts after this index.
    pub(crate) fn after(&self) -> u64 {
        self.after
    }

    /// The maximum number of rows.
    pub(crate) fn max(&self) -> usize {
        self.max
    }

    /// Rows after this index are no longer taken.
    pub(crate) fn bound(&self) -> u64 {
        self.bound
    }

    /// Adds a row if it belongs here.
    pub(crate) fn add(&mut self, index: u64, row: Vec<u8>) {
        if index <= self.after || index > self.bound {
            return;
        }

        if let Some(existing) = self.rows.get(&index) {
            if *existing != row {
                self.conflict = Some(index);
                self.bound = index - 1;
                self.truncate_to_bound();
            }
            return;
        }

        self.bytes += row.len();
        self.rows.insert(index, row);
        while self.rows.len() > self.max || (self.bytes > PAGE_BYTES_MAX && self.rows.len() > 1) {
            let Some((last, row)) = self.rows.pop_last() else {
                return;
            };
            self.bytes -= row.len();
            self.bound = last - 1;
        }
    }

    fn truncate_to_bound(&mut self) {
        let bound = self.bound;
        self.rows.retain(|index, _| *index <= bound);
        self.bytes = self.rows.values().map(Vec::len).sum();
    }

    /// Adds the rows of segments, which must be in log order.
    pub(crate) fn read(
        &mut self,
        disk: &dyn Disk,
        segments: &[Arc<Segment>],
    ) -> Result<(), SegmentError> {
        let after = self.after;
        for segment in segments.iter().filter(|segment| segment.info.upto > after) {
            if segment.info.after >= self.bound {
                break;
            }

            let file = segment.file(disk)?;
            for block in segment.blocks_after(after) {
                if segment.first_index_of_block(block) > self.bound {
                    break;
                }
                for (index, row) in segment.read_block(&*file, block)?.unwrap_or_default() {
                    self.add(index, row);
                }
            }
        }

        Ok(())
    }

    /// The rows, in log order. Fails if the sources disagree about the first row, since no progress
    /// is possible then.
    pub(crate) fn finish(self) -> Result<Vec<Row>, SegmentError> {
        match self.conflict {
            Some(index) if self.rows.is_empty() && self.bound == index - 1 => {
                Err(SegmentError::Conflict(index))
            }
            Some(_) | None => Ok(self.rows.into_iter().collect()),
        }
    }
}

/// Bounds memory whatever `max` is: one row may take a quarter of a megabyte.
const PAGE_BYTES_MAX: usize = 16 * 1024 * 1024;
