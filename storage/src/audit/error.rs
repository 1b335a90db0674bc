//! Errors of the audit log.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// An error of the audit log.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AuditError {
    /// The file system failed.
    #[error("audit log: {action} failed: {source}")]
    Io {
        /// The operation that failed, and its file.
        action: String,
        /// The operating system's error.
        source: Arc<io::Error>,
    },
    /// Another process writes there.
    #[error("audit log: {} is in use by another process; two nodes must never share an audit directory", .0.display())]
    InUse(PathBuf),
    /// The directory belongs to another node or cluster.
    #[error("audit log: {0}")]
    Foreign(String),
    /// A setting that cannot work.
    #[error("audit log: {0}")]
    Options(String),
    /// Too many lines wait for the disk.
    #[error("audit log: the queue is full, the disk does not keep up")]
    Full,
    /// An earlier write failed; the log will try a fresh file.
    #[error("audit log: the disk failed: {0}")]
    Failing(String),
    /// The log is closed.
    #[error("audit log: closed")]
    Closed,
    /// The directory holds no audit log.
    #[error("audit log: {} holds no audit log", .0.display())]
    Nothing(PathBuf),
}

/// For `map_err`: names the operation.
pub(super) fn failed(action: &str) -> impl FnOnce(io::Error) -> AuditError {
    move |source| AuditError::Io { action: action.to_owned(), source: Arc::new(source) }
}

/// For `map_err`: names the operation and its file.
pub(super) fn failed_on(action: &str, path: &Path) -> impl FnOnce(io::Error) -> AuditError {
    move |source| failed(&format!("{action} {}", path.display()))(source)
}
