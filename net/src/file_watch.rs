//! Notices changed files without reading them.
//!
//! Polled, because inotify sees nothing on network file systems and misses the symlink swap by
//! which Kubernetes renews a mounted secret.

use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Unusable files are retried after this long even if unchanged: a certificate may have become
/// valid, or descriptors available.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Device and inode detect a replaced file, size and modification time a write, and the change time
/// new permissions.
#[derive(Clone, PartialEq)]
struct Stamp {
    device: u64,
    inode: u64,
    size: u64,
    modified: (i64, i64),
    changed: (i64, i64),
}

/// `None` also for a pipe: its times change while it is first read, and a second reading finds
/// nothing or blocks.
fn stamp(path: &Path) -> Option<Stamp> {
    let data = std::fs::metadata(path)
        .ok()
        .filter(|data| !data.file_type().is_fifo())?;
    Some(Stamp {
        device: data.dev(),
        inode: data.ino(),
        size: data.size(),
        modified: (data.mtime(), data.mtime_nsec()),
        changed: (data.ctime(), data.ctime_nsec()),
    })
}

/// Decides when a set of files is to be read again.
#[derive(Clone)]
pub(crate) struct FileWatch {
    files: Vec<PathBuf>,
    /// At the last attempt to read them.
    tried: Vec<Option<Stamp>>,
    /// At the last poll.
    polled: Vec<Option<Stamp>>,
    failed_at: Option<Instant>,
}

impl FileWatch {
    /// Files that were never read.
    pub(crate) const fn new(files: Vec<PathBuf>) -> Self {
        Self {
            files,
            tried: Vec::new(),
            polled: Vec::new(),
            failed_at: None,
        }
    }

    /// Whether to read the files now. A change counts once it has been stable for a whole poll, so
    /// that a half-written file is not read.
    pub(crate) fn poll(&mut self) -> bool {
        let stamps = self.stamps();
        let is_stable = stamps == self.polled;
        self.polled = stamps;

        if self.has_changed() {
            is_stable
        } else {
            self.failed_at
                .is_some_and(|at| at.elapsed() >= RETRY_INTERVAL)
        }
    }

    /// Whether the files at the last poll differ from those at the last read attempt.
    pub(crate) fn has_changed(&self) -> bool {
        self.polled != self.tried
    }

    /// To be called before reading, so that a change during the read is noticed.
    pub(crate) fn reading(&mut self) {
        self.tried = self.stamps();
        self.failed_at = None;
    }

    pub(crate) fn failed(&mut self) {
        self.failed_at = Some(Instant::now());
    }

    fn stamps(&self) -> Vec<Option<Stamp>> {
        self.files.iter().map(|path| stamp(path)).collect()
    }
}
