//! Opens files that only their owner may access.

use consigner_base::output::shell_path;
use consigner_keys::FileUser;
use consigner_keys::source::{LoosePermissions, Warning};
use rustix::fs::OFlags;
use std::fs::{File, Metadata, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// Any of these bits would let somebody other than the owner read or change the file.
pub const FOREIGN_MODE_BITS: u32 = 0o077;

/// Why a file with a secret is not read.
#[derive(Debug, thiserror::Error)]
pub enum PrivateFileError {
    /// It cannot be opened.
    #[error("{} cannot be read", path.display())]
    Read { path: PathBuf, source: io::Error },
    /// It is a directory, a pipe, a device.
    #[error("{} is not a regular file", .0.display())]
    NotAFile(PathBuf),
    /// Other users have access.
    #[error(
        "{} has mode {mode:03o}; only its owner may have access: chmod 600 {}",
        path.display(),
        shell_path(path)
    )]
    Mode {
        /// The file.
        path: PathBuf,
        /// Its permissions.
        mode: u32,
    },
}

/// Opens a file that nobody but this process's user may read or change, by the rule of
/// [`FileUser::loose_mode`]. The checks are made on the open file, so nobody can exchange it
/// between check and use.
pub fn open_private(path: &Path) -> Result<File, PrivateFileError> {
    open_secret(path, LoosePermissions::Refuse).map(|(file, _)| file)
}

/// Like [`open_private`], but if `loose` allows it, a file that others can read is opened with a
/// warning.
pub fn open_secret(
    path: &Path,
    loose: LoosePermissions,
) -> Result<(File, Option<Warning>), PrivateFileError> {
    open_secret_for(&FileUser::this_process(), path, loose)
}

/// Like [`open_secret`] on behalf of another user: root may check a file for a node's user.
pub fn open_secret_for(
    reader: &FileUser,
    path: &Path,
    loose: LoosePermissions,
) -> Result<(File, Option<Warning>), PrivateFileError> {
    let (file, metadata) = open(path)?;
    match (reader.loose_mode(path, &metadata), loose) {
        (None, _) => Ok((file, None)),
        (Some(mode), LoosePermissions::Warn) => Ok((
            file,
            Some(Warning::OpenToOthers {
                path: path.to_owned(),
                mode,
            }),
        )),
        (Some(mode), LoosePermissions::Refuse) => Err(PrivateFileError::Mode {
            path: path.to_owned(),
            mode,
        }),
    }
}

fn open(path: &Path) -> Result<(File, Metadata), PrivateFileError> {
    let read_error = |source| PrivateFileError::Read {
        path: path.to_owned(),
        source,
    };

    // Without NONBLOCK, opening a pipe would wait for a writer for ever; for files it changes
    // nothing.
    let nonblocking_flag = OFlags::NONBLOCK.bits().cast_signed();
    let file = OpenOptions::new()
        .read(true)
        .custom_flags(nonblocking_flag)
        .open(path)
        .map_err(read_error)?;
    let metadata = file.metadata().map_err(read_error)?;

    if !metadata.is_file() {
        return Err(PrivateFileError::NotAFile(path.to_owned()));
    }

    Ok((file, metadata))
}
