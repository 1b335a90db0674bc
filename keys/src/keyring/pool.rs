//! The signing threads and their bounded priority queue.
//!
//! A signature is up to half a millisecond of computation, too long for the threads that serve the
//! network. Neighbours in the queue that have the same root are signed together, which is cheaper.

use super::SignError;
use super::store::KeyGuard;
use crate::memory::erase_stack;
use crate::root_cache::RootCache;
use crate::sign_queue::SignPriority;
use consigner_base::trace::{Record, Span};
use consigner_rules::{PublicKey, Root, Signature};
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use tokio::sync::oneshot;

/// The most requests that a thread signs in one batch. Larger batches save almost nothing, and
/// could delay a block proposal.
const BATCH_MAX: usize = 16;

/// An upper bound on the stack that signing uses: blst's own table takes 18 KiB.
const SIGNING_STACK_BYTES: usize = 32 << 10;

/// One signature to make.
pub(super) struct SignJob {
    pub(super) public_key: PublicKey,
    pub(super) signing_root: Root,
    pub(super) key_guard: KeyGuard,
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
    job_available: Condvar,
    limit: usize,
}

struct QueueState {
    waiting: PriorityQueue<SignJob>,
    is_open: bool,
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

    /// Queues the item and returns whether a thread must be woken for it. No wake-up is needed if
    /// the item joins the batch of the item before it.
    fn push(
        &mut self,
        item: T,
        priority: SignPriority,
        same_batch: impl Fn(&T, &T) -> bool,
    ) -> bool {
        let queue = &mut self.0[priority as usize];
        let joins_batch =
            queue.len() < BATCH_MAX && queue.back().is_some_and(|last| same_batch(last, &item));
        queue.push_back(item);
        !joins_batch
    }

    /// Pops the most urgent item, and those directly behind it that belong to the same batch.
    fn pop_batch(&mut self, same_batch: impl Fn(&T, &T) -> bool) -> Option<Vec<T>> {
        let queue = self.0.iter_mut().find(|queue| !queue.is_empty())?;
        let length = queue
            .iter()
            .take(BATCH_MAX)
            .take_while(|item| same_batch(&queue[0], item))
            .count();
        Some(queue.drain(..length).collect())
    }
}

impl Pool {
    pub(super) fn start(threads: usize, limit: usize, roots: RootCache) -> io::Result<Self> {
        let state = Mutex::new(QueueState {
            waiting: PriorityQueue::default(),
            is_open: true,
        });
        let queue = Arc::new(Queue {
            state,
            job_available: Condvar::new(),
            limit: limit.max(1),
        });

        // Build the pool before spawning, so that if a spawn fails, dropping the pool stops the
        // threads already running.
        let mut pool = Self {
            queue,
            roots: Arc::new(roots),
            threads: Vec::new(),
        };

        for number in 0..threads.max(1) {
            let queue = Arc::clone(&pool.queue);
            let roots = Arc::clone(&pool.roots);
            let thread = thread::Builder::new().name(format!("consigner-sign-{number}"));
            pool.threads
                .push(thread.spawn(move || queue.serve(&roots))?);
        }

        Ok(pool)
    }

    pub(super) fn submit(&self, job: SignJob, priority: SignPriority) -> Result<(), SignError> {
        let mut state = self.queue.lock();
        if !state.is_open {
            return Err(SignError::Stopped);
        }
        if state.waiting.len() >= self.queue.limit {
            return Err(SignError::Overloaded);
        }

        let needs_thread = state.waiting.push(job, priority, SignJob::has_same_root);
        drop(state);

        if needs_thread {
            self.queue.job_available.notify_one();
        }
        Ok(())
    }

    pub(super) fn queued(&self) -> usize {
        self.queue.lock().waiting.len()
    }

    /// Refuses new jobs; queued ones still run.
    pub(super) fn close(&self) {
        self.queue.lock().is_open = false;
        self.queue.job_available.notify_all();
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.close();

        // No caller can still be waiting for the queued jobs, because `sign` borrows the keyring
        // that owns this pool.
        let abandoned = std::mem::take(&mut self.queue.lock().waiting);
        drop(abandoned);

        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a signing thread panicked");
            }
        }
    }
}

impl Queue {
    fn serve(&self, roots: &RootCache) {
        while let Some(batch) = self.next_batch() {
            sign_and_reply(batch, roots);
        }
    }

    fn next_batch(&self) -> Option<Vec<SignJob>> {
        let mut state = self.lock();
        loop {
            if let Some(batch) = state.waiting.pop_batch(SignJob::has_same_root) {
                return Some(batch);
            }
            if !state.is_open {
                return None;
            }

            self.job_available.wait(&mut state);
        }
    }

    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock()
    }
}

