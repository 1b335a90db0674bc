//! Numbers, chains and signs the lines of one write.

use std::io;
use std::sync::Arc;

use consigner_base::time;
use serde::Serialize;

use super::key::AuditKey;
use super::line::{Body, CHECKPOINT_PURPOSE, CheckpointCause, FORMAT, HASH_FIELD, SEQ_MAX, hash_of};
use crate::records::ChainHead;

/// The node that writes, and its key.
pub(super) struct RecordSigner {
    pub(super) key: AuditKey,
    pub(super) node: u64,
    pub(super) cluster: [u8; 16],
}

/// Lines that are not on the disk yet.
pub(super) struct RecordBuilder {
    signer: Arc<RecordSigner>,
    /// The last of them.
    pub(super) head: ChainHead,
    pub(super) text: String,
    pub(super) lines: u64,
    /// Whether the last of them is a checkpoint; a write has none elsewhere.
    pub(super) is_signed: bool,
}

#[derive(Serialize)]
struct Envelope<'a> {
    seq: u64,
    prev: String,
    time_ms: u64,
    time: String,
    node: u64,
    #[serde(flatten)]
    body: &'a Body,
}

impl RecordBuilder {
    pub(super) fn new(signer: &Arc<RecordSigner>, head: ChainHead) -> Self {
        Self { signer: Arc::clone(signer), head, text: String::new(), lines: 0, is_signed: false }
    }

    pub(super) fn add(&mut self, body: &Body) -> io::Result<()> {
        if self.head.seq >= SEQ_MAX {
            return Err(io::Error::other("the line numbers are used up"));
        }
        let time_ms = if let Body::Event(entry) = body { entry.time_ms } else { time::now_ms() };
        let envelope = Envelope {
            seq: self.head.seq + 1,
            prev: hex::encode(self.head.hash),
            time_ms,
            time: time::format_with_millis(time_ms),
            node: self.signer.node,
            body,
        };
        let mut line = serde_json::to_string(&envelope)?;
        line.pop(); // the closing brace
        self.is_signed = matches!(body, Body::Checkpoint { .. });
        if self.is_signed {
            self.signer.key.sign(CHECKPOINT_PURPOSE, &mut line);
        }
        self.head = ChainHead { seq: envelope.seq, hash: hash_of(line.as_bytes()) };
        self.text.extend([line.as_str(), HASH_FIELD, &hex::encode(self.head.hash), "\"}\n"]);
        self.lines += 1;
        Ok(())
    }
}

impl RecordSigner {
    /// `after` is the last line before a gap.
    pub(super) fn checkpoint(&self, why: CheckpointCause, reason: String, after: Option<u64>) -> Body {
        let cluster = hex::encode(self.cluster);
        let public_key = hex::encode(self.key.public);
        Body::Checkpoint { why, reason, after, format: FORMAT, cluster, public_key }
    }
}
