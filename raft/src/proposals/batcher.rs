//! Batches commands into log entries: whatever is queued when a slot frees up goes into one entry.
//!
//! openraft 0.9 neither groups writes nor limits them, and livelocks when they arrive faster than
//! the disk can store them. So all commands pass through here, and only one entry at a time waits
//! for the disks. Callers retry; the batcher does not. Commands that are submitted together share
//! an entry.

use crate::consensus::Consensus;
use crate::consensus::log_store::Flushed;
use crate::consensus::raft_types::{Proposal, Raft, TypeConfig};
use crate::consensus::state_machine::SharedState;
use crate::liveness::Liveness;
use crate::peer::latency::batch_hold_time;
use crate::peer::link::Links;
use crate::peer::wire::Failure;
use crate::proposals::entry_time::EntryClock;
use crate::tasks::supervise;
use crate::types::{Logged, OnFatal};
use consigner_base::time::now_ms;
use consigner_rules::command::COMMAND_BYTES_MAX;
use consigner_rules::slashing::AgreedDuty;
use consigner_rules::{Command, CommandBatch, Outcome, SignBatch, SignIntent, codec};
use consigner_safety::clock::clocks_agree;
use openraft::raft::ClientWriteResult;
use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, TryAcquireError, mpsc, oneshot};
use tokio::time::Instant;

/// Entries in flight at once.
const SLOTS: u32 = 8;

/// Limit on queued intents, above which requests are shed. It is half a minute of a large
/// operator's attestations.
const WAITING_MAX: usize = 16_384;

/// A separate limit for commands other than intents, so that an import cannot crowd out a block.
const OTHERS_WAITING_MAX: usize = 8_192;

/// Most commands in one entry, so that one slow `apply` never blocks heartbeats.
const BATCH_COMMANDS_MAX: usize = 1_024;
const _: () = assert!(SignBatch::KEYS_MAX <= BATCH_COMMANDS_MAX);

/// Bytes that an encoded batch needs besides its commands, including an optional
/// [`Command::NoteTime`] and [`Command::RaiseFloor`].
const BATCH_OVERHEAD: usize = 256;

/// Upper bound on the encoded size of an intent, excluding the client's name.
const INTENT_BYTES: usize = 176;

/// How long an entry may take to commit before its outcome is reported as unknown.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// From this round trip to the quorum on, an entry may be proposed before the last is committed.
const DISTANT_FROM: Duration = Duration::from_millis(20);

/// The outcomes of commands that were submitted together, in order.
pub type Agreed = Result<Logged<Vec<Outcome>>, Failure>;

/// Commands that must go into the same entry.
struct Job {
    commands: Vec<Command>,
    size: Size,
    reply: oneshot::Sender<Agreed>,
    _waiting: OwnedSemaphorePermit,
}

/// The room that commands take in an entry.
#[derive(Debug, Clone, Copy, Default)]
pub struct Size {
    commands: usize,
    bytes: usize,
}

impl Size {
    /// An upper bound. All fields of an intent have a fixed size, except the client's name.
    pub const fn of_intent(intent: &SignIntent) -> Self {
        Self {
            commands: 1,
            bytes: INTENT_BYTES + intent.peer.len(),
        }
    }

    fn of(command: &Command) -> Self {
        if let Command::Sign(intent) = command {
            Self::of_intent(intent)
        } else {
            Self {
                commands: 1,
                bytes: codec::encode(command).len(),
            }
        }
    }

    pub const fn plus(self, other: Self) -> Self {
        Self {
            commands: self.commands + other.commands,
            bytes: self.bytes + other.bytes,
        }
    }

    /// Whether this much fits into one entry.
    pub const fn fits(self) -> bool {
        self.commands <= BATCH_COMMANDS_MAX && self.bytes <= COMMAND_BYTES_MAX - BATCH_OVERHEAD
    }
}

/// The longest client name, in bytes, that still lets this many intents fit into one entry.
pub fn name_bytes_max(intent_count: usize) -> usize {
    ((COMMAND_BYTES_MAX - BATCH_OVERHEAD) / intent_count.max(1)).saturating_sub(INTENT_BYTES)
}

/// Queues commands for the log.
pub struct Batcher {
    jobs: mpsc::UnboundedSender<Job>,
    intent_capacity: Arc<Semaphore>,
    other_capacity: Arc<Semaphore>,
    slots: Arc<Semaphore>,
}

