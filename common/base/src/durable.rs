//! Writes files so that their content and their name survive a power cut.
//!
//! A node's data directory is written by `storage` instead, through a disk that tests can simulate.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// The permissions of a new file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// These bits, whatever the umask is.
    Exact(u32),
    /// These bits, less those of the umask. This also works on file systems that refuse `chmod`, as
    /// those of removable media may.
    Masked(u32),
}

/// Mode of files that anybody may read.
pub const PUBLIC: Mode = Mode::Exact(0o644);

/// Mode of keys.
pub const SECRET: Mode = Mode::Exact(0o600);

/// Writes a file that must not exist yet. A failed call leaves no file behind, but a crash may
/// leave a partial one.
pub fn create(path: &Path, content: &[u8], mode: Mode) -> io::Result<()> {
    let mut new_file = NewFile::create(path, mode)?;
    new_file.file.write_all(content)?;
    new_file.file.sync_all()?;
    sync_parent(path)?;

    new_file.keep();
    Ok(())
}

/// Like [`create`], but even a crash leaves no partial file at `path`, provided that the file
/// system has hard links.
pub fn create_atomically(path: &Path, content: &[u8], mode: Mode) -> io::Result<()> {
    // Unlike a rename, a hard link fails if the name is taken.
    create_by_linking(path, content, mode, |from, to| fs::hard_link(from, to))
}

fn create_by_linking(
    path: &Path,
    content: &[u8],
    mode: Mode,
    link: fn(&Path, &Path) -> io::Result<()>,
) -> io::Result<()> {
    let temporary_path = temporary_path(path)?;
    let mut temporary = NewFile::create_temporary(&temporary_path, mode)?;
    temporary.file.write_all(content)?;
    temporary.file.sync_all()?;

    if link(&temporary_path, path).is_err() {
        // Shared folders and some FUSE mounts have no hard links. If the name is taken, this fails too.
        drop(temporary);
        return create(path, content, mode);
    }

    fs::remove_file(&temporary_path)?;
    temporary.keep();
    sync_parent(path)
}

/// Creates or replaces a file atomically.
pub fn replace(path: &Path, content: &[u8], mode: Mode) -> io::Result<()> {
    let replacement = Replacement::begin(path, mode)?;
    replacement.file().write_all(content)?;
    replacement.commit()
}

/// [`replace`] for content that is written in pieces. Dropping it discards what was written.
#[derive(Debug)]
pub struct Replacement {
    temporary: NewFile,
    path: PathBuf,
}

impl Replacement {
    pub fn begin(path: &Path, mode: Mode) -> io::Result<Self> {
        Ok(Self {
            temporary: NewFile::create_temporary(&temporary_path(path)?, mode)?,
            path: path.to_owned(),
        })
    }

    /// The temporary file to write to.
    #[must_use]
    pub fn file(&self) -> &File {
        &self.temporary.file
    }

    /// Syncs the temporary file, and renames it into place.
    pub fn commit(self) -> io::Result<()> {
        self.temporary.file.sync_all()?;
        fs::rename(&self.temporary.path, &self.path)?;
        self.temporary.keep();
        sync_parent(&self.path)
    }
}

/// Makes the name of a file or directory durable after it was created or renamed.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."));
    File::open(parent)?.sync_all()
}

/// A name beside `path` under which this process can prepare its content.
pub fn temporary_path(path: &Path) -> io::Result<PathBuf> {
    let mut name = path
        .file_name()
        .ok_or(io::ErrorKind::InvalidInput)?
        .to_owned();
    name.push(format!(".{}.tmp", std::process::id()));
    Ok(path.with_file_name(name))
}

/// A file that this process has created. It is removed on drop, unless [`Self::keep`] was called.
#[derive(Debug)]
struct NewFile {
    file: File,
    path: PathBuf,
    remove_on_drop: bool,
}

impl NewFile {
    fn create(path: &Path, mode: Mode) -> io::Result<Self> {
        let (Mode::Exact(bits) | Mode::Masked(bits)) = mode;
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(bits)
            .open(path)?;
        let new_file = Self {
            file,
            path: path.to_owned(),
            remove_on_drop: true,
        };

        if matches!(mode, Mode::Exact(_)) {
            new_file
                .file
                .set_permissions(Permissions::from_mode(bits))?;
        }
        Ok(new_file)
    }

    fn create_temporary(path: &Path, mode: Mode) -> io::Result<Self> {
        // A crashed process with the same id, as is usual in containers, may have left this file.
        let _usually_not_found = fs::remove_file(path);
        Self::create(path, mode)
    }

    fn keep(mut self) {
        self.remove_on_drop = false;
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        if self.remove_on_drop {
            let _best_effort = fs::remove_file(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode_of(path: &Path) -> u32 {
        path.metadata().unwrap().permissions().mode() & 0o777
    }

    fn count_entries(dir: &Path) -> usize {
        fs::read_dir(dir).unwrap().count()
    }

    fn create_without_hard_links(path: &Path, content: &[u8], mode: Mode) -> io::Result<()> {
        create_by_linking(path, content, mode, |_, _| {
            Err(io::ErrorKind::Unsupported.into())
        })
    }

    #[test]
    fn creating_never_overwrites() {
        for write in [create, create_atomically, create_without_hard_links] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("key");
            write(&path, b"first", SECRET).unwrap();

            let error = write(&path, b"second", PUBLIC).unwrap_err();

            assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);
            assert_eq!(fs::read(&path).unwrap(), b"first");
            assert_eq!(mode_of(&path), 0o600);
            assert_eq!(count_entries(dir.path()), 1);
        }
    }

    #[test]
    fn only_a_masked_mode_follows_the_umask() {
        let dir = tempfile::tempdir().unwrap();
        let [exact, masked, plain] = ["exact", "masked", "plain"].map(|name| dir.path().join(name));

        create(&exact, b"", Mode::Exact(0o666)).unwrap();
        create(&masked, b"", Mode::Masked(0o666)).unwrap();
        fs::write(&plain, "").unwrap();

        assert_eq!(mode_of(&exact), 0o666);
        assert_eq!(mode_of(&masked), mode_of(&plain));
    }

    #[test]
    fn replacing_sets_content_and_mode_despite_a_stale_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        replace(&path, b"first", PUBLIC).unwrap();
        fs::write(temporary_path(&path).unwrap(), "left by a crash").unwrap();

        replace(&path, b"second", SECRET).unwrap();

        assert_eq!(fs::read(&path).unwrap(), b"second");
        assert_eq!(mode_of(&path), 0o600);
        assert_eq!(count_entries(dir.path()), 1);
    }

    #[test]
    fn an_abandoned_or_failed_replacement_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, "old").unwrap();
        let folder = dir.path().join("folder");
        fs::create_dir(&folder).unwrap();

        let replacement = Replacement::begin(&path, PUBLIC).unwrap();
        replacement.file().write_all(b"new").unwrap();
        drop(replacement);
        let error = replace(&folder, b"new", PUBLIC).unwrap_err();

        assert_eq!(error.kind(), io::ErrorKind::IsADirectory);
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(count_entries(dir.path()), 2);
    }
}
