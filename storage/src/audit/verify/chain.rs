//! Checks each line: its owner, its link, its signature, and the head file and anchors that name it.

use std::collections::{BTreeMap, BTreeSet};

use super::report::{Anchor, Expect, LineLocation, VerifyError, VerifyReport};
use crate::audit::files::name;
use crate::audit::head::HeadFile;
use crate::audit::line::{CheckpointCause, FORMAT, Fields, Record};
use crate::records::{ChainHead, FINDINGS_MAX, Link};

pub(super) const HEAD_WITNESS: &str = "the head file";
pub(super) const CLUSTER_WITNESS: &str = "the cluster";
pub(super) const FILE_GONE: &str = "this file is missing, and no line says that it was deleted; if you removed it, put it \
    back or verify --from a later line, and let audit.files-max delete old files";
const NO_CHECKPOINT: &str = "a file begins with a checkpoint; its first line is missing";
const UNSIGNED_DELETION: &str =
    "forged: this line says that a file was deleted, and no signed checkpoint stands right behind it";

/// The chain as far as it has been verified.
#[derive(Default)]
pub(super) struct Chain {
    pub(super) expect: Expect,
    pub(super) head_file: Option<HeadFile>,
    pub(super) report: VerifyReport,
    pub(super) head: Option<ChainHead>,
    /// Where the first line is, which is a checkpoint.
    pub(super) first: LineLocation,
    pub(super) last: LineLocation,
    /// The key that signs.
    pub(super) key: Option<[u8; 32]>,
    /// This node's anchors that no line was compared with yet.
    pub(super) anchors: BTreeMap<u64, Anchor>,
    anchored_keys: BTreeSet<[u8; 32]>,
    last_checkpoint: Option<u64>,
    /// A deletion whose checkpoint has not been seen yet, and the last line of the deleted file.
    pub(super) deletion: Option<(LineLocation, Option<u64>)>,
    /// The last lines of files with a signed deletion.
    deleted: BTreeSet<u64>,
    /// The file before the first one, if there should be one, and its last line.
    missing: Option<(LineLocation, u64)>,
}

impl Chain {
    pub(super) fn new(expect: &Expect, head_file: Option<HeadFile>) -> Self {
        Self { expect: expect.clone(), head_file, key: expect.public_key, ..Self::default() }
    }

    pub(super) fn next_seq(&self) -> Option<u64> {
        self.head.map(|head| head.seq + 1)
    }

    pub(super) fn notice(&mut self, at: &LineLocation, what: impl Into<String>) {
        if self.report.notices.len() < FINDINGS_MAX {
            self.report.notices.push(at.finding(what));
        }
    }

    /// Adds a line of the file `number`. `following` is the number that the next line claims.
    pub(super) fn add(
        &mut self,
        record: &Record<'_>,
        at: LineLocation,
        number: u64,
        following: Option<u64>,
    ) -> Result<(), VerifyError> {
        let fields = &record.fields;
        self.check_node(fields.node).or_else(|what| at.fault(what))?;
        match self.head {
            None if number != 1 || self.expect.from.is_some() => self.start_late(record, &at, number)?,
            head => self.check_link(record, &at, head.unwrap_or_default(), following)?,
        }
        if record.is_checkpoint() {
            self.check_checkpoint(record).or_else(|what| at.fault(what))?;
        } else {
            self.report.unsigned += 1;
        }
        self.check_deletion(record, &at)?;
        self.check_witnesses(record).or_else(|what| at.fault(what))?;
        if let Some(what) = notice_of(fields) {
            self.notice(&at, what);
        }
        if self.head.is_none() {
            self.report.first_seq = fields.seq;
            self.report.first_time_ms = fields.time_ms;
            self.first = at.clone();
        }
        self.report.last_seq = fields.seq;
        self.report.last_time_ms = fields.time_ms;
        self.report.lines += 1;
        self.head = Some(record.head());
        self.last = at;
        Ok(())
    }