impl Batcher {
    pub fn start(
        consensus: &Consensus,
        links: Arc<Links>,
        liveness: Arc<Liveness>,
        clock: EntryClock,
        on_fatal: &OnFatal,
    ) -> Self {
        let (batcher, queue) = Self::new();
        supervise(
            "batcher",
            on_fatal,
            Worker {
                raft: consensus.raft.clone(),
                shared: Arc::clone(&consensus.applied),
                flushed: consensus.flushed.clone(),
                links,
                liveness,
                clock,
            }
            .run(queue),
        );

        batcher
    }

    /// Creates a batcher, and the queue from which its batches are taken.
    pub fn new() -> (Self, Queue) {
        // The channel is bounded in effect: every queued command holds a semaphore permit.
        let (jobs, arrivals) = mpsc::unbounded_channel();
        let slots = Arc::new(Semaphore::new(SLOTS as usize));
        let next_entry_gate = Arc::new(Semaphore::new(1));
        let queue = Queue {
            next_entry_gate,
            slots: Arc::clone(&slots),
            arrivals,
            lanes: Lanes::default(),
        };

        let intent_capacity = Arc::new(Semaphore::new(WAITING_MAX));
        (
            Self {
                jobs,
                intent_capacity,
                other_capacity: Arc::new(Semaphore::new(OTHERS_WAITING_MAX)),
                slots,
            },
            queue,
        )
    }

    /// Proposes commands in one entry and waits for their outcomes. The first command determines
    /// the priority of all of them.
    ///
    /// # Errors
    /// After a [`Failure`] the outcome is unknown, except for `TooLarge`, `Overloaded` and
    /// `Stopping`: those commands never reached the log.
    pub async fn submit(&self, commands: Vec<Command>) -> Agreed {
        let reply = self.enqueue(commands)?;
        reply.await.unwrap_or(Err(Failure::Stopping))
    }

    /// Like [`Batcher::submit`], but returns once the commands are queued, so that several calls
    /// keep their order.
    ///
    /// # Errors
    /// `TooLarge`, `Overloaded` or `Stopping`.
    pub fn enqueue(&self, commands: Vec<Command>) -> Result<oneshot::Receiver<Agreed>, Failure> {
        let size = commands
            .iter()
            .map(Size::of)
            .fold(Size::default(), Size::plus);
        if !size.fits() {
            return Err(Failure::TooLarge);
        }
        let count = u32::try_from(commands.len()).map_err(|_| Failure::TooLarge)?;

        let queue_limit = if matches!(commands.first(), Some(Command::Sign(_))) {
            &self.intent_capacity
        } else {
            &self.other_capacity
        };
        let queue_permit = Arc::clone(queue_limit)
            .try_acquire_many_owned(count)
            .map_err(|error| match error {
                TryAcquireError::NoPermits => Failure::Overloaded,
                TryAcquireError::Closed => Failure::Stopping,
            })?;

        let (reply, receiver) = oneshot::channel();
        self.jobs
            .send(Job {
                commands,
                size,
                reply,
                _waiting: queue_permit,
            })
            .map_err(|_| Failure::Stopping)?;
        Ok(receiver)
    }

    /// Waits until no entry is in flight, and proposes none until the permit is dropped. `None`
    /// after a stop.
    pub async fn pause(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.slots).acquire_many_owned(SLOTS).await.ok()
    }

    /// Stops accepting commands and waits until no entry is in flight.
    pub async fn drain(&self) {
        self.intent_capacity.close();
        self.other_capacity.close();

        // All slots are free only when no entry is in flight; closing them stops the worker.
        if let Ok(slots) = self.slots.acquire_many(SLOTS).await {
            slots.forget();
        }
        self.slots.close();
    }
}

/// The commands of one entry.
pub struct Batch {
    pub commands: Vec<Command>,
    pub replies: Replies,
    /// The single permit that holds back the next entry. It is released when this entry is
    /// committed, or after [`until_only_distance_remains`]. With a second permit, entries would only
    /// be smaller: a burst would cost more, and finish no sooner.
    pub gate_permit: OwnedSemaphorePermit,
    /// One of [`SLOTS`].
    pub slot: OwnedSemaphorePermit,
}

/// The commands that wait for an entry.
pub struct Queue {
    next_entry_gate: Arc<Semaphore>,
    slots: Arc<Semaphore>,
    arrivals: mpsc::UnboundedReceiver<Job>,
    lanes: Lanes,
}

