//! The files of a record log. A file counts only once its content and its name are durable.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::{self, Disk, DiskFile, OpenMode, TEMPORARY_EXTENSION};

/// A failed file operation.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{action} {} failed: {source}", .path.display())]
pub struct FileError {
    action: &'static str,
    path: PathBuf,
    pub(crate) source: Arc<io::Error>,
}

/// For `map_err`: names the operation and its file.
pub(crate) fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> FileError {
    move |source| FileError {
        action,
        path: path.to_owned(),
        source: Arc::new(source),
    }
}

/// `stem` + `suffix`, then `stem-2` + `suffix`, and so on.
pub(crate) fn numbered(stem: &str, suffix: &str) -> impl Iterator<Item = String> {
    (1_u64..).map(move |n| {
        if n == 1 {
            format!("{stem}{suffix}")
        } else {
            format!("{stem}-{n}{suffix}")
        }
    })
}

/// The directory of a record log.
#[derive(Clone, Copy)]
pub(crate) struct Directory<'a> {
    pub(crate) disk: &'a dyn Disk,
    pub(crate) path: &'a Path,
}

impl<'a> Directory<'a> {
    pub(crate) fn new(disk: &'a dyn Disk, path: &'a Path) -> Self {
        Self { disk, path }
    }

    /// Runs an operation on the file `name`.
    pub(crate) fn run<T>(
        self,
        action: &'static str,
        name: &str,
        operation: impl FnOnce(&Path) -> io::Result<T>,
    ) -> Result<T, FileError> {
        let path = self.path.join(name);
        operation(&path).map_err(failed(action, &path))
    }

    pub(crate) fn create(self) -> Result<(), FileError> {
        disk::create_dir_durably(self.disk, self.path)
            .map_err(failed("creating the directory", self.path))
    }

    /// Lists the names that `parse` accepts, parsed and in ascending order.
    pub(crate) fn list<T: Ord>(
        self,
        parse: impl Fn(String) -> Option<T>,
    ) -> Result<Vec<T>, FileError> {
        let names = self
            .disk
            .list(self.path)
            .map_err(failed("listing", self.path))?;
        let mut files: Vec<T> = names.into_iter().filter_map(parse).collect();
        files.sort_unstable();
        Ok(files)
    }

    /// The first of `names` that is not taken. Damaged files are evidence, so none is ever
    /// overwritten.
    pub(crate) fn first_unused_name(
        self,
        names: impl Iterator<Item = String>,
    ) -> Result<String, FileError> {
        for name in names {
            if !self.run("looking for", &name, |path| self.disk.exists(path))? {
                return Ok(name);
            }
        }
        Err(failed("finding a free name in", self.path)(
            io::ErrorKind::AlreadyExists.into(),
        ))
    }

    /// Opens a file, and returns its length too.
    pub(crate) fn open(
        self,
        name: &str,
        mode: OpenMode,
    ) -> Result<(Box<dyn DiskFile>, u64), FileError> {
        let file = self.run("opening", name, |path| self.disk.open(path, mode))?;
        let len = self.run("measuring", name, |_| file.len())?;
        Ok((file, len))
    }

    pub(crate) fn read(self, name: &str) -> Result<Vec<u8>, FileError> {
        self.run("reading", name, |path| disk::read_file(self.disk, path))
    }

    /// `None` if there is no such file.
    pub(crate) fn read_optional(self, name: &str) -> Result<Option<Vec<u8>>, FileError> {
        let exists = self.run("looking for", name, |path| self.disk.exists(path))?;
        if !exists {
            return Ok(None);
        }
        self.read(name).map(Some)
    }

    /// Replaces a file atomically and durably.
    pub(crate) fn replace(self, name: &str, bytes: &[u8], mode: OpenMode) -> Result<(), FileError> {
        let temporary = format!("{name}.{TEMPORARY_EXTENSION}");
        FileWriter::create(self, &temporary, mode)?.append_durably(bytes)?;
        self.rename(&temporary, name)
    }

