//! The outbox: one row per applied entry that changed something; new rows in the state store, older
//! ones in segments.
//!
//! ```text
//! apply -> rows in sled -> (spill) -> segments -> (purge: the archive has them | retention) -> gone
//!                              ^-- (fill) rows of other nodes, where a snapshot stood for entries
//! ```
//! A row leaves the store only after a segment that holds it is durable and was read back. It
//! leaves the node only by [`Outbox::purge`] or [`Outbox::retain`]. Damage becomes a reported hole
//! and never stops signing.

mod error;
mod fill;
mod remove;
mod spill;
#[cfg(test)]
mod tests;

use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use consigner_rules::archive::ArchiveCursor;
use consigner_rules::primitives::ClusterId;

use crate::disk::{Disk, RealDisk};
use crate::records::Directory;
use crate::segments::{Catalog, Page, Ranges, Row, SegmentError, SegmentFault, decode_row};
use crate::state::{FoundRow, StateError, StateStore};

pub use error::OutboxError;
pub use remove::Retention;
pub use spill::SpillLimits;

/// Rows of the store that are counted at once.
const COUNT_BATCH_ROWS: usize = 4096;

/// How large a part of the outbox is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Size {
    /// Entries with a row.
    pub rows: u64,
    /// Their size: uncompressed in the store, compressed in segments.
    pub bytes: u64,
    /// The number of segments.
    pub segments: u64,
}

/// The rows in the store and in segments, as one sequence. All calls block on the disk.
pub struct Outbox {
    store: Arc<StateStore>,
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    cluster_id: ClusterId,
    /// Held for the whole of any operation that moves or removes rows.
    moving: Mutex<()>,
    /// The segments in the directory. Write-locked only while rows change place, so that a reader
    /// finds each row in the store or in a segment.
    catalog: RwLock<Catalog>,
    /// Rows in the store whose checksum is wrong.
    damaged: Mutex<BTreeSet<u64>>,
    /// Rows in the store that differ from their copy in a segment.
    conflicts: Mutex<BTreeSet<u64>>,
}

impl fmt::Debug for Outbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outbox")
            .field("dir", &self.dir)
            .finish_non_exhaustive()
    }
}

impl Outbox {
    /// Opens the segments in `dir` (`archive` in the data directory; created if missing) beside the
    /// rows of `store`. Damaged files, and those of another cluster, are listed in
    /// [`Outbox::faults`] and left untouched.
    pub fn open(
        store: Arc<StateStore>,
        dir: &Path,
        cluster_id: ClusterId,
    ) -> Result<Self, OutboxError> {
        Self::open_on(Arc::new(RealDisk), store, dir, cluster_id)
    }

    pub(crate) fn open_on(
        disk: Arc<dyn Disk>,
        store: Arc<StateStore>,
        dir: &Path,
        cluster_id: ClusterId,
    ) -> Result<Self, OutboxError> {
        let files = Directory::new(&*disk, dir);
        // A killed process may have left a segment's directory entry unsynced. Sync it now, because
        // rows are removed from the store once their segment exists.
        files
            .create()
            .and_then(|()| files.remove_temporary())
            .and_then(|()| files.sync())
            .map_err(SegmentError::Io)?;

        let catalog = RwLock::new(Catalog::read(&*disk, dir, &cluster_id)?);
        let damaged = Mutex::default();
        let conflicts = Mutex::default();
        Ok(Self {
            store,
            disk,
            dir: dir.to_path_buf(),
            cluster_id,
            moving: Mutex::default(),
            catalog,
            damaged,
            conflicts,
        })
    }

    /// Up to `max` rows after log index `after`, in log order; empty only if there are no more.
    ///
    /// Holes are skipped. Call [`Outbox::covered_after`] *after* reading to learn how far the rows
    /// are complete: reading may find damage.
    pub fn read_after(&self, after: u64, max: usize) -> Result<Vec<Row>, OutboxError> {
        let mut page = Page::new(after, u64::MAX, max.max(1));
        self.fill_page(&self.catalog(), &mut page)?;
        Ok(page.finish()?)
    }

