//! Fills holes with rows from another node, one durable segment per hole.
//!
//! A row that both nodes have must be identical; otherwise none of the other node's rows are used.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Outbox, OutboxError, check_order, open_range_after};
use crate::segments::{Page, Row, SegmentError};

impl Outbox {
    /// Fills holes from `rows`, another node's complete rows of `(after, upto]`. Rows that are not
    /// missing here are only compared, and rows that were purged are ignored.
    ///
    /// # Errors
    /// [`SegmentError::Conflict`] with the log index of a row that differs, or that only one side
    /// has; or a disk failure. Some holes may have been filled by then, each of them completely.
    pub fn fill(&self, after: u64, upto: u64, rows: Vec<Row>) -> Result<(), OutboxError> {
        check_order(&rows, after, upto)?;

        let _moving = self.lock_moves();
        self.compare(after, upto, &rows)?;

        let rows: BTreeMap<u64, Vec<u8>> = rows.into_iter().collect();
        let gaps = {
            let catalog = self.catalog();
            let from = after.max(catalog.removed_upto());
            let coverage = self.coverage(&catalog)?;
            coverage.gaps(from, upto.min(open_range_after(&coverage)))
        };

        for &(after, upto) in gaps.as_slice() {
            self.fill_gap(after, upto, &rows)?;
        }

        // The store may already hold some rows of a hole, which counted as a hole only because they
        // were not known to be complete. Those rows are now duplicates.
        self.remove_duplicates()
    }

    fn fill_gap(
        &self,
        after: u64,
        upto: u64,
        rows: &BTreeMap<u64, Vec<u8>>,
    ) -> Result<(), OutboxError> {
        let mut writer = self.begin_segment(after)?;
        for (index, row) in rows.range(after + 1..=upto) {
            if let Err(error) = writer.add(*index, row) {
                writer.abort_segment();
                return Err(error.into());
            }
        }

        let segment = self.finish_segment(writer, upto)?;
        self.add_to_catalog(Arc::new(segment));
        Ok(())
    }

    /// Compares another node's complete rows of `(after, upto]` with the local rows in that range,
    /// including local rows inside a hole.
    ///
    /// # Errors
    /// [`SegmentError::Conflict`] unless the peer has every local row, and no extra rows in ranges
    /// that are complete here.
    pub fn compare(&self, after: u64, upto: u64, peer_rows: &[Row]) -> Result<(), OutboxError> {
        let peer_rows: BTreeMap<u64, &Vec<u8>> =
            peer_rows.iter().map(|(index, row)| (*index, row)).collect();

        let catalog = self.catalog();
        let mut after = after.max(catalog.removed_upto());
        while after < upto {
            let mut page = Page::new(after, upto, COMPARE_BATCH_ROWS);
            self.fill_page(&catalog, &mut page)?;
            let end = page.bound();
            let local_rows: BTreeMap<u64, Vec<u8>> = page.finish()?.into_iter().collect();

            let mismatched = local_rows
                .iter()
                .find(|(index, row)| peer_rows.get(index) != Some(row))
                .map(|(index, _)| *index);
            let coverage = self.coverage(&catalog)?;
            let mut peer_indexes = peer_rows.range(after + 1..=end).map(|(index, _)| *index);
            let missing = peer_indexes
                .find(|index| !local_rows.contains_key(index) && coverage.covers(*index));

            if let Some(index) = mismatched.or(missing) {
                return Err(SegmentError::Conflict(index).into());
            }
            after = end;
        }

        Ok(())
    }
}

/// Rows compared at once.
const COMPARE_BATCH_ROWS: usize = 4096;
