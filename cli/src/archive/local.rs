//! Reads a node's own archive: its segments, then the rows in its store if the node is stopped.
//!
//! The store is opened on a copy, because opening changes it. The node's lock is held only while copying.

use super::source::LocalArchive;
use crate::progress::Progress;
use consigner_base::error::{Context as _, Result};
use consigner_rules::archive::{ArchiveRow, archive_rows};
use consigner_rules::{Change, codec};
use consigner_storage::{Disk as _, RealDisk, SegmentError, SegmentReader, StateStore};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

const PAGE_ROWS: usize = 1_000;

/// Names inside a data directory.
const LOCK: &str = "lock";
const STATE: &str = "state";

/// The store holds sealed keys too.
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
}

type Visitor<'a> = &'a mut dyn FnMut(ArchiveRow) -> Result<()>;

/// Passes every row to `take`, in log order. Rows that a running node removes meanwhile do not count as faults.
pub(super) fn read_rows(archive: &LocalArchive, mut take: impl FnMut(ArchiveRow) -> Result<()>) -> Result<ReadSummary> {
    let mut summary = ReadSummary::default();
    if archive.dir.is_dir() {
        summary.read_segments(archive, &mut take)?;
    }
    if let Some(data_dir) = archive.data_dir.as_ref().filter(|dir| dir.join(STATE).is_dir()) {
        summary.tail = summary.read_store(data_dir, &mut take).context("the newest rows cannot be read")?;
    }
    Ok(summary)
}

pub(super) fn missing_rows(&(after, upto): &(u64, u64)) -> String {
    format!("the rows of log indexes {} to {upto} are missing", after + 1)
}

impl ReadSummary {
    pub(super) fn tail_note(&self) -> String {
        match self.tail {
            Tail::Read => "the newest rows, which no segment holds yet, were read out of the node's store".to_owned(),
            Tail::Running => format!(
                "the node runs: its rows after log index {} lie in its store and are not read here; `consigner history \
                 export --complete` has them",
                self.last
            ),
            Tail::Absent => {
                "there is no store beside the segments: rows that were not spilled yet are not here".to_owned()
            }
        }
    }

    fn read_segments(&mut self, archive: &LocalArchive, take: Visitor<'_>) -> Result<()> {
        let mut reader = SegmentReader::open(&archive.dir, &archive.cluster_id)?;
        let holes = reader.holes();
        let mut progress = Progress::new("read", "entries", reader.entries());
        for (done, row) in (1..).zip(&mut reader) {
            let (index, bytes) = row?;
            self.add_entry(index, &bytes, take)?;
            progress.reached(done);
        }
        self.faults.extend(reader.faults().into_iter().map(|fault| SegmentError::Fault(fault).to_string()));
        self.faults.extend(holes.as_slice().iter().map(missing_rows));
        Ok(())
    }

    fn read_store(&mut self, data_dir: &Path, take: Visitor<'_>) -> Result<Tail> {
        let Some(copy) = StoreCopy::of(data_dir)? else { return Ok(Tail::Running) };
        let (store, _) = StateStore::open(&copy.0)?;
        // Without a segment the first row is unknown: retention or a snapshot may have removed some.
        if let Some(since) =
            store.outbox_since()?.filter(|since| (1..*since).contains(&self.last) && *since != u64::MAX)
        {
            self.faults.push(missing_rows(&(self.last, since)));
        }
        let mut after = self.last;
        loop {
            let page = store.outbox_scan(after, u64::MAX, PAGE_ROWS)?;
            let Some((last, _)) = page.last() else { return Ok(Tail::Read) };
            after = *last;
            for (index, row) in page {
                match row {
                    Some(bytes) => self.add_entry(index, &bytes, take)?,
                    None => self.faults.push(format!("the store's row of log index {index} is not what was written")),
                }
            }
        }
    }

    fn add_entry(&mut self, index: u64, bytes: &[u8], take: Visitor<'_>) -> Result<()> {
        match codec::decode::<(u64, Vec<Change>)>(bytes) {
            Ok((proposed_at_ms, changes)) => {
                self.last = self.last.max(index);
                self.rows += changes.len() as u64;
                archive_rows(index, proposed_at_ms, changes).try_for_each(take)?;
            }
            Err(error) => self.faults.push(format!("the row of log index {index} cannot be read: {error}")),
        }
        Ok(())
    }
}

/// A temporary copy of a store.
struct StoreCopy(PathBuf);

impl StoreCopy {
    /// `None` if a node is running on the directory.
    fn of(data_dir: &Path) -> Result<Option<Self>> {
        // A directory without a lock file is a copy; no node runs on it.
        let lock = data_dir.join(LOCK);
        let held = lock.is_file().then(|| RealDisk.lock(&lock)).transpose();
        let held = held.with_context(|| format!("locking {}", lock.display()))?;
        if matches!(held, Some(None)) {
            return Ok(None);
        }
        let path = std::env::temp_dir().join(format!("consigner-archive-{}", std::process::id()));
        std::fs::DirBuilder::new()
            .mode(OWNER_ONLY)
            .create(&path)
            .with_context(|| format!("making {}", path.display()))?;
        let copied = Self(path);
        let state = data_dir.join(STATE);
        copy(&state, &copied.0).with_context(|| format!("copying {}", state.display()))?;
        Ok(Some(copied))
    }
}

impl Drop for StoreCopy {
    fn drop(&mut self) {
        let _left_behind_in_the_worst_case = std::fs::remove_dir_all(&self.0);
    }
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        let kind = entry.file_type()?;
        if kind.is_dir() {
            std::fs::create_dir(&target)?;
            copy(&entry.path(), &target)?;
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

    #[test]
    fn a_directory_without_anything_has_no_rows_and_a_held_lock_is_respected() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = dir.path().to_owned();
        let segments = LocalArchive {
            data_dir: Some(data_dir.clone()),
            dir: data_dir.join("archive"),
            cluster_id: ClusterId([1; 16]),
            genesis: None,
            network: None,
        };
        let none = read_rows(&segments, |_| Ok(())).unwrap();
        assert_eq!((none.rows, none.tail), (0, Tail::Absent));
        let (store, _) = StateStore::open(&data_dir.join(STATE)).unwrap();
        store.close().unwrap();
        let held = RealDisk.lock(&data_dir.join(LOCK)).unwrap().unwrap();
        assert_eq!(read_rows(&segments, |_| Ok(())).unwrap().tail, Tail::Running);
        drop(held);
        assert_eq!(read_rows(&segments, |_| Ok(())).unwrap().tail, Tail::Read);
        assert!(!std::env::temp_dir().join(format!("consigner-archive-{}", std::process::id())).exists());
    }
}
