//! Verifies that no line was removed, altered, moved or added. Works while the log is being
//! written.
//!
//! Without the cluster's anchors, verification cannot detect a rewrite by someone who holds the
//! node's key. Lines that come after both the last checkpoint and the last anchor cannot be
//! authenticated at all.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use consigner_rules::command::AuditAnchor;

use super::chain::LineChain;
use super::error::{AuditError, LineLocation};
use super::files::{self, LineReader, first_line, name};
use super::head::{self, HEAD, HeadFile};
use super::key::{AuditKey, KEY, PUBLIC_KEY, public_text};
use super::line::{CheckpointCause, FORMAT, RawLine, Record};
use super::report::{Expect, VerifyReport};
use crate::disk::RealDisk;
use crate::records::{ChainHead, Directory, FileError, Progress, Witness};

/// How findings name the source of an anchor.
const CLUSTER: &str = "the cluster";
const FILE_GONE: &str = "this file is missing, and the log has no record of its deletion. If you removed the file, \
     restore it or verify --from a later line. To delete old files, set audit.files-max";
const BEING_WRITTEN: &str = "the node was still writing, so the end of this file was not verified";

/// The pause between checks of whether a file is growing. A write in progress finishes within
/// milliseconds, whereas a truncated line never grows.
const GROWTH_PAUSE: Duration = Duration::from_millis(20);
const GROWTH_CHECKS: u32 = 10;

/// Verifies the log in `dir`, up to its first fault. Progress is in bytes.
pub fn verify(
    dir: &Path,
    expect: &Expect,
    progress: Progress<'_>,
) -> Result<VerifyReport, AuditError> {
    if dir.is_dir() {
        verify_on(Directory::new(&RealDisk, dir), expect, progress)
    } else {
        verify_empty_log(dir, expect, None)
    }
}

pub(super) fn verify_on(
    dir: Directory<'_>,
    expect: &Expect,
    progress: Progress<'_>,
) -> Result<VerifyReport, AuditError> {
    // The head file is read first, because the lines may grow meanwhile.
    let damaged_head_error = |reason| {
        LineLocation::of_file(dir.path.join(HEAD), None).fault(format!("damaged: {reason}"))
    };
    let head_file = head::read(dir)?.or_else(damaged_head_error)?;

    let numbers = files::list(dir)?;
    let Some(&oldest) = numbers.first() else {
        return verify_empty_log(dir.path, expect, head_file);
    };

    let mut log = AuditFiles {
        dir,
        numbers: &numbers,
        expect,
        chain: LineChain::new(head_file),
        first: LineLocation::default(),
        anchors: BTreeMap::new(),
        report: VerifyReport::default(),
    };
    if oldest == 1 && expect.from.is_none() {
        // No file was deleted, so the chain must start at line 1.
        log.chain.verifier.head = Some(ChainHead::default());
    }

    log.verify_files(oldest, progress)?;
    if log.report.lines == 0 {
        let Some(from) = expect.from else {
            return verify_empty_log(dir.path, expect, head_file);
        };
        return Err(AuditError::Options(format!(
            "there is no checkpoint at or after line {from}"
        )));
    }

    log.finish_lines(oldest)?;
    log.check_head_file(head_file)?;
    log.check_key_files()?;
    log.check_anchors()?;
    Ok(log.report)
}

/// The result for a log without lines: a fault if an anchor or the head file proves that lines
/// existed, otherwise [`AuditError::Nothing`].
fn verify_empty_log(
    dir: &Path,
    expect: &Expect,
    head: Option<HeadFile>,
) -> Result<VerifyReport, AuditError> {
    let node = expect.node.or(head.map(|head| head.node));
    let anchors = expect
        .anchors
        .iter()
        .flatten()
        .filter(|anchor| Some(anchor.node) == node);
    let newest_anchor = anchors.max_by_key(|anchor| anchor.sequence).map(witness);
    let Some(newest) = newest_anchor.or(head.map(HeadFile::witness)) else {
        return Err(AuditError::Nothing(dir.to_owned()));
    };

    LineLocation::of_file(dir.to_owned(), Some(1)).fault(cut_off_message(1, newest))
}

