//! Durable file operations for the audit log and the archive. A file counts only once its name is durable.

use std::io;
use std::path::Path;

use crate::disk::{self, Disk, OpenMode, TEMPORARY_EXTENSION};

/// The first of `stem` + `suffix`, `stem-2` + `suffix`, .. that is not taken. Damaged files are evidence and stay.
pub(crate) fn free_name(disk: &dyn Disk, dir: &Path, stem: &str, suffix: &str) -> io::Result<String> {
    let mut name = format!("{stem}{suffix}");
    let mut number = 1_u64;
    while disk.exists(&dir.join(&name))? {
        number += 1;
        name = format!("{stem}-{number}{suffix}");
    }
    Ok(name)
}

/// Removes the temporary files of interrupted writes.
pub(crate) fn remove_temporary(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    for name in disk.list(dir)? {
        if Path::new(&name).extension().is_some_and(|extension| extension == TEMPORARY_EXTENSION) {
            disk.remove(&dir.join(name))?;
        }
    }
    Ok(())
}

/// Reads a whole file; `None` if there is none.
pub(crate) fn read_optional(disk: &dyn Disk, path: &Path) -> io::Result<Option<Vec<u8>>> {
    disk.exists(path)?.then(|| disk::read_file(disk, path)).transpose()
}

/// Replaces a file atomically and durably, with these permission bits.
pub(crate) fn replace(disk: &dyn Disk, dir: &Path, name: &str, bytes: &[u8], mode: u32) -> io::Result<()> {
    let temporary = format!("{name}.{TEMPORARY_EXTENSION}");
    let file = disk.open(&dir.join(&temporary), OpenMode::ReplaceWith(mode))?;
    file.write_all_at(bytes, 0)?;
    file.sync_data()?;
    drop(file);
    rename(disk, dir, &temporary, name)
}

/// Renames a file durably.
pub(crate) fn rename(disk: &dyn Disk, dir: &Path, from: &str, to: &str) -> io::Result<()> {
    disk.rename(&dir.join(from), &dir.join(to))?;
    disk.sync_dir(dir)
}
