//! The public interface of the log. Callbacks run in the order of the calls.
//!
//! The writer thread does all I/O, except reading entries that have left the cache.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Bound, RangeBounds, RangeInclusive};
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use bytes::Bytes;

use super::index::Location;
use super::options::{
    Done, IndexRule, MAX_CALL_BYTES, MAX_PAYLOAD_BYTES, MIN_SEGMENT_BYTES, WalOptions,
};
use super::queue::{Shared, State};
use super::record::{LogPosition, RECORD_HEADER, RECORD_TRAILER, Record};
use super::stats::WalStats;
use super::writer::Writer;
use super::{WalError, recover, repair};
use crate::disk::{Disk, DiskFile};

/// An open log. Dropping it writes what is queued and stops the writer.
pub struct Wal {
    shared: Arc<Shared>,
    writer: Option<JoinHandle<()>>,
}

impl fmt::Debug for Wal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wal")
            .field("dir", &self.shared.dir)
            .finish_non_exhaustive()
    }
}

impl Wal {
    /// Opens the log in the existing `dir`: checks every byte, cuts a torn tail, and makes the rest
    /// durable. After an error the node must not start.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path, mut options: WalOptions) -> Result<Wal, WalError> {
        options.segment_bytes = options
            .segment_bytes
            .max(MIN_SEGMENT_BYTES)
            .next_multiple_of(MIN_SEGMENT_BYTES);

        let recovered = recover::recover(&*disk, dir, &options)?;
        // After a crash, recovery may have read data that is only in the page cache. It must be on
        // the disk before it is served, or the next power cut would undo what this process has
        // acknowledged.
        repair::make_durable(&*disk, dir, &recovered)?;

        let files: BTreeMap<u64, Arc<dyn DiskFile>> = recovered
            .segments
            .iter()
            .map(|segment| (segment.number, Arc::clone(&segment.file)))
            .collect();
        let recover::Recovered {
            index,
            checkpoint,
            segments,
            valid_end,
            next,
            ..
        } = recovered;
        let state = State::new(index, checkpoint.vote.clone(), checkpoint.committed, files);
        let shared = Arc::new(Shared::new(disk, dir.to_path_buf(), options, state));

        let writer = Writer::new(Arc::clone(&shared), segments, valid_end, next, checkpoint);
        let thread = thread::Builder::new()
            .name("log-writer".into())
            .spawn(move || writer.run())
            .map_err(WalError::io("starting the writer thread"))?;

