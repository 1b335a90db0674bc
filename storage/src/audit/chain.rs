//! The rules by which lines form a chain, regardless of which key signed them. Both verification
//! and startup recovery apply these rules.

use std::collections::BTreeSet;

use super::error::{AuditError, LineLocation};
use super::head::HeadFile;
use super::line::{CheckpointCause, Fields, RawLine, Record};
use crate::records::{Break, Finding, Verifier};

const NO_CHECKPOINT: &str =
    "the first line of this file is missing: every file must begin with a checkpoint";

/// A deletion must be signed, because anybody could add an unsigned one to hide a removed file.
const UNSIGNED_DELETION: &str = "forged: this line records the deletion of a file, but the next line is not a signed checkpoint";

/// The state of the chain after the lines read so far. The first fault is returned as an error, so
/// the findings that the verifier collects are only notices.
pub(super) struct LineChain {
    pub(super) verifier: Verifier<Finding<LineLocation>>,
    /// The location of the last line; its `seq` is `None` until a line has been added.
    pub(super) last: LineLocation,
    /// The sequence number of the last checkpoint.
    checkpoint: Option<u64>,
    /// The key that signed the last checkpoint.
    pub(super) signer: Option<[u8; 32]>,
    /// The number of lines after the last checkpoint.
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
            Err("cut off: the file ends in the middle of this line".to_owned())
        } else {
            raw.parse()
        };
        parsed.or_else(|reason| {
            let seq = self.next_seq().or(raw.claimed_seq());
            location.with_seq(seq).fault(reason)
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
        self.check_link_and_advance(record, &location, next_claimed_seq)?;

        if record.is_checkpoint() {
            let Some(signer) = record.signer() else {
                let since = self
                    .checkpoint
                    .map_or("the beginning".to_owned(), |seq| format!("line {seq}"));
                return location.fault(format!(
                    "forged: this checkpoint has an invalid signature; the checkpoint or a line since {since} was rewritten"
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

        // A checkpoint directly after a deletion signs it.
        if record.is_checkpoint() && self.next_seq() == location.seq {
            let deleted_upto = self.deletion.take().and_then(|(_, upto)| upto);
            self.deleted.extend(deleted_upto);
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
        match &self.deletion {
            Some((location, _)) => location.fault(UNSIGNED_DELETION),
            None => Ok(()),
        }
    }

    /// Checks that `record` has the next sequence number and the hash of the previous line.
    fn check_link_and_advance(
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
        // A failed write or a break starts a new file, and may leave sequence numbers unused.
        let starts_file_after_skip = location.line == 1 && seq > expected;
        if why == Some(CheckpointCause::Break)
            && self.verifier.head.is_some()
            && (seq == expected || starts_file_after_skip)
        {
            return location.fault(format!(
                "the node found its chain broken and started a new one at this line: {reason}; line {expected} was expected here"
            ));
        }

        let mut link = record.link();
        if why == Some(CheckpointCause::Gap)
            && starts_file_after_skip
            && after == Some(expected - 1)
        {
            // The failed write used the numbers in between.
            link.first = expected;
        }

        let has_lines = self.last.seq.is_some();
        match self.verifier.follow(&link) {
            None => Ok(()),
            Some(Break::Skips) if next_claimed_seq == Some(expected) => location.fault(format!(
                "moved: line {expected} was expected here, but comes after this line"
            )),
            Some(Break::Skips) => location.fault(format!(
                "removed: lines {expected} to {} are missing before this line",
                seq - 1
            )),
            Some(Break::Overlaps) => location.fault(format!(
                "repeated or moved: line {expected} was expected here"
            )),
            Some(Break::Forks) if location.line == 1 && has_lines => location
                .with_seq(Some(expected))
                .fault("this line does not have the hash of the previous file's last line"),
            Some(Break::Forks) => {
                // This line matches its own hash, so the fault is reported at the previous one.
                let previous = if has_lines {
                    &self.last
                } else {
                    &location.with_seq(Some(0))
                };
                previous.fault("replaced: the next line records a different hash for this line")
            }
        }
    }
}
