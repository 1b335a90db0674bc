//! Errors of the audit log.

use std::path::PathBuf;

use crate::records::FileError;

/// An error of the audit log.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AuditError {
    /// The file system failed.
    #[error("audit log: {0}")]
    Io(#[from] FileError),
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
