//! The signing threads and their bounded priority queue.
//!
//! A signature is 200 to 400 us of computation, too long for the threads that serve the network.

use super::SignError;
use super::store::KeyGuard;
use crate::bls;
use crate::root_cache::RootCache;
use consigner_base::trace::{Record, Span};
use consigner_rules::{SignPermit, Signature};
use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use tokio::sync::oneshot;

/// The priority of a queued permit. The variants index the queues, so they must stay in this order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SignPriority {
    /// Before everything else. Use it sparingly: all others wait while there are any.
    High,
    /// The default.
    #[default]
    Middle,
    /// When nothing else waits.
    Low,
}

/// One signature to make.
pub(super) struct SignJob {
    pub(super) permit: SignPermit,
    pub(super) hold: KeyGuard,
    pub(super) reply: oneshot::Sender<Result<Signature, SignError>>,
    pub(super) span: Span,
}

pub(super) struct Pool {
    queue: Arc<Queue>,
    pub(super) roots: Arc<RootCache>,
    threads: Vec<JoinHandle<()>>,
}

struct Queue {
    state: Mutex<QueueState>,
    filled: Condvar,
    limit: usize,
}

struct QueueState {
    waiting: PriorityQueue<SignJob>,
    open: bool,
}

/// One FIFO queue for each [`SignPriority`], the most urgent first.
struct PriorityQueue<T>([VecDeque<T>; 3]);

impl<T> Default for PriorityQueue<T> {
    fn default() -> Self {
        Self(Default::default())
    }
}

impl<T> PriorityQueue<T> {
    fn len(&self) -> usize {
        self.0.iter().map(VecDeque::len).sum()
    }

    fn push(&mut self, work: T, urgency: SignPriority) {
        self.0[urgency as usize].push_back(work);
    }

    fn pop(&mut self) -> Option<T> {
        self.0.iter_mut().find_map(VecDeque::pop_front)
    }
}

impl Pool {
    pub(super) fn start(threads: usize, limit: usize, roots: RootCache) -> io::Result<Self> {
        let state = Mutex::new(QueueState { waiting: PriorityQueue::default(), open: true });
        let queue = Arc::new(Queue { state, filled: Condvar::new(), limit: limit.max(1) });
        // Built before the first thread starts, so that a failure half-way ends those already running.
        let mut pool = Self { queue, roots: Arc::new(roots), threads: Vec::new() };
        for number in 0..threads.max(1) {
            let queue = Arc::clone(&pool.queue);
            let roots = Arc::clone(&pool.roots);
            let thread = thread::Builder::new().name(format!("consigner-sign-{number}"));
            pool.threads.push(thread.spawn(move || queue.serve(&roots))?);
        }
        Ok(pool)
    }

    pub(super) fn submit(&self, work: SignJob, urgency: SignPriority) -> Result<(), SignError> {
        let mut state = self.queue.lock();
        if !state.open {
            return Err(SignError::Stopped);
        }
        if state.waiting.len() >= self.queue.limit {
            return Err(SignError::Overloaded);
        }
        state.waiting.push(work, urgency);
        drop(state);
        self.queue.filled.notify_one();
        Ok(())
    }

    pub(super) fn queued(&self) -> usize {
        self.queue.lock().waiting.len()
    }

    /// Refuses new jobs; queued ones still run.
    pub(super) fn close(&self) {
        self.queue.lock().open = false;
        self.queue.filled.notify_all();
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.close();
        // No caller can be waiting for these: `sign` borrows the keyring.
        let abandoned = std::mem::take(&mut self.queue.lock().waiting);
        drop(abandoned);
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a signing thread had panicked");
            }
        }
    }
}

impl Queue {
    fn serve(&self, roots: &RootCache) {
        while let Some(work) = self.next() {
            // The caller has left, or the key is gone; dropping the reply reports that.
            if work.reply.is_closed() || work.hold.is_removed() {
                continue;
            }
            let SignJob { permit, hold, reply, mut span } = work;
            span.annotate(note_dequeued);
            let answer = sign(&permit, &hold, roots);
            span.end(|record| {
                if let Err(error) = &answer {
                    record.fail(error);
                }
            });
            // Release the key before replying; the caller has its own guard.
            drop(hold);
            // The caller may have left meanwhile; its signature is dropped.
            let _ = reply.send(answer);
        }
    }

    fn next(&self) -> Option<SignJob> {
        let mut state = self.lock();
        loop {
            if let Some(work) = state.waiting.pop() {
                return Some(work);
            }
            if !state.open {
                return None;
            }
            state = self.filled.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn note_dequeued(record: &mut Record) {
    let queued = record.start.elapsed().unwrap_or_default();
    record.number("consigner.queued_microseconds", u64::try_from(queued.as_micros()).unwrap_or(u64::MAX));
    record.text("thread.name", thread::current().name().unwrap_or_default().to_owned());
}

fn sign(permit: &SignPermit, hold: &KeyGuard, roots: &RootCache) -> Result<Signature, SignError> {
    let secret = hold.secret_of(permit.public_key()).ok_or(SignError::Mismatch)?;
    Ok(bls::sign_hashed(&secret, &roots.hashed(permit.signing_root())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_urgent_comes_first_and_the_rest_in_its_order() {
        let mut waiting = PriorityQueue::default();
        for (urgency, name) in [
            (SignPriority::Low, "first low"),
            (SignPriority::Middle, "first middle"),
            (SignPriority::High, "first high"),
            (SignPriority::Low, "second low"),
            (SignPriority::High, "second high"),
            (SignPriority::Middle, "second middle"),
        ] {
            waiting.push(name, urgency);
        }
        assert_eq!(waiting.len(), 6);
        let order: Vec<&str> = std::iter::from_fn(|| waiting.pop()).collect();
        let expected = ["first high", "second high", "first middle", "second middle", "first low", "second low"];
        assert_eq!(order, expected);
        assert_eq!(waiting.len(), 0);
    }
}
