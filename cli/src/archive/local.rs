//! Reads a node's own archive: its segments, and the rows in its store if the node is stopped. The
//! store has the newest rows, but also older ones if the node caught up by snapshot and fetched the
//! rows in between as a segment.
//!
//! The store is opened on a copy, because opening changes it. The node's lock is held only while
//! copying.

use super::source::LocalArchive;
use crate::progress::Progress;
use consigner_base::error::{Context as _, Result};
use consigner_rules::archive::{ArchiveRow, archive_rows};
use consigner_rules::{Change, codec};
use consigner_storage::segments::Ranges;
use consigner_storage::{Disk as _, RealDisk, SegmentError, SegmentReader, StateStore};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

const PAGE_ROWS: usize = 1_000;

/// Names inside a data directory.
const LOCK: &str = "lock";
const STATE: &str = "state";

const UNREADABLE_STORE: &str = "the newest rows cannot be read";

/// Mode of the temporary copy, which must be private because the store also holds sealed keys.
const OWNER_ONLY: u32 = 0o700;

/// Whether the newest rows, which only the store has, were read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Tail {
    Read,
    /// Not read, because the node is running.
    Running,
    /// There is no store.
    #[default]
    Absent,
}

#[derive(Default)]
pub(super) struct ReadSummary {
    pub(super) rows: u64,
    /// Log index of the last entry that has a row; 0 if none has.
    pub(super) last: u64,
    /// Unreadable or missing rows.
    pub(super) faults: Vec<String>,
    pub(super) tail: Tail,
    /// The log index ranges for which the store has every row.
    pub(super) in_store: Ranges,
}

/// The log indexes after the first number, up to and including the second.
pub(super) type Span = (u64, u64);

const ALL: Span = (0, u64::MAX);

type Visitor<'a> = &'a mut dyn FnMut(ArchiveRow) -> Result<()>;

/// Passes every row to `visit`, in log order. Rows that a running node removes meanwhile do not
/// count as faults.
pub(super) fn read_rows(
    archive: &LocalArchive,
    visit: impl FnMut(ArchiveRow) -> Result<()>,
) -> Result<ReadSummary> {
    LocalRows::open(archive)?.read(ALL, visit)
}

/// A node's archive, opened for reading parts of it.
pub(super) struct LocalRows<'a> {
    archive: &'a LocalArchive,
    /// The store comes first, so that it is closed before its files are removed.
    store: Option<(StateStore, StoreCopy)>,
    tail: Tail,
}

impl<'a> LocalRows<'a> {
    pub(super) fn open(archive: &'a LocalArchive) -> Result<Self> {
        let with = |store, tail| {
            Ok(Self {
                archive,
                store,
                tail,
            })
        };
        let Some(data_dir) = archive
            .data_dir
            .as_ref()
            .filter(|dir| dir.join(STATE).is_dir())
        else {
            return with(None, Tail::Absent);
        };
        let Some(copy) = StoreCopy::create(data_dir).context(UNREADABLE_STORE)? else {
            return with(None, Tail::Running);
        };
        let (store, _) = StateStore::open(&copy.0).context(UNREADABLE_STORE)?;
        with(Some((store, copy)), Tail::Read)
    }

    /// The log index at which the segments end.
    pub(super) fn segments_end(&self) -> Result<u64> {
        Ok(self.segments()?.map_or(0, |reader| reader.end()))
    }

    fn segments(&self) -> Result<Option<SegmentReader>> {
        let LocalArchive {
            dir, cluster_id, ..
        } = self.archive;
        Ok(dir
            .is_dir()
            .then(|| SegmentReader::open(dir, cluster_id))
            .transpose()?)
    }

    /// Passes the rows of the entries in `span` to `visit`, in log order. Missing rows count as faults wherever
    /// they are.
    pub(super) fn read(
        &self,
        span: Span,
        mut visit: impl FnMut(ArchiveRow) -> Result<()>,
    ) -> Result<ReadSummary> {
        let mut summary = ReadSummary {
            tail: self.tail,
            ..ReadSummary::default()
        };
        let store = self.store.as_ref().map(|(store, _)| store);
        if let Some(store) = store {
            summary.in_store = store.outbox_coverage().context(UNREADABLE_STORE)?;
        }

        let segments_end = match self.segments()? {
            Some(reader) => summary.read_segments(reader, span, store, &mut visit)?,
            None => 0,
        };

        if let Some(store) = store {
            // Check for missing rows only after the end of the segments. Without a segment, there is no
            // way to know where the rows should start: retention or a snapshot may have removed some.
            let since = store.outbox_since().context(UNREADABLE_STORE)?;
            if let Some(since) = since.filter(|since| segments_end > 0 && *since != u64::MAX) {
                let gaps = summary.in_store.gaps(segments_end, since);
                summary
                    .faults
                    .extend(gaps.as_slice().iter().map(describe_missing_rows));
            }
            summary.read_store(store, (summary.last.max(span.0), span.1), &mut visit)?;
        }

        Ok(summary)
    }
}

