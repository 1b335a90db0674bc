//! Measures free disk space and the size of a node's data.
//!
//! These calls hang if the file system hangs, so run them on a thread that may block.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

use crate::identity::{ARCHIVE, LOG, SNAPSHOTS, STATE};

/// The space of a file system, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DiskSpace {
    /// Total size.
    pub total: u64,
    /// Available to this process: free space minus the reserve for root.
    pub free: u64,
    /// Used space.
    pub used: u64,
}

/// Measures the file system that holds a directory: [`disk_space`], or a fake in tests.
pub type SpaceProbe = Arc<dyn Fn(&Path) -> io::Result<DiskSpace> + Send + Sync>;

/// The allocated bytes of each part of a data directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DataUse {
    /// Segments of the log.
    pub log: u64,
    /// State and outbox, stores that were set aside included.
    pub state: u64,
    /// Snapshots.
    pub snapshots: u64,
    /// Segments of the outbox.
    pub archive: u64,
    /// Everything else: identity, audit.
    pub other: u64,
}

/// Measures the file system of `dir` with `statvfs`.
pub fn disk_space(dir: &Path) -> io::Result<DiskSpace> {
    let stats = rustix::fs::statvfs(dir)?;
    let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
    Ok(DiskSpace {
        total: bytes(stats.f_blocks),
        free: bytes(stats.f_bavail),
        used: bytes(stats.f_blocks.saturating_sub(stats.f_bfree)),
    })
}

impl DiskSpace {
    /// Usage in percent, as `df` prints it: relative to what this process could use at most,
    /// rounded up.
    #[must_use]
    pub fn used_percent(&self) -> u8 {
        let all = u128::from(self.used) + u128::from(self.free);
        let percent = (u128::from(self.used) * 100).div_ceil(all.max(1));
        u8::try_from(percent)
            .unwrap_or(PERCENT_FULL)
            .min(PERCENT_FULL)
    }
}

/// Measures each part of a data directory. Files that vanish meanwhile count as empty.
pub fn data_use(dir: &Path) -> io::Result<DataUse> {
    let mut sums = DataUse::default();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let bytes = allocated(&entry.path())?;
        let part = match entry.file_name().to_str() {
            Some(LOG) => &mut sums.log,
            Some(STATE) => &mut sums.state,
            Some(SNAPSHOTS) => &mut sums.snapshots,
            Some(ARCHIVE) => &mut sums.archive,
            Some(_) | None => &mut sums.other,
        };
        *part = part.saturating_add(bytes);
    }

    Ok(sums)
}

fn allocated(path: &Path) -> io::Result<u64> {
    let metadata = match fs::symlink_metadata(path) {
        Ok(metadata) => metadata,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        Err(error) => return Err(error),
    };

    let mut bytes = metadata.blocks().saturating_mul(BLOCK);
    if metadata.is_dir() {
        let entries = match fs::read_dir(path) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(bytes),
            Err(error) => return Err(error),
        };
        for entry in entries {
            bytes = bytes.saturating_add(allocated(&entry?.path())?);
        }
    }

    Ok(bytes)
}

impl DataUse {
    /// The sum of all parts.
    #[must_use]
    pub const fn total(&self) -> u64 {
        let live = self
            .log
            .saturating_add(self.state)
            .saturating_add(self.snapshots);
        live.saturating_add(self.archive).saturating_add(self.other)
    }
}

const PERCENT_FULL: u8 = 100;
/// Unit of `st_blocks`, regardless of the file system's block size.
const BLOCK: u64 = 512;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percent_is_what_df_prints() {
        let percent = |used, free| {
            DiskSpace {
                total: 1000,
                free,
                used,
            }
            .used_percent()
        };
        assert_eq!(percent(0, 1000), 0);
        assert_eq!(percent(1, 999), 1, "rounded up");
        assert_eq!(
            percent(475, 475),
            50,
            "what is reserved for root counts for neither"
        );
        assert_eq!(percent(950, 0), 100);
        assert_eq!(percent(0, 0), 0, "a file system without blocks is not full");
        assert_eq!(percent(u64::MAX, u64::MAX), 50);
    }

    #[test]
    fn the_parts_of_a_directory_are_told_apart() {
        let dir = tempfile::tempdir().unwrap();
        let parts = [
            ("log/1.wal", 40_000),
            ("state/sled/db", 20_000),
            ("snapshots/1", 10_000),
            ("lock", 5_000),
        ];
        for (name, bytes) in parts.into_iter().chain([("archive/1.seg", 30_000)]) {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, vec![1; bytes]).unwrap();
        }

        let usage = data_use(dir.path()).unwrap();
        assert!(
            usage.log >= 40_000 && usage.log > usage.state && usage.state > usage.snapshots,
            "{usage:?}"
        );
        assert!(
            usage.archive >= 30_000 && usage.other < usage.archive,
            "{usage:?}"
        );
        assert!(
            usage.other >= 5_000 && usage.total() >= 105_000,
            "{usage:?}"
        );

        let space = disk_space(dir.path()).unwrap();
        assert!(
            space.total >= space.used && space.total >= space.free && space.total > 0,
            "{space:?}"
        );
        assert!(data_use(&dir.path().join("nothing")).is_err());
    }
}
