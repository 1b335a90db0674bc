//! Every request and every answer of a run, in the order of sending.
//!
//! Requests are recorded before they are sent, answers once they are fully read. All times come
//! from one monotonic clock, so they can be compared.

use super::key_events::{Deletion, DeletionAck, Import};
use super::message::Message;
use super::observation::Marks;
use bytes::Bytes;
use consigner_rules::PublicKey;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Nothing more is sent beyond this many exchanges: about 1 GB, and more than any scenario needs.
pub const EXCHANGES_MAX: usize = 500_000;

/// Why a request was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// During the faults.
    Storm,
    /// The final probe, after recovery.
    Probe,
}

/// A response passes from the connection's task to the caller's, then perhaps once more for its
/// body.
const TURNS: u32 = 3;

/// One turn: the reactor polls all sockets before a timer of this length fires.
const TURN: Duration = Duration::from_millis(2);

/// One request to one node and what came back.
#[derive(Debug, Clone)]
pub struct Exchange {
    /// The node that was asked.
    pub node: u64,
    /// The phase of the run.
    pub phase: Phase,
    pub message: Arc<Message>,
    /// Whether another node redirected the request here.
    pub is_redirected: bool,
    /// When sending began.
    pub sent_at: Duration,
    /// The reply and when it was complete; `None` while pending.
    pub reply: Option<(Duration, Reply)>,
}

/// The outcome of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// An HTTP answer.
    Answer {
        status: u16,
        location: Option<String>,
        body: Bytes,
    },
    /// No response: the connection failed, broke or timed out. The request may have been processed.
    Lost(String),
}

/// The clock of a run.
#[derive(Debug, Clone, Copy)]
pub struct Clock(Instant);

impl Clock {
    /// Starts the clock.
    #[must_use]
    pub fn start() -> Self {
        Self(Instant::now())
    }

    /// Time since the beginning.
    #[must_use]
    pub fn now(&self) -> Duration {
        self.0.elapsed()
    }
}

/// The record of a run, shared by all senders.
#[derive(Debug)]
pub struct History {
    clock: Clock,
    exchanges: Mutex<Vec<Exchange>>,
    successes: AtomicU64,
    pub(super) imports: Mutex<Vec<Import>>,
    pub(super) deletions: Mutex<Vec<Deletion>>,
}

impl History {
    /// An empty list whose times count from `clock`.
    #[must_use]
    pub const fn new(clock: Clock) -> Self {
        Self {
            clock,
            exchanges: Mutex::new(Vec::new()),
            successes: AtomicU64::new(0),
            imports: Mutex::new(Vec::new()),
            deletions: Mutex::new(Vec::new()),
        }
    }

    #[must_use]
    pub const fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Records a request before it is sent. `None`: the history is full, and nothing may be sent.
    pub fn sending(
        &self,
        node: u64,
        phase: Phase,
        message: &Arc<Message>,
        is_redirected: bool,
    ) -> Option<usize> {
        let mut exchanges = self.exchanges.lock();
        if exchanges.len() >= EXCHANGES_MAX {
            return None;
        }

        let message = message.clone();
        let sent_at = self.clock.now();
        exchanges.push(Exchange {
            node,
            phase,
            message,
            is_redirected,
            sent_at,
            reply: None,
        });
        Some(exchanges.len() - 1)
    }

    /// Records the reply.
    pub fn replied(&self, exchange: usize, reply: Reply) {
        let now = self.clock.now();
        if matches!(reply, Reply::Answer { status: 200, .. }) {
            self.successes.fetch_add(1, Ordering::Relaxed);
        }

        let mut exchanges = self.exchanges.lock();
        if let Some(exchange) = exchanges.get_mut(exchange) {
            exchange.reply = Some((now, reply));
        }
    }

    /// How many 200 came back so far.
    #[must_use]
    pub fn successes(&self) -> u64 {
        self.successes.load(Ordering::Relaxed)
    }

    /// Requests about this validator that were sent at or after this time and answered by this
    /// node.
    #[must_use]
    pub fn answers_of(&self, node: u64, validator: &PublicKey, since: Duration) -> Vec<Exchange> {
        let exchanges = self.exchanges.lock();

        let recent = exchanges
            .iter()
            .rev()
            .take_while(|exchange| exchange.sent_at >= since);
        let matching = recent.filter(|one| one.node == node && one.message.validator == *validator);
        matching
            .filter(|one| one.status().is_some())
            .cloned()
            .collect()
    }

