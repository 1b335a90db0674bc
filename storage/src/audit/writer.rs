//! The writer thread: one batch, one write, one fdatasync, then the callbacks.
//!
//! After a failed write or fsync the end of the file is unknown, so that file is never written or
//! synced again. After a pause the writer starts a fresh file, whose first line records which
//! sequence numbers were skipped; a later line records how many lines were lost.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use consigner_base::backoff::Backoff;
use consigner_rules::AuditEntry;

use super::error::AuditError;
use super::files::{first_line, name};
use super::head;
use super::key::GROUP_READABLE;
use super::line::{Body, CheckpointCause};
use super::open::{Recovered, Start};
use super::options::AuditOptions;
use super::queue::{Queue, Work, Written};
use super::signer::RecordSigner;
use crate::disk::Disk;
use crate::records::{ChainHead, Directory, FileError, FileWriter, failed};

const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);

/// The most lines that a rotation writes at once: a deletion record and its checkpoint.
const ROTATION_WRITE_LINES: u64 = 2;

pub(super) struct Writer {
    disk: Arc<dyn Disk>,
    options: AuditOptions,
    queue: Arc<Queue>,
    signer: RecordSigner,
    /// The numbers of the log files, ascending.
    numbers: Vec<u64>,
    /// The newest log file, open for appending; `None` after a failure.
    file: Option<FileWriter>,
    /// The newest durable line.
    head: ChainHead,
    /// How many sequence numbers after `head` were used up by failed writes.
    skipped: u64,
    /// Lines since the last checkpoint, and when the first of them was written.
    unsigned: u64,
    unsigned_since: Instant,
    retry_at: Option<Instant>,
    backoff: Backoff,
    /// The last failure to replace the head file.
    head_error: Option<FileError>,
}

impl Drop for Writer {
    fn drop(&mut self) {
        let panicked = thread::panicking()
            .then(|| AuditError::Failing("the writer thread panicked".to_owned()));
        self.queue.abandon(&panicked.unwrap_or(AuditError::Closed));
    }
}

impl Writer {
    /// Creates the writer and writes the first lines after opening the log: one record for each
    /// torn tail that recovery cut off, then a checkpoint.
    pub(super) fn start(
        disk: Arc<dyn Disk>,
        options: AuditOptions,
        queue: Arc<Queue>,
        Recovered {
            key,
            numbers,
            start,
        }: Recovered,
    ) -> Result<Self, AuditError> {
        let mut writer = Self {
            disk,
            queue,
            signer: RecordSigner {
                key,
                node: options.node_id,
                cluster: options.cluster_id,
            },
            numbers,
            file: None,
            head: ChainHead::default(),
            skipped: 0,
            unsigned: 0,
            unsigned_since: Instant::now(),
            retry_at: None,
            backoff: Backoff::new(options.retry_pause, RETRY_PAUSE_MAX),
            head_error: None,
            options,
        };

        match start {
            Start::First => {
                writer.start_file(writer.head, writer.checkpoint(CheckpointCause::First))?
            }
            Start::Segment { after, reason } => writer.start_segment(after, reason)?,
            Start::Continue {
                file,
                head,
                unsigned,
                torn: mut lines,
            } => {
                writer.file = Some(file);
                writer.head = head;
                // So far `lines` holds one record per torn tail; the checkpoint goes after them.
                writer.queue.lock().stats.torn = lines.len() as u64;
                lines.push(writer.signer.checkpoint(
                    CheckpointCause::Start,
                    adoption_note(head.seq, unsigned),
                    None,
                ));
                writer.append(&lines)?;
            }
        }

        // A running writer tolerates a failure to replace the head file, but opening the log does
        // not.
        match writer.head_error.take() {
            Some(error) => Err(error.into()),
            None => Ok(writer),
        }
    }

    /// Works until the log is closed and its queue is empty.
    pub(super) fn run(mut self) {
        loop {
            let wake_at = self.retry_at.or(self.checkpoint_due());
            match self.queue.next(wake_at) {
                Work::Lines(entries, waiters) => self.write_batch(entries, waiters),
                Work::Segment {
                    after,
                    reason,
                    done,
                } => {
                    let result = self
                        .start_segment(after, reason)
                        .inspect_err(|error| self.abandon_file(error, 1, 0));
                    done(result.map(|()| self.head.seq));
                }
                Work::Due if self.retry_at.is_some() => self.retry_in_new_file(),
                Work::Due => self.write_checkpoint(CheckpointCause::Periodic),
                Work::Close if self.retry_at.is_some() => {
                    self.retry_in_new_file();
                    if self.retry_at.is_some() {
                        return;
                    }
                }
                Work::Close => return self.write_checkpoint(CheckpointCause::Stop),
            }
        }
    }

