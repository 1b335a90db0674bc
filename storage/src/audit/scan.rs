//! Finds, at startup, how far the lines of one file form a chain. Unlike verification it accepts any signer.

use std::path::Path;

use super::error::AuditError;
use super::files::LineReader;
use super::key::unhex;
use super::line::{Hash, RawLine};
use crate::disk::Disk;
use crate::records::{ChainHead, Link};

/// Anybody could write an unsigned deletion to hide the removal of a file.
const UNSIGNED_DELETION: &str = "a line that deletes a file is not followed by a checkpoint";

/// The intact start of a file.
#[derive(Default)]
pub(super) struct Scan {
    pub(super) number: u64,
    /// Its last line; `None` if even the first is damaged.
    pub(super) head: Option<ChainHead>,
    pub(super) first_seq: u64,
    pub(super) intact_bytes: u64,
    pub(super) file_bytes: u64,
    /// The key that signed its newest checkpoint.
    pub(super) signer: Option<[u8; 32]>,
    /// Lines after that checkpoint.
    pub(super) unsigned: u64,
    /// The hash of the line that was asked for, if the file has that line or starts right after it.
    pub(super) wanted_hash: Option<Hash>,
    /// A deletion after `head`, until its checkpoint is seen.
    deletion: Option<ChainHead>,
    /// The damage in the rest of the file.
    pub(super) damage: Option<String>,
    /// Lines in that rest.
    pub(super) lost: u64,
}

impl Scan {
    pub(super) fn of(disk: &dyn Disk, dir: &Path, number: u64, wanted: Option<u64>) -> Result<Self, AuditError> {
        let reader = LineReader::open(disk, dir, number)?;
        let mut scan = Self { number, file_bytes: reader.len, ..Self::default() };
        for raw in reader {
            let raw = raw?;
            if scan.damage.is_none() {
                scan.damage = scan.add(&raw, wanted).err().map(|why| format!("line {}: {why}", raw.number));
            }
            scan.lost += u64::from(scan.damage.is_some());
        }
        if scan.deletion.is_some() {
            scan.lost += 1;
            scan.damage.get_or_insert_with(|| UNSIGNED_DELETION.to_owned());
        }
        Ok(scan)
    }

    fn add(&mut self, raw: &RawLine, wanted: Option<u64>) -> Result<(), &'static str> {
        if raw.is_cut {
            return Err("it has no end");
        }
        let record = raw.parse().map_err(|_| "it does not match its hash")?;
        let seq = record.fields.seq;
        match self.deletion.or(self.head).map(|head| record.link(head)) {
            Some(Link::Skips | Link::Overlaps) => return Err("its number does not follow"),
            Some(Link::Forks) => return Err("it does not follow the line before it"),
            Some(Link::Follows) if self.deletion.is_some() && !record.is_checkpoint() => return Err(UNSIGNED_DELETION),
            None if !record.is_checkpoint() => return Err("a file must start with a checkpoint"),
            Some(Link::Follows) | None => {}
        }
        if record.is_deletion() {
            self.deletion = Some(record.head());
            return Ok(());
        }
        if record.is_checkpoint() {
            self.signer = Some(record.signer().ok_or("its signature is invalid")?);
            self.unsigned = 0;
        } else {
            self.unsigned += 1;
        }
        if self.head.is_none() {
            self.first_seq = seq;
            self.wanted_hash = unhex(&record.fields.prev).filter(|_| wanted == seq.checked_sub(1));
        }
        if wanted == Some(seq) {
            self.wanted_hash = Some(record.hash);
        }
        self.deletion = None;
        self.head = Some(record.head());
        self.intact_bytes = raw.end;
        Ok(())
    }
}
