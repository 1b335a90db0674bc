//! Copies, wipes and restores the data directories of stopped nodes, without knowing their
//! contents.

use std::fs;
use std::io;
use std::path::Path;

/// Copies a directory tree to a path that must not exist yet.
pub fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    fs::set_permissions(to, from.metadata()?.permissions())?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

/// Moves a disk away, leaving its place empty.
pub fn take_out(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)
}

/// Replaces `to` with the contents of `from`.
pub fn put_in(from: &Path, to: &Path) -> io::Result<()> {
    wipe(to)?;
    copy(from, to)
}

/// Empties a disk.
pub fn wipe(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_keeps_what_the_original_held_when_it_was_made() {
        let home = tempfile::tempdir().unwrap();
        let disk = home.path().join("disk");
        let old = home.path().join("old");
        fs::create_dir_all(disk.join("log")).unwrap();
        fs::write(disk.join("log/1"), "before").unwrap();

        copy(&disk, &old).unwrap();
        assert!(copy(&disk, &old).is_err(), "never over something");

        fs::write(disk.join("log/1"), "after").unwrap();
        fs::write(disk.join("log/2"), "new").unwrap();
        put_in(&old, &disk).unwrap();
        assert_eq!(fs::read_to_string(disk.join("log/1")).unwrap(), "before");
        assert!(!disk.join("log/2").exists());

        wipe(&disk).unwrap();
        wipe(&disk).unwrap();
        assert!(!disk.exists());
    }
}
