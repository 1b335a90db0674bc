//! Reading of files that hold secrets: bounded, regular files only, erased from memory afterwards.
//!
//! In: paths. Out: bytes and lists of paths; files that others can read are refused or warned of. Deliberately absent:
//! what the files mean, and any writing.

use super::error::SourceError;
use crate::secret_file::Reading;
use consigner_base::file;
use consigner_base::text::{self, NotText, Text};
use rustix::fs::OFlags;
use rustix::process::{getegid, geteuid, getgroups};
use std::fmt;
use std::fs::{self, OpenOptions};
use std::io::{ErrorKind, Read as _};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// What an operator should repair although the key is usable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Warning {
    /// A secret of a vault that has expired, or is not valid yet.
    OutOfDate {
        /// Its name.
        secret: String,
    },
    /// A file with a secret that other users can read or change.
    OpenToOthers {
        /// The file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// Keystores that other users can read or change: each needs its password, but a weak one can be guessed.
    KeystoresOpenToOthers {
        /// The first of them.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
        /// How many there are.
        count: usize,
    },
    /// A password file without a password; the empty password is a password, but hardly a wanted one.
    BlankPassword {
        /// The file.
        path: PathBuf,
    },
    /// A password file in an encoding that can only be guessed.
    CodePage {
        /// The file.
        path: PathBuf,
    },
    /// A keystore that opens, but not with the plain reading of its password.
    OtherReading {
        /// The keystore.
        origin: String,
        /// The reading that held.
        reading: Reading,
    },
}

impl Warning {
    /// What is to be said of a keystore that has opened.
    pub(super) fn of_reading(origin: &str, reading: Reading) -> Option<Self> {
        (reading != Reading::Plain).then(|| Self::OtherReading { origin: origin.to_owned(), reading })
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OutOfDate { secret } => {
                write!(
                    formatter,
                    "the secret {secret} has expired or is not valid yet; it is taken unless you disable it"
                )
            }
            Self::OpenToOthers { path, mode } => {
                let path = path.display();
                write!(formatter, "{path} holds a secret and has mode {mode:03o}; others can read it: chmod 600 it")
            }
            Self::KeystoresOpenToOthers { path, mode, count } => {
                let path = path.display();
                write!(
                    formatter,
                    "{count} keystore(s) can be read by others, {path} (mode {mode:03o}) first: chmod 600 them"
                )
            }
            Self::BlankPassword { path } => write!(formatter, "the password file {} is blank", path.display()),
            Self::CodePage { path } => {
                write!(formatter, "the password file {} is read as Windows-1252: save it as UTF-8", path.display())
            }
            Self::OtherReading { origin, reading } => write!(formatter, "{origin} opens with {reading}"),
        }
    }
}

/// Enough to see what kind of JSON document a file holds.
const HEAD_BYTES: u64 = 4096;

/// Any of these bits lets a user that is neither owner nor of the group read, change or enter.
const OTHERS_BITS: u32 = 0o007;
/// The same for the group.
const GROUP_BITS: u32 = 0o070;
/// The group may read.
const GROUP_READ: u32 = 0o040;

/// What becomes of a file with a key or a password that other users can read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LooseFiles {
    /// It is not used; the error names it.
    #[default]
    Refuse,
    /// It is used, with a [`Warning`].
    Warn,
}

/// Who reads files: a user and the groups that it is in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reader {
    /// Effective user.
    pub uid: u32,
    /// Effective and supplementary groups.
    pub groups: Vec<u32>,
}

impl Reader {
    /// This process.
    #[must_use]
    pub fn this_process() -> Self {
        let mut groups = vec![getegid().as_raw()];
        groups.extend(getgroups().unwrap_or_default().into_iter().map(rustix::process::Gid::as_raw));
        Self { uid: geteuid().as_raw(), groups }
    }

