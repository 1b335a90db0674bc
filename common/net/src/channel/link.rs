//! Keeps at most one connection to a node. Waiting callers share one connection attempt.

use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use consigner_base::backoff::Backoff;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use super::ChannelError;
use super::connect::{Connected, Sender, Target, connect, connect_with_long_timeouts};
use super::pulse::Pulse;
use crate::peer::PeerCertificate;

/// A dead node costs ten attempts per second, and a restarted node is found within 100 ms.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(100));

/// The minimum lifetime of a detour, and the interval between attempts to connect directly.
const DETOUR_MIN: Duration = Duration::from_secs(2);

/// After a call times out, its connection is dropped only if it has been silent for at least this
/// long and for twice as long as usual. On a busy machine, calls with deadlines of a few
/// milliseconds must not cost a TLS handshake each, and a peer on another continent is always
/// silent for a while. This exceeds the longest supported round trip, so that a link which has just
/// turned slow keeps its connection.
const SILENCE_MIN: Duration = Duration::from_millis(400);
/// The upper bound of the threshold described at [`SILENCE_MIN`].
const SILENCE_MAX: Duration = Duration::from_millis(1_500);

/// Round trips needed to connect: one each for TCP, TLS and the HTTP/2 greeting.
const CONNECT_ROUND_TRIPS: u32 = 3;

/// A connection in use.
pub(super) struct Connection {
    pub(super) sender: Sender,
    ended: CancellationToken,
    pulse: Arc<Pulse>,
    /// The server's certificate on this connection.
    pub(super) server: Option<Arc<PeerCertificate>>,
    latency: Mutex<Latency>,
    /// When to try a direct connection again; `None` if this one is direct.
    retry_direct_at: Option<Mutex<Instant>>,
}

/// The observed latency of a connection.
struct Latency {
    /// When the first request since the last response was sent; `None` if no request has been sent
    /// since then.
    waiting_since: Option<Instant>,
    /// A slowly decaying maximum of how long such waits have lasted.
    usual_wait: Duration,
    /// The quickest exchange so far.
    round_trip: Duration,
}

impl Connection {
    fn is_open(&self) -> bool {
        !self.ended.is_cancelled()
    }

    /// Returns `false` if the connection ends before the server sends anything.
    pub(super) async fn ping(&self) -> bool {
        let answer = self.ended.run_until_cancelled(self.pulse.ping());
        answer.await.is_some()
    }

    pub(super) fn record_request_sent(&self, now: Instant) {
        self.latency.lock().waiting_since.get_or_insert(now);
    }

    pub(super) fn record_response(&self) {
        let mut latency = self.latency.lock();
        if let Some(waiting_since) = latency.waiting_since.take() {
            // Decay slowly, because one quick response does not mean that the next will be as
            // quick.
            latency.usual_wait = waiting_since.elapsed().max(latency.usual_wait * 15 / 16);
        }
    }

    pub(super) fn record_round_trip(&self, elapsed: Duration) {
        let mut latency = self.latency.lock();
        latency.round_trip = latency.round_trip.min(elapsed);
    }

    /// Whether requests have gone unanswered for so long that the connection counts as dead.
    pub(super) fn is_silent(&self, now: Instant) -> bool {
        let latency = self.latency.lock();
        // A busy connection normally has short silences, whatever the distance. But one lost packet
        // stalls it for a round trip or two, and reconnecting would take even longer, so allow at
        // least twice the time that connecting takes.
        let silence_limit = (latency
            .usual_wait
            .max(latency.round_trip * CONNECT_ROUND_TRIPS)
            * 2)
        .clamp(SILENCE_MIN, SILENCE_MAX);
        latency
            .waiting_since
            .is_some_and(|waiting_since| now.duration_since(waiting_since) >= silence_limit)
    }
}

type Attempt = watch::Receiver<Option<Result<Arc<Connection>, ChannelError>>>;

#[derive(Default)]
enum Phase {
    #[default]
    Down,
    Connecting(Attempt),
    Up(Arc<Connection>),
}