        Ok(Wal {
            shared,
            writer: Some(thread),
        })
    }

    /// Appends entries; they can be read as soon as this returns and are durable once `done` is
    /// called with `Ok`. Entries at or below the purged position are skipped. Waits while the queue
    /// is full.
    pub fn append(&self, entries: Vec<(LogPosition, Bytes)>, done: Done) {
        let rule = self.shared.options.indexes;
        self.shared.submit(done, |state| {
            let purged = state.index.purged().map(|position| position.index);
            let entries: Vec<_> = entries
                .into_iter()
                .filter(|(position, _)| purged.is_none_or(|purged| position.index > purged))
                .collect();
            check_append(&entries, state.index.last(), rule)?;

            let push = |(position, payload): (LogPosition, Bytes)| {
                let ticket = state.index.push(position, payload.clone(), None);
                (Record::Entry(position, payload), ticket)
            };
            Ok(entries.into_iter().map(push).collect())
        });
    }

    /// Replaces the vote; durable once `done` is called with `Ok`. An unchanged vote is written
    /// again, because only that proves that it is on the disk.
    pub fn save_vote(&self, vote: Bytes, done: Done) {
        self.shared.submit(done, |state| {
            check_payload(&vote)?;
            state.vote = Some(vote.clone());
            Ok(vec![(Record::Vote(vote), 0)])
        });
    }

    /// Writes the present vote again, which changes nothing but shows how quick the disk is.
    pub fn rewrite_vote(&self, done: Done) {
        self.shared.submit(done, |state| {
            let records = state
                .vote
                .iter()
                .map(|vote| (Record::Vote(vote.clone()), 0));
            Ok(records.collect())
        });
    }

    /// Drops entries from `index` on; durable once `done` is called with `Ok`. Succeeds if there is
    /// nothing to drop.
    pub fn truncate_from(&self, index: u64, done: Done) {
        self.shared.submit(done, |state| {
            if let Some(purged) = state.index.purged()
                && index <= purged.index
            {
                return Err(WalError::Misuse(format!(
                    "cannot truncate from index {index}, which is already purged"
                )));
            }
            if state.index.last().is_none_or(|last| last.index < index) {
                return Ok(Vec::new());
            }

            state.index.truncate(index);
            Ok(vec![(Record::Truncate(index), 0)])
        });
    }

    /// Drops entries up to and including `upto`; durable once `done` is called with `Ok`, and only
    /// then are segment files unlinked. The caller must first make a state or snapshot that covers
    /// `upto` durable.
    pub fn purge(&self, upto: LogPosition, done: Done) {
        self.shared.submit(done, |state| {
            if let Some(purged) = state.index.purged()
                && upto.index <= purged.index
            {
                return Ok(Vec::new());
            }

            state.index.purge(upto);
            Ok(vec![(Record::Purge(upto), 0)])
        });
    }

    /// Continues in a new segment and removes the copies of torn tails. A purge only unlinks whole
    /// segments, so it can remove every earlier entry from the disk only after this call.
    pub fn end_segment(&self, done: Done) {
        self.shared.submit_segment_end(done);
    }

    /// Saves the committed position with the next frame, without an fsync of its own. A crash may
    /// leave an older value, which only means that more entries are applied again.
    pub fn save_committed(&self, position: Option<LogPosition>) {
        let mut state = self.shared.lock();
        if state.committed != position {
            state.committed = position;
            state.committed_unwritten = true;
        }
    }

    /// The newest vote saved or recovered.
    pub fn vote(&self) -> Option<Bytes> {
        self.shared.lock().vote.clone()
    }

    /// The newest committed position saved or recovered.
    pub fn committed(&self) -> Option<LogPosition> {
        self.shared.lock().committed
    }

    /// The last purged position.
    pub fn purged(&self) -> Option<LogPosition> {
        self.shared.lock().index.purged()
    }

    /// The newest entry, or the purged position when there is none.
    pub fn last(&self) -> Option<LogPosition> {
        self.shared.lock().index.last()
    }

    /// The oldest entry still here.
    pub fn first(&self) -> Option<LogPosition> {
        self.shared.lock().index.first()
    }

    /// Number of entries still here.
    pub fn entries(&self) -> usize {
        self.shared.lock().index.len()
    }

    /// Upper bound on the disk bytes of the entries after `index` (all for `None`), assuming one
    /// frame each.
    pub fn bytes_after(&self, index: Option<u64>) -> u64 {
        self.shared.lock().index.bytes_after(index)
    }

    /// The newest entry that is followed by at least `bytes` bytes, counted as in
    /// [`Wal::bytes_after`]. Purging up to this entry retains that many bytes. Scans the retained
    /// entries, so do not call it per request.
    pub fn purge_limit_keeping(&self, bytes: u64) -> Option<LogPosition> {
        self.shared.lock().index.purge_limit_keeping(bytes)
    }

    /// The number of open segment files. Each is [`WalOptions::segment_bytes`] long, or longer if
    /// it holds an oversized frame.
    pub fn segments(&self) -> usize {
        self.shared.lock().files.len()
    }

    /// The numbers of the oldest and the newest segment file.
    pub fn segment_numbers(&self) -> RangeInclusive<u64> {
        let state = self.shared.lock();
        let oldest = state.files.keys().next().copied().unwrap_or_default();
        let newest = state.files.keys().next_back().copied().unwrap_or_default();
        oldest..=newest
    }

    /// Why the log stopped, once it has.
    pub fn poisoned(&self) -> Option<String> {
        self.shared.lock().poisoned.clone()
    }

    /// Counters since open.
    pub fn stats(&self) -> WalStats {
        self.shared.lock().stats
    }

    /// The existing entries of `range`, oldest first: as many as fit `max_bytes` of payload, but at
    /// least one. A failed read poisons the log.
    pub fn read(
        &self,
        range: impl RangeBounds<u64>,
        max_bytes: usize,
    ) -> Result<Vec<(LogPosition, Bytes)>, WalError> {
        let bounds = (range.start_bound().cloned(), range.end_bound().cloned());
        let found = self.locate_payloads(bounds, max_bytes)?;

        let load = |(position, payload): (LogPosition, Payload)| match payload {
            Payload::Cached(bytes) => Ok((position, bytes)),
            Payload::Stored {
                file,
                location,
                len,
            } => Ok((position, read_entry(&*file, location, len, position)?)),
        };
        let entries: Result<Vec<_>, WalError> = found.into_iter().map(load).collect();
        entries.inspect_err(|error| self.shared.poison(error))
    }

    fn locate_payloads(
        &self,
        range: (Bound<u64>, Bound<u64>),
        max_bytes: usize,
    ) -> Result<Vec<(LogPosition, Payload)>, WalError> {
        let state = self.shared.lock();
        if let Some(error) = state.refusal() {
            return Err(error);
        }

        let mut found = Vec::new();
        let mut bytes = 0_usize;
        for slot in state.index.range(range) {
            bytes = bytes.saturating_add(slot.len);
            if bytes > max_bytes && !found.is_empty() {
                break;
            }

            let file = slot
                .location
                .and_then(|location| state.files.get(&location.segment).cloned());
            let payload = match (&slot.payload, slot.location, file) {
                (Some(payload), _, _) => Payload::Cached(payload.clone()),
                (None, Some(location), Some(file)) => Payload::Stored {
                    file,
                    location,
                    len: slot.len,
                },
                (None, _, _) => {
                    return Err(WalError::Corrupt(format!(
                        "entry {} is neither cached nor in a segment",
                        slot.position.index
                    )));
                }
            };
            found.push((slot.position, payload));
        }

        Ok(found)
    }
}

