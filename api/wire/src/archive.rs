//! Messages below `/admin/v1/archive`.

use consigner_rules::archive::ArchiveCursor;
use consigner_status::OutboxStatus;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The state of the archive, as one node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveView {
    /// The responding node.
    pub node: u64,
    /// That node's cluster id. The API does not require the field, but nodes always send it.
    #[serde(default)]
    pub cluster_id: Option<String>,
    /// Whether that node is the leader.
    pub leader: bool,
    /// `postgres`, or `embedded` if the segments of each node are the archive.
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
    /// This node exports, or has nothing to export.
    Exporting,
    /// This node cannot export yet, which is not an error: the cluster is not initialised or runs
    /// older rules, or the database has not been checked yet.
    Waiting,
    /// An error occurred; the exporter retries by itself.
    Paused,
}

/// The exporter's status on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExporterStatus {
    pub state: ExporterState,
    /// Why the node does not export; `None` while it does.
    pub reason: Option<String>,
    /// The database, as `HOST:PORT/NAME`.
    pub database: String,
    /// Whether the connection is neither encrypted nor verified
    /// (`archive.postgres.insecure-no-tls`).
    pub insecure: bool,
    /// The database's head when this node last checked; only the leader checks.
    pub head: Option<CursorView>,
    /// How many log entries wait for the archive.
    pub lag_entries: u64,
    /// How long the oldest of them has waited, by the clock of its proposer.
    pub lag_seconds: u64,
    /// The current error.
    pub trouble: Option<ExportFailure>,
    /// The most recent error from which the exporter has recovered.
    pub last_trouble: Option<ExportFailure>,
    /// Log ranges whose rows the database records as lost, each as `(after, upto]`; only the leader
    /// checks.
    #[serde(default)]
    pub gaps: Vec<(u64, u64)>,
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

/// The archive's cursor, in the form that the API shows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CursorView {
    /// All entries up to and including this log index are archived.
    pub index: u64,
    /// The number of rows up to `index`.
    pub rows: u64,
    /// The hash chain over those rows, hexadecimal.
    pub chain: String,
}

impl From<&ArchiveCursor> for CursorView {
    fn from(cursor: &ArchiveCursor) -> Self {
        Self {
            index: cursor.index,
            rows: cursor.rows,
            chain: cursor.chain.to_string(),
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
    /// The database's head before the backfill; `None` if it was empty.
    pub before: Option<CursorView>,
    /// The head after the backfill, from which the export continues.
    pub after: Option<CursorView>,
    /// How many rows were written again.
    pub rows: u64,
    /// Log ranges whose rows no node has any more, each as `(after, upto]`.
    pub gaps: Vec<(u64, u64)>,
    /// For how many validators the highest signed slots and epochs were written in place of the
    /// rows of a gap.
    pub baseline: u64,
    /// Rows below the cursor that nodes still had; they are included in `rows`.
    #[serde(default)]
    pub given: Vec<RecoveredRange>,
    /// Nodes that supplied no usable rows below the cursor, by id, with the reason. These nodes may
    /// still have such rows.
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
