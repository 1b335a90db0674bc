//! Makes a recovered log durable before it is served.
//!
//! Everything is written in place over allocated blocks, so a full disk does not keep a node down.

use std::io;
use std::path::Path;

use super::frame::SECTOR;
use super::recover::{Recovered, SUSPECT_MARK, Segment, Torn};
use super::{WalError, segment};
use crate::disk::{self, Disk, OpenMode};
use crate::progress::Phase;

const TORN_EXTENSION: &str = "torn";
/// Copies of torn tails to keep; each is at most one frame.
const TORN_COPIES: usize = 8;

/// Rewrites and syncs the last segment, because a crash or a failed fsync may have left its frames
/// only in the page cache. If the log is marked as suspect, does the same for every live segment.
/// Also syncs the directory.
pub(crate) fn make_durable(disk: &dyn Disk, dir: &Path, log: &Recovered) -> Result<(), WalError> {
    if let (Some(torn), Some(last)) = (&log.torn, log.segments.back()) {
        report_cut(last, log.valid_end, torn);
        keep_copy(disk, dir, last.number, log.valid_end, torn);
    }

    let io_error = |number: u64| WalError::io(format!("making segment {number} durable"));
    let count = log.segments.len();
    if let Some(last) = log.segments.back() {
        rewrite_last(last, log).map_err(io_error(last.number))?;
    }
    disk.sync_dir(dir)
        .map_err(WalError::io("syncing the log directory"))?;

    // A seal implies a successor, so seal only now that the successor and its name are durable.
    for segment in log.segments.iter().take(count.saturating_sub(1)) {
        if log.suspect {
            rewrite(disk, dir, segment).map_err(io_error(segment.number))?;
        }

        // The crash may have come between creating a segment and sealing its predecessor.
        segment::seal(&*segment.file, segment.number, log.next.nonce)
            .map_err(io_error(segment.number))?;
        Phase::Log.step();
    }

    if log.suspect {
        tracing::warn!(
            segments = count,
            "rewrote the live log segments after a disk failure in an earlier run"
        );
        disk.remove(&dir.join(SUSPECT_MARK))
            .map_err(WalError::io("removing the `suspect` marker file"))?;
        disk.sync_dir(dir)
            .map_err(WalError::io("syncing the log directory"))?;
    }

    Ok(())
}

/// Rewrites the valid frames and zeroes the torn tail. The sector that holds the torn frame's
/// header is zeroed last: if a crash leaves half a header, nothing follows it, so it reads as a
/// torn write rather than as damage.
fn rewrite_last(segment: &Segment, log: &Recovered) -> io::Result<()> {
    segment.file.write_all_at(&log.valid, 0)?;
    if let Some(torn) = &log.torn {
        let end = log.valid_end + torn.bytes.len() as u64;
        let torn_len =
            usize::try_from(end.min(segment.size) - log.valid_end).map_err(io::Error::other)?;
        let first_sector_len = torn_len.min(SECTOR);
        segment.file.write_all_at(
            &vec![0; torn_len - first_sector_len],
            log.valid_end + first_sector_len as u64,
        )?;
        segment.file.sync_data()?;
        segment
            .file
            .write_all_at(&vec![0; first_sector_len], log.valid_end)?;
    }

    if segment.file.len()? != segment.size {
        segment.file.set_len(segment.size)?;
    }
    segment.file.sync_data()
}

fn rewrite(disk: &dyn Disk, dir: &Path, segment: &Segment) -> io::Result<()> {
    let bytes = disk::read_file(disk, &segment::path(dir, segment.number))?;
    segment.file.write_all_at(&bytes, 0)?;
    segment.file.sync_data()
}

fn report_cut(segment: &Segment, offset: u64, torn: &Torn) {
    tracing::warn!(
        segment = segment.number,
        offset,
        bytes = torn.bytes.len(),
        why = torn.why,
        "truncating an interrupted write at the end of the log; the write was never acknowledged"
    );
}

/// Keeps the cut bytes for inspection. Best effort: they were never acknowledged, and a full disk
/// must not keep the node down.
fn keep_copy(disk: &dyn Disk, dir: &Path, number: u64, offset: u64, torn: &Torn) {
    let path = dir.join(format!("{number:020}-{offset:012}.{TORN_EXTENSION}"));
    let result = write_copy(disk, &path, &torn.bytes)
        .and_then(|()| keep_newest_copies(disk, dir, TORN_COPIES));
    if let Err(error) = result {
        tracing::warn!(%error, path = %path.display(), "could not keep a copy of the bytes truncated from the log");
    }
}

fn write_copy(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let file = disk.open(path, OpenMode::Replace)?;
    file.write_all_at(bytes, 0)?;
    file.sync_data()
}

/// Removes all copies of torn tails, durably.
pub(crate) fn remove_torn_copies(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    keep_newest_copies(disk, dir, 0)?;
    disk.sync_dir(dir)
}

fn keep_newest_copies(disk: &dyn Disk, dir: &Path, keep: usize) -> io::Result<()> {
    let names = disk.list(dir)?;
    let copies: Vec<_> = names
        .iter()
        .filter(|name| name.ends_with(&format!(".{TORN_EXTENSION}")))
        .collect();

    let excess = copies.len().saturating_sub(keep);
    copies
        .iter()
        .take(excess)
        .try_for_each(|name| disk.remove(&dir.join(name)))
}