    /// The nodes that answered 200 to a request sent at or after this time.
    #[must_use]
    pub fn signers_since(&self, since: Duration) -> BTreeSet<u64> {
        let exchanges = self.exchanges.lock();

        let recent = exchanges
            .iter()
            .rev()
            .take_while(|exchange| exchange.sent_at >= since);
        recent
            .filter(|exchange| exchange.is_ok())
            .map(|exchange| exchange.node)
            .collect()
    }

    /// Whether no request is under way.
    #[must_use]
    pub fn is_answered(&self) -> bool {
        self.exchanges
            .lock()
            .iter()
            .all(|exchange| exchange.reply.is_some())
    }

    /// All exchanges so far, in the order of sending.
    #[must_use]
    pub fn exchanges(&self) -> Vec<Exchange> {
        self.exchanges.lock().clone()
    }
}

impl Exchange {
    /// The status of the answer, if there is one.
    #[must_use]
    pub fn status(&self) -> Option<u16> {
        match &self.reply {
            Some((_, Reply::Answer { status, .. })) => Some(*status),
            Some((_, Reply::Lost(_))) | None => None,
        }
    }

    /// The bytes of the answer, if there is one.
    #[must_use]
    pub fn body(&self) -> Option<&Bytes> {
        match &self.reply {
            Some((_, Reply::Answer { body, .. })) => Some(body),
            Some((_, Reply::Lost(_))) | None => None,
        }
    }

    /// When the answer was complete.
    #[must_use]
    pub fn answered_at(&self) -> Option<Duration> {
        self.reply.as_ref().map(|(at, _)| *at)
    }

    /// Whether the node acknowledged.
    #[must_use]
    pub fn is_ok(&self) -> bool {
        self.status() == Some(200)
    }
}

impl std::fmt::Display for Exchange {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            formatter,
            "{:.3} s node {} <- {}",
            self.sent_at.as_secs_f64(),
            self.node,
            self.message
        )?;
        match &self.reply {
            None => write!(formatter, "; no answer"),
            Some((at, Reply::Lost(reason))) => {
                write!(formatter, "; {:.3} s lost: {reason}", at.as_secs_f64())
            }
            Some((at, Reply::Answer { status, body, .. })) => {
                write!(
                    formatter,
                    "; {:.3} s {status} {}",
                    at.as_secs_f64(),
                    String::from_utf8_lossy(body)
                )
            }
        }
    }
}

impl History {
    /// Records an import before it is sent, and returns its index.
    pub fn importing(&self, node: u64, validator: PublicKey, marks: Option<Marks>) -> usize {
        let sent_at = self.clock().now();
        let mut imports = self.imports.lock();
        imports.push(Import {
            node,
            validator,
            marks,
            sent_at,
            answered_at: None,
        });
        imports.len() - 1
    }

    /// Records that an import was answered, with any status.
    pub fn imported(&self, import: usize) {
        let now = self.clock().now();
        let mut imports = self.imports.lock();
        if let Some(import) = imports.get_mut(import) {
            import.answered_at = Some(now);
        }
    }

    /// Records a deletion before it is sent, and returns its index.
    pub fn deleting(&self, node: u64, validator: PublicKey) -> usize {
        let sent_at = self.clock().now();
        let mut deletions = self.deletions.lock();
        deletions.push(Deletion {
            node,
            validator,
            sent_at,
            promise: None,
        });
        deletions.len() - 1
    }

    /// Records the acknowledgement of a deletion.
    pub fn deleted(&self, deletion: usize, promise: DeletionAck) {
        let mut deletions = self.deletions.lock();
        if let Some(deletion) = deletions.get_mut(deletion) {
            deletion.promise = Some(promise);
        }
    }

    /// The timestamp for an acknowledgement that was just read; see [`super::key_events`].
    pub async fn acknowledged(&self) -> Duration {
        for _ in 0..TURNS {
            // Not synchronisation with the cluster: the timer makes the reactor poll every socket.
            tokio::time::sleep(TURN).await;
        }
        self.clock().now()
    }

    /// All imports so far.
    #[must_use]
    pub fn imports(&self) -> Vec<Import> {
        self.imports.lock().clone()
    }

    /// All deletions so far.
    #[must_use]
    pub fn deletions(&self) -> Vec<Deletion> {
        self.deletions.lock().clone()
    }
}