impl Drop for Wal {
    fn drop(&mut self) {
        self.shared.close();
        // A callback on the writer thread may drop the last reference, and a thread cannot join
        // itself.
        if let Some(writer) = self.writer.take()
            && writer.thread().id() != thread::current().id()
            && writer.join().is_err()
        {
            tracing::error!("the log's writer thread panicked");
        }
    }
}

/// Where the index says a payload is. A stored one is read after the lock is released.
enum Payload {
    Cached(Bytes),
    Stored {
        file: Arc<dyn DiskFile>,
        location: Location,
        len: usize,
    },
}

fn read_entry(
    file: &dyn DiskFile,
    location: Location,
    len: usize,
    expected: LogPosition,
) -> Result<Bytes, WalError> {
    let mut bytes = vec![0; RECORD_HEADER + len + RECORD_TRAILER];
    let action = || {
        format!(
            "reading entry {} from segment {}",
            expected.index, location.segment
        )
    };
    file.read_exact_at(&mut bytes, location.offset)
        .map_err(|error| WalError::io(action())(error))?;

    match Record::decode(&Bytes::from(bytes)) {
        Ok((Record::Entry(position, payload), _)) if position == expected => Ok(payload),
        Ok(_) => Err(WalError::Corrupt(format!(
            "{}: found a different record",
            action()
        ))),
        Err(bad_record) => Err(WalError::Corrupt(format!("{}: {}", action(), bad_record.0))),
    }
}

fn check_append(
    entries: &[(LogPosition, Bytes)],
    mut last: Option<LogPosition>,
    rule: IndexRule,
) -> Result<(), WalError> {
    let mut bytes = 0_usize;
    for (position, payload) in entries {
        check_payload(payload)?;
        bytes = bytes.saturating_add(payload.len());
        if !rule.allows(last, *position) {
            return Err(WalError::Misuse(format!(
                "entry {} cannot follow {last:?}",
                position.index
            )));
        }
        last = Some(*position);
    }

    if bytes > MAX_CALL_BYTES {
        return Err(WalError::Misuse(format!(
            "an append of {bytes} bytes exceeds the limit of {MAX_CALL_BYTES}"
        )));
    }

    Ok(())
}

fn check_payload(payload: &Bytes) -> Result<(), WalError> {
    if payload.len() > MAX_PAYLOAD_BYTES {
        return Err(WalError::Misuse(format!(
            "a record of {} bytes exceeds the limit of {MAX_PAYLOAD_BYTES}",
            payload.len()
        )));
    }
    Ok(())
}

impl IndexRule {
    /// Whether `next` may follow `last`, which is the purged position in an empty log.
    pub(crate) fn allows(self, last: Option<LogPosition>, next: LogPosition) -> bool {
        match (self, last) {
            (IndexRule::Consecutive, None) => next.index == 0,
            (IndexRule::Consecutive, Some(last)) => last.index.checked_add(1) == Some(next.index),
            (IndexRule::Rising, None) => true,
            (IndexRule::Rising, Some(last)) => next.index > last.index,
        }
    }
}
