//! Why a call to the archive, or the export as a whole, failed.

use std::time::Duration;

/// A failure, with a message that says what to do about it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ArchiveError {
    /// The kind, by which callers and alerts distinguish errors.
    pub kind: ErrorKind,
    /// Human-readable; includes the causes.
    pub message: String,
}

/// The kinds of [`ArchiveError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The URL is unusable, nobody answers, or the connection broke.
    Address,
    /// One side does not accept the other's certificate, or a certificate file is unusable.
    Tls,
    /// The password is wrong or unreadable, or the role lacks a right.
    Auth,
    /// The server is a standby, or was set read-only.
    ReadOnly,
    /// The tables or roles are not those that this binary needs.
    Schema,
    /// The database belongs to another cluster.
    Foreign,
    /// The database belongs to another chain.
    OtherNetwork,
    /// The database's head is not where it was expected: it lost rows, or another exporter wrote.
    Behind,
    /// The database's rows differ from those that the cluster recorded.
    Conflict,
    /// The database's disk is full.
    Full,
    /// The database took too long.
    Deadline,
    /// The database holds a value that this program never writes.
    Content,
    /// The exporting node lacks rows that are not archived yet.
    Hole,
    /// The cluster did not confirm a read or a move of the cursor.
    Cluster,
    /// The cluster cannot export yet: it is not initialised, or runs older rules. Not counted as an
    /// error.
    NotReady,
    /// A cluster that was adopted later writes to the database too.
    Superseded,
    /// Anything else.
    Other,
}

impl ErrorKind {
    /// An error of this kind.
    pub fn error(self, message: impl Into<String>) -> ArchiveError {
        ArchiveError {
            kind: self,
            message: message.into(),
        }
    }
}

impl ArchiveError {
    /// The label `class` of `consigner_archive_errors_total`.
    #[must_use]
    pub const fn class(&self) -> &'static str {
        match self.kind {
            ErrorKind::Address => "address",
            ErrorKind::Tls => "tls",
            ErrorKind::Auth => "auth",
            ErrorKind::ReadOnly => "read_only",
            ErrorKind::Schema => "schema",
            ErrorKind::Foreign | ErrorKind::OtherNetwork => "foreign",
            ErrorKind::Behind => "behind",
            ErrorKind::Conflict => "conflict",
            ErrorKind::Full => "full",
            ErrorKind::Deadline => "deadline",
            ErrorKind::Hole => "hole",
            ErrorKind::Cluster | ErrorKind::NotReady => "cluster",
            ErrorKind::Superseded => "superseded",
            ErrorKind::Content | ErrorKind::Other => "other",
        }
    }

    pub(super) fn content(detail: impl AsRef<str>) -> Self {
        ErrorKind::Content.error(format!(
            "the archive contains data that cannot be decoded: {}",
            detail.as_ref()
        ))
    }

    /// A bug in the caller.
    pub(super) fn bad_batch(reason: &str) -> Self {
        ErrorKind::Other.error(format!("the batch is not consistent: {reason}"))
    }

    pub(super) fn deadline(action: &str, limit: Duration) -> Self {
        ErrorKind::Deadline.error(format!(
            "the archive's database did not {action} within {} ms",
            limit.as_millis()
        ))
    }

    pub(super) fn damaged(detail: &str) -> Self {
        ErrorKind::Schema.error(format!(
            "the archive's schema is damaged: {detail}; restore the database from a backup, or \
             create an empty database and migrate it. The nodes then write their remaining \
             records to the new database"
        ))
    }
}
