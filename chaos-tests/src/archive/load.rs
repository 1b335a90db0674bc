//! Slot-shaped load: committees that vote at once, a proposer, and sometimes a rival (the same duty
//! with another root, through another node).
//!
//! Like a validator client, each client tries the next node until it learns the outcome. A few hang
//! up early and never do.

use crate::oracle::recorder::Agent;
use crate::oracle::{Content, Message, Phase, Reply, RequestRecorder};
use crate::rng::Rng;
use crate::storm::{Chain, vote_for};
use consigner_rules::{Epoch, PublicKey};
use futures::future::join_all;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Validators of a committee: they vote at the same moment.
pub const COMMITTEE: usize = 8;

/// One in this many duties has a rival with another root.
const RIVALS: u64 = 5;

/// One in this many duties is abandoned in flight: its reply is lost and it is not retried.
const LEFT: u64 = 40;

/// The longest wait before abandoning a duty: about the time of a decision, so that replies are
/// lost before and after it.
const LEFT_AFTER_MS_MAX: u64 = 60;

/// The pause between two attempts at a duty.
const AGAIN: Duration = Duration::from_millis(30);

/// After this a duty is given up with an unknown outcome.
const DUTY_MAX: Duration = Duration::from_secs(40);

/// Decisions that clients have received so far.
#[derive(Debug, Default)]
struct Counts {
    signed: AtomicU64,
    refused: AtomicU64,
}

/// Settings of the load.
#[derive(Debug, Clone)]
pub struct Pace {
    /// Chooses rivals and nodes.
    pub seed: u64,
    /// Between two slots of a committee.
    pub pause: Duration,
}

/// Running committees.
#[derive(Debug)]
pub struct Load {
    counts: Arc<Counts>,
    stop: watch::Sender<bool>,
    committees: JoinSet<()>,
}

impl Load {
    /// Starts the load.
    #[must_use]
    pub fn start(
        recorder: &Arc<RequestRecorder>,
        chain: &Chain,
        keys: &[PublicKey],
        pace: &Pace,
    ) -> Self {
        let (stop, _) = watch::channel(false);
        let mut committees = JoinSet::new();
        let counts = Arc::<Counts>::default();

        for (number, keys) in keys.chunks(COMMITTEE).enumerate() {
            let committee = Committee {
                recorder: recorder.clone(),
                chain: chain.clone(),
                keys: keys.to_vec(),
                nodes: recorder
                    .nodes()
                    .iter()
                    .map(|address| address.node)
                    .collect(),
                rng: Rng::new(pace.seed.wrapping_add(number as u64)),
                counts: counts.clone(),
                epoch: 0,
                head: 0,
            };
            committees.spawn(committee.run(pace.pause, stop.subscribe()));
        }

        Self {
            counts,
            stop,
            committees,
        }
    }

    /// Signatures so far.
    #[must_use]
    pub fn signed(&self) -> u64 {
        self.counts.signed.load(Ordering::Relaxed)
    }

    /// Refusals so far.
    #[must_use]
    pub fn refused(&self) -> u64 {
        self.counts.refused.load(Ordering::Relaxed)
    }

    /// Stops after the current slots.
    pub async fn stop(mut self) -> (u64, u64) {
        let _ended_already = self.stop.send(true);
        while self.committees.join_next().await.is_some() {}
        (self.signed(), self.refused())
    }
}

struct Duty {
    message: Arc<Message>,
    /// Index of the node that is asked first.
    first: usize,
    /// When its client hangs up, if it does.
    left_after: Option<Duration>,
}

struct Committee {
    recorder: Arc<RequestRecorder>,
    chain: Chain,
    keys: Vec<PublicKey>,
    nodes: Vec<u64>,
    rng: Rng,
    counts: Arc<Counts>,
    epoch: Epoch,
    head: u64,
}

impl Committee {
    async fn run(mut self, pause: Duration, mut stopped: watch::Receiver<bool>) {
        while !*stopped.borrow() {
            let slot = self.slot(false);
            if slot.is_empty() {
                return;
            }
            join_all(slot.into_iter().map(|duty| self.perform(duty))).await;
            let _elapsed = timeout(pause, stopped.changed()).await;
        }

        // Ordered after all abandoned requests, so nothing reaches the archive later.
        let last = self.slot(true);
        join_all(last.into_iter().map(|duty| self.perform(duty))).await;
    }

    /// The duties of the next slot. In the last one none is abandoned, and every key proposes, so
    /// that no floor of its import remains above its records.
    fn slot(&mut self, is_last: bool) -> Vec<Duty> {
        self.epoch = self.chain.epoch_after(self.epoch);
        let vote = vote_for(self.epoch);
        let block = self.chain.block_of(self.epoch);

        let proposer = self.rng.index(self.keys.len());
        let proposers = if is_last {
            &self.keys[..]
        } else {
            &self.keys[proposer..=proposer]
        };
        let mut wanted: Vec<(PublicKey, Content)> =
            self.keys.iter().map(|key| (*key, vote)).collect();
        wanted.extend(proposers.iter().map(|key| (*key, block)));

        let mut duties = Vec::new();
        for (key, content) in wanted {
            let rivals = if self.rng.below(RIVALS) == 0 { 2 } else { 1 };
            let first = self.rng.index(self.nodes.len());
            for rival in 0..rivals {
                self.head += 1;
                let message = self
                    .chain
                    .message(key, content, self.head)
                    .ok()
                    .map(Arc::new);
                let abandons = !is_last && self.rng.below(LEFT) == 0;
                let left_after =
                    abandons.then(|| Duration::from_millis(1 + self.rng.below(LEFT_AFTER_MS_MAX)));
                duties.extend(message.map(|message| Duty {
                    message,
                    first: first + rival,
                    left_after,
                }));
            }
        }

        duties
    }

    async fn perform(&self, duty: Duty) {
        let request = self.ask_until_decided(&duty);
        match duty.left_after {
            // The request is dropped with its connection; it may already be decided, or be decided
            // later.
            Some(after) => drop(timeout(after, request).await),
            None => request.await,
        }
    }

    async fn ask_until_decided(&self, duty: &Duty) {
        let Duty { message, first, .. } = duty;
        let clock = *self.recorder.history().clock();
        let deadline = clock.now() + DUTY_MAX;
        for number in *first.. {
            let Some(node) = number
                .checked_rem(self.nodes.len())
                .and_then(|index| self.nodes.get(index))
            else {
                return;
            };

            match self
                .recorder
                .ask(*node, message, Agent::Unknown, Phase::Storm)
                .await
            {
                Some(Reply::Answer { status: 200, .. }) => {
                    self.counts.signed.fetch_add(1, Ordering::Relaxed);
                    return;
                }
                Some(Reply::Answer { status: 412, .. }) => {
                    self.counts.refused.fetch_add(1, Ordering::Relaxed);
                    return;
                }
                // Retry, here or at another node. `None`: a redirect loop, or sending has stopped.
                Some(Reply::Answer { .. } | Reply::Lost(_)) | None => {}
            }

            if clock.now() > deadline {
                return;
            }
            tokio::time::sleep(AGAIN).await;
        }
    }
}