pub(super) fn describe_missing_rows(&(after, upto): &(u64, u64)) -> String {
    format!(
        "the rows for log indexes {} to {upto} are missing",
        after + 1
    )
}

impl ReadSummary {
    pub(super) fn tail_note(&self) -> String {
        match self.tail {
            Tail::Read => {
                "the newest rows, which no segment holds yet, were read out of the node's store"
                    .to_owned()
            }
            Tail::Running => format!(
                "the node is running: its rows after log index {} are in its store and were not \
                 read. Use `consigner history export --complete` to get those rows",
                self.last
            ),
            Tail::Absent => {
                "the node's store was not found next to the segments: rows not yet written to a \
                 segment are not included"
                    .to_owned()
            }
        }
    }

    /// Reads the segments, filling the holes between them from the store. Returns the log index at
    /// which the segments end.
    fn read_segments(
        &mut self,
        mut reader: SegmentReader,
        (after, upto): Span,
        store: Option<&StateStore>,
        visit: Visitor<'_>,
    ) -> Result<u64> {
        reader.skip_to(after);
        let mut holes = reader.holes();
        let mut unread_holes = holes.as_slice().iter().peekable();
        let mut progress = Progress::new("read", "entries", reader.entries().min(upto - after));

        for (entries_read, row) in (1..).zip(&mut reader) {
            let (index, bytes) = row?;
            while let Some((store, hole)) = store.zip(unread_holes.next_if(|(_, end)| *end < index))
            {
                self.read_store(store, (hole.0.max(after), hole.1.min(upto)), visit)?;
            }
            if index > upto {
                break;
            }

            self.add_entry(index, &bytes, visit)?;
            progress.update(entries_read);
        }

        holes.remove_all(&self.in_store);
        self.faults.extend(
            reader
                .faults()
                .into_iter()
                .map(|fault| SegmentError::Fault(fault).to_string()),
        );
        self.faults
            .extend(holes.as_slice().iter().map(describe_missing_rows));

        Ok(reader.end())
    }

    fn read_store(
        &mut self,
        store: &StateStore,
        (mut after, upto): Span,
        visit: Visitor<'_>,
    ) -> Result<()> {
        while after < upto {
            let page = store
                .outbox_scan(after, upto, PAGE_ROWS)
                .context(UNREADABLE_STORE)?;
            let Some((last, _)) = page.last() else {
                return Ok(());
            };

            after = *last;
            for (index, row) in page {
                match row {
                    Some(bytes) => self.add_entry(index, &bytes, visit)?,
                    None => self
                        .faults
                        .push(format!("the store's row for log index {index} is corrupt")),
                }
            }
        }
        Ok(())
    }

    fn add_entry(&mut self, index: u64, bytes: &[u8], visit: Visitor<'_>) -> Result<()> {
        match codec::decode::<(u64, Vec<Change>)>(bytes) {
            Ok((proposed_at_ms, changes)) => {
                self.last = self.last.max(index);
                self.rows += changes.len() as u64;
                archive_rows(index, proposed_at_ms, changes).try_for_each(visit)?;
            }
            Err(error) => self.faults.push(format!(
                "the row for log index {index} cannot be read: {error}"
            )),
        }
        Ok(())
    }
}

/// Makes the name of each copy unique within this process.
static COPIES: AtomicU64 = AtomicU64::new(0);

/// A temporary copy of a store.
struct StoreCopy(PathBuf);

