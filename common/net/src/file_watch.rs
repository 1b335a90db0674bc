//! Notices changed files without reading them.
//!
//! Polled, because inotify sees nothing on network file systems and misses the symlink swap by
//! which Kubernetes renews a mounted secret.

use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Unusable files are retried after this long even if unchanged, because a certificate may have
/// become valid, or file descriptors may have become available.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// File metadata that reveals a change. Device and inode change when the file is replaced, size and
/// modification time when it is written, and the change time when its permissions change.
#[derive(Clone, PartialEq)]
struct Stamp {
    device: u64,
    inode: u64,
    size: u64,
    modified: (i64, i64),
    changed: (i64, i64),
}

/// `None` if the file's metadata cannot be read, or if it is a pipe. A pipe must never look
/// changed: its times change during the first read, and a second read would find nothing or block.
fn stamp(path: &Path) -> Option<Stamp> {
    let metadata = std::fs::metadata(path)
        .ok()
        .filter(|metadata| !metadata.file_type().is_fifo())?;
    Some(Stamp {
        device: metadata.dev(),
        inode: metadata.ino(),
        size: metadata.size(),
        modified: (metadata.mtime(), metadata.mtime_nsec()),
        changed: (metadata.ctime(), metadata.ctime_nsec()),
    })
}

/// Decides when a set of files is to be read again.
#[derive(Clone)]
pub struct FileWatch {
    files: Vec<PathBuf>,
    /// The stamps at the last attempt to read the files.
    at_last_read: Vec<Option<Stamp>>,
    /// The stamps at the last poll.
    at_last_poll: Vec<Option<Stamp>>,
    failed_at: Option<Instant>,
}

impl FileWatch {
    /// Watches files that have not been read yet.
    pub const fn new(files: Vec<PathBuf>) -> Self {
        Self {
            files,
            at_last_read: Vec::new(),
            at_last_poll: Vec::new(),
            failed_at: None,
        }
    }

    /// Whether to read the files now. A change counts once it has been stable for a whole poll, so
    /// that a half-written file is not read.
    pub fn poll_should_reload(&mut self) -> bool {
        let stamps = self.stamps();
        let is_stable = stamps == self.at_last_poll;
        self.at_last_poll = stamps;

        if self.has_changed() {
            is_stable
        } else {
            self.failed_at
                .is_some_and(|at| at.elapsed() >= RETRY_INTERVAL)
        }
    }

    /// Whether the files at the last poll differ from those at the last read attempt.
    pub(crate) fn has_changed(&self) -> bool {
        self.at_last_poll != self.at_last_read
    }

    /// To be called before reading, so that a change during the read is noticed.
    pub fn record_read_attempt(&mut self) {
        self.at_last_read = self.stamps();
        self.failed_at = None;
    }

    pub fn record_failure(&mut self) {
        self.failed_at = Some(Instant::now());
    }

    fn stamps(&self) -> Vec<Option<Stamp>> {
        self.files.iter().map(|path| stamp(path)).collect()
    }
}
