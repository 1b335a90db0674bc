//! The archive as a node's cluster sees it: the replicated mark, and the outbox that is kept by it.
//!
//! ```text
//! apply -> outbox (rows in the store -> segments) -> exporter, on the leader -> archive -> AdvanceArchive -> mark
//!              ^-- filled from members                                                     all nodes keep it a while
//! ```
//! The outbox loses no row before the archive has it. Postgres and the exporter are in the crate `node`.

mod advance;
mod fetch;
pub(crate) mod guard;
mod keeper;
mod repair;
mod serve;

pub use advance::AdvanceError;
pub use fetch::{PeerAnswers, PeerRows};

use crate::cluster::Cluster;
use crate::types::Unavailable;
pub use consigner_storage::outbox::{Retention, SpillLimits};
use consigner_storage::{Outbox, OutboxError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// How a node keeps its outbox.
#[derive(Debug, Clone)]
pub struct OutboxOptions {
    /// Whether an archive elsewhere takes the rows.
    pub mode: OutboxMode,
    /// The outbox's share of the file system of the data directory, percent. Waiting rows are warned of as they fill it;
    /// confirmed rows may take half of it.
    pub share_percent: u8,
    /// How long rows stay after an archive elsewhere has confirmed them, in case it loses them again.
    pub keep_confirmed: Duration,
    /// From how many rows or bytes on the oldest rows in the store become a segment.
    pub spill: SpillLimits,
}

/// Where rows end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutboxMode {
    /// In an archive elsewhere: they leave only after the replicated mark has passed them.
    Archived,
    /// Here: the segments are the archive. They leave by retention alone, whatever the mark says.
    Embedded(Retention),
}

/// Two hours of a thousand validators. Rows in the store stay in memory and are read at every start; segments are not.
const SPILL: SpillLimits = SpillLimits { rows: 50_000, bytes: 2 * 1024 * 1024 };

/// A fifth of the file system: with the defaults of the disk's marks (80 and 95 %) there is room for the rest.
const SHARE_PERCENT: u8 = 20;

impl Default for OutboxOptions {
    fn default() -> Self {
        let mode = OutboxMode::Embedded(Retention::default());
        Self { mode, share_percent: SHARE_PERCENT, keep_confirmed: Duration::ZERO, spill: SPILL }
    }
}

/// How much of its share the outbox takes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OutboxLevel {
    /// There is room.
    #[default]
    Fine,
    /// Half of it is taken.
    Half,
    /// Four fifths are.
    High,
    /// All of it, or more. Nothing stops before the disk itself is full.
    Full,
}

/// What a node knows about its outbox; at most some seconds old.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutboxStatus {
    /// Entries with a row here that no archive elsewhere has confirmed, in the store and in segments.
    pub rows: u64,
    /// What they take, bytes.
    pub bytes: u64,
    /// Entries whose rows the archive has confirmed, and that are still kept here.
    #[serde(default)]
    pub kept_rows: u64,
    /// What those take, bytes.
    #[serde(default)]
    pub kept_bytes: u64,
    /// The outbox's share of the disk, bytes; 0 while the disk was not looked at.
    pub limit_bytes: u64,
    /// What follows from it.
    pub level: OutboxLevel,
    /// Segments.
    pub segments: u64,
    /// Log index of the oldest row that is not confirmed.
    pub oldest_index: Option<u64>,
    /// When it was proposed, milliseconds since the Unix epoch by its proposer's clock.
    pub oldest_ms: Option<u64>,
    /// The log index after which no row is missing here.
    pub since: u64,
    /// Ranges without their rows, as (after, up to and with), oldest first.
    pub holes: Vec<(u64, u64)>,
    /// Files and rows that are not what was written, for people; the first of them.
    pub faults: Vec<String>,
    /// The search for rows that are missing here and that the archive does not have; `None` when nothing is.
    pub healing: Option<RepairStatus>,
}

/// A search for missing rows among the members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairStatus {
    /// Rows are missing after this log index ..
    pub after: u64,
    /// .. up to and with this one.
    pub upto: u64,
    /// What the other members said last, by node id, about this hole. Nobody can fill any of it once each is
    /// `Since(index)` with an index of `upto` or more.
    pub members: BTreeMap<u64, MemberRows>,
}

/// What a member said about the rows that are missing here.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberRows {
    /// The first of the entries behind the hole's begin that it has all rows of are those after this log index.
    Since(u64),
    /// It gave no usable answer, and why.
    Silent(String),
    /// Its row of this log index is another one than ours: it is not believed.
    Contradicts(u64),
}

impl Cluster {
    /// What this node knows about its outbox.
    #[must_use]
    pub fn outbox_status(&self) -> OutboxStatus {
        self.outbox.status()
    }
}

/// Why a turn with the outbox failed. The next one tries again; signing goes on.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OutboxTaskError {
    /// The node is stopping.
    #[error(transparent)]
    Stopping(#[from] Unavailable),
    /// The outbox failed.
    #[error(transparent)]
    Outbox(#[from] OutboxError),
    /// Other members are answered.
    #[error("too many members ask for rows of the outbox at once")]
    Busy,
    /// A bug.
    #[error("working on the outbox panicked")]
    Panicked(#[from] tokio::task::JoinError),
}

/// Works on the outbox on a thread that may block.
async fn on_disk<T: Send + 'static>(
    cluster: &Cluster,
    work: impl FnOnce(&Outbox) -> Result<T, OutboxError> + Send + 'static,
) -> Result<T, OutboxTaskError> {
    let outbox = cluster.outbox()?;
    Ok(tokio::task::spawn_blocking(move || work(&outbox)).await??)
}
