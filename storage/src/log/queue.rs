//! The state shared by callers and the writer thread: the index, the bounded queue, and the poison
//! flag.
//!
//! One mutex guards all of it, so that queue order equals index order. Nobody does I/O under it.

use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use consigner_base::error::one_line;

use super::index::Index;
use super::options::{Done, FRAME_TARGET_BYTES, QUEUE_BYTES, QUEUE_CALLS, WalOptions};
use super::record::{LogPosition, Record};
use super::stats::WalStats;
use super::{WalError, recover};
use crate::disk::{Disk, DiskFile};

/// One queued call.
pub(crate) struct Call {
    /// Records with the ticket of their slot (0 for records without one).
    pub(crate) records: Vec<(Record, u64)>,
    /// Whether the current segment ends after this call, so that the next batch goes into a new
    /// one.
    pub(crate) ends_segment: bool,
    pub(crate) done: Done,
}

impl Call {
    fn bytes(&self) -> usize {
        self.records
            .iter()
            .map(|(record, _)| record.encoded_len())
            .sum()
    }
}

/// The calls that the writer takes at once.
pub(crate) struct Batch {
    pub(crate) calls: Vec<Call>,
    /// A committed position that has not been written yet.
    pub(crate) committed: Option<Option<LogPosition>>,
}

/// The state under the mutex.
#[derive(Default)]
pub(crate) struct State {
    pub(crate) index: Index,
    pub(crate) vote: Option<Bytes>,
    pub(crate) committed: Option<LogPosition>,
    pub(crate) committed_unwritten: bool,
    pub(crate) poisoned: Option<String>,
    /// Open segment files, for reads.
    pub(crate) files: BTreeMap<u64, Arc<dyn DiskFile>>,
    pub(crate) stats: WalStats,
    queue: VecDeque<Call>,
    queued_bytes: usize,
    closing: bool,
}

/// Shared by [`super::Wal`] and its writer.
pub(crate) struct Shared {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: PathBuf,
    pub(crate) options: WalOptions,
    state: Mutex<State>,
    not_empty: Condvar,
    not_full: Condvar,
}

impl State {
    pub(crate) fn new(
        index: Index,
        vote: Option<Bytes>,
        committed: Option<LogPosition>,
        files: BTreeMap<u64, Arc<dyn DiskFile>>,
    ) -> State {
        State {
            index,
            vote,
            committed,
            files,
            ..State::default()
        }
    }

    /// The error every call gets once the log is poisoned or closing.
    pub(crate) fn refusal(&self) -> Option<WalError> {
        match &self.poisoned {
            Some(reason) => Some(WalError::Poisoned(reason.clone())),
            None if self.closing => Some(WalError::Closed),
            None => None,
        }
    }

    fn is_queue_full(&self) -> bool {
        self.queue.len() >= QUEUE_CALLS || self.queued_bytes >= QUEUE_BYTES
    }
}

impl Shared {
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        options: WalOptions,
        state: State,
    ) -> Shared {
        Shared {
            disk,
            dir,
            options,
            state: Mutex::new(state),
            not_empty: Condvar::new(),
            not_full: Condvar::new(),
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Waits for room in the queue. Then, under one lock, runs `prepare` to update the index and
    /// queues the records that it returns. On failure, calls `done` with the error.
    pub(crate) fn submit(
        &self,
        done: Done,
        prepare: impl FnOnce(&mut State) -> Result<Vec<(Record, u64)>, WalError>,
    ) {
        self.enqueue(false, done, prepare);
    }

    /// Queues a call without records that ends the current segment.
    pub(crate) fn submit_segment_end(&self, done: Done) {
        self.enqueue(true, done, |_| Ok(Vec::new()));
    }

    fn enqueue(
        &self,
        ends_segment: bool,
        done: Done,
        prepare: impl FnOnce(&mut State) -> Result<Vec<(Record, u64)>, WalError>,
    ) {
        let mut state = self.lock();
        while state.is_queue_full() && state.refusal().is_none() {
            self.not_full.wait(&mut state);
        }

        let prepared = match state.refusal() {
            Some(refusal) => Err(refusal),
            None => prepare(&mut state),
        };

        match prepared {
            Ok(records) => {
                let call = Call {
                    records,
                    ends_segment,
                    done,
                };
                state.queued_bytes += call.bytes();
                state.queue.push_back(call);
                drop(state);
                self.not_empty.notify_one();
            }
            Err(error) => {
                drop(state);
                done(Err(error));
            }
        }
    }

    /// Waits for the writer's next batch; `None` if no more will come.
    pub(crate) fn next_batch(&self) -> Option<Batch> {
        let mut state = self.lock();
        while state.queue.is_empty() && state.refusal().is_none() {
            self.not_empty.wait(&mut state);
        }

        if state.poisoned.is_some() || state.queue.is_empty() {
            return None;
        }

        let mut calls = Vec::new();
        let mut bytes = 0;
        while let Some(call) = state.queue.pop_front() {
            bytes += call.bytes();
            calls.push(call);
            let next_would_overflow = state
                .queue
                .front()
                .is_some_and(|next| bytes + next.bytes() > FRAME_TARGET_BYTES);
            if bytes >= FRAME_TARGET_BYTES || next_would_overflow {
                break;
            }
        }

        state.queued_bytes = state.queued_bytes.saturating_sub(bytes);
        let committed = std::mem::take(&mut state.committed_unwritten).then_some(state.committed);
        drop(state);

        self.not_full.notify_all();
        Some(Batch { calls, committed })
    }

    /// Lets the writer finish what is queued and exit.
    pub(crate) fn close(&self) {
        self.lock().closing = true;
        self.not_empty.notify_all();
        self.not_full.notify_all();
    }

    /// Stops the log: nothing is acknowledged from here on. Only the first error is kept.
    pub(crate) fn poison(&self, error: &WalError) {
        let reason = one_line(error);
        let waiting = {
            let mut state = self.lock();
            if state.poisoned.is_some() {
                return;
            }
            state.poisoned = Some(reason.clone());
            state.queued_bytes = 0;
            std::mem::take(&mut state.queue)
        };

        self.not_empty.notify_all();
        self.not_full.notify_all();
        recover::mark_suspect(&*self.disk, &self.dir, &reason);

        for call in waiting {
            (call.done)(Err(WalError::Poisoned(reason.clone())));
        }
        (self.options.on_fatal)(&reason);
    }
}
