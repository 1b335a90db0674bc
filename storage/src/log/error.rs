//! Errors of the log.

use std::io;
use std::sync::Arc;

use thiserror::Error;

/// An error of the log. After every variant except [`WalError::Misuse`] the node must stop.
#[derive(Clone, Debug, Error)]
pub enum WalError {
    /// A write, fsync, directory fsync, rename or unlink failed. Never retried: after a failed
    /// fsync the page cache no longer reflects the disk.
    #[error("log: {action} failed")]
    Io {
        /// The operation that failed, and its file.
        action: String,
        /// The operating system's error.
        #[source]
        source: Arc<io::Error>,
    },
    /// Bytes that were durable have changed.
    #[error(
        "log: corrupt: {0}; replace this node so that it recovers from its peers. Do not delete \
         files by hand"
    )]
    Corrupt(String),
    /// The log is missing, empty or shortened, although the directory is `initialized`.
    #[error("log: incomplete: {0}")]
    Incomplete(String),
    /// Written by another version of the format.
    #[error("log: format version {found}, this program reads version {supported}")]
    Format {
        /// Version found on disk.
        found: u32,
        /// The version this program reads and writes.
        supported: u32,
    },
    /// The log stopped after an earlier error; it accepts and acknowledges nothing more.
    #[error("log: stopped after an earlier error: {0}")]
    Poisoned(String),
    /// The request is invalid (a gap, an oversized entry). The log is unharmed.
    #[error("log: refused: {0}")]
    Misuse(String),
    /// The log was dropped while the call waited.
    #[error("log: closed")]
    Closed,
}

impl WalError {
    /// For `map_err`: a [`WalError::Io`] that names the operation.
    pub(crate) fn io(action: impl Into<String>) -> impl FnOnce(io::Error) -> WalError {
        move |source| WalError::Io {
            action: action.into(),
            source: Arc::new(source),
        }
    }
}
