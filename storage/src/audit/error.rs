//! Errors of the audit log, and the locations that they refer to.

use std::fmt;
use std::path::PathBuf;

use serde::Serialize;

use crate::records::{FileError, Finding};

/// An error of the audit log.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AuditError {
    /// The first fault that verification found.
    #[error("{0}")]
    Broken(Finding<LineLocation>),
    /// The file system failed.
    #[error("audit log: {0}")]
    Io(#[from] FileError),
    /// Another process holds the lock on the audit directory.
    #[error("audit log: {} is in use by another process; two nodes must never share an audit directory", .0.display())]
    InUse(PathBuf),
    /// The directory belongs to another node or cluster.
    #[error("audit log: {0}")]
    Foreign(String),
    /// A setting that cannot work.
    #[error("audit log: {0}")]
    Options(String),
    /// Too many lines wait for the disk.
    #[error("audit log: the queue is full, the disk cannot keep up")]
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

/// A position in an audit directory.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct LineLocation {
    /// The file.
    pub file: PathBuf,
    /// The line in it, from 1; 0 for the whole file.
    pub line: u64,
    /// The line's number in the chain, if known.
    pub seq: Option<u64>,
}

impl LineLocation {
    pub(super) fn of_file(file: PathBuf, seq: Option<u64>) -> Self {
        Self { file, line: 0, seq }
    }

    pub(super) fn with_seq(&self, seq: Option<u64>) -> Self {
        Self {
            seq,
            ..self.clone()
        }
    }

    pub(super) fn finding(&self, what: impl Into<String>) -> Finding<Self> {
        Finding {
            location: self.clone(),
            what: what.into(),
        }
    }

    pub(super) fn fault<T>(&self, what: impl Into<String>) -> Result<T, AuditError> {
        Err(AuditError::Broken(self.finding(what)))
    }
}

impl fmt::Display for LineLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.file.display())?;
        if self.line > 0 {
            write!(f, " line {}", self.line)?;
        }
        self.seq.map_or(Ok(()), |seq| write!(f, " (seq {seq})"))
    }
}