    fn dir(&self) -> Directory<'_> {
        Directory::new(&*self.disk, &self.options.dir)
    }

    fn checkpoint_due(&self) -> Option<Instant> {
        (self.unsigned > 0).then(|| self.unsigned_since + self.options.checkpoint_every)
    }

    fn checkpoint(&self, cause: CheckpointCause) -> Body {
        self.signer.checkpoint(cause, String::new(), None)
    }

    /// The number of the newest file; 0 if there is none.
    fn newest_file_number(&self) -> u64 {
        self.numbers.last().copied().unwrap_or_default()
    }

    fn write_batch(&mut self, entries: Vec<AuditEntry>, waiters: Vec<Option<Written>>) {
        let state = self.queue.lock();
        let dropped = state.dropped;
        let lost = state.lost;
        drop(state);

        let mut lines: Vec<Body> = entries.into_iter().map(Body::Event).collect();
        for (count, reason) in [(dropped, "the queue was full"), (lost, "the disk failed")] {
            if count > 0 {
                lines.push(Body::LeftOut {
                    count,
                    reason: reason.to_owned(),
                });
            }
        }
        if self.unsigned + lines.len() as u64 >= self.options.checkpoint_lines {
            lines.push(self.checkpoint(CheckpointCause::Periodic));
        }

        let first_seq = self.head.seq + 1;
        if let Err(error) = self.append(&lines) {
            self.abandon_file(&error, lines.len() as u64, waiters.len() as u64);
            for done in waiters.into_iter().flatten() {
                done(Err(error.clone()));
            }
            return;
        }

        let mut state = self.queue.lock();
        state.dropped -= dropped;
        state.lost -= lost;
        drop(state);

        for (seq, done) in (first_seq..).zip(waiters) {
            if let Some(done) = done {
                done(Ok(seq));
            }
        }

        let is_file_full = self
            .file
            .as_ref()
            .is_some_and(|file| file.len >= self.options.rotate_bytes);
        if is_file_full && let Err(error) = self.rotate() {
            self.abandon_file(&error, ROTATION_WRITE_LINES, 0);
        }

        if self
            .checkpoint_due()
            .is_some_and(|due| due <= Instant::now())
        {
            self.write_checkpoint(CheckpointCause::Periodic);
        }
    }

    fn write_checkpoint(&mut self, cause: CheckpointCause) {
        if let Err(error) = self.append(&[self.checkpoint(cause)]) {
            self.abandon_file(&error, 1, 0);
        }
    }

    fn rotate(&mut self) -> Result<(), AuditError> {
        self.append(&[self.checkpoint(CheckpointCause::Full)])?;
        self.start_file(self.head, self.checkpoint(CheckpointCause::File))?;

        // A `files_max` of 0 keeps all files.
        while self.options.files_max > 0 && self.numbers.len() > self.options.files_max {
            self.delete_oldest()?;
        }
        Ok(())
    }

    /// Deletes the oldest file. A signed deletion record is made durable first, so a file that is
    /// missing without such a record indicates tampering.
    fn delete_oldest(&mut self) -> Result<(), AuditError> {
        let [oldest, second, ..] = *self.numbers.as_slice() else {
            return Ok(());
        };

        let next_file_first_seq = first_line(self.dir(), second)?.and_then(|raw| raw.claimed_seq());
        let deletion = Body::Deleted {
            file: name(oldest),
            upto: next_file_first_seq.unwrap_or_default().saturating_sub(1),
        };
        self.append(&[deletion, self.checkpoint(CheckpointCause::Deleted)])?;

        self.dir().remove(&name(oldest))?;
        self.dir().sync()?;
        self.numbers.remove(0);
        Ok(())
    }

    fn start_segment(&mut self, after: u64, reason: String) -> Result<(), AuditError> {
        tracing::error!(
            after,
            reason,
            "the chain of the audit log is broken; starting a new segment"
        );
        self.queue.lock().stats.breaks += 1;

        let predecessor = ChainHead {
            seq: after.max(self.head.seq + self.skipped),
            ..ChainHead::default()
        };
        self.start_file(
            predecessor,
            self.signer.checkpoint(CheckpointCause::Break, reason, None),
        )
    }

    /// Tries to continue in a fresh file after a failed write.
    fn retry_in_new_file(&mut self) {
        let reason = self.queue.lock().failure.clone().unwrap_or_default();
        let after = self.head.seq;
        let predecessor = ChainHead {
            seq: after + self.skipped,
            ..self.head
        };

        let checkpoint = self
            .signer
            .checkpoint(CheckpointCause::Gap, reason, Some(after));
        if let Err(error) = self.start_file(predecessor, checkpoint) {
            return self.abandon_file(&error, 0, 0);
        }

        tracing::warn!(
            file = name(self.newest_file_number()),
            after,
            "the audit log continues in a fresh file"
        );

        self.retry_at = None;
        self.backoff.reset();
        self.skipped = 0;
        self.queue.lock().failure = None;
    }

    /// Abandons the current file after a failed write of `lines` lines, some of which may have
    /// reached the disk. `lost_entries` of those lines were audit entries.
    fn abandon_file(&mut self, error: &AuditError, lines: u64, lost_entries: u64) {
        tracing::error!(%error, lost = lost_entries, "the audit log cannot be written; a fresh file will be tried");
        self.file = None;
        self.skipped += lines;
        self.retry_at = Some(Instant::now() + self.backoff.next_pause());
        self.queue.record_disk_failure(error, lost_entries);
    }

    /// Starts the next file with a checkpoint that follows `before`.
    fn start_file(&mut self, before: ChainHead, checkpoint: Body) -> Result<(), AuditError> {
        let lines = [checkpoint];
        let (text, head) = self.compose(before, &lines)?;

        let number = self.newest_file_number().saturating_add(1);
        let mut file = FileWriter::create(self.dir(), &name(number), GROUP_READABLE)?;
        file.append_durably(text.as_bytes())?;
        self.dir().sync()?;

        self.file = Some(file);
        self.numbers.push(number);
        self.record_durable_write(&lines, head);
        Ok(())
    }

    fn append(&mut self, lines: &[Body]) -> Result<(), AuditError> {
        let (text, head) = self.compose(self.head, lines)?;
        let file = self
            .file
            .as_mut()
            .ok_or_else(|| AuditError::Failing("no file is open".to_owned()))?;
        file.append_durably(text.as_bytes())?;
        self.record_durable_write(lines, head);
        Ok(())
    }

    fn compose(&self, before: ChainHead, lines: &[Body]) -> Result<(String, ChainHead), FileError> {
        self.signer
            .compose(before, lines)
            .map_err(failed("composing a line for", &self.options.dir))
    }

    /// Updates the chain head, the counters and the head file after `lines` have become durable.
    fn record_durable_write(&mut self, lines: &[Body], head: ChainHead) {
        // If a write contains a checkpoint, the checkpoint is its last line.
        let is_signed = matches!(lines.last(), Some(Body::Checkpoint { .. }));

        self.head = head;
        if self.unsigned == 0 {
            self.unsigned_since = Instant::now();
        }
        self.unsigned = if is_signed {
            0
        } else {
            self.unsigned + lines.len() as u64
        };

        let mut state = self.queue.lock();
        state.stats.lines += lines.len() as u64;
        state.stats.batches += 1;
        state.head = self.head;
        drop(state);

        if is_signed && let Err(error) = head::write(self.dir(), &self.signer, self.head) {
            // The lines are durable; only the proof that none was cut from the end is out of date.
            self.queue.lock().stats.write_errors += 1;
            tracing::error!(%error, "the head file of the audit log cannot be replaced");
            self.head_error = Some(error);
        }
    }
}

/// The first checkpoint after opening the log also signs any unsigned lines before it, whose origin
/// cannot be verified. Returns the text that records this in the checkpoint.
fn adoption_note(last: u64, unsigned: u64) -> String {
    if unsigned == 0 {
        return String::new();
    }

    let first = last.saturating_sub(unsigned - 1);
    format!(
        "{unsigned} lines that no checkpoint had signed were adopted, from line {first} to line {last}"
    )
}
