//! openraft's log storage on top of the write-ahead log. Acknowledged writes are durable.
//!
//! A purge waits until a durable snapshot covers it, because openraft 0.9 may ask before an
//! installed snapshot is durable. Nothing is retried: the first error of the log stops the node.

use crate::consensus::raft_types::{self, Entry, LogId, StorageError, TypeConfig, Vote};
use crate::peer::clocks::Clocks;
use consigner_rules::codec;
use consigner_storage::log::{Wal, WalError};
use consigner_storage::{LogPosition, PastMarker};
use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{EntryPayload, LogState, OptionalSend, RaftLogReader, StorageIOError};
use parking_lot::Mutex;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::Arc;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

/// Size limit of one append: it must cross a slow link before the leader times out and resends it.
pub const APPEND_BYTES_MAX: usize = consigner_rules::command::COMMAND_BYTES_MAX;

/// Size limit of one log read for `apply` or for recovery.
const READ_BYTES_MAX: usize = usize::MAX;

/// The position that durable snapshots cover. A purge waits for it.
pub type DurableSnapshot = watch::Receiver<Option<LogPosition>>;

/// The end of this node's log on its disk.
pub type Flushed = watch::Receiver<Option<LogPosition>>;

/// The append that is being written. openraft waits for each before it begins the next.
#[derive(Clone, Default)]
pub struct Writing(Arc<Mutex<Option<Instant>>>);

impl Writing {
    /// When it began, if there is one.
    pub fn since(&self) -> Option<Instant> {
        *self.0.lock()
    }
}

/// The log as openraft sees it.
#[derive(Clone)]
pub struct LogStore {
    wal: Arc<Wal>,
    durable: Option<DurableSnapshot>,
    past: Option<Arc<PastMarker>>,
    clocks: Option<Arc<Clocks>>,
    flushed: watch::Sender<Option<LogPosition>>,
    writing: Writing,
}

impl LogStore {
    /// A log whose purges wait for `durable`; `None` (the conformance suite) purges at once.
    pub fn new(wal: Arc<Wal>, durable: Option<DurableSnapshot>) -> Self {
        let (flushed, _) = watch::channel(wal.last());
        Self {
            wal,
            durable,
            past: None,
            clocks: None,
            flushed,
            writing: Writing::default(),
        }
    }

    pub fn writing(&self) -> Writing {
        self.writing.clone()
    }

    /// The last entry known to be on disk, set from the next write on. The log may hold newer ones.
    pub fn flushed(&self) -> Flushed {
        self.flushed.subscribe()
    }

    /// Writes the `past` marker file once the first record is durable, and before that record is
    /// acknowledged. A crash in between is harmless: the non-empty log also proves that this data
    /// directory has been used.
    #[must_use]
    pub fn with_past(self, past: Arc<PastMarker>) -> Self {
        Self {
            past: Some(past),
            ..self
        }
    }

    /// Reports the timestamp of each entry to `clocks` before the entry is written.
    #[must_use]
    pub fn with_clocks(self, clocks: Arc<Clocks>) -> Self {
        Self {
            clocks: Some(clocks),
            ..self
        }
    }

    fn report_entry_time(&self, entry: &Entry) {
        if let (Some(clocks), EntryPayload::Normal(proposal)) = (&self.clocks, &entry.payload) {
            clocks.record_stored_entry(proposal.0.proposed_at_ms);
        }
    }

    /// Writes the marker file if it does not exist yet. This blocks on the disk, but only once in
    /// the life of a data directory.
    fn write_past_marker(&self) -> io::Result<()> {
        self.past.as_ref().map_or(Ok(()), |past| past.write())
    }