/// Why a connection was retired.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RetireReason {
    Closed,
    Silent,
}

#[derive(Default)]
struct LinkState {
    phase: Phase,
    /// Why the newest connection was retired, if it was.
    retire_reason: Option<RetireReason>,
    /// How many connections were retired because they fell silent.
    silences: u64,
    failures: u32,
    /// The last failure, and when the next attempt may begin.
    last_failure: Option<(ChannelError, Instant)>,
}

/// The one connection to one node.
pub(super) struct Link {
    target: Target,
    state: Mutex<LinkState>,
    /// Held by [`Self::retry_with_long_timeouts`], so that only one such attempt runs.
    long_attempt_lock: tokio::sync::Mutex<()>,
}

enum Step {
    Use(Arc<Connection>),
    Await(Attempt),
    BackOff(ChannelError, Instant),
}

impl Link {
    pub(super) fn new(target: Target) -> Arc<Self> {
        Arc::new(Self {
            target,
            state: Mutex::default(),
            long_attempt_lock: tokio::sync::Mutex::default(),
        })
    }

    pub(super) const fn target(&self) -> &Target {
        &self.target
    }

    pub(super) fn addr(&self) -> &Arc<str> {
        &self.target.addr
    }

    pub(super) fn is_up(&self) -> bool {
        matches!(&self.state.lock().phase, Phase::Up(conn) if conn.is_open())
    }

    /// Returns when the present connection ends; at once if there is none.
    pub(super) async fn closed(&self) {
        let ended = match &self.state.lock().phase {
            Phase::Up(conn) => conn.ended.clone(),
            Phase::Down | Phase::Connecting(_) => return,
        };
        ended.cancelled().await;
    }

    pub(super) fn fell_silent(&self) -> bool {
        self.state.lock().retire_reason == Some(RetireReason::Silent)
    }

    /// Returns the connection, connecting if needed. All callers share one attempt; each waits
    /// until `expires_at` at most, and the attempt continues without them. `deadline` is used only
    /// in the error.
    pub(super) async fn get_or_connect(
        self: &Arc<Self>,
        expires_at: Instant,
        deadline: Duration,
    ) -> Result<Arc<Connection>, ChannelError> {
        let deadline_error = || ChannelError::Deadline {
            addr: self.addr().clone(),
            deadline,
            sent: false,
        };

        loop {
            let step = self.use_or_start_attempt();
            match step {
                Step::Use(conn) => return Ok(conn),
                Step::BackOff(failure, retry_at) if retry_at >= expires_at => return Err(failure),
                Step::BackOff(_, retry_at) => sleep_until(retry_at).await,
                Step::Await(mut attempt) => {
                    let finished = timeout_at(expires_at, attempt.wait_for(Option::is_some))
                        .await
                        .map_err(|_| deadline_error())?;
                    return match finished.as_deref() {
                        Ok(Some(result)) => result.clone(),
                        Ok(None) | Err(_) => Err(self.mark_abandoned()),
                    };
                }
            }
        }
    }

    /// Stops using a connection; calls in flight on it run to their end.
    pub(super) fn retire(&self, conn: &Connection, retire_reason: RetireReason) {
        let mut state = self.state.lock();
        if matches!(&state.phase, Phase::Up(current) if std::ptr::eq(&**current, conn)) {
            state.retire_reason = Some(retire_reason);
            state.silences += u64::from(retire_reason == RetireReason::Silent);
            state.phase = Phase::Down;
        }
    }

    pub(super) fn silences(&self) -> u64 {
        self.state.lock().silences
    }

