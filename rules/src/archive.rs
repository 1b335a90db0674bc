//! Archive rows and the hash chain over them.
//!
//! An [`ArchiveRow`] is identified by its log index and its position in the entry. The chain in the
//! cursor ([`ArchiveCursor`]) proves that no row is missing, altered, duplicated or out of order.
//! The hashed bytes are part of format 1 and must never change, or old archives could no longer be
//! verified.

use crate::codec;
pub use crate::command::ArchiveCursor;
use crate::command::Change;
use crate::primitives::{ClusterId, Root};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// Prefix of every chain, followed by the 16 bytes of the cluster id.
const CHAIN_PREFIX: &[u8] = b"consigner archive 1";

/// First byte of a row's hash input.
const ROW: u8 = 0;

/// First byte of a gap's hash input.
const GAP: u8 = 1;

/// One archived change. Identical whichever node writes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveRow {
    /// Log index of the entry that made the change.
    pub index: u64,
    /// Position among the changes of that entry, from 0.
    pub ordinal: u32,
    /// When the entry was proposed, in milliseconds since the Unix epoch, by the proposer's clock.
    pub proposed_at_ms: u64,
    /// What happened.
    pub change: Change,
}

/// The rows of one entry, in the order in which its changes happened.
pub fn archive_rows(
    index: u64,
    proposed_at_ms: u64,
    changes: Vec<Change>,
) -> impl Iterator<Item = ArchiveRow> {
    (0_u32..)
        .zip(changes)
        .map(move |(ordinal, change)| ArchiveRow {
            index,
            ordinal,
            proposed_at_ms,
            change,
        })
}

impl ArchiveCursor {
    /// The cursor of an empty archive.
    #[must_use]
    pub fn begin(cluster_id: &ClusterId) -> Self {
        Self {
            index: 0,
            rows: 0,
            chain: Root(Sha256::digest([CHAIN_PREFIX, cluster_id.as_bytes()].concat()).into()),
        }
    }

    /// Advances over one row. Rows must come in order of log index, then ordinal.
    pub fn add(&mut self, row: &ArchiveRow) {
        let index_and_time = [row.index.to_be_bytes(), row.proposed_at_ms.to_be_bytes()];
        let parts: [&[u8]; 6] = [
            &[ROW],
            self.chain.as_bytes(),
            &index_and_time[0],
            &row.ordinal.to_be_bytes(),
            &index_and_time[1],
            &codec::encode(&row.change),
        ];

        self.chain = Root(Sha256::digest(parts.concat()).into());
        self.rows = self.rows.saturating_add(1);
        self.pass(row.index);
    }

    /// Advances over entries without changes, up to and including `index`. Never moves the cursor
    /// back.
    pub fn pass(&mut self, index: u64) {
        self.index = self.index.max(index);
    }

    /// Records a permanent gap in the chain for entries whose rows are lost, up to and including
    /// `last_lost_index`. Does nothing if the cursor is already there.
    pub fn skip(&mut self, last_lost_index: u64) {
        if last_lost_index <= self.index {
            return;
        }

        let from = self.index.to_be_bytes();
        let to = last_lost_index.to_be_bytes();
        let parts: [&[u8]; 4] = [&[GAP], self.chain.as_bytes(), &from, &to];
        self.chain = Root(Sha256::digest(parts.concat()).into());
        self.index = last_lost_index;
    }
}

#[cfg(test)]
mod tests;