    /// The log index after which no row is missing here; `u64::MAX` while that is not known.
    /// Snapshots, purges, retention and damage raise it; spilling does not.
    pub fn since(&self) -> Result<u64, OutboxError> {
        Ok(open_range_after(&self.coverage(&self.catalog())?))
    }

    /// The ranges `(after, upto]` whose rows are missing here, oldest first. Only the span between
    /// the deliberately removed rows and [`Outbox::since`] is considered.
    pub fn holes(&self) -> Result<Vec<(u64, u64)>, OutboxError> {
        let catalog = self.catalog();
        let coverage = self.coverage(&catalog)?;
        match open_range_after(&coverage) {
            // Nothing is known yet: the state machine has not started.
            u64::MAX => Ok(Vec::new()),
            since => Ok(coverage
                .gaps(catalog.removed_upto(), since)
                .as_slice()
                .to_vec()),
        }
    }

    /// The first range `(since, upto]` after `after` in which no row is missing; `None` if nothing
    /// is known yet.
    pub fn covered_after(&self, after: u64) -> Result<Option<(u64, u64)>, OutboxError> {
        let coverage = self.coverage(&self.catalog())?;
        Ok(coverage.within(after, u64::MAX).as_slice().first().copied())
    }

    /// The end of this node's hash chain over the rows that it has removed. The remaining rows
    /// continue the chain from here.
    #[must_use]
    pub fn base(&self) -> ArchiveCursor {
        self.catalog()
            .base
            .unwrap_or_else(|| ArchiveCursor::begin(&self.cluster_id))
    }

    /// Damaged files and parts of files, and rows that are damaged or contradict a segment.
    #[must_use]
    pub fn faults(&self) -> Vec<SegmentFault> {
        let catalog = self.catalog();
        let removed_upto = catalog.removed_upto();
        let mut faults = catalog.all_faults();

        let row_fault = |index: &u64, reason: &str| SegmentFault {
            name: "state".to_owned(),
            after: index - 1,
            upto: *index,
            why: reason.to_owned(),
        };
        faults.extend(
            self.damaged
                .lock()
                .iter()
                .map(|index| row_fault(index, "its row is damaged")),
        );
        faults.extend(
            self.conflicts
                .lock()
                .iter()
                .map(|index| row_fault(index, "its row differs from the copy in a segment")),
        );

        // Damage no longer matters in rows that the archive has confirmed or that retention has
        // removed.
        faults.retain(|fault| fault.upto == 0 || fault.upto > removed_upto);
        faults
    }

    /// The number of entries with a row here. A row that is being moved may be counted twice.
    #[must_use]
    pub fn rows(&self) -> u64 {
        let segments: u64 = self
            .catalog()
            .segments
            .iter()
            .map(|segment| segment.info.entries)
            .sum();
        segments.saturating_add(self.store.outbox_len())
    }

