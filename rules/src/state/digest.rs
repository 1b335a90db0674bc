//! An order-independent digest over records, updated in O(1) when one record changes.
//!
//! The digest is the sum of the SHA-256 hashes of all records, added as four 64-bit lanes modulo
//! 2^64. It detects divergence between honest nodes and damaged disks. It is not collision
//! resistant against an attacker who can choose the records.

use super::Record;
use crate::primitives::Root;
use sha2::{Digest as _, Sha256};

/// The digest of these records, which need not be of a kind that this release knows.
pub fn digest_of(records: impl IntoIterator<Item = Record>) -> Root {
    let mut digest = Digest::default();
    for record in records {
        digest.add(&record);
    }
    digest.value()
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Digest([u64; 4]);

impl Digest {
    pub(super) fn add(&mut self, record: &Record) {
        self.combine(record, u64::wrapping_add);
    }

    pub(super) fn remove(&mut self, record: &Record) {
        self.combine(record, u64::wrapping_sub);
    }

    pub(super) fn replace(&mut self, before: Option<Record>, after: Record) {
        if let Some(before) = before {
            self.remove(&before);
        }
        self.add(&after);
    }

    pub(super) fn value(&self) -> Root {
        let mut bytes = [0_u8; 32];
        for (chunk, lane) in bytes.as_chunks_mut().0.iter_mut().zip(self.0) {
            *chunk = lane.to_le_bytes();
        }
        Root(bytes)
    }

    fn combine(&mut self, record: &Record, operation: fn(u64, u64) -> u64) {
        let mut preimage = Vec::with_capacity(8 + record.key.len() + record.value.len());
        preimage.extend_from_slice(&(record.key.len() as u64).to_le_bytes());
        preimage.extend_from_slice(&record.key);
        preimage.extend_from_slice(&record.value);

        let hash = Sha256::digest(&preimage);
        for (lane, word) in self.0.iter_mut().zip(hash.as_chunks().0) {
            *lane = operation(*lane, u64::from_le_bytes(*word));
        }
    }
}
