//! The entries of the audit log, and its counters.

use serde::Serialize;

/// Longer than any certificate subject in use, and ten such fields fit in a line.
const FIELD_BYTES_MAX: usize = 2048;

/// One decision. Never a secret: what is written here is shipped elsewhere and read by many.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct AuditEntry {
    /// When it happened, milliseconds since 1970 by this machine's clock; information only.
    #[serde(skip)]
    pub time_ms: u64,
    /// The listener that the request came through.
    pub door: Option<String>,
    /// The caller.
    pub identity: String,
    /// How the caller authenticated: `certificate`, `token`, `node`, ...
    pub proof: String,
    /// The caller's address.
    pub address: Option<String>,
    /// What was requested.
    pub operation: String,
    /// Public key of the validator it is about, `0x` and 96 hexadecimal digits.
    pub key: Option<String>,
    /// The index of the Raft entry that decided it.
    pub log_index: Option<u64>,
    /// `done`, `refused`, ...
    pub outcome: String,
    /// The reason for the outcome.
    pub reason: String,
}

impl AuditEntry {
    /// Truncates every text: callers choose some of them.
    pub(super) fn bounded(mut self) -> AuditEntry {
        let texts = [&mut self.identity, &mut self.proof, &mut self.operation, &mut self.outcome, &mut self.reason];
        let optional = [&mut self.door, &mut self.address, &mut self.key];
        for text in texts.into_iter().chain(optional.into_iter().flatten()) {
            cut(text);
        }
        self
    }
}

fn cut(text: &mut String) {
    if text.len() > FIELD_BYTES_MAX {
        text.truncate(text.floor_char_boundary(FIELD_BYTES_MAX));
        text.push('…');
    }
}

/// Counters since open.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AuditStats {
    /// Lines on the disk, checkpoints and notes included.
    pub lines: u64,
    /// Writes with their fdatasync.
    pub batches: u64,
    /// Lines that were not written: the queue was full, or the disk failed.
    pub left_out: u64,
    /// Writes, fsyncs or other file operations that failed.
    pub write_errors: u64,
    /// Segments started because the chain was broken.
    pub breaks: u64,
    /// Torn tails that were cut at open.
    pub torn: u64,
    /// Entries that wait for the writer now.
    pub queued: u64,
    /// Whether the last write failed and the log waits to try a fresh file.
    pub failing: bool,
}
