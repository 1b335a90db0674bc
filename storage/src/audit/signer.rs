//! Numbers, chains and signs the lines of one write.

use std::io;

use consigner_base::time;
use serde::Serialize;

use super::key::AuditKey;
use super::line::{
    Body, CHECKPOINT_PURPOSE, CheckpointCause, FORMAT, HASH_FIELD, SEQ_MAX, hash_of,
};
use crate::records::ChainHead;

/// The node that writes, and its key.
pub(super) struct RecordSigner {
    pub(super) key: AuditKey,
    pub(super) node: u64,
    pub(super) cluster: [u8; 16],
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

impl RecordSigner {
    /// Encodes `lines` as the continuation of the chain at `head`. Returns their text and the new
    /// chain head.
    pub(super) fn compose(
        &self,
        mut head: ChainHead,
        lines: &[Body],
    ) -> io::Result<(String, ChainHead)> {
        let mut text = String::new();
        for body in lines {
            if head.seq >= SEQ_MAX {
                return Err(io::Error::other(
                    "the audit log has reached its highest possible line number",
                ));
            }

            let time_ms = if let Body::Event(entry) = body {
                entry.time_ms
            } else {
                time::now_ms()
            };
            let time = time::format_with_millis(time_ms);
            let seq = head.seq + 1;
            let envelope = Envelope {
                seq,
                prev: hex::encode(head.hash),
                time_ms,
                time,
                node: self.node,
                body,
            };

            let mut line = serde_json::to_string(&envelope)?;
            line.pop(); // the closing brace
            if matches!(body, Body::Checkpoint { .. }) {
                self.key.sign(CHECKPOINT_PURPOSE, &mut line);
            }

            head = ChainHead {
                seq,
                hash: hash_of(line.as_bytes()),
            };
            text.extend([line.as_str(), HASH_FIELD, &hex::encode(head.hash), "\"}\n"]);
        }

        Ok((text, head))
    }

    /// Builds a checkpoint line. `after` is set only after a gap, and names the last line before
    /// it.
    pub(super) fn checkpoint(
        &self,
        why: CheckpointCause,
        reason: String,
        after: Option<u64>,
    ) -> Body {
        let cluster = hex::encode(self.cluster);
        let public_key = hex::encode(self.key.public);
        Body::Checkpoint {
            why,
            reason,
            after,
            format: FORMAT,
            cluster,
            public_key,
        }
    }
}
