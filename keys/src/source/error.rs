//! Why a source or one of its keys cannot be read. Errors name files, fields and limits, never
//! content.

use crate::bls::BadSecret;
use crate::keystore::KeystoreError;
use crate::remote::CallError;
use consigner_base::error::one_line;
use consigner_base::output::shell_path;
use consigner_rules::PublicKey;
use std::io;
use std::path::{Path, PathBuf};

/// Why a source, or one key of it, cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// A file or directory cannot be read.
    #[error("cannot read {}", .0.display())]
    Read(PathBuf, #[source] io::Error),
    /// A file with a secret has this mode, which gives other users access.
    #[error(
        "{path} has mode {mode:03o}; other users can read or change it: chmod 600 {quoted} (or allow it with \
         keys.source.allow-loose-permissions)",
        path = .0.display(),
        quoted = shell_path(.0),
        mode = .1
    )]
    OpenToOthers(PathBuf, u32),
    /// A file exceeds this limit, and is not read.
    #[error("{} is larger than {limit} bytes", .0.display(), limit = .1)]
    TooLarge(PathBuf, u64),
    /// A directory has nothing to import.
    #[error("no keystore in {}; looked for {looked_for}", path.display())]
    NoKeystores {
        /// The directory.
        path: PathBuf,
        /// The patterns of file names.
        looked_for: &'static str,
    },
    /// The validator is disabled in this Lighthouse definitions file.
    #[error(
        "disabled in {}, perhaps because the validator moved elsewhere. If the validator no \
         longer signs anywhere, pass the path of the keystore file itself to import the key",
        .0.display()
    )]
    Disabled(PathBuf),
    /// Another signer has locked the keystore.
    #[error("another signer runs with this key and holds the lock {}: stop that signer, export its \
         history, then import again with that history{hint}", lock.display())]
    InUse {
        /// The path of the lock.
        lock: PathBuf,
        /// An extra hint for the operator.
        hint: &'static str,
    },
    /// The keystore is malformed or does not decrypt.
    #[error(transparent)]
    Keystore(#[from] KeystoreError),
    /// A key service did not return the secret.
    #[error("{error}")]
    Remote {
        /// The failed call.
        error: Box<CallError>,
        /// Whether reading again later is worthwhile.
        is_transient: bool,
    },
    /// Anything else; it needs an operator.
    #[error("{0}")]
    Invalid(String),
}

impl SourceError {
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::Invalid(message.into())
    }

    pub(super) fn wrong_public_key(declared: PublicKey, actual: PublicKey) -> Self {
        Self::Invalid(format!(
            "the source declares the public key {declared} but holds the key of {actual}"
        ))
    }

    pub(super) fn too_many(directory: &Path, limit: usize) -> Self {
        Self::Invalid(format!(
            "{} holds more than {limit} keystores",
            directory.display()
        ))
    }
}

impl From<CallError> for SourceError {
    fn from(error: CallError) -> Self {
        Self::Remote {
            is_transient: error.failure.is_transient(),
            error: Box::new(error),
        }
    }
}

impl From<BadSecret> for SourceError {
    fn from(error: BadSecret) -> Self {
        Self::Invalid(format!("the secret is not usable: {}", one_line(&error)))
    }
}
