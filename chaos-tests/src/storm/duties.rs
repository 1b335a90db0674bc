//! Validator clients that know several nodes, and try each duty at one node after another until it
//! is signed.
//!
//! The list of nodes can change during a run. Each message of a key is above the previous one, so
//! no refusal is justified.

use super::body::{Chain, vote_for};
use crate::oracle::recorder::Agent;
use crate::oracle::{Content, Message, Phase, Reply, RequestRecorder};
use consigner_rules::{Epoch, PublicKey};
use parking_lot::{Mutex, RwLock};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The pause between two duties of a key; this is only background load.
const PAUSE: Duration = Duration::from_millis(60);

/// The pause between two attempts at a duty.
const AGAIN: Duration = Duration::from_millis(20);

/// The timeout before a client tries the next node; a late answer is still read.
const TRY_MAX: Duration = Duration::from_secs(2);

/// After this a duty is given up. Longer than any wait that is judged.
const DUTY_MAX: Duration = Duration::from_secs(150);

/// The current list of nodes that clients use.
#[derive(Debug, Clone, Default)]
pub struct Targets(Arc<RwLock<Vec<u64>>>);

/// The outcome of one duty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Duty {
    pub key: PublicKey,
    pub content: Content,
    /// When it was due.
    pub begun: Duration,
    /// When it was signed; `None`: it was refused or given up.
    pub signed: Option<Duration>,
    /// How many answers it took.
    pub tries: usize,
    /// The last answer that was no signature.
    pub trouble: Option<String>,
}

/// Running clients, one for each key.
#[derive(Debug)]
pub struct Duties {
    recorder: Arc<RequestRecorder>,
    done: Arc<Mutex<Vec<Duty>>>,
    stop: watch::Sender<bool>,
    clients: JoinSet<()>,
}

impl Targets {
    /// These nodes.
    #[must_use]
    pub fn to(nodes: &[u64]) -> Self {
        Self(Arc::new(RwLock::new(nodes.to_vec())))
    }

    /// Replaces the list.
    pub fn set(&self, nodes: &[u64]) {
        *self.0.write() = nodes.to_vec();
    }

    pub(crate) fn all(&self) -> Vec<u64> {
        self.0.read().clone()
    }

    /// The node for this attempt.
    pub(crate) fn at(&self, number: usize) -> Option<u64> {
        let nodes = self.0.read();
        nodes.get(number.checked_rem(nodes.len())?).copied()
    }
}

impl Duties {
    /// Starts the clients.
    #[must_use]
    pub fn start(
        recorder: &Arc<RequestRecorder>,
        chain: &Chain,
        keys: &[PublicKey],
        targets: &Targets,
    ) -> Self {
        let (stop, _) = watch::channel(false);
        let mut clients = JoinSet::new();
        let done = Arc::default();

        for (number, key) in keys.iter().enumerate() {
            let (recorder, chain, targets, done) = (
                recorder.clone(),
                chain.clone(),
                targets.clone(),
                Arc::clone(&done),
            );
            let client = Client {
                recorder,
                chain,
                key: *key,
                targets,
                done,
                number,
                epoch: 0,
            };
            clients.spawn(client.run(stop.subscribe()));
        }

        Self {
            recorder: recorder.clone(),
            done,
            stop,
            clients,
        }
    }

    /// How many duties were signed so far.
    #[must_use]
    pub fn signed(&self) -> usize {
        self.done
            .lock()
            .iter()
            .filter(|duty| duty.signed.is_some())
            .count()
    }

    /// Waits for `count` more signed duties; returns whether they came in time.
    pub async fn more(&self, count: usize, within: Duration) -> bool {
        let (threshold, clock) = (self.signed() + count, *self.recorder.history().clock());
        let deadline = clock.now() + within;
        while self.signed() < threshold {
            if clock.now() > deadline {
                return false;
            }
            tokio::time::sleep(AGAIN).await;
        }
        true
    }

    /// Stops after the duties in flight, and returns all duties.
    pub async fn stop(mut self) -> Vec<Duty> {
        let _ended_already = self.stop.send(true);
        while self.clients.join_next().await.is_some() {}
        std::mem::take(&mut *self.done.lock())
    }
}