    /// The checks that remain after the last line.
    pub(super) fn finish(&mut self) -> Result<(), VerifyError> {
        if let Some((at, _)) = &self.deletion {
            return at.fault(UNSIGNED_DELETION);
        }
        if let Some((file, upto)) = self.missing.take() {
            if !self.deleted.contains(&upto) {
                return file.fault(FILE_GONE);
            }
            let what = format!("the chain begins here: earlier files were deleted (files-max), up to line {upto}");
            self.notice(&self.first.clone(), what);
        }
        self.report.last_hash = hex::encode(self.head.unwrap_or_default().hash);
        self.report.public_key = hex::encode(self.key.unwrap_or_default());
        Ok(())
    }

    fn check_node(&mut self, node: u64) -> Result<(), String> {
        if let Some(expected) = self.expect.node.filter(|expected| *expected != node) {
            return Err(format!("foreign: this is the log of node {node}, not of node {expected}"));
        }
        if self.head.is_none() {
            self.report.node = node;
            let anchors = self.expect.anchors.iter().flatten().filter(|anchor| anchor.node == node);
            self.anchors = anchors.map(|anchor| (anchor.sequence, *anchor)).collect();
            self.anchored_keys = self.anchors.values().map(|anchor| anchor.public_key).collect();
        }
        let first = self.report.node;
        if node != first {
            return Err(format!("foreign: this line is of node {node}, the lines before it are of node {first}"));
        }
        Ok(())
    }

    fn check_link(
        &self,
        record: &Record<'_>,
        at: &LineLocation,
        mut head: ChainHead,
        following: Option<u64>,
    ) -> Result<(), VerifyError> {
        let Fields { seq, why, after, ref reason, .. } = record.fields;
        let expected = head.seq + 1;
        let starts_file = at.line == 1;
        if starts_file && why == Some(CheckpointCause::Gap) && after == Some(head.seq) && seq > expected {
            // The failed write used the numbers in between.
            head.seq = seq - 1;
        }
        if why == Some(CheckpointCause::Break) && (seq == expected || starts_file && seq > expected) {
            return at.fault(format!(
                "the node found its chain broken when it wrote this line: {reason}; line {expected} was expected here"
            ));
        }
        match record.link(head) {
            Link::Skips if following == Some(expected) => {
                at.fault(format!("moved: line {expected} belongs here, and stands behind it"))
            }
            Link::Skips => at.fault(format!("removed: lines {expected} to {} are missing before this line", seq - 1)),
            Link::Overlaps => at.fault(format!("repeated or moved: line {expected} belongs here")),
            Link::Forks if starts_file && self.head.is_some() => {
                at.with_seq(Some(expected)).fault("this line does not follow the last line of the file before it")
            }
            Link::Forks => {
                let before = if self.head.is_some() { &self.last } else { &at.with_seq(Some(0)) };
                before.fault("replaced: the next line follows another line than this one")
            }
            Link::Follows if starts_file && !record.is_checkpoint() => at.fault(NO_CHECKPOINT),
            Link::Follows => Ok(()),
        }
    }

    /// The first line that is verified is not the first that was written.
    fn start_late(&mut self, record: &Record<'_>, at: &LineLocation, number: u64) -> Result<(), VerifyError> {
        if !record.is_checkpoint() {
            return at.fault(NO_CHECKPOINT);
        }
        let seq = record.fields.seq;
        if self.expect.from.is_some() {
            self.notice(at, format!("verified from here on, as asked: from line {seq}"));
        } else {
            let file = at.file.with_file_name(name(number.saturating_sub(1)));
            let upto = seq.saturating_sub(1);
            self.missing = Some((LineLocation::of_file(file, Some(upto)), upto));
        }
        Ok(())
    }

