//! The errors of loading TLS files.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use consigner_base::pem::PemError;

use crate::error::Invalid;

/// Why certificates, keys or CA bundles cannot be used. Never contains key material or a password.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The file cannot be opened or read.
    #[error("cannot read {}", .0.display())]
    Read(PathBuf, #[source] std::io::Error),
    /// A PEM file cannot be read, or does not hold what it should.
    #[error(transparent)]
    Pem(#[from] PemError),
    /// A PKCS#12 file is damaged, or its password is wrong.
    #[error("PKCS#12 file {} cannot be used: {}", .0.display(), .1)]
    Pkcs12(PathBuf, String),
    /// A certificate or a revocation list has expired or is not valid yet.
    #[error("{0}")]
    OutsideValidity(String),
    /// Anything else that is wrong with the content of a file.
    #[error("{0}")]
    Unusable(String),
    /// Versions or cipher suites that do not fit together.
    #[error("the TLS versions and cipher suites are incompatible")]
    Protocol(#[from] Invalid),
    /// rustls refused the combination.
    #[error("cannot build the TLS configuration")]
    Config(#[from] rustls::Error),
    /// rustls refused the CA bundle.
    #[error("cannot verify the remote peer's certificates")]
    Verifier(#[from] rustls::server::VerifierBuilderError),
}

impl TlsError {
    /// Whether waiting or the next renewal fixes it.
    pub const fn is_outside_validity(&self) -> bool {
        matches!(self, Self::OutsideValidity(_))
    }

    /// `what` is a certificate, a key or a revocation list.
    pub(super) fn unusable(what: &str, path: &Path, reason: impl Display) -> Self {
        Self::Unusable(format!(
            "{what} in {} cannot be used: {reason}",
            path.display()
        ))
    }
}
