//! Why a keystore is refused. Errors never hold a password, a key or decrypted bytes.

use super::memory_limit::InsufficientMemory;

/// Why a keystore is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeystoreError {
    /// JSON with a field that is missing or of the wrong type; it may be another kind of document.
    #[error("{0}")]
    Structure(String),
    /// The key derivation would exceed the memory limit and get the process killed.
    #[error("{0}, or run `consigner keys import` on a machine with more memory")]
    InsufficientMemory(InsufficientMemory),
    /// The checksum does not match. A wrong password cannot be distinguished from an altered file.
    #[error("wrong password, or the keystore was altered (its checksum does not match)")]
    WrongPassword,
    /// Anything else.
    #[error("{0}")]
    Other(String),
}

impl KeystoreError {
    pub(super) fn other(message: impl ToString) -> Self {
        Self::Other(message.to_string())
    }

    /// A cost parameter that is invalid, or would take too much memory or time.
    pub(super) fn out_of_bounds(field: &str, found: u64, bound: &str) -> Self {
        Self::Other(format!("{field} {found} is out of bounds: {bound}"))
    }
}