    /// The size of all rows: uncompressed in the store, compressed in segments.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.segment_bytes()
            .saturating_add(self.store.outbox_bytes())
    }

    /// The size of the rows after log index `after`. A segment that spans it counts in full.
    pub fn size_after(&self, after: u64) -> Result<Size, OutboxError> {
        let mut size = Size::default();
        let has_earlier_rows = !self.store.outbox_scan(0, after, 1)?.is_empty();
        if !has_earlier_rows {
            size.rows = self.store.outbox_len();
            size.bytes = self.store.outbox_bytes();
        } else {
            let mut from = after;
            loop {
                let rows = self.store.outbox_scan(from, u64::MAX, COUNT_BATCH_ROWS)?;
                let Some((last, _)) = rows.last() else {
                    break;
                };

                size.rows += rows.len() as u64;
                size.bytes += rows
                    .iter()
                    .filter_map(|(_, row)| row.as_ref())
                    .map(|row| row.len() as u64)
                    .sum::<u64>();
                from = *last;
            }
        }

        for segment in self
            .catalog()
            .segments
            .iter()
            .filter(|segment| segment.info.upto > after)
        {
            size.rows += segment.info.entries;
            size.bytes += segment.info.bytes;
            size.segments += 1;
        }

        Ok(size)
    }

    /// The size of all segments.
    #[must_use]
    pub fn segment_bytes(&self) -> u64 {
        self.catalog()
            .segments
            .iter()
            .map(|segment| segment.info.bytes)
            .sum()
    }

    /// The number of usable segments.
    #[must_use]
    pub fn segments(&self) -> u64 {
        self.catalog().segments.len() as u64
    }

    /// Log index and proposal time (Unix milliseconds) of the oldest row after `after` that was not
    /// purged.
    pub fn oldest_after(&self, after: u64) -> Result<Option<(u64, u64)>, OutboxError> {
        let catalog = self.catalog();
        let start = catalog.removed_upto().max(after);
        if let Some(first) = catalog
            .segments
            .iter()
            .find(|segment| segment.info.upto > start)
            && first.info.after >= start
            && first.info.entries > 0
        {
            return Ok(Some((first.first_index_of_block(0), first.info.oldest_ms)));
        }

        let mut page = Page::new(start, u64::MAX, 1);
        self.fill_page(&catalog, &mut page)?;
        let Some((index, row)) = page.finish()?.pop() else {
            return Ok(None);
        };
        let (proposed_at_ms, _) = decode_row(index, &row)?;
        Ok(Some((index, proposed_at_ms)))
    }

    /// The ranges that are complete here, over store and segments.
    fn coverage(&self, catalog: &Catalog) -> Result<Ranges, StateError> {
        let mut coverage = self.store_coverage()?;
        coverage.add_all(&catalog.coverage());
        Ok(coverage)
    }

    fn store_coverage(&self) -> Result<Ranges, StateError> {
        let mut coverage = self.store.outbox_coverage()?;
        for index in self.damaged.lock().iter() {
            coverage.remove(index - 1, *index);
        }
        Ok(coverage)
    }

    /// The store's rows in `(after, upto]`. A damaged row is recorded in `damaged` and returned
    /// without content.
    fn scan_store(&self, after: u64, upto: u64, max: usize) -> Result<Vec<FoundRow>, StateError> {
        let rows = self.store.outbox_scan(after, upto, max)?;
        for (index, _) in rows.iter().filter(|(_, row)| row.is_none()) {
            if self.damaged.lock().insert(*index) {
                tracing::error!(
                    index,
                    "a row of the outbox is damaged in the state store and counts as missing"
                );
            }
        }

        Ok(rows)
    }

    /// Fills a page from segments and store.
    fn fill_page(&self, catalog: &Catalog, page: &mut Page) -> Result<(), OutboxError> {
        page.read(&*self.disk, &catalog.segments)?;

        let mut after = page.after();
        loop {
            // Ask for one row more than fits, because that extra row marks the page as full. Keep
            // scanning until the store has no more rows in range; otherwise later rows from
            // segments could be mistaken for the next ones.
            let rows = self.scan_store(after, page.bound(), page.max().saturating_add(1))?;
            let Some((last, _)) = rows.last() else {
                return Ok(());
            };

            after = *last;
            for (index, row) in rows {
                if let Some(row) = row {
                    page.add(index, row);
                }
            }
        }
    }

    fn catalog(&self) -> RwLockReadGuard<'_, Catalog> {
        self.catalog.read()
    }

    fn catalog_mut(&self) -> RwLockWriteGuard<'_, Catalog> {
        self.catalog.write()
    }

    fn lock_moves(&self) -> MutexGuard<'_, ()> {
        self.moving.lock()
    }
}

/// The log index after which the open-ended range begins; `u64::MAX` if there is none.
fn open_range_after(coverage: &Ranges) -> u64 {
    match coverage.as_slice().last() {
        Some(&(after, u64::MAX)) => after,
        Some(_) | None => u64::MAX,
    }
}

/// Checks that the indexes rise strictly within `(after, upto]`.
fn check_order(rows: &[Row], after: u64, upto: u64) -> Result<(), SegmentError> {
    let mut previous = after;
    for &(index, _) in rows {
        if index <= previous || index > upto {
            return Err(SegmentError::Misplaced {
                index,
                after: previous,
                upto,
            });
        }
        previous = index;
    }
    Ok(())
}
