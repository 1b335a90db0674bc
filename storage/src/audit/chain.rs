//! The rules by which lines form a chain, regardless of which key signed them. Both verification
//! and startup recovery apply these rules.

use std::collections::BTreeSet;

use super::error::{AuditError, LineLocation};
use super::head::HeadFile;
use super::line::{CheckpointCause, Fields, RawLine, Record};
use crate::records::{Break, Finding, Verifier};

const NO_CHECKPOINT: &str = "a file begins with a checkpoint; its first line is missing";

/// Anybody could write an unsigned deletion to hide the removal of a file.
const UNSIGNED_DELETION: &str =
    "forged: this line says that a file was deleted, and no signed checkpoint directly follows it";

/// The state of the chain after the lines read so far. The first fault is returned as an error, so
/// the findings that the verifier collects are only notices.
pub(super) struct LineChain {
    pub(super) verifier: Verifier<Finding<LineLocation>>,
    /// The location of the last line; its `seq` is `None` until a line has been added.
    pub(super) last: LineLocation,
    /// The sequence number of the last checkpoint, the key that signed it, and the number of lines
    /// after it.
    checkpoint: Option<u64>,
    pub(super) signer: Option<[u8; 32]>,
    pub(super) unsigned: u64,
    /// A deletion whose checkpoint has not been seen yet, and the last line of the deleted file.
    pub(super) deletion: Option<(LineLocation, Option<u64>)>,
    /// The last sequence number of each file whose deletion was signed.
    pub(super) deleted: BTreeSet<u64>,
}

impl LineChain {
    /// A chain that may start at any checkpoint.
    pub(super) fn new(head_file: Option<HeadFile>) -> Self {
        Self {
            verifier: Verifier::new(None, head_file.map(HeadFile::witness)),
            last: LineLocation::default(),
            checkpoint: None,
            signer: None,
            unsigned: 0,
            deletion: None,
            deleted: BTreeSet::new(),
        }
    }

    pub(super) fn next_seq(&self) -> Option<u64> {
        self.last.seq.map(|seq| seq + 1)
    }

    /// Parses the next line and checks its own hash, without checking its place in the chain.
    pub(super) fn parse<'a>(
        &self,
        raw: &'a RawLine,
        location: &LineLocation,
    ) -> Result<Record<'a>, AuditError> {
        let parsed = if raw.is_cut {
            Err("cut off: this line has no end".to_owned())
        } else {
            raw.parse()
        };
        parsed.or_else(|reason| {
            location
                .with_seq(self.next_seq().or(raw.claimed_seq()))
                .fault(reason)
        })
    }

    /// Adds a line. `next_claimed_seq` is the sequence number that the line after it claims to
    /// have.
    pub(super) fn add(
        &mut self,
        record: &Record<'_>,
        location: LineLocation,
        next_claimed_seq: Option<u64>,
    ) -> Result<(), AuditError> {
        let starts_file = location.line == 1 || self.last.seq.is_none();
        self.follow(record, &location, next_claimed_seq)?;

        if record.is_checkpoint() {
            let Some(signer) = record.signer() else {
                let since = self
                    .checkpoint
                    .map_or("the beginning".to_owned(), |seq| format!("line {seq}"));
                return location.fault(format!(
                    "forged: the signature of this checkpoint does not fit; it, or a line since {since}, was rewritten"
                ));
            };
            self.signer = Some(signer);
            self.checkpoint = location.seq;
            self.unsigned = 0;
        } else if starts_file {
            return location.fault(NO_CHECKPOINT);
        } else {
            self.unsigned += 1;
        }

        if record.is_checkpoint() && self.next_seq() == location.seq {
            self.deleted
                .extend(self.deletion.take().and_then(|(_, upto)| upto));
        }
        self.check_deletion_signed()?;

        self.deletion = record
            .is_deletion()
            .then(|| (location.clone(), record.fields.upto));
        self.last = location;
        Ok(())
    }

    /// A deletion counts only if the very next line is a checkpoint.
    pub(super) fn check_deletion_signed(&self) -> Result<(), AuditError> {
        self.deletion
            .as_ref()
            .map_or(Ok(()), |(at, _)| at.fault(UNSIGNED_DELETION))
    }

    fn follow(
        &mut self,
        record: &Record<'_>,
        location: &LineLocation,
        next_claimed_seq: Option<u64>,
    ) -> Result<(), AuditError> {
        let Fields {
            seq,
            why,
            after,
            ref reason,
            ..
        } = record.fields;

        let expected = self.verifier.head.map_or(seq, |head| head.seq + 1);
        let skips_to_file = location.line == 1 && seq > expected;
        if why == Some(CheckpointCause::Break)
            && self.verifier.head.is_some()
            && (seq == expected || skips_to_file)
        {
            return location.fault(format!(
                "the node found its chain broken when it wrote this line: {reason}; line {expected} was expected here"
            ));
        }

        let mut link = record.link();
        if why == Some(CheckpointCause::Gap) && skips_to_file && after == Some(expected - 1) {
            // The failed write used the numbers in between.
            link.first = expected;
        }

        let has_lines = self.last.seq.is_some();
        match self.verifier.follow(&link) {
            None => Ok(()),
            Some(Break::Skips) if next_claimed_seq == Some(expected) => location.fault(format!(
                "moved: line {expected} belongs here, but comes after this line"
            )),
            Some(Break::Skips) => location.fault(format!(
                "removed: lines {expected} to {} are missing before this line",
                seq - 1
            )),
            Some(Break::Overlaps) => {
                location.fault(format!("repeated or moved: line {expected} belongs here"))
            }
            Some(Break::Forks) if location.line == 1 && has_lines => location
                .with_seq(Some(expected))
                .fault("this line does not follow the last line of the file before it"),
            Some(Break::Forks) => {
                let before = if has_lines {
                    &self.last
                } else {
                    &location.with_seq(Some(0))
                };
                before.fault("replaced: the next line does not chain to this one")
            }
        }
    }
}