/// A log that is being verified: its chain, and who is expected to have written it.
struct AuditFiles<'a> {
    dir: Directory<'a>,
    /// The numbers of the log files, ascending.
    numbers: &'a [u64],
    expect: &'a Expect,
    chain: LineChain,
    /// The first line, which is a checkpoint.
    first: LineLocation,
    /// The anchors of the node that wrote the log, by sequence number.
    anchors: BTreeMap<u64, &'a AuditAnchor>,
    report: VerifyReport,
}

impl AuditFiles<'_> {
    fn verify_files(&mut self, oldest: u64, progress: Progress<'_>) -> Result<(), AuditError> {
        let total: u64 = self
            .numbers
            .iter()
            .map(|number| self.file_len(*number))
            .sum::<Result<_, _>>()?;

        let mut done = 0;
        for (&number, expected) in self.numbers.iter().zip(oldest..) {
            if number != expected {
                return self
                    .location_of(&name(expected), self.chain.next_seq())
                    .fault(FILE_GONE);
            }
            self.verify_file(number, &mut |bytes| progress(done + bytes, total))?;
            done += self.file_len(number)?;
        }

        Ok(())
    }

    /// Verifies one file. Tolerates lines left by a failed write, and an incomplete end if the file
    /// is still being written.
    fn verify_file(
        &mut self,
        number: u64,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(), AuditError> {
        let last_durable = self.last_durable(number)?;
        let is_last = self.numbers.last() == Some(&number);
        let reader = LineReader::open(self.dir, number)?;
        let len = reader.len;
        let mut location = self.location_of(&name(number), None);
        self.report.files += 1;

        if len == 0 {
            if !is_last {
                return location
                    .fault("this file is empty, but it is not the last file of the log");
            }
            if self.numbers.len() == 1 {
                return location.fault("this file is empty, and the log has no other file");
            }
            self.add_notice(
                &location,
                "empty: the node has just created this file, or stopped before writing to it",
            );
            return Ok(());
        }

        let mut lines = reader.peekable();
        while let Some(raw) = lines.next().transpose()? {
            location.line = raw.number;
            if last_durable.is_some() && self.chain.last.seq == last_durable {
                let count = lines.try_fold(1_u64, |count, line| line.map(|_| count + 1))?;
                let message = format!(
                    "{count} lines from here on were skipped: the disk failed while the node was writing them"
                );
                self.add_notice(&location, message);
                return Ok(());
            }

            // With `from`, skip lines until the first checkpoint at or after it.
            if self.report.lines == 0
                && let Some(from) = self.expect.from
                && !is_checkpoint_from(&raw, from)
            {
                continue;
            }

            if raw.is_cut && is_last && self.wait_for_growth(number, len)? {
                self.add_notice(&location, BEING_WRITTEN);
                return Ok(());
            }

            let record = self.chain.parse(&raw, &location)?;
            let next_claimed_seq = lines
                .peek()
                .and_then(|line| line.as_ref().ok()?.claimed_seq());
            self.verify_line(
                &record,
                &location.with_seq(Some(record.fields.seq)),
                next_claimed_seq,
            )?;
            progress(raw.end);
        }

        // A deletion and its checkpoint are one write, of which only the first line may be visible.
        if is_last && self.chain.deletion.is_some() && self.wait_for_growth(number, len)? {
            self.chain.deletion = None;
            self.add_notice(&location, BEING_WRITTEN);
        }

        Ok(())
    }

    fn verify_line(
        &mut self,
        record: &Record<'_>,
        location: &LineLocation,
        next_claimed_seq: Option<u64>,
    ) -> Result<(), AuditError> {
        let seq = record.fields.seq;
        if self.report.lines == 0 {
            self.record_first_line(record, location);
        }

        self.check_writer(record)
            .or_else(|message| location.fault(message))?;
        let expected_key = self.expect.public_key.or(self.chain.signer);
        self.chain.add(record, location.clone(), next_claimed_seq)?;

        if record.is_checkpoint() {
            self.check_checkpoint(record, expected_key)
                .or_else(|message| location.fault(message))?;
        }
        if record.is_deletion() && self.expect.files_max == Some(0) {
            return location.fault(
                "forged: this line records the deletion of a file, but audit.files-max is 0, so this node never deletes files",
            );
        }

        if let Some(witness) = self.chain.verifier.compare(seq..=seq, record.hash) {
            return location.fault(rewritten_message(witness));
        }
        if let Some(message) = record.notice() {
            self.add_notice(location, message);
        }

        self.report.last_seq = seq;
        self.report.last_time_ms = record.fields.time_ms;
        self.report.lines += 1;
        Ok(())
    }

    /// Handles the first line, which names the node that wrote the log and so determines which
    /// anchors apply.
    fn record_first_line(&mut self, record: &Record<'_>, location: &LineLocation) {
        self.report.node = record.fields.node;
        self.report.first_seq = record.fields.seq;
        self.report.first_time_ms = record.fields.time_ms;
        self.first = location.clone();

        let anchors = self
            .expect
            .anchors
            .iter()
            .flatten()
            .filter(|anchor| anchor.node == record.fields.node);
        self.anchors = anchors.map(|anchor| (anchor.sequence, anchor)).collect();
        self.chain
            .verifier
            .witnesses
            .extend(self.anchors.values().copied().map(witness));

        if self.expect.from.is_some() {
            self.add_notice(
                location,
                format!(
                    "verification starts at line {}, as requested; earlier lines were not checked",
                    record.fields.seq
                ),
            );
        }
    }

    /// Checks that the line is from the right node, in a known format.
    fn check_writer(&self, record: &Record<'_>) -> Result<(), String> {
        check_same(
            "node",
            &record.fields.node,
            self.expect.node.as_ref(),
            &self.report.node,
        )?;

        if let Some(format) = record.fields.format
            && record.is_checkpoint()
            && format != FORMAT
        {
            return Err(format!(
                "this version of consigner cannot read audit format {format}"
            ));
        }
        Ok(())
    }

    /// Checks who signed the last checkpoint, and for which cluster. The signer must be
    /// `expected_key`, if known, and the key of an anchor, if there are any.
    fn check_checkpoint(
        &mut self,
        record: &Record<'_>,
        expected_key: Option<[u8; 32]>,
    ) -> Result<(), String> {
        let signer = self.chain.signer.unwrap_or_default();
        let anchored_keys = self
            .anchors
            .values()
            .map(|anchor| anchor.public_key)
            .collect();
        for allowed in [
            expected_key.into_iter().collect::<BTreeSet<_>>(),
            anchored_keys,
        ] {
            if !allowed.is_empty() && !allowed.contains(&signer) {
                let expected = allowed
                    .iter()
                    .map(hex::encode)
                    .collect::<Vec<_>>()
                    .join(" or ");
                return Err(format!(
                    "forged: signed with the key {}, expected {expected}",
                    hex::encode(signer)
                ));
            }
        }

        let cluster = record.fields.cluster.clone().unwrap_or_default();
        if self.report.cluster.is_empty() {
            self.report.cluster.clone_from(&cluster);
        }
        self.report.checkpoints += 1;
        check_same(
            "cluster",
            &cluster,
            self.expect.cluster.map(hex::encode).as_ref(),
            &self.report.cluster,
        )
    }

    /// After the last line: checks that a signed deletion accounts for any files before `oldest`,
    /// and completes the report.
    fn finish_lines(&mut self, oldest: u64) -> Result<(), AuditError> {
        self.chain.check_deletion_signed()?;
        if oldest != 1 && self.expect.from.is_none() {
            let upto = self.report.first_seq.saturating_sub(1);
            if !self.chain.deleted.contains(&upto) {
                return self
                    .location_of(&name(oldest.saturating_sub(1)), Some(upto))
                    .fault(FILE_GONE);
            }
            let message = format!(
                "the chain begins here: earlier files were deleted (audit.files-max), up to line {upto}"
            );
            self.chain.verifier.report(self.first.finding(message));
        }

        self.report.notices = std::mem::take(&mut self.chain.verifier.findings);
        self.report.unsigned = self.chain.unsigned;
        self.report.last_hash = hex::encode(self.chain.verifier.head.unwrap_or_default().hash);
        self.report.public_key = hex::encode(self.chain.signer.unwrap_or_default());
        Ok(())
    }

    fn check_head_file(&self, head: Option<HeadFile>) -> Result<(), AuditError> {
        let Some(head) = head else {
            return self
                .location_of(HEAD, Some(self.report.last_seq))
                .fault("this file is missing");
        };

        let location = self.location_of(HEAD, Some(head.seq));
        if Some(head.public_key) != self.chain.signer {
            return location.fault(self.key_replaced_message(&hex::encode(head.public_key)));
        }

        let found = head::owner(head.node, &hex::encode(head.cluster));
        let expected = head::owner(self.report.node, &self.report.cluster);
        if found != expected {
            return location.fault(format!(
                "foreign: this is the log of {found}, not of {expected}"
            ));
        }

        self.check_reaches(head.witness())
    }

    /// Checks that the key files hold the key that signed the checkpoints. Absent key files are
    /// only a notice, because a copy of the log may come without them.
    fn check_key_files(&mut self) -> Result<(), AuditError> {
        let seq = self.first.seq;
        let signer = self.chain.signer.unwrap_or_default();
        match AuditKey::read(self.dir) {
            Ok(Some(key)) if key.public == signer => {}
            Ok(Some(key)) => {
                return self
                    .location_of(KEY, seq)
                    .fault(self.key_replaced_message(&hex::encode(key.public)));
            }
            Ok(None) => {
                return self
                    .location_of(KEY, seq)
                    .fault("damaged: this file holds no valid key");
            }
            Err(error)
                if matches!(
                    error.source.kind(),
                    ErrorKind::NotFound | ErrorKind::PermissionDenied
                ) =>
            {
                let message = format!("the key file was not compared: {}", error.source);
                self.report.notices.push(self.first.finding(message));
            }
            Err(error) => return Err(error.into()),
        }

        match self.dir.read_optional(PUBLIC_KEY)? {
            Some(found) if found == public_text(&signer) => {}
            Some(found) => {
                let found: String = String::from_utf8_lossy(&found)
                    .trim()
                    .chars()
                    .take(64)
                    .collect();
                return self
                    .location_of(PUBLIC_KEY, seq)
                    .fault(self.key_replaced_message(&found));
            }
            None => self.report.notices.push(
                self.first
                    .finding("key.pub was not compared: the file is missing"),
            ),
        }

        Ok(())
    }

    /// Checks the anchors that no line was compared with.
    fn check_anchors(&mut self) -> Result<(), AuditError> {
        let Some(anchors) = &self.expect.anchors else {
            return Ok(());
        };

        let VerifyReport {
            node, first_seq, ..
        } = self.report;
        let nodes: BTreeSet<u64> = anchors.iter().map(|anchor| anchor.node).collect();
        let whole_log = LineLocation::of_file(self.dir.path.to_owned(), None);

        if nodes.is_empty() {
            self.report
                .notices
                .push(whole_log.finding(format!("the cluster holds no anchor of node {node} yet")));
        } else if !nodes.contains(&node) {
            let known = nodes
                .iter()
                .map(|node| format!("node {node}"))
                .collect::<Vec<_>>()
                .join(", ");
            return self.first.with_seq(None).fault(format!(
                "foreign: the cluster has anchors of {known}, but none of node {node} (a new node stores its first \
                 anchor after audit.anchor-interval)"
            ));
        }

        for &anchor in self
            .chain
            .verifier
            .witnesses
            .iter()
            .filter(|witness| witness.name == CLUSTER)
        {
            self.check_reaches(anchor)?;
            let seq = anchor.head.seq;
            if seq >= first_seq {
                // No line has this number: it is among those left unused by a failed write.
                return self
                    .chain
                    .last
                    .with_seq(Some(seq))
                    .fault(rewritten_message(anchor));
            }
            let message = format!(
                "the cluster's anchor of line {seq} was not checked: it precedes the first verified line"
            );
            self.report.notices.push(whole_log.finding(message));
        }

        let newest_anchor = self.anchors.keys().next_back().copied();
        self.report.anchor = newest_anchor.filter(|seq| *seq >= first_seq);
        Ok(())
    }

    /// Fails if the log ends before the line that `witness` has a record of.
    fn check_reaches(&self, witness: Witness) -> Result<(), AuditError> {
        let next = self.report.last_seq + 1;
        if witness.head.seq < next {
            return Ok(());
        }

        let last = &self.chain.last;
        LineLocation {
            line: last.line + 1,
            ..last.with_seq(Some(next))
        }
        .fault(cut_off_message(next, witness))
    }

    fn key_replaced_message(&self, found: &str) -> String {
        format!(
            "replaced: this file holds the key {found}, but the checkpoints are signed with {}",
            self.report.public_key
        )
    }

    fn location_of(&self, name: &str, seq: Option<u64>) -> LineLocation {
        LineLocation::of_file(self.dir.path.join(name), seq)
    }

    fn add_notice(&mut self, location: &LineLocation, message: impl Into<String>) {
        self.chain.verifier.report(location.finding(message));
    }

    fn file_len(&self, number: u64) -> Result<u64, FileError> {
        Ok(LineReader::open(self.dir, number)?.len)
    }

    /// If a write to this file failed, returns the file's last durable line, as recorded in the
    /// signed checkpoint at the start of the next file.
    fn last_durable(&self, number: u64) -> Result<Option<u64>, FileError> {
        let Some(next) = number
            .checked_add(1)
            .filter(|next| self.numbers.binary_search(next).is_ok())
        else {
            return Ok(None);
        };

        let first = first_line(self.dir, next)?;
        let record = first.as_ref().and_then(|raw| raw.parse().ok());
        let gap = record.filter(|record| {
            record.fields.why == Some(CheckpointCause::Gap) && record.signer().is_some()
        });
        Ok(gap.and_then(|record| record.fields.after))
    }

    /// Whether the file grows beyond `len` within a short wait, which means that the reader saw
    /// part of a write in progress.
    fn wait_for_growth(&self, number: u64, len: u64) -> Result<bool, FileError> {
        let (_never_sends, pause) = mpsc::channel::<()>();
        for _ in 0..GROWTH_CHECKS {
            let _timeout = pause.recv_timeout(GROWTH_PAUSE);
            if self.file_len(number)? > len {
                return Ok(true);
            }
        }

        Ok(false)
    }
}