    /// Renames a file durably.
    pub(crate) fn rename(self, from: &str, to: &str) -> Result<(), FileError> {
        self.run("naming", to, |path| {
            self.disk.rename(&self.path.join(from), path)
        })?;
        self.sync()
    }

    /// The removal is durable after [`Self::sync`].
    pub(crate) fn remove(self, name: &str) -> Result<(), FileError> {
        self.run("removing", name, |path| self.disk.remove(path))
    }

    /// Removes the temporary files of interrupted writes.
    pub(crate) fn remove_temporary(self) -> Result<(), FileError> {
        let is_temporary = |name: &String| {
            Path::new(name)
                .extension()
                .is_some_and(|end| end == TEMPORARY_EXTENSION)
        };
        self.list(|name| Some(name).filter(is_temporary))?
            .iter()
            .try_for_each(|name| self.remove(name))
    }

    /// Makes the names durable.
    pub(crate) fn sync(self) -> Result<(), FileError> {
        self.disk
            .sync_dir(self.path)
            .map_err(failed("syncing", self.path))
    }
}

/// Appends to one file. After an error the end of the file is unknown, so the writer must not be
/// used again.
pub(crate) struct FileWriter {
    file: Box<dyn DiskFile>,
    pub(crate) path: PathBuf,
    pub(crate) len: u64,
}

impl FileWriter {
    /// Starts an empty file.
    pub(crate) fn create(
        dir: Directory<'_>,
        name: &str,
        mode: OpenMode,
    ) -> Result<Self, FileError> {
        let file = dir.run("creating", name, |path| dir.disk.open(path, mode))?;
        Ok(Self {
            file,
            path: dir.path.join(name),
            len: 0,
        })
    }

    /// Reopens a file for appending after its first `valid_len` bytes. Anything beyond that is
    /// passed to `save_excess` and then cut off.
    ///
    /// After a failed fsync the kernel marks pages as clean although they never reached the disk.
    /// The last `rewrite_len` bytes are therefore written again, so that they are durable before
    /// anything is chained to them.
    pub(crate) fn resume(
        dir: Directory<'_>,
        name: &str,
        valid_len: u64,
        rewrite_len: u64,
        save_excess: impl FnOnce(&[u8]) -> Result<(), FileError>,
    ) -> Result<Self, FileError> {
        let (file, file_len) = dir.open(name, OpenMode::ReadWrite)?;
        // The writer starts before the end, so that its first append rewrites the tail.
        let tail_start = valid_len.saturating_sub(rewrite_len);
        let mut writer = Self {
            file,
            path: dir.path.join(name),
            len: tail_start,
        };

        if valid_len < file_len {
            save_excess(&writer.read(valid_len, file_len)?)?;
            writer
                .file
                .set_len(valid_len)
                .map_err(failed("cutting", &writer.path))?;
        }

        let tail = writer.read(tail_start, valid_len)?;
        writer.append_durably(&tail)?;
        Ok(writer)
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) -> Result<(), FileError> {
        self.file
            .write_all_at(bytes, self.len)
            .map_err(failed("writing", &self.path))?;
        self.len += bytes.len() as u64;
        Ok(())
    }

    /// One write and one fdatasync, which covers earlier appends too.
    pub(crate) fn append_durably(&mut self, bytes: &[u8]) -> Result<(), FileError> {
        self.append(bytes)?;
        self.file.sync_data().map_err(failed("syncing", &self.path))
    }

    fn read(&self, from: u64, to: u64) -> Result<Vec<u8>, FileError> {
        let len = usize::try_from(to - from)
            .map_err(io::Error::other)
            .map_err(failed("reading", &self.path))?;
        let mut bytes = vec![0; len];
        self.file
            .read_exact_at(&mut bytes, from)
            .map_err(failed("reading", &self.path))?;
        Ok(bytes)
    }
}
