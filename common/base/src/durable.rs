//! Writes files so that their content and their name survive a power cut.
//!
//! A node's data directory is written by `storage` instead, through a disk that tests can simulate.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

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
    let mut file = open_new(path, mode)?;
    undo_umask(&file, mode)
        .and_then(|()| file.write_all(content))
        .and_then(|()| file.sync_all())
        .and_then(|()| sync_parent(path))
        .inspect_err(|_| {
            let _best_effort = fs::remove_file(path);
        })
}

/// Like [`create`], but even a crash leaves no partial file at `path`. The file system needs hard
/// links, or a rename that refuses to overwrite.
pub fn create_atomically(path: &Path, content: &[u8], mode: Mode) -> io::Result<()> {
    let temporary = temporary_beside(path, mode)?;
    temporary.as_file().write_all(content)?;
    temporary.as_file().sync_all()?;
    temporary.persist_noclobber(path)?;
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
    temporary: NamedTempFile,
    path: PathBuf,
}

impl Replacement {
    pub fn begin(path: &Path, mode: Mode) -> io::Result<Self> {
        Ok(Self {
            temporary: temporary_beside(path, mode)?,
            path: path.to_owned(),
        })
    }

    /// The temporary file to write to.
    #[must_use]
    pub fn file(&self) -> &File {
        self.temporary.as_file()
    }

    /// Syncs the temporary file, and renames it into place.
    pub fn commit(self) -> io::Result<()> {
        self.file().sync_all()?;
        self.temporary.persist(&self.path)?;
        sync_parent(&self.path)
    }
}

/// Makes the name of a file or directory durable after it was created or renamed.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(parent_of(path))?.sync_all()
}

/// A name beside `path` under which this process can prepare a directory.
pub fn temporary_path(path: &Path) -> io::Result<PathBuf> {
    let mut name = path
        .file_name()
        .ok_or(io::ErrorKind::InvalidInput)?
        .to_owned();
    name.push(format!(".{}.tmp", std::process::id()));
    Ok(path.with_file_name(name))
}

/// A new file `NAME.RANDOM.tmp`. It is beside `path`, because a rename cannot cross file systems.
fn temporary_beside(path: &Path, mode: Mode) -> io::Result<NamedTempFile> {
    let mut prefix = path
        .file_name()
        .ok_or(io::ErrorKind::InvalidInput)?
        .to_owned();
    prefix.push(".");

    // Unlike `tempfile_in`, this does not add the temporary name to an error's text.
    let temporary = tempfile::Builder::new()
        .prefix(&prefix)
        .suffix(".tmp")
        .make_in(parent_of(path), |name| open_new(name, mode))?;
    undo_umask(temporary.as_file(), mode)?;
    Ok(temporary)
}

fn open_new(path: &Path, mode: Mode) -> io::Result<File> {
    let (Mode::Exact(bits) | Mode::Masked(bits)) = mode;
    OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(bits)
        .open(path)
}

fn undo_umask(file: &File, mode: Mode) -> io::Result<()> {
    match mode {
        Mode::Exact(bits) => file.set_permissions(Permissions::from_mode(bits)),
        Mode::Masked(_) => Ok(()),
    }
}

fn parent_of(path: &Path) -> &Path {
    path.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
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

    #[test]
    fn creating_never_overwrites() {
        for write in [create, create_atomically] {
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
    fn replacing_sets_content_and_mode() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        replace(&path, b"first", PUBLIC).unwrap();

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