/// A line must name the node or cluster that is expected, and the one that the first line names.
fn check_same<T>(what: &str, found: &T, expected: Option<&T>, first: &T) -> Result<(), String>
where
    T: PartialEq + std::fmt::Display,
{
    if let Some(expected) = expected.filter(|expected| *expected != found) {
        return Err(format!(
            "foreign: this is the log of {what} {found}, not of {what} {expected}"
        ));
    }
    if found != first {
        return Err(format!(
            "foreign: this line belongs to {what} {found}, but the earlier lines belong to {what} {first}"
        ));
    }

    Ok(())
}

fn is_checkpoint_from(raw: &RawLine, from: u64) -> bool {
    raw.claimed_seq() >= Some(from)
        && raw
            .parse()
            .is_ok_and(|record| record.is_checkpoint() && record.fields.seq >= from)
}

fn witness(anchor: &AuditAnchor) -> Witness {
    Witness {
        name: CLUSTER,
        head: ChainHead {
            seq: anchor.sequence,
            hash: anchor.hash,
        },
    }
}

fn rewritten_message(Witness { name, head }: Witness) -> String {
    format!(
        "rewritten: {name} records a different hash for this line: {}",
        hex::encode(head.hash)
    )
}

fn cut_off_message(from: u64, Witness { name, head }: Witness) -> String {
    format!(
        "cut off: lines {from} to {0} are missing at the end; {name} has a record of line {0}",
        head.seq
    )
}
