//! Reads files that hold secrets: regular files only, of bounded size, into memory that is wiped.

use super::error::SourceError;
use crate::file_user::FileUser;
use crate::secret_file::SecretVariant;
use consigner_base::file;
use consigner_base::format::BinaryFormat;
use consigner_base::text::{self, NotText, Text};
use std::fs;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// A problem that an operator should fix, although the key is usable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Warning {
    /// Other users can read or change a file with a secret.
    #[error("{} holds a secret and has mode {mode:03o}; others can read it: chmod 600 it", path.display())]
    OpenToOthers {
        /// The file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// Anything else.
    #[error("{0}")]
    Other(String),
}

impl Warning {
    /// A warning unless the keystore opened with its password as given.
    pub(super) fn for_password_variant(origin: &str, variant: SecretVariant) -> Option<Self> {
        (variant != SecretVariant::Plain).then(|| {
            Self::Other(format!(
                "{origin} could be decrypted only by using {variant}"
            ))
        })
    }
}

/// How to treat a key or password file that other users can read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LoosePermissions {
    /// It is not used; the error names it.
    #[default]
    Refuse,
    /// It is used, with a [`Warning`].
    Warn,
}

impl LoosePermissions {
    /// Refuses a secret file that others can access, or warns about it. `loose_mode` is the file's
    /// mode if it gives others access, and `None` otherwise.
    pub(super) fn check(
        self,
        path: &Path,
        loose_mode: Option<u32>,
    ) -> Result<Option<Warning>, SourceError> {
        match (loose_mode, self) {
            (None, _) => Ok(None),
            (Some(mode), Self::Refuse) => Err(SourceError::OpenToOthers(path.to_owned(), mode)),
            (Some(mode), Self::Warn) => Ok(Some(Warning::OpenToOthers {
                path: path.to_owned(),
                mode,
            })),
        }
    }
}

/// The content of a file.
pub(super) struct Content {
    pub(super) bytes: Zeroizing<Vec<u8>>,
    /// The permission bits, if they give others access.
    pub(super) loose_mode: Option<u32>,
}

impl Content {
    /// The content as text, however an editor saved it.
    pub(super) fn text(&self, path: &Path) -> Result<Text, SourceError> {
        text::decode(&self.bytes).map_err(|error| not_text_error(path, error))
    }
}

pub(super) fn not_text_error(path: &Path, error: NotText) -> SourceError {
    SourceError::Invalid(format!("{}: {error}", path.display()))
}

/// Reads a file of at most `bytes_max`. Links are followed: mounted Kubernetes secrets are links.
pub(super) fn read(path: &Path, bytes_max: u64) -> Result<Content, SourceError> {
    let read_error = |source| SourceError::Read(path.to_owned(), source);
    let (file, metadata) = crate::file::open(path).map_err(read_error)?;
    if !metadata.is_file() {
        return Err(SourceError::Invalid(format!(
            "{} is not a regular file",
            path.display()
        )));
    }

    let bytes = file::read_open(&file, bytes_max).map_err(|error| {
        if error.kind() != ErrorKind::FileTooLarge {
            return read_error(error);
        }
        binary_format_error(path)
            .unwrap_or_else(|| SourceError::TooLarge(path.to_owned(), bytes_max))
    })?;

    Ok(Content {
        bytes,
        loose_mode: FileUser::this_process().loose_mode(path, &metadata),
    })
}

/// The start of a file that is too large to be read, if that is text.
pub(super) fn head(path: &Path) -> Option<Text> {
    text::decode(&file::head(path).ok()?).ok()
}

/// The error for a regular file that is an archive or a database.
fn binary_format_error(path: &Path) -> Option<SourceError> {
    let format = BinaryFormat::detect(&file::head(path).ok()?)?;
    Some(SourceError::Invalid(format!(
        "{}: {format}",
        path.display()
    )))
}

/// The entries of a directory in the order of their names, without hidden ones (`..data` of
/// Kubernetes, `.DS_Store`, editors' swap files).
pub(super) fn list(directory: &Path) -> Result<Vec<PathBuf>, SourceError> {
    if directory.is_file() {
        let advice = format!(
            "{} is a file: specify the directory that contains it",
            directory.display()
        );
        return Err(binary_format_error(directory).unwrap_or(SourceError::Invalid(advice)));
    }

    let read_error = |source| SourceError::Read(directory.to_owned(), source);
    let mut paths = Vec::new();
    for entry in fs::read_dir(directory).map_err(read_error)? {
        let entry = entry.map_err(read_error)?;
        if !entry.file_name().as_bytes().starts_with(b".") {
            paths.push(entry.path());
        }
    }

    paths.sort_unstable();
    Ok(paths)
}