    fn use_or_start_attempt(self: &Arc<Self>) -> Step {
        let mut state = self.state.lock();
        match &state.phase {
            Phase::Up(conn) if conn.is_open() => {
                self.try_direct_if_due(conn);
                return Step::Use(conn.clone());
            }
            Phase::Connecting(attempt) => return Step::Await(attempt.clone()),
            Phase::Up(_) | Phase::Down => {}
        }

        if let Some((failure, retry_at)) = &state.last_failure
            && Instant::now() < *retry_at
        {
            return Step::BackOff(failure.clone(), *retry_at);
        }

        let (result_sender, attempt) = watch::channel(None);
        state.phase = Phase::Connecting(attempt.clone());
        let link = self.clone();
        let is_retry = state.failures > 0;
        drop(state);

        // Spawned, so that a caller that gives up does not cancel the attempt for the others.
        tokio::spawn(async move {
            let result = connect(&link.target, is_retry).await;
            let result = link.record_attempt(result);
            let is_timeout = result.as_ref().is_err_and(is_connect_timeout);
            result_sender.send_replace(Some(result));
            if is_timeout {
                link.retry_with_long_timeouts().await;
            }
        });

        Step::Await(attempt)
    }

    /// Makes an additional attempt with long timeouts. Normal attempts time out early in order to
    /// notice a repaired network quickly, so they cannot reach a node that is merely far away.
    async fn retry_with_long_timeouts(&self) {
        let Ok(_only_one) = self.long_attempt_lock.try_lock() else {
            return;
        };

        if let Ok(connected) = connect_with_long_timeouts(&self.target).await
            && !self.is_up()
        {
            let _connection = self.record_attempt(Ok(connected));
        }
    }

    /// Switches from a detour to a direct connection once that works.
    fn try_direct_if_due(self: &Arc<Self>, conn: &Connection) {
        let Some(next_attempt_at) = &conn.retry_direct_at else {
            return;
        };
        let mut next_attempt_at = next_attempt_at.lock();
        let now = Instant::now();
        if now < *next_attempt_at {
            return;
        }

        *next_attempt_at = now + DETOUR_MIN;
        let link = self.clone();
        tokio::spawn(async move {
            let direct = Target {
                detour: None,
                ..link.target.clone()
            };
            if let Ok(connected) = connect(&direct, false).await {
                // Calls in flight finish on the old connection.
                let _connection = link.record_attempt(Ok(connected));
            }
        });
    }

    fn record_attempt(
        &self,
        result: Result<Connected, ChannelError>,
    ) -> Result<Arc<Connection>, ChannelError> {
        let mut state = self.state.lock();
        match result {
            Ok(Connected {
                sender,
                ended,
                pulse,
                server,
                connect_time,
                is_detour,
            }) => {
                let retry_direct_at = is_detour.then(|| Mutex::new(Instant::now() + DETOUR_MIN));
                let latency = Mutex::new(Latency {
                    waiting_since: None,
                    usual_wait: connect_time,
                    round_trip: connect_time / CONNECT_ROUND_TRIPS,
                });

                let conn = Arc::new(Connection {
                    sender,
                    ended,
                    pulse,
                    server,
                    latency,
                    retry_direct_at,
                });

                *state = LinkState {
                    phase: Phase::Up(conn.clone()),
                    silences: state.silences,
                    ..LinkState::default()
                };
                Ok(conn)
            }
            Err(failure) => {
                if let Phase::Up(existing) = &state.phase {
                    return Ok(existing.clone());
                }

                state.failures = state.failures.saturating_add(1);
                state.last_failure = Some((
                    failure.clone(),
                    Instant::now() + BACKOFF.pause_after(state.failures),
                ));
                state.phase = Phase::Down;
                Err(failure)
            }
        }
    }

    /// Marks the link as down after the attempt's task ended without a result (the runtime is
    /// shutting down), and returns the error for the caller.
    fn mark_abandoned(&self) -> ChannelError {
        self.state.lock().phase = Phase::Down;
        let source = Arc::new(io::Error::other("the attempt to connect was abandoned"));
        ChannelError::Connect {
            addr: self.addr().clone(),
            source,
        }
    }
}

fn is_connect_timeout(error: &ChannelError) -> bool {
    matches!(error, ChannelError::Connect { source, .. } if source.kind() == io::ErrorKind::TimedOut)
}
