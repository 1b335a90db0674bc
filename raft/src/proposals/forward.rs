//! Sends a follower's intents to the leader, in batches.
//!
//! The leader only orders them: this node computed the signing root, and this node signs. A call
//! never holds more than fits one entry, and intents that are submitted together share a call, so
//! the leader need not split them.

use crate::peer::latency::{Work, batch_hold_time};
use crate::peer::link::Links;
use crate::peer::wire::{self, Failure};
use crate::proposals::batcher::Size;
use crate::proposals::trace::{self, TRACED_MAX};
use crate::tasks::supervise;
use crate::types::OnFatal;
use consigner_base::error::one_line;
use consigner_base::trace::{Context, Kind, Span};
use consigner_rules::SignIntent;
use consigner_status::Member;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

/// How many recent calls may be unanswered before the next one is held back: one that awaits a
/// commit, one that is being filled, and two for a leader that just changed. A call stops counting
/// when it is answered, or after [`batch_hold_time`], since any further wait is network latency.
const RECENT_CALLS_MAX: usize = 4;

/// Calls in flight at once: as many as can begin during a commit on slow disks, so that a block does
/// not wait here for earlier votes.
const CALLS_IN_FLIGHT_MAX: usize = 256;

/// Limit on queued intents, above which requests are shed.
const WAITING_MAX: usize = 16_384;

struct Job {
    leader: u64,
    member: Member,
    intents: Vec<SignIntent>,
    size: Size,
    context: Option<Context>,
    timeout: Duration,
    reply: oneshot::Sender<Result<wire::Authorized, Failure>>,
    _waiting: OwnedSemaphorePermit,
}

/// Queues intents for the leader.
pub struct Forwarder {
    jobs: mpsc::UnboundedSender<Job>,
    waiting: Arc<Semaphore>,
}

impl Forwarder {
    pub fn start(links: Arc<Links>, on_fatal: &OnFatal) -> Self {
        // The channel is bounded in effect: every queued intent holds a permit of `waiting`.
        let (jobs, queue) = mpsc::unbounded_channel();
        supervise("forwarder", on_fatal, run(links, queue));
        Self {
            jobs,
            waiting: Arc::new(Semaphore::new(WAITING_MAX)),
        }
    }

    /// Asks the leader for a verdict on each intent. Gives up on this attempt after `timeout`.
    ///
    /// # Errors
    /// [`Failure`]; the outcome is unknown, the same intents may be sent again.
    pub async fn forward(
        &self,
        (leader, member): (u64, Member),
        intents: Vec<SignIntent>,
        timeout: Duration,
    ) -> Result<wire::Authorized, Failure> {
        let size = intents
            .iter()
            .map(Size::of_intent)
            .fold(Size::default(), Size::plus);
        if !size.fits() {
            return Err(Failure::TooLarge);
        }
        let count = u32::try_from(intents.len()).map_err(|_| Failure::TooLarge)?;

        let queue_permit = Arc::clone(&self.waiting)
            .try_acquire_many_owned(count)
            .map_err(|_| Failure::Overloaded)?;

        let (reply, receiver) = oneshot::channel();
        let mut span = Span::child("forward", Kind::Client);
        span.annotate(|record| record.text("consigner.leader", member.name.clone()));
        let job = Job {
            leader,
            member,
            intents,
            size,
            context: span.context(),
            timeout,
            reply,
            _waiting: queue_permit,
        };

        self.jobs.send(job).map_err(|_| Failure::Stopping)?;
        let answer = receiver.await.unwrap_or(Err(Failure::Stopping));
        span.end(|record| trace::record_attempt(record, &answer));

        answer
    }
}

async fn run(links: Arc<Links>, mut queue: mpsc::UnboundedReceiver<Job>) {
    let recent_calls = Arc::new(Semaphore::new(RECENT_CALLS_MAX));
    let calls_in_flight = Arc::new(Semaphore::new(CALLS_IN_FLIGHT_MAX));
    let mut deferred_job = None;

    loop {
        if deferred_job.is_none() {
            deferred_job = queue.recv().await;
        }
        let Some(first) = deferred_job.take() else {
            return;
        };

        let Ok(call_permit) = Arc::clone(&calls_in_flight).acquire_owned().await else {
            return;
        };
        let Ok(recent_call_permit) = Arc::clone(&recent_calls).acquire_owned().await else {
            return;
        };

        // Yield so that requests which have already arrived join this call.
        tokio::task::yield_now().await;

        let mut traced_count = usize::from(first.context.is_some());
        let mut size = first.size;
        let mut jobs = vec![first];
        while traced_count < TRACED_MAX {
            let Ok(job) = queue.try_recv() else { break };
            let is_same_leader = jobs
                .first()
                .is_some_and(|first| first.leader == job.leader && first.member == job.member);
            size = size.plus(job.size);
            if is_same_leader && size.fits() {
                traced_count += usize::from(job.context.is_some());
                jobs.push(job);
            } else {
                deferred_job = Some(job);
                break;
            }
        }

        jobs.retain(|job| !job.reply.is_closed());
        if !jobs.is_empty() {
            let links = Arc::clone(&links);
            tokio::spawn(async move {
                let leader = jobs.first().map_or(0, |job| job.leader);
                let round_trip = links
                    .latencies
                    .mean_latency(leader, Work::None)
                    .unwrap_or_default();
                let hold_time = batch_hold_time(round_trip);

                let mut sending = pin!(send(&links, jobs));
                let early_result = tokio::time::timeout(hold_time, &mut sending).await;
                drop(recent_call_permit);
                if early_result.is_err() {
                    sending.await;
                }

                drop(call_permit);
            });
        }
    }
}

async fn send(links: &Arc<Links>, mut jobs: Vec<Job>) {
    let Some(first) = jobs.first() else { return };
    let leader = first.leader;
    let member = first.member.clone();

    let timeout = jobs.iter().map(|job| job.timeout).max().unwrap_or_default();
    let intents: wire::Authorize = jobs
        .iter()
        .flat_map(|job| job.intents.iter().cloned())
        .collect();
    metrics::histogram!("consigner_forward_intents")
        .record(f64::from(u32::try_from(intents.len()).unwrap_or(0)));

    // Only the first intent of a job is traced.
    let contexts = jobs.iter().flat_map(|job| {
        (0..job.intents.len()).map(|position| job.context.filter(|_| position == 0))
    });
    let traces = trace::header(contexts);

    let response: Result<(wire::Authorized, _), _> = {
        let call = links.call_with(
            traces,
            links.next_number(),
            (leader, &member),
            wire::AUTHORIZE,
            &intents,
            timeout,
        );
        let abandoned = futures::future::join_all(jobs.iter_mut().map(|job| job.reply.closed()));
        tokio::select! {
            response = call => response,
            // If every caller has stopped waiting, drop the call to free its slot.
            _ = abandoned => return,
        }
    };

    let mut answers = response
        .map(|(answers, _server)| answers.into_iter())
        .map_err(|error| Failure::Unreachable(one_line(&error)));
    for job in jobs {
        let answer = match &mut answers {
            Ok(answers) => Ok(job
                .intents
                .iter()
                .map(|_| answers.next().unwrap_or(Err(Failure::Unknown)))
                .collect()),
            Err(failure) => Err(failure.clone()),
        };
        // A send fails only when nobody waits any more.
        drop(job.reply.send(answer));
    }
}
