//! Requests and answers about the archive.

use consigner_raft::OutboxStatus;
use consigner_rules::archive::ArchiveCursor;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The state of the archive, as one node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveView {
    /// The node that answers.
    pub node: u64,
    /// Its cluster; `None` from a node of an older version.
    #[serde(default)]
    pub cluster_id: Option<String>,
    /// Whether it leads.
    pub leader: bool,
    /// `postgres`, or `embedded`: the segments of each node are the archive.
    pub mode: String,
    /// The archive's cursor, as the cluster has committed it.
    pub mark: Option<CursorView>,
    /// The last log index that this node has applied.
    pub applied_index: u64,
    /// The rows that wait for export on this node or, with `embedded`, are stored here.
    pub outbox: OutboxStatus,
    /// This node's exporter; `None` without a database.
    pub exporter: Option<ExporterStatus>,
}

/// The state of a node's exporter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ExporterState {
    /// Another node leads, and exports.
    #[default]
    Following,
    /// It exports, or has nothing to export.
    Exporting,
    /// It cannot export yet, which is no error: no cluster, older rules, or the database is not yet
    /// checked.
    Waiting,
    /// An error occurred; it retries by itself.
    Paused,
}

/// The exporter's status on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExporterStatus {
    pub state: ExporterState,
    /// Why it does not export; `None` while it does.
    pub reason: Option<String>,
    /// The database, as `HOST:PORT/NAME`.
    pub database: String,
    /// Whether the connection is neither encrypted nor verified
    /// (`archive.postgres.insecure-no-tls`).
    pub insecure: bool,
    /// The database's head when this node last checked; only the leader checks.
    pub head: Option<CursorView>,
    /// Entries of the log that wait for the archive.
    pub lag_entries: u64,
    /// How long the oldest of them has waited, by the clock of its proposer.
    pub lag_seconds: u64,
    /// The current error.
    pub trouble: Option<ExportFailure>,
    /// The last error that has ended.
    pub last_trouble: Option<ExportFailure>,
    /// Log ranges whose rows the database records as lost, each as `(after, upto]`; only the leader
    /// checks.
    #[serde(default)]
    pub gaps: Vec<(u64, u64)>,
    /// Set only by earlier releases, and kept for programs that read the field.
    #[serde(default)]
    pub warning: Option<String>,
}

/// A series of failures of one class.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportFailure {
    /// As in `consigner_archive_errors_total`.
    pub class: String,
    /// The details, and what to do.
    pub reason: String,
    /// The first failure, in Unix milliseconds.
    pub since_ms: u64,
    /// The latest failure, in Unix milliseconds.
    pub last_ms: u64,
    /// The number of failures in this series.
    pub times: u64,
}

/// The archive's cursor, as people and other programs see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CursorView {
    /// All entries up to and including this log index are archived.
    pub index: u64,
    /// Rows so far.
    pub rows: u64,
    /// The hash chain over them, hexadecimal.
    pub chain: String,
}

impl From<&ArchiveCursor> for CursorView {
    fn from(mark: &ArchiveCursor) -> Self {
        Self {
            index: mark.index,
            rows: mark.rows,
            chain: mark.chain.to_string(),
        }
    }
}

/// Asks the leader to refill the database now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackfillRequest {
    /// Writes a gap without waiting for members that do not answer.
    #[serde(default)]
    pub accept_gap: bool,
}

/// The result of a backfill.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackfillReport {
    /// The database's head before; `None` if it was empty.
    pub before: Option<CursorView>,
    /// Its head now, from which the export continues.
    pub after: Option<CursorView>,
    /// Rows that were written again.
    pub rows: u64,
    /// Log ranges whose rows no node has any more, each as `(after, upto]`.
    pub gaps: Vec<(u64, u64)>,
    /// Validators whose highest signed slots and epochs were written in place of the rows of a gap.
    pub baseline: u64,
    /// Rows below the cursor that nodes still had; they are included in `rows`.
    #[serde(default)]
    pub given: Vec<RecoveredRange>,
    /// Nodes that supplied no usable rows below the cursor, by id, with the reason. They may still
    /// have some.
    #[serde(default)]
    pub unheard: BTreeMap<u64, String>,
}

/// A range of rows below the cursor that nodes still had.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveredRange {
    /// The nodes that supplied identical copies, by id. A single copy cannot be verified.
    pub nodes: Vec<u64>,
    /// The log index after which the range starts.
    pub after: u64,
    /// The last log index of the range.
    pub upto: u64,
    /// The number of rows.
    pub rows: u64,
}
