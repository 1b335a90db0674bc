//! How many rows wait for the archive on a node, and which of them are missing.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How much of its share the outbox takes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OutboxLevel {
    /// There is room.
    #[default]
    Fine,
    /// Half of it is taken.
    Half,
    /// Four fifths are taken.
    High,
    /// All of it, or more. Nothing stops before the disk itself is full.
    Full,
}

/// The status of a node's outbox; at most a few seconds old.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutboxStatus {
    /// Entries with a row, in the store or in segments, that no external archive has confirmed.
    pub rows: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// Entries whose rows the archive has confirmed, and that are still kept here.
    #[serde(default)]
    pub kept_rows: u64,
    /// Their size in bytes.
    #[serde(default)]
    pub kept_bytes: u64,
    /// The outbox's share of the disk in bytes; 0 until the disk has been measured.
    pub limit_bytes: u64,
    /// How full that share is.
    pub level: OutboxLevel,
    /// The number of segments.
    pub segments: u64,
    /// Log index of the oldest row that is not confirmed.
    pub oldest_index: Option<u64>,
    /// When it was proposed, milliseconds since the Unix epoch by its proposer's clock.
    pub oldest_ms: Option<u64>,
    /// The log index after which no row is missing here.
    pub since: u64,
    /// The log ranges `(after, upto]` whose rows are missing, oldest first.
    pub holes: Vec<(u64, u64)>,
    /// Descriptions of the first few damaged files and rows.
    pub faults: Vec<String>,
    /// The repair of rows that neither this node nor the archive has; `None` if none are missing.
    pub healing: Option<RepairStatus>,
}

/// The status of repairing a hole with rows from other members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairStatus {
    /// The hole starts after this log index.
    pub after: u64,
    /// The last log index of the hole.
    pub upto: u64,
    /// The other members' latest answers about this hole, by node id. No part of it can be filled
    /// once each is `Since(index)` with an index of `upto` or more.
    pub members: BTreeMap<u64, MemberRows>,
}

/// A member's answer about a hole in this node's outbox.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberRows {
    /// Its first complete range at or after the start of the hole begins after this log index.
    Since(u64),
    /// It gave no usable answer, and why.
    Silent(String),
    /// Its row at this log index differs from another node's, so its rows are not used.
    Contradicts(u64),
}