    /// The permission bits of a secret file that serve somebody else than its reader.
    ///
    /// The owner needs no bit of the group. Who is not the owner may need to read by the group: so Kubernetes mounts
    /// secrets for a pod with `fsGroup` (owner root, mode 0440). Nobody needs a bit of the others.
    #[must_use]
    pub fn foreign_bits(&self, mode: u32, owner: u32, group: u32) -> u32 {
        let by_group = owner != self.uid && self.uid != 0 && self.groups.contains(&group);
        let needed = if by_group { GROUP_READ } else { 0 };
        mode & (GROUP_BITS | OTHERS_BITS) & !needed
    }
}

/// The content of a file.
pub(super) struct Content {
    /// All bytes.
    pub(super) bytes: Zeroizing<Vec<u8>>,
    /// The same, decoded.
    text: Result<Text, NotText>,
    /// Permission bits.
    mode: u32,
    /// Whether they serve somebody else than this process.
    is_loose: bool,
}

impl Content {
    /// What is due if the content is a secret: nothing, a warning, or a refusal.
    pub(super) fn open_to_others(&self, path: &Path, loose: LooseFiles) -> Result<Option<Warning>, SourceError> {
        let (path, mode) = (path.to_path_buf(), self.mode);
        match (self.is_loose, loose) {
            (false, _) => Ok(None),
            (true, LooseFiles::Refuse) => Err(SourceError::OpenToOthers { path, mode }),
            (true, LooseFiles::Warn) => Ok(Some(Warning::OpenToOthers { path, mode })),
        }
    }

    /// The permission bits, if they serve somebody else than this process.
    pub(super) fn loose_mode(&self) -> Option<u32> {
        self.is_loose.then_some(self.mode)
    }

    /// The content as text, however an editor saved it.
    pub(super) fn text(&self, path: &Path) -> Result<&str, SourceError> {
        let text = self.text.as_ref().map_err(|why| SourceError::NotText { path: path.to_path_buf(), why: *why })?;
        Ok(text)
    }
}

/// Reads a file of at most `bytes_max`. Links are followed: mounted Kubernetes secrets are links.
pub(super) fn read(path: &Path, bytes_max: u64) -> Result<Content, SourceError> {
    let failed = |source| SourceError::Read { path: path.to_path_buf(), source };
    // Without NONBLOCK, opening a pipe would wait for a writer for ever; for files it changes nothing.
    let no_wait = OFlags::NONBLOCK.bits().cast_signed();
    let file = OpenOptions::new().read(true).custom_flags(no_wait).open(path).map_err(failed)?;
    let metadata = file.metadata().map_err(failed)?;
    if !metadata.is_file() {
        return Err(SourceError::NotAFile { path: path.to_path_buf() });
    }
    let bytes = file::read_open(&file, bytes_max).map_err(|error| {
        let is_too_large = error.kind() == ErrorKind::FileTooLarge;
        if is_too_large { SourceError::TooLarge { path: path.to_path_buf(), bytes_max } } else { failed(error) }
    })?;
    let mode = metadata.permissions().mode() & 0o777;
    let is_loose = Reader::this_process().foreign_bits(mode, metadata.uid(), metadata.gid()) != 0;
    Ok(Content { text: text::decode(&bytes), bytes, mode, is_loose })
}

/// The start of a file that is too large to be read, if that is text.
pub(super) fn head(path: &Path) -> Option<Text> {
    let bytes = file::read_stream(fs::File::open(path).ok()?.take(HEAD_BYTES), HEAD_BYTES).ok()?;
    text::decode(&bytes).ok()
}

/// The entries of a directory in the order of their names, without hidden ones (`..data` of Kubernetes, `.DS_Store`,
/// editors' swap files).
pub(super) fn list(directory: &Path) -> Result<Vec<PathBuf>, SourceError> {
    let failed = |source| SourceError::Read { path: directory.to_path_buf(), source };
    let mut paths = Vec::new();
    for entry in fs::read_dir(directory).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        if !entry.file_name().as_bytes().starts_with(b".") {
            paths.push(entry.path());
        }
    }
    paths.sort_unstable();
    Ok(paths)
}