    fn entries(
        &self,
        range: impl RangeBounds<u64>,
        max_bytes: usize,
    ) -> Result<Vec<Entry>, StorageError> {
        let records = self
            .wal
            .read(range, max_bytes)
            .map_err(|error| StorageIOError::read_logs(&error))?;

        records
            .iter()
            .map(|(position, bytes)| {
                raft_types::decode_entry(position, bytes).map_err(|error| {
                    StorageIOError::read_log_entry(raft_types::log_id(position), &error).into()
                })
            })
            .collect()
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, StorageError> {
        self.entries(
            (range.start_bound().cloned(), range.end_bound().cloned()),
            READ_BYTES_MAX,
        )
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, StorageError> {
        let entries = self.entries(start..end, APPEND_BYTES_MAX)?;

        // If `start` was purged meanwhile, return nothing: a follower must get either every entry
        // after its last one, or a snapshot.
        let is_contiguous = entries
            .first()
            .is_none_or(|first| first.log_id.index == start);
        Ok(if is_contiguous { entries } else { Vec::new() })
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError> {
        Ok(LogState {
            last_purged_log_id: self.wal.purged().as_ref().map(raft_types::log_id),
            last_log_id: self.wal.last().as_ref().map(raft_types::log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        // The vote itself is already on disk. Its committed flag need not be: after a restart the
        // next append restores it. This saves two writes per election on slow disks.
        let saved = read_vote(&self.wal).map_err(|error| StorageIOError::read_vote(&error))?;
        if vote.is_committed() && saved.is_some_and(|saved| saved.leader_id() == vote.leader_id()) {
            return Ok(());
        }

        save_vote(&self.wal, vote)
            .await
            .map_err(|error| StorageIOError::write_vote(&error))?;
        self.write_past_marker()
            .map_err(|error| StorageIOError::write_vote(&error).into())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        read_vote(&self.wal).map_err(|error| StorageIOError::read_vote(&error).into())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        self.wal
            .save_committed(committed.as_ref().map(raft_types::position));
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        Ok(self.wal.committed().as_ref().map(raft_types::log_id))
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: LogFlushed<TypeConfig>,
    ) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries
            .into_iter()
            .inspect(|entry| self.report_entry_time(entry))
            .map(|entry| {
                (
                    raft_types::position(&entry.log_id),
                    raft_types::encode_entry(&entry),
                )
            })
            .collect();
        let last = entries.last().map(|(position, _)| *position);

        let store = self.clone();
        let on_flushed = move |result: Result<(), WalError>| {
            let result = result
                .map_err(io::Error::other)
                .and_then(|()| store.write_past_marker());
            if result.is_ok() {
                store.flushed.send_replace(last);
            }
            *store.writing.0.lock() = None;
            callback.log_io_completed(result);
        };

        *self.writing.0.lock() = Some(Instant::now());
        self.wal.append(entries, Box::new(on_flushed));
        Ok(())
    }

    async fn truncate(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let result = await_write(|done| self.wal.truncate_from(log_id.index, done)).await;
        result.map_err(|error| StorageIOError::write_logs(&error).into())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let upto = raft_types::position(&log_id);
        if let Some(durable) = &mut self.durable {
            let wait_for_snapshot = durable
                .wait_for(|snapshot| snapshot.is_some_and(|snapshot| snapshot.index >= upto.index));
            // The state machine owns the sender. Once it is gone, no snapshot will ever cover the
            // purge.
            wait_for_snapshot
                .await
                .map_err(|error| StorageIOError::write_logs(&error))?;
        }

        await_write(|done| self.wal.purge(upto, done))
            .await
            .map_err(|error| StorageIOError::write_logs(&error).into())
    }
}

/// Saves a vote; durable on return.
pub async fn save_vote(wal: &Wal, vote: &Vote) -> Result<(), WalError> {
    let bytes = codec::encode(vote).into();
    await_write(|done| wal.save_vote(bytes, done)).await
}

/// The vote last saved.
pub fn read_vote(wal: &Wal) -> Result<Option<Vote>, codec::DecodeError> {
    wal.vote().map(|bytes| codec::decode(&bytes)).transpose()
}

/// Ends the log's current segment, and returns the number of a later one.
pub async fn end_segment(wal: &Wal) -> Result<u64, WalError> {
    await_write(|done| wal.end_segment(done)).await?;
    Ok(*wal.segment_numbers().end())
}

/// Waits until the writer thread has completed one request.
pub async fn await_write(
    request: impl FnOnce(consigner_storage::log::Done),
) -> Result<(), WalError> {
    let (sender, receiver) = oneshot::channel();
    request(Box::new(move |result| {
        // The receiver is gone only when this node stops.
        drop(sender.send(result));
    }));

    receiver.await.unwrap_or(Err(WalError::Closed))
}

#[cfg(test)]
mod tests;