impl Queue {
    /// Waits until there are commands and another entry may be proposed. Returns `None` once the
    /// batcher has stopped. Cancel safe.
    pub async fn next(&mut self) -> Option<Batch> {
        loop {
            if self.lanes.is_empty() {
                self.lanes.push(self.arrivals.recv().await?);
            }

            let slot = Arc::clone(&self.slots).acquire_owned().await.ok()?;
            let gate_permit = Arc::clone(&self.next_entry_gate)
                .acquire_owned()
                .await
                .ok()?;

            // Yield so that requests which have already arrived join this entry: an entry costs far
            // more than a request.
            tokio::task::yield_now().await;
            while let Ok(job) = self.arrivals.try_recv() {
                self.lanes.push(job);
            }

            let jobs = self.lanes.take();
            if !jobs.is_empty() {
                let mut commands =
                    Vec::with_capacity(jobs.iter().map(|job| job.size.commands).sum());
                let mut replies = Vec::with_capacity(jobs.len());
                for job in jobs {
                    commands.extend(job.commands);
                    replies.push((job.size.commands, job.reply));
                }

                return Some(Batch {
                    commands,
                    replies,
                    gate_permit,
                    slot,
                });
            }
        }
    }
}

struct Worker {
    raft: Raft,
    shared: Arc<SharedState>,
    flushed: Flushed,
    links: Arc<Links>,
    liveness: Arc<Liveness>,
    clock: EntryClock,
}

impl Worker {
    async fn run(mut self, mut queue: Queue) {
        while let Some(batch) = queue.next().await {
            self.propose(batch).await;
        }
    }

    fn lacks_quorum(&self) -> bool {
        let metrics = self.raft.metrics();
        let since_replication = metrics
            .borrow()
            .millis_since_quorum_ack
            .map(Duration::from_millis);

        // openraft's metric ignores lease renewals, and an idle, stable leader sends nothing else.
        // So use whichever acknowledgement is more recent.
        let silence =
            since_replication.map(|since| since.min(self.liveness.elections.quorum_silence()));
        let commit_time = self.links.latencies.quorum_latency(&metrics.borrow());
        silence.is_some_and(|silence| silence > self.links.me().lease + commit_time)
    }

    /// Hands one entry to openraft and spawns a task to await the result. The hand-over itself
    /// stays in this task, so that entries are proposed in order.
    async fn propose(
        &mut self,
        Batch {
            mut commands,
            mut replies,
            gate_permit,
            slot,
        }: Batch,
    ) {
        if self.lacks_quorum() {
            // A partitioned leader's log must not fill with intents that nobody awaits by the time
            // it reconnects.
            return answer_all(replies, &Failure::Unknown);
        }
        metrics::histogram!("consigner_batch_commands")
            .record(f64::from(u32::try_from(commands.len()).unwrap_or(0)));

        let (proposed_at_ms, preamble) = match self.clock.next().await {
            Ok(time) => time,
            Err(failure) => return answer_all(replies, &failure),
        };
        if !preamble.is_empty() {
            // Nobody waits for these outcomes.
            replies.insert(0, (preamble.len(), oneshot::channel().0));
            commands.splice(..0, preamble);
        }

        let checkpoint = self.shared.checkpoint();
        let batch = CommandBatch {
            proposed_at_ms,
            checkpoint,
            commands,
        };

        let mut flushed = self.flushed.clone();
        flushed.mark_unchanged();

        let started = Instant::now();
        match self.raft.client_write_ff(Proposal(Arc::new(batch))).await {
            Err(_) => answer_all(replies, &Failure::Stopping),
            Ok(written) => {
                let raft = self.raft.clone();
                let round_trip = self
                    .links
                    .latencies
                    .round_trip_to_quorum(&raft.metrics().borrow());
                tokio::spawn(async move {
                    let mut agreed = pin!(await_commit(&raft, written));
                    let early_result = tokio::select! {
                        agreed = &mut agreed => Some(agreed),
                        () = until_only_distance_remains(flushed, round_trip) => None,
                    };
                    drop(gate_permit);
                    let agreed = match early_result {
                        Some(agreed) => agreed,
                        None => agreed.await,
                    };

                    drop(slot);
                    metrics::histogram!("consigner_agreement_duration_seconds")
                        .record(started.elapsed().as_secs_f64());

                    match agreed {
                        // A machine that was restored from a memory snapshot may complete an entry
                        // that it proposed long ago, before the snapshot. Do not report that as a
                        // success.
                        Ok(_) if !clocks_agree(proposed_at_ms, now_ms()) => {
                            answer_all(replies, &Failure::Unknown)
                        }
                        Ok(outcomes) => answer_each(replies, outcomes),
                        Err(failure) => answer_all(replies, &failure),
                    }
                });
            }
        }
    }
}