impl StoreCopy {
    /// Copies the store of `data_dir`. Returns `None` if a node is running on that directory.
    fn create(data_dir: &Path) -> Result<Option<Self>> {
        // A directory without a lock file is a copy; no node runs on it.
        let lock_file = data_dir.join(LOCK);
        let lock_result = lock_file
            .is_file()
            .then(|| RealDisk.lock(&lock_file))
            .transpose();
        let guard = lock_result.with_context(|| format!("locking {}", lock_file.display()))?;
        // `Some(None)`: the lock file exists, but a running node holds the lock.
        if matches!(guard, Some(None)) {
            return Ok(None);
        }

        let number = COPIES.fetch_add(1, Ordering::Relaxed);
        let path =
            std::env::temp_dir().join(format!("consigner-archive-{}-{number}", std::process::id()));
        std::fs::DirBuilder::new()
            .mode(OWNER_ONLY)
            .create(&path)
            .with_context(|| format!("making {}", path.display()))?;

        let store_copy = Self(path);
        let state = data_dir.join(STATE);
        copy_dir(&state, &store_copy.0).with_context(|| format!("copying {}", state.display()))?;
        Ok(Some(store_copy))
    }
}

impl Drop for StoreCopy {
    fn drop(&mut self) {
        let _left_behind_in_the_worst_case = std::fs::remove_dir_all(&self.0);
    }
}

fn copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        let kind = entry.file_type()?;
        if kind.is_dir() {
            std::fs::create_dir(&target)?;
            copy_dir(&entry.path(), &target)?;
        } else if kind.is_file() {
            std::fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_rules::primitives::ClusterId;
    use consigner_storage::Outbox;
    use std::sync::Arc;

    fn archive_in(data_dir: &Path) -> LocalArchive {
        LocalArchive {
            data_dir: Some(data_dir.to_owned()),
            dir: data_dir.join("archive"),
            cluster_id: ClusterId([1; 16]),
            genesis: None,
            network: None,
        }
    }

    #[test]
    fn a_directory_without_anything_has_no_rows_and_a_held_lock_is_respected() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = dir.path().to_owned();
        let segments = archive_in(&data_dir);

        let empty = read_rows(&segments, |_| Ok(())).unwrap();
        assert_eq!((empty.rows, empty.tail), (0, Tail::Absent));

        let (store, _) = StateStore::open(&data_dir.join(STATE)).unwrap();
        store.close().unwrap();
        let guard = RealDisk.lock(&data_dir.join(LOCK)).unwrap().unwrap();
        assert_eq!(
            read_rows(&segments, |_| Ok(())).unwrap().tail,
            Tail::Running
        );

        drop(guard);
        assert_eq!(read_rows(&segments, |_| Ok(())).unwrap().tail, Tail::Read);

        let copy = StoreCopy::create(&data_dir).unwrap().unwrap();
        let path = copy.0.clone();
        assert!(path.join("sled").is_dir());
        drop(copy);
        assert!(!path.exists());
    }

    #[test]
    fn rows_that_the_store_has_from_before_a_fetched_segment_are_read_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let archive = archive_in(dir.path());
        let row = |index: u64| {
            (
                index,
                codec::encode(&(index, vec![Change::PolicyRenewed(index)])),
            )
        };

        // A snapshot replaces the entries 3 to 6, of which the last has no row.
        let store = Arc::new(StateStore::open(&dir.path().join(STATE)).unwrap().0);
        store.begin_outbox_coverage(0).unwrap();
        for (index, bytes) in [1, 2].map(row) {
            store.outbox_put(index, &bytes).unwrap();
        }
        store.record_outbox_gap(2, 6).unwrap();
        store.outbox_put(7, &row(7).1).unwrap();
        let outbox = Outbox::open(Arc::clone(&store), &archive.dir, archive.cluster_id).unwrap();
        outbox.fill(2, 5, [3, 4].map(row).into()).unwrap();
        store.flush_durable().unwrap();

        let read = || {
            let mut changes = Vec::new();
            let summary = read_rows(&archive, |row| {
                changes.push(row.change);
                Ok(())
            });
            (changes, summary.unwrap().faults)
        };
        let all_changes = [1, 2, 3, 4, 7].map(Change::PolicyRenewed).to_vec();
        assert_eq!(
            read(),
            (all_changes.clone(), vec![describe_missing_rows(&(5, 6))])
        );

        // Two parts have every row once, wherever they meet.
        let rows = LocalRows::open(&archive).unwrap();
        for middle in 0..9 {
            let mut changes = Vec::new();
            for span in [(0, middle), (middle, u64::MAX)] {
                let keep = |row: ArchiveRow| {
                    changes.push(row.change);
                    Ok(())
                };
                rows.read(span, keep).unwrap();
            }
            assert_eq!(changes, all_changes, "{middle}");
        }

        outbox.fill(5, 6, Vec::new()).unwrap();
        store.flush_durable().unwrap();
        assert_eq!(read(), (all_changes, Vec::new()));
    }
}
