//! Gathers messages into rounds. A round has a fixed cost of several signatures, so messages that
//! arrive during one wait for the next. Each priority has its own queue, and blocks never wait.

use super::round::{Holders, HoldersError, Job};
use consigner_keys::SignPriority;
use consigner_keys::keyholder::SignRequest;
use consigner_keys::keyholder::shares::QUESTIONS_MAX;
use consigner_rules::Signature;
use consigner_rules::threshold::limits::Purpose;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot};

/// For each priority, how many messages may wait for a signature.
const WAITING_MAX: usize = 8192;

/// How long a round holds back the next, unless that is full. Any longer wait is for a distant or
/// silent holder.
const HOLD_TIME: Duration = Duration::from_millis(100);

/// A few messages at once are the beginning of a burst, so they wait this long for more.
const FEW: Range<usize> = 2..32;
const GATHER_TIME: Duration = Duration::from_millis(5);

/// Duties of low priority, such as selection proofs, must not wait for a backlog of registrations.
const LOW_DUTIES_LANE: usize = 3;

/// A registration has a root of its own, and costs five times as much as a vote. So it counts as this many
/// messages, unless its round mostly waits for a holder that is further than [`NEAR`].
const REGISTRATION_WEIGHT: u32 = 4;
const NEAR: Duration = Duration::from_millis(20);

pub(crate) struct Batcher {
    /// One for each priority, and [`LOW_DUTIES_LANE`].
    lanes: [Lane; 4],
    holders: Arc<Holders>,
}

struct Lane {
    /// Bounded by `asked`.
    jobs: mpsc::UnboundedSender<Job>,
    waiting: Semaphore,
    /// Limits the messages at the holders to what they answer well within a round's deadline.
    asked: Semaphore,
}

impl Batcher {
    pub(super) fn start(holders: &Arc<Holders>) -> Self {
        let lanes = [
            (SignPriority::High, QUESTIONS_MAX),
            (SignPriority::Middle, 4 * QUESTIONS_MAX),
            (SignPriority::Low, QUESTIONS_MAX),
            (SignPriority::Low, QUESTIONS_MAX),
        ];
        let lanes = lanes.map(|(priority, asked_max)| {
            let (jobs, queue) = mpsc::unbounded_channel();
            tokio::spawn(start_rounds(Arc::clone(holders), priority, queue));
            Lane {
                jobs,
                waiting: Semaphore::new(WAITING_MAX),
                asked: Semaphore::new(asked_max),
            }
        });
        Self {
            lanes,
            holders: Arc::clone(holders),
        }
    }

    /// Call this only for a permit. Otherwise rival messages would divide the holders, and neither
    /// would be signed.
    pub(crate) async fn sign(&self, request: SignRequest) -> Result<Signature, HoldersError> {
        let is_near = || self.holders.cluster.longest_round_trip() <= NEAR;
        let (lane, weight) = match (request.priority, request.signable.purpose()) {
            (SignPriority::Low, Purpose::Duty) => (LOW_DUTIES_LANE, 1),
            (SignPriority::Low, _) if is_near() => {
                (SignPriority::Low as usize, REGISTRATION_WEIGHT)
            }
            (priority, _) => (priority as usize, 1),
        };
        let lane = &self.lanes[lane];
        let unavailable = |reason: &str| HoldersError::Unavailable(reason.to_owned());

        let Ok(_waiting) = lane.waiting.try_acquire() else {
            return Err(unavailable("too many signatures are waiting on this node"));
        };
        let _asked = lane.asked.acquire_many(weight).await;

        let (reply, signature) = oneshot::channel();
        // A failure drops `reply`, which ends the wait below.
        drop(lane.jobs.send(Job { request, reply }));
        signature
            .await
            .unwrap_or_else(|_| Err(unavailable("this node is stopping")))
    }
}

async fn start_rounds(
    holders: Arc<Holders>,
    priority: SignPriority,
    mut queue: mpsc::UnboundedReceiver<Job>,
) {
    let may_wait = priority != SignPriority::High;
    let mut jobs = Vec::new();
    loop {
        if jobs.is_empty() {
            let Some(first) = queue.recv().await else {
                return;
            };
            jobs.push(first);
        }
        // Yield so that the other verdicts of the same log entry join this round.
        tokio::task::yield_now().await;
        if may_wait && FEW.contains(&(jobs.len() + queue.len())) {
            tokio::time::sleep(GATHER_TIME).await;
        }
        while jobs.len() < QUESTIONS_MAX
            && let Ok(job) = queue.try_recv()
        {
            jobs.push(job);
        }

        let round =
            tokio::spawn(Arc::clone(&holders).run_round(priority, std::mem::take(&mut jobs)));
        if !may_wait {
            continue;
        }

        let fill_next = async {
            while jobs.len() < QUESTIONS_MAX
                && let Some(job) = queue.recv().await
            {
                jobs.push(job);
            }
        };
        tokio::select! {
            _ = tokio::time::timeout(HOLD_TIME, round) => {}
            () = fill_next => {}
        }
    }
}
