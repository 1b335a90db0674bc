//! The file system interface under the log, snapshots and markers.
//!
//! [`RealDisk`] is Linux; [`SimDisk`] is in memory, with power cuts and injected errors for testing
//! recovery. sled does its own file access, and only ever holds a rebuildable copy.

mod real;
mod sim;

use std::io;
use std::path::Path;

pub use real::RealDisk;
pub use sim::{Fault, SimDisk};

/// How [`Disk::open`] opens a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OpenMode {
    /// The file exists and is only read.
    Read,
    /// The file exists and is read and written in place.
    ReadWrite,
    /// The file is created, or truncated if it exists.
    Replace,
    /// The same, with these permission bits regardless of the umask.
    ReplaceWith(u32),
}

/// The file system operations that this crate needs.
///
/// No method makes anything durable except [`Disk::sync_dir`] (names) and [`DiskFile::sync_data`]
/// (contents).
pub trait Disk: Send + Sync + 'static {
    /// Opens `path` as `mode` says.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>>;
    /// Creates one directory; its parent exists. An existing directory is an `AlreadyExists` error.
    fn create_dir(&self, path: &Path) -> io::Result<()>;
    /// The sorted names in a directory. Names that are not UTF-8 are skipped: we create none.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Whether `path` exists. An error other than "not found" is reported, never treated as
    /// absence.
    fn exists(&self, path: &Path) -> io::Result<bool>;
    /// Atomically renames `from` to `to`, replacing an existing file.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes one file.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Makes the names in `dir` durable (fsync of the directory).
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Takes the exclusive lock on the file at `path`, creating it; `None` when another process
    /// holds it. The lock ends when the returned value is dropped, or with the process.
    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn DiskLock>>>;
}

/// An open file. Methods take `&self`: the log reads old entries while its writer appends.
pub trait DiskFile: Send + Sync {
    /// Reads exactly `buffer.len()` bytes at `offset`; `UnexpectedEof` when the file ends earlier.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// Writes all of `bytes` at `offset`. An error may leave any part of them written.
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Makes contents and length durable (fdatasync).
    fn sync_data(&self) -> io::Result<()>;
    /// Current length, bytes.
    fn len(&self) -> io::Result<u64>;
    /// Truncates, or extends with zeros, to `len` bytes.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
}

/// A held lock; dropping it releases.
pub trait DiskLock: Send + Sync {}

/// Reads a whole file.
pub fn read_file(disk: &dyn Disk, path: &Path) -> io::Result<Vec<u8>> {
    let file = disk.open(path, OpenMode::Read)?;
    let len = usize::try_from(file.len()?).map_err(io::Error::other)?;
    let mut bytes = vec![0; len];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(bytes)
}

/// Replaces `path` so that a crash leaves either the old file or the whole new one: temporary file,
/// fdatasync, rename, fsync of the directory.
pub fn write_file_durably(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension(TEMPORARY_EXTENSION);
    let file = disk.open(&temporary, OpenMode::Replace)?;
    file.write_all_at(bytes, 0)?;
    file.sync_data()?;
    drop(file);

    disk.rename(&temporary, path)?;
    disk.sync_dir(parent(path)?)
}

/// Makes the contents of an existing file durable.
pub(crate) fn sync_file(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    disk.open(path, OpenMode::ReadWrite)?.sync_data()
}

/// Creates `path` and all missing parents, each name durable before the next is made.
pub fn create_dir_durably(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    if path.as_os_str().is_empty() || disk.exists(path)? {
        return Ok(());
    }

    let parent = parent(path)?;
    create_dir_durably(disk, parent)?;
    match disk.create_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    disk.sync_dir(parent)
}

/// The directory that holds `path`; "." for a bare name.
pub fn parent(path: &Path) -> io::Result<&Path> {
    match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => Ok(Path::new(".")),
        Some(parent) => Ok(parent),
        None => Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            "the path has no parent directory",
        )),
    }
}

/// Extension of temporary files, which are removed at open.
pub const TEMPORARY_EXTENSION: &str = "tmp";
