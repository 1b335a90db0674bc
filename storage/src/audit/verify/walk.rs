//! Feeds the lines of all files to the chain, allowing for failed writes and for a file that is being written.

use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use super::chain::{Chain, FILE_GONE};
use super::report::{LineLocation, VerifyError};
use crate::audit::error::AuditError;
use crate::audit::files::{LineReader, first_line, name};
use crate::audit::line::{CheckpointCause, RawLine};
use crate::disk::Disk;
use crate::records::Progress;

/// Writing a batch takes milliseconds; a line that was cut never grows.
const GROWTH_PAUSE: Duration = Duration::from_millis(20);
const GROWTH_CHECKS: u32 = 10;

pub(super) struct Walk<'a> {
    pub(super) disk: &'a dyn Disk,
    pub(super) dir: &'a Path,
    /// The files, ascending.
    pub(super) numbers: &'a [u64],
}

impl Walk<'_> {
    pub(super) fn feed(&self, chain: &mut Chain, progress: Progress<'_>) -> Result<(), VerifyError> {
        let total: u64 = self.numbers.iter().map(|number| self.len(*number)).sum::<Result<_, _>>()?;
        let mut done = 0;
        for (number, expected) in self.numbers.iter().copied().zip(self.numbers.first().copied().unwrap_or(0)..) {
            if number != expected {
                return LineLocation::of_file(self.dir.join(name(expected)), chain.next_seq()).fault(FILE_GONE);
            }
            self.feed_file(chain, number, &mut |bytes| progress(done + bytes, total))?;
            done += self.len(number)?;
        }
        Ok(())
    }

    fn feed_file(&self, chain: &mut Chain, number: u64, progress: &mut dyn FnMut(u64)) -> Result<(), VerifyError> {
        let last_confirmed = self.last_confirmed(number)?;
        let is_last = self.numbers.last() == Some(&number);
        let reader = LineReader::open(self.disk, self.dir, number)?;
        let len = reader.len;
        let mut at = LineLocation::of_file(self.dir.join(name(number)), None);
        chain.report.files += 1;
        if len == 0 {
            if !is_last || chain.head.is_none() {
                return at.fault("this file is empty, and files follow it");
            }
            chain.notice(&at, "empty: the node stopped, or is, just beginning it");
            return Ok(());
        }
        let mut lines = reader.peekable();
        while let Some(raw) = lines.next().transpose()? {
            at.line = raw.number;
            if chain.head.is_some_and(|head| Some(head.seq) == last_confirmed) {
                let count = lines.try_fold(1_u64, |count, line| line.map(|_| count + 1))?;
                chain.notice(
                    &at,
                    format!("{count} lines were never confirmed: the disk failed while they were written"),
                );
                return Ok(());
            }
            if chain.head.is_none() && chain.expect.from.is_some_and(|from| !is_checkpoint_from(&raw, from)) {
                continue;
            }
            if raw.is_cut && is_last && self.grows(number, len)? {
                chain.notice(&at, "being written while it was read");
                return Ok(());
            }
            let parsed = if raw.is_cut { Err("cut off: this line has no end".to_owned()) } else { raw.parse() };
            let record = parsed.or_else(|what| at.with_seq(chain.next_seq().or(raw.claimed_seq())).fault(what))?;
            let following = lines.peek().and_then(|line| line.as_ref().ok()?.claimed_seq());
            chain.add(&record, at.with_seq(Some(record.fields.seq)), number, following)?;
            progress(raw.end);
        }
        if is_last && chain.deletion.is_some() && self.grows(number, len)? {
            chain.deletion = None;
            chain.notice(&at, "being written while it was read");
        }
        Ok(())
    }

    fn len(&self, number: u64) -> Result<u64, AuditError> {
        Ok(LineReader::open(self.disk, self.dir, number)?.len)
    }

    /// If a write to this file failed: its last durable line, according to the signed start of the next file.
    fn last_confirmed(&self, number: u64) -> Result<Option<u64>, AuditError> {
        let Some(next) = number.checked_add(1).filter(|next| self.numbers.binary_search(next).is_ok()) else {
            return Ok(None);
        };
        let first = first_line(self.disk, self.dir, next)?;
        let record = first.as_ref().and_then(|raw| raw.parse().ok());
        let gap = record.filter(|record| record.fields.why == Some(CheckpointCause::Gap) && record.signer().is_some());
        Ok(gap.and_then(|record| record.fields.after))
    }

    /// Whether the file is being written: a reader may see part of a write.
    fn grows(&self, number: u64, len: u64) -> Result<bool, AuditError> {
        let (_never_sends, pause) = mpsc::channel::<()>();
        for _ in 0..GROWTH_CHECKS {
            let _timeout = pause.recv_timeout(GROWTH_PAUSE);
            if self.len(number)? > len {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn is_checkpoint_from(raw: &RawLine, from: u64) -> bool {
    raw.claimed_seq() >= Some(from)
        && raw.parse().is_ok_and(|record| record.is_checkpoint() && record.fields.seq >= from)
}
