//! The input and the result of a verification.

use consigner_rules::command::AuditAnchor;
use serde::Serialize;

use super::error::LineLocation;
use crate::records::Finding;

/// What the caller expects of the log, from independent sources. `None` skips that check.
#[derive(Clone, Debug, Default)]
pub struct Expect {
    /// The cluster's anchors, of all nodes.
    pub anchors: Option<Vec<AuditAnchor>>,
    /// The key that must have signed.
    pub public_key: Option<[u8; 32]>,
    /// The node that must have written the lines.
    pub node: Option<u64>,
    /// The cluster that the node must belong to.
    pub cluster: Option<[u8; 16]>,
    /// The node's `audit.files-max`. If it is 0, no line may record the deletion of a file.
    pub files_max: Option<u64>,
    /// Start at the first checkpoint at or after this line, to get past known damage.
    pub from: Option<u64>,
}

/// The summary of a successful verification.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct VerifyReport {
    /// The node that wrote the log.
    pub node: u64,
    /// Its cluster, hexadecimal.
    pub cluster: String,
    /// The key that signed, hexadecimal.
    pub public_key: String,
    /// Files read.
    pub files: u64,
    /// Lines verified.
    pub lines: u64,
    /// Signed checkpoints among them.
    pub checkpoints: u64,
    /// Number of the first line.
    pub first_seq: u64,
    /// Number of the last line.
    pub last_seq: u64,
    /// Hash of the last line, hexadecimal.
    pub last_hash: String,
    /// Time of the first line, milliseconds since 1970.
    pub first_time_ms: u64,
    /// Time of the last line.
    pub last_time_ms: u64,
    /// Lines after the last checkpoint: only the chain protects them.
    pub unsigned: u64,
    /// The newest anchor that was found in the chain.
    pub anchor: Option<u64>,
    /// Findings that are not faults.
    pub notices: Vec<Finding<LineLocation>>,
}