fn record_queue_time(record: &mut Record) {
    let queued = record.start.elapsed().unwrap_or_default();
    record.number(
        "consigner.queued_microseconds",
        u64::try_from(queued.as_micros()).unwrap_or(u64::MAX),
    );
    record.text(
        "thread.name",
        thread::current().name().unwrap_or_default().to_owned(),
    );
}

/// Signs a batch of jobs with the same signing root and sends the replies.
fn sign_and_reply(batch: Vec<SignJob>, roots: &RootCache) {
    let (jobs, signatures) = sign_batch(batch, roots);

    // Erase before replying: a removal waits for the jobs and expects its secret to be gone.
    erase_stack::<SIGNING_STACK_BYTES>();

    for (job, signature) in jobs.into_iter().zip(signatures) {
        job.send_reply(Ok(signature));
    }
}

/// Returns the jobs that get a signature, and their signatures. Not inlined, so that
/// [`erase_stack`] covers its frame.
#[inline(never)]
fn sign_batch(batch: Vec<SignJob>, roots: &RootCache) -> (Vec<SignJob>, Vec<Signature>) {
    let mut jobs = Vec::with_capacity(batch.len());
    // Allocated at full size: growing would leave copies of secrets in freed memory.
    let mut secrets = Vec::with_capacity(batch.len());

    for mut job in batch {
        // Skip the job if the caller cancelled it or the key was removed. Dropping the job closes
        // its reply channel, which wakes a caller that still waits.
        if job.reply.is_closed() || job.key_guard.is_removed() {
            continue;
        }

        job.span.annotate(record_queue_time);
        if let Some(secret) = job.key_guard.verified_secret(&job.public_key) {
            secrets.push(secret);
            jobs.push(job);
        } else {
            job.send_reply(Err(SignError::Mismatch));
        }
    }

    let signatures = jobs
        .first()
        .map(|first| roots.sign(&first.signing_root, &secrets));
    (jobs, signatures.unwrap_or_default())
}

impl SignJob {
    fn has_same_root(&self, other: &Self) -> bool {
        self.signing_root == other.signing_root
    }

    fn send_reply(self, result: Result<Signature, SignError>) {
        self.span.end(|record| {
            if let Err(error) = &result {
                record.fail(error);
            }
        });
        // Release the key before replying; the caller has its own guard.
        drop(self.key_guard);
        // If the caller has cancelled in the meantime, the signature is dropped.
        let _ = self.reply.send(result);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_urgent_comes_first_and_the_rest_in_its_order() {
        let mut waiting = PriorityQueue::default();
        for (priority, name) in [
            (SignPriority::Low, "first low"),
            (SignPriority::Middle, "first middle"),
            (SignPriority::High, "first high"),
            (SignPriority::Low, "second low"),
            (SignPriority::High, "second high"),
            (SignPriority::Middle, "second middle"),
        ] {
            waiting.push(name, priority, PartialEq::eq);
        }
        assert_eq!(waiting.len(), 6);

        let order: Vec<&str> = std::iter::from_fn(|| waiting.pop_batch(|one, other| one == other))
            .flatten()
            .collect();

        let expected = [
            "first high",
            "second high",
            "first middle",
            "second middle",
            "first low",
            "second low",
        ];
        assert_eq!(order, expected);
        assert_eq!(waiting.len(), 0);
    }

    #[test]
    fn only_what_joins_a_waiting_group_needs_no_thread() {
        let mut waiting = PriorityQueue::default();
        let mut push = |root, priority| waiting.push(root, priority, PartialEq::eq);
        assert_eq!(
            ['a', 'a', 'b', 'a'].map(|root| push(root, SignPriority::Low)),
            [true, false, true, true]
        );

        let needing: Vec<usize> = (0..=BATCH_MAX)
            .filter(|_| push('a', SignPriority::Middle))
            .collect();
        assert_eq!(needing, [0, BATCH_MAX]);
    }

    #[test]
    fn a_group_is_bounded_and_overtakes_nothing() {
        let mut waiting = PriorityQueue::default();
        for root in [vec!['a'; BATCH_MAX + 1], vec!['b', 'a']].concat() {
            waiting.push(root, SignPriority::Middle, PartialEq::eq);
        }
        waiting.push('a', SignPriority::Low, PartialEq::eq);

        let groups: Vec<Vec<char>> =
            std::iter::from_fn(|| waiting.pop_batch(|one, other| one == other)).collect();
        assert_eq!(
            groups,
            [
                vec!['a'; BATCH_MAX],
                vec!['a'],
                vec!['b'],
                vec!['a'],
                vec!['a']
            ]
        );
    }
}
