//! The queue between callers and the writer thread. Callers never wait, and nobody does I/O under
//! the lock.

use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::time::Instant;

use consigner_rules::AuditEntry;

use super::error::AuditError;
use super::options::BATCH_BYTES;
use crate::records::ChainHead;

/// Beyond this many queued entries (about 10 MiB), those that nobody waits for are dropped and
/// counted.
const QUEUE_LINES: usize = 8192;

/// Extra room for entries whose caller waits for durability, so that a flood of fire-and-forget
/// entries cannot make an import fail.
const QUEUE_RESERVE: usize = 1024;

/// The estimated size of a line without its `identity` and `reason` fields.
const LINE_OVERHEAD_BYTES: usize = 640;

/// Called once with the number of the line when it is durable, or with the reason why it is not.
/// Must not block.
pub type Written = Box<dyn FnOnce(Result<u64, AuditError>) + Send>;

/// Counters since open.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AuditStats {
    /// Lines written to disk, including checkpoints and the log's records about itself.
    pub lines: u64,
    /// Writes with their fdatasync.
    pub batches: u64,
    /// Lines that were not written: the queue was full, or the disk failed.
    pub left_out: u64,
    /// Writes, fsyncs or other file operations that failed.
    pub write_errors: u64,
    /// Segments started because the chain was broken.
    pub breaks: u64,
    /// Torn tails that were cut at open.
    pub torn: u64,
    /// Entries that wait for the writer now.
    pub queued: u64,
    /// Whether the last write failed and the log waits to try a fresh file.
    pub failing: bool,
}

pub(super) enum Request {
    Line(Box<AuditEntry>, Option<Written>),
    Segment {
        after: u64,
        reason: String,
        done: Written,
    },
}

impl Request {
    fn refuse(self, error: &AuditError) {
        if let Self::Line(_, Some(done)) | Self::Segment { done, .. } = self {
            done(Err(error.clone()));
        }
    }
}

/// The writer's next task.
pub(super) enum Work {
    Lines(Vec<AuditEntry>, Vec<Option<Written>>),
    Segment {
        after: u64,
        reason: String,
        done: Written,
    },
    /// The deadline has passed.
    Due,
    Close,
}

#[derive(Default)]
pub(super) struct QueueState {
    requests: VecDeque<Request>,
    /// Lines dropped because the queue was full, and not yet reported in the log.
    pub(super) dropped: u64,
    /// Lines lost to a disk failure, and not yet reported in the log.
    pub(super) lost: u64,
    /// Why the last write failed, until a fresh file works.
    pub(super) failure: Option<String>,
    /// The newest durable line.
    pub(super) head: ChainHead,
    pub(super) stats: AuditStats,
    is_closed: bool,
}

#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<QueueState>,
    changed: Condvar,
}

impl Queue {
    pub(super) fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock()
    }

    /// Queues a line that nobody waits for, or counts it as dropped.
    pub(super) fn append(&self, entry: AuditEntry) {
        let mut state = self.lock();
        if state.is_closed || state.requests.len() >= QUEUE_LINES {
            state.dropped += 1;
            state.stats.left_out += 1;
        } else {
            state
                .requests
                .push_back(Request::Line(Box::new(entry), None));
        }
        drop(state);

        self.changed.notify_one();
    }

    /// Queues a request that somebody waits for, or refuses it at once.
    pub(super) fn submit(&self, request: Request) {
        let mut state = self.lock();
        let error = match &state.failure {
            _ if state.is_closed => AuditError::Closed,
            Some(reason) => AuditError::Failing(reason.clone()),
            None if state.requests.len() >= QUEUE_LINES + QUEUE_RESERVE => AuditError::Full,
            None => {
                state.requests.push_back(request);
                drop(state);
                self.changed.notify_one();
                return;
            }
        };

        drop(state);
        request.refuse(&error);
    }

    /// Waits for work, at most until `due`. Requests stay queued while the disk is failing.
    pub(super) fn next(&self, due: Option<Instant>) -> Work {
        let mut state = self.lock();
        loop {
            let has_unreported_losses = state.dropped + state.lost > 0;
            if state.failure.is_none() && (!state.requests.is_empty() || has_unreported_losses) {
                return take_batch(&mut state.requests);
            }
            if state.is_closed {
                return Work::Close;
            }

            match due.map(|due| due.saturating_duration_since(Instant::now())) {
                None => self.changed.wait(&mut state),
                Some(remaining) if remaining.is_zero() => return Work::Due,
                Some(remaining) => {
                    self.changed.wait_for(&mut state, remaining);
                }
            }
        }
    }

    /// Records a disk failure that lost `lost` entries. Fails requests with a waiting caller; other
    /// lines stay queued.
    pub(super) fn record_disk_failure(&self, error: &AuditError, lost: u64) {
        let mut state = self.lock();
        let (kept, refused) = state
            .requests
            .drain(..)
            .partition(|request| matches!(request, Request::Line(_, None)));
        state.requests = kept;

        let lost = lost + refused.len() as u64;
        state.lost += lost;
        state.stats.left_out += lost;
        state.stats.write_errors += 1;
        state.failure = Some(error.to_string());
        drop(state);

        refused
            .into_iter()
            .for_each(|request| request.refuse(&AuditError::Failing(error.to_string())));
    }

    /// Accepts nothing more; the writer finishes what is queued.
    pub(super) fn close(&self) {
        self.lock().is_closed = true;
        self.changed.notify_all();
    }

    /// Refuses everything that is queued, because the writer is gone.
    pub(super) fn abandon(&self, error: &AuditError) {
        self.close();
        let requests = std::mem::take(&mut self.lock().requests);
        requests
            .into_iter()
            .for_each(|request| request.refuse(error));
    }

    pub(super) fn stats(&self) -> AuditStats {
        let state = self.lock();
        AuditStats {
            queued: state.requests.len() as u64,
            failing: state.failure.is_some(),
            ..state.stats
        }
    }
}

/// Takes as many lines as one write should carry, or a single request to start a segment.
fn take_batch(requests: &mut VecDeque<Request>) -> Work {
    let mut entries = Vec::new();
    let mut waiters = Vec::new();
    let mut bytes = 0;

    while let Some(request) = requests.pop_front() {
        if let Request::Line(entry, _) = &request {
            bytes += LINE_OVERHEAD_BYTES + entry.identity.len() + entry.reason.len();
        }
        match request {
            Request::Segment {
                after,
                reason,
                done,
            } if entries.is_empty() => {
                return Work::Segment {
                    after,
                    reason,
                    done,
                };
            }
            Request::Line(entry, done) if entries.is_empty() || bytes <= BATCH_BYTES => {
                entries.push(*entry);
                waiters.push(done);
            }
            Request::Line(..) | Request::Segment { .. } => {
                requests.push_front(request);
                break;
            }
        }
    }

    Work::Lines(entries, waiters)
}