    fn check_checkpoint(&mut self, record: &Record<'_>) -> Result<(), String> {
        if let Some(format) = record.fields.format.filter(|format| *format != FORMAT) {
            return Err(format!("format {format} is not known to this program"));
        }
        let signer = record.signer().ok_or_else(|| {
            let since = self.last_checkpoint.map_or("the beginning".to_owned(), |seq| format!("line {seq}"));
            format!("forged: the signature of this checkpoint does not fit; it, or a line since {since}, was rewritten")
        })?;
        let other_key =
            |expected| Err(format!("forged: signed with the key {}, expected {expected}", hex::encode(signer)));
        let key = *self.key.get_or_insert(signer);
        if signer != key {
            return other_key(hex::encode(key));
        }
        if !self.anchored_keys.is_empty() && !self.anchored_keys.contains(&signer) {
            return other_key(self.anchored_keys.iter().map(hex::encode).collect::<Vec<_>>().join(" or "));
        }
        let cluster = record.fields.cluster.clone().unwrap_or_default();
        if let Some(expected) = self.expect.cluster.map(hex::encode).filter(|expected| *expected != cluster) {
            return Err(format!("foreign: this is the log of cluster {cluster}, not of cluster {expected}"));
        }
        let first = &self.report.cluster;
        if !first.is_empty() && cluster != *first {
            return Err(format!(
                "foreign: this line is of cluster {cluster}, the lines before it are of cluster {first}"
            ));
        }
        self.report.cluster = cluster;
        self.report.checkpoints += 1;
        self.report.unsigned = 0;
        self.last_checkpoint = Some(record.fields.seq);
        Ok(())
    }

    /// A deletion counts only if the very next line is a checkpoint.
    fn check_deletion(&mut self, record: &Record<'_>, at: &LineLocation) -> Result<(), VerifyError> {
        if record.is_deletion() && self.expect.files_max == Some(0) {
            return at.fault(
                "forged: this line says that a file was deleted, and audit.files-max is 0: this node deletes none",
            );
        }
        if let Some((deletion, upto)) = self.deletion.take() {
            if self.next_seq() != at.seq || !record.is_checkpoint() {
                return deletion.fault(UNSIGNED_DELETION);
            }
            self.deleted.extend(upto);
        }
        self.deletion = record.is_deletion().then(|| (at.clone(), record.fields.upto));
        Ok(())
    }

    fn check_witnesses(&mut self, record: &Record<'_>) -> Result<(), String> {
        let seq = record.fields.seq;
        if let Some(head) = self.head_file.filter(|head| head.seq == seq && head.hash != record.hash) {
            return Err(rewritten(HEAD_WITNESS, head.hash));
        }
        let Some(anchor) = self.anchors.remove(&seq) else { return Ok(()) };
        if anchor.hash != record.hash {
            return Err(rewritten(CLUSTER_WITNESS, anchor.hash));
        }
        self.report.anchor = Some(seq);
        Ok(())
    }
}

pub(super) fn rewritten(witness: &str, hash: [u8; 32]) -> String {
    format!("rewritten: {witness} knows this line with the hash {}", hex::encode(hash))
}

/// The operator's notice for a line that the log wrote about itself.
fn notice_of(fields: &Fields) -> Option<String> {
    let reason = &fields.reason;
    Some(match (fields.kind.as_str(), fields.why) {
        ("left-out", _) => format!("{} lines were left out: {reason}", fields.count.unwrap_or_default()),
        ("torn", _) => format!(
            "a crash tore the end of the file; {} bytes were cut and are kept in {}",
            fields.bytes.unwrap_or_default(),
            fields.kept.as_deref().unwrap_or_default()
        ),
        ("deleted", _) => format!("{} was deleted (files-max)", fields.file.as_deref().unwrap_or_default()),
        ("checkpoint", Some(CheckpointCause::Gap)) => {
            format!("the disk failed after line {}: {reason}", fields.after.unwrap_or_default())
        }
        ("checkpoint", Some(CheckpointCause::Start)) if !reason.is_empty() => reason.clone(),
        ("checkpoint", Some(CheckpointCause::Break)) => format!("a new segment begins: {reason}"),
        _ => return None,
    })
}