/// Returns when an entry that has just been proposed waits for a long link rather than for disks.
/// Between nearby nodes, that is never.
///
/// openraft does nothing else during a write. Entries that queue at a slow disk would each take a
/// write of their own, and keep the leader from committing and from renewing its lease.
async fn until_only_distance_remains(mut flushed: Flushed, round_trip: Duration) {
    let proposed_at = Instant::now();
    if round_trip < DISTANT_FROM || flushed.changed().await.is_err() {
        return std::future::pending().await;
    }

    // The followers write next, perhaps to the same storage.
    let write_time = proposed_at.elapsed();
    tokio::time::sleep_until(proposed_at + batch_hold_time(round_trip).max(write_time * 2)).await;
}

/// Waits for openraft's answer, but not forever. openraft 0.9 never answers a write whose leader
/// was deposed and then caught up by snapshot, so a change of term or leader frees the slot with an
/// unknown outcome.
async fn await_commit(
    raft: &Raft,
    written: oneshot::Receiver<ClientWriteResult<TypeConfig>>,
) -> Agreed {
    let mut server_metrics = raft.server_metrics();
    let (leader_id, own_id) = {
        let metrics = server_metrics.borrow_and_update();
        (*metrics.vote.leader_id(), metrics.id)
    };
    let deposed = server_metrics.wait_for(|metrics| *metrics.vote.leader_id() != leader_id);

    tokio::select! {
        biased;
        result = written => match result {
            // Accept the response only if this node wrote the entry in this term. Another leader
            // may have written a different entry at the same index.
            Ok(Ok(response)) if response.log_id.leader_id == leader_id && leader_id.node_id == own_id => {
                Ok(Logged { index: response.log_id.index, answer: response.data.0 })
            }
            Ok(Ok(_)) => Err(Failure::Unknown),
            Ok(Err(_)) => Err(Failure::NotLeader { node: own_id }),
            Err(_) => Err(Failure::Stopping),
        },
        _ = deposed => Err(Failure::Unknown),
        () = tokio::time::sleep(COMMIT_TIMEOUT) => Err(Failure::Unknown),
    }
}

/// The reply channels of an entry, in order, each with the number of its commands.
pub type Replies = Vec<(usize, oneshot::Sender<Agreed>)>;

/// Sends each caller its share of the outcomes of a committed entry.
pub fn answer_each(replies: Replies, outcomes: Logged<Vec<Outcome>>) {
    let Logged {
        index,
        answer: outcomes,
    } = outcomes;
    let mut outcomes = outcomes.into_iter();

    for (count, reply) in replies {
        let answer: Vec<Outcome> = outcomes.by_ref().take(count).collect();
        let agreed = if answer.len() == count {
            Ok(Logged { index, answer })
        } else {
            Err(Failure::Unknown)
        };
        // A send fails only if the caller has stopped waiting. The entry stays committed, and a
        // retry will find its result.
        drop(reply.send(agreed));
    }
}

fn answer_all(replies: Replies, failure: &Failure) {
    for (_, reply) in replies {
        drop(reply.send(Err(failure.clone())));
    }
}

/// Queued commands by priority: blocks first, then attestations, then the rest.
#[derive(Default)]
struct Lanes {
    blocks: VecDeque<Job>,
    attestations: VecDeque<Job>,
    others: VecDeque<Job>,
}

impl Lanes {
    fn push(&mut self, job: Job) {
        let duty = if let Some(Command::Sign(intent)) = job.commands.first() {
            Some(intent.duty)
        } else {
            None
        };

        let lane = match duty {
            Some(AgreedDuty::Block { .. }) => &mut self.blocks,
            Some(AgreedDuty::Attestation { .. }) => &mut self.attestations,
            Some(AgreedDuty::VoluntaryExit { .. }) | None => &mut self.others,
        };
        lane.push_back(job);
    }

    fn is_empty(&self) -> bool {
        self.blocks.is_empty() && self.attestations.is_empty() && self.others.is_empty()
    }

    /// Takes one batch, within its limits, leaving out jobs that nobody waits for any more.
    fn take(&mut self) -> Vec<Job> {
        let mut taken = Vec::new();
        let mut size = Size::default();
        for lane in [&mut self.blocks, &mut self.attestations, &mut self.others] {
            while let Some(job) = lane.front() {
                if job.reply.is_closed() {
                    lane.pop_front();
                    continue;
                }

                size = size.plus(job.size);
                if !size.fits() {
                    return taken;
                }
                taken.extend(lane.pop_front());
            }
        }

        taken
    }
}

#[cfg(test)]
mod tests;
