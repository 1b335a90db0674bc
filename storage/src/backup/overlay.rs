//! A copy-on-write [`Disk`]: opening a log repairs it, and a lost node's files must stay untouched.
//!
//! Writes, renames and removals happen in memory only. The lock is the real one, so that a running
//! node is never read.

use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::{self, Disk, DiskFile, DiskLock, OpenMode, RealDisk};

/// Reads from the underlying disk and keeps all changes in memory.
#[derive(Default)]
pub(super) struct OverlayDisk {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    files: BTreeMap<PathBuf, Arc<Mutex<Vec<u8>>>>,
    removed: BTreeSet<PathBuf>,
    dirs: BTreeSet<PathBuf>,
}

impl OverlayDisk {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

impl Inner {
    /// The file's content in memory, copied from the underlying disk on first use.
    fn load_into_memory(&mut self, path: &Path) -> io::Result<Arc<Mutex<Vec<u8>>>> {
        if let Some(file) = self.files.get(path) {
            return Ok(Arc::clone(file));
        }
        if self.removed.contains(path) {
            return Err(io::ErrorKind::NotFound.into());
        }

        let file = Arc::new(Mutex::new(disk::read_file(&RealDisk, path)?));
        self.files.insert(path.to_path_buf(), Arc::clone(&file));
        Ok(file)
    }
}

impl Disk for OverlayDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        let mut inner = self.lock();
        match mode {
            OpenMode::Read if !inner.files.contains_key(path) && !inner.removed.contains(path) => {
                RealDisk.open(path, OpenMode::Read)
            }
            OpenMode::Read | OpenMode::ReadWrite => {
                Ok(Box::new(MemoryFile(inner.load_into_memory(path)?)))
            }
            OpenMode::Replace | OpenMode::ReplaceWith(_) => {
                let file = Arc::new(Mutex::new(Vec::new()));
                inner.files.insert(path.to_path_buf(), Arc::clone(&file));
                inner.removed.remove(path);
                Ok(Box::new(MemoryFile(file)))
            }
        }
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        if self.exists(path)? {
            return Err(io::ErrorKind::AlreadyExists.into());
        }

        self.lock().dirs.insert(path.to_path_buf());
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let inner = self.lock();
        let on_disk = if inner.dirs.contains(dir) {
            Vec::new()
        } else {
            RealDisk.list(dir)?
        };
        let mut names: BTreeSet<String> = on_disk
            .into_iter()
            .filter(|name| !inner.removed.contains(&dir.join(name)))
            .collect();

        let in_memory = inner
            .files
            .keys()
            .chain(&inner.dirs)
            .filter(|path| path.parent() == Some(dir));
        names.extend(in_memory.filter_map(|path| path.file_name()?.to_str().map(str::to_owned)));
        Ok(names.into_iter().collect())
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        let inner = self.lock();
        if inner.files.contains_key(path) || inner.dirs.contains(path) {
            return Ok(true);
        }

        if inner.removed.contains(path) {
            Ok(false)
        } else {
            RealDisk.exists(path)
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut inner = self.lock();
        let file = inner.load_into_memory(from)?;

        inner.files.remove(from);
        inner.removed.insert(from.to_path_buf());
        inner.removed.remove(to);
        inner.files.insert(to.to_path_buf(), file);
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        if !self.exists(path)? {
            return Err(io::ErrorKind::NotFound.into());
        }

        let mut inner = self.lock();
        inner.files.remove(path);
        inner.removed.insert(path.to_path_buf());
        Ok(())
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn DiskLock>>> {
        RealDisk.lock(path)
    }
}

struct MemoryFile(Arc<Mutex<Vec<u8>>>);

impl DiskFile for MemoryFile {
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let content = self.0.lock();
        let start = usize::try_from(offset).map_err(io::Error::other)?;
        let bytes = content
            .get(start..)
            .and_then(|rest| rest.get(..buffer.len()));
        buffer.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut content = self.0.lock();
        let start = usize::try_from(offset).map_err(io::Error::other)?;
        let end = start
            .checked_add(bytes.len())
            .ok_or(io::ErrorKind::InvalidInput)?;

        if content.len() < end {
            content.resize(end, 0);
        }
        content
            .get_mut(start..end)
            .ok_or(io::ErrorKind::InvalidInput)?
            .copy_from_slice(bytes);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.lock().len() as u64)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0
            .lock()
            .resize(usize::try_from(len).map_err(io::Error::other)?, 0);
        Ok(())
    }
}