impl Duty {
    /// How long it took; [`None`] if it was never signed.
    #[must_use]
    pub fn took(&self) -> Option<Duration> {
        self.signed.map(|signed| signed.saturating_sub(self.begun))
    }
}

impl fmt::Display for Duty {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            key,
            content,
            begun,
            tries,
            ..
        } = self;
        write!(
            formatter,
            "{content} of {key} due {:.3} s, {tries} tries: ",
            begun.as_secs_f64()
        )?;
        match self.took() {
            Some(elapsed) => write!(formatter, "signed after {:.3} s", elapsed.as_secs_f64())?,
            None => formatter.write_str("never signed")?,
        }
        self.trouble
            .iter()
            .try_for_each(|trouble| write!(formatter, "; {trouble}"))
    }
}

struct Client {
    recorder: Arc<RequestRecorder>,
    chain: Chain,
    key: PublicKey,
    targets: Targets,
    done: Arc<Mutex<Vec<Duty>>>,
    number: usize,
    epoch: Epoch,
}

impl Client {
    async fn run(mut self, mut stopped: watch::Receiver<bool>) {
        let mut count = 0;
        while !*stopped.borrow() {
            count += 1;
            let Some(message) = self.next(count) else {
                break;
            };
            let duty = self.perform(&message).await;
            self.done.lock().push(duty);
            let _elapsed = timeout(PAUSE, stopped.changed()).await;
        }
    }

    /// Alternates blocks and votes, each above the previous one.
    fn next(&mut self, count: u64) -> Option<Arc<Message>> {
        self.epoch = self.chain.epoch_after(self.epoch);
        let content = if count.is_multiple_of(3) {
            self.chain.block_of(self.epoch)
        } else {
            vote_for(self.epoch)
        };
        self.chain
            .message(self.key, content, self.epoch)
            .ok()
            .map(Arc::new)
    }

    async fn perform(&mut self, message: &Arc<Message>) -> Duty {
        let clock = *self.recorder.history().clock();
        let started_at = clock.now();
        let mut duty = Duty {
            key: self.key,
            content: message.content,
            begun: started_at,
            signed: None,
            tries: 0,
            trouble: None,
        };

        while clock.now() < started_at + DUTY_MAX {
            duty.tries += 1;
            match self.once(message).await {
                Ok(()) => {
                    duty.signed = Some(clock.now());
                    return duty;
                }
                Err(AttemptError::Refused(reason)) => {
                    duty.trouble = Some(reason);
                    return duty;
                }
                Err(AttemptError::Passing(reason)) => duty.trouble = Some(reason),
            }
            self.number += 1;
            tokio::time::sleep(AGAIN).await;
        }

        duty
    }

    async fn once(&self, message: &Arc<Message>) -> Result<(), AttemptError> {
        let Some(node) = self.targets.at(self.number) else {
            return Err(AttemptError::Passing("no node".to_owned()));
        };

        let recorder = self.recorder.clone();
        let message = message.clone();
        let request = async move {
            recorder
                .ask(node, &message, Agent::Unknown, Phase::Storm)
                .await
        };
        // Spawned, so that it outlives the timeout: a late signature is evidence too.
        let reply = match timeout(TRY_MAX, tokio::spawn(request)).await {
            Ok(Ok(Some(reply))) => reply,
            Ok(Ok(None) | Err(_)) => {
                return Err(AttemptError::Refused("the history is full".to_owned()));
            }
            Err(_late) => {
                return Err(AttemptError::Passing(format!(
                    "node {node}: no answer within {TRY_MAX:?}"
                )));
            }
        };

        match reply {
            Reply::Answer { status: 200, .. } => Ok(()),
            Reply::Answer {
                status: status @ (400 | 401 | 403 | 412),
                body,
                ..
            } => Err(AttemptError::Refused(format!(
                "node {node}: {status} {}",
                String::from_utf8_lossy(&body)
            ))),
            Reply::Answer { status, body, .. } => Err(AttemptError::Passing(format!(
                "node {node}: {status} {}",
                String::from_utf8_lossy(&body)
            ))),
            Reply::Lost(reason) => Err(AttemptError::Passing(format!("node {node}: {reason}"))),
        }
    }
}

enum AttemptError {
    /// A final refusal.
    Refused(String),
    /// Another node, or this one later, may sign.
    Passing(String),
}
