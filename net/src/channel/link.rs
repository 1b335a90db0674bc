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
use super::connect::{Connected, Sender, Target, connect, connect_patiently};
use crate::peer::PeerCertificate;

/// A dead node costs ten attempts per second, and a restarted node is found within 100 ms.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(100));

/// The minimum lifetime of a detour, and the interval between attempts to connect directly.
const DETOUR_MIN: Duration = Duration::from_secs(2);

/// After a call times out, its connection is dropped only if it has been silent for at least this
/// long and for twice as long as usual. On a busy machine, calls with deadlines of a few
/// milliseconds must not cost a TLS handshake each, and a peer on another continent is always
/// silent for a while.
const SILENCE_MIN: Duration = Duration::from_millis(200);
/// The upper bound of the threshold described at [`SILENCE_MIN`].
const SILENCE_MAX: Duration = Duration::from_millis(1_500);

/// Round trips needed to connect: one each for TCP, TLS and the HTTP/2 greeting.
const CONNECT_ROUND_TRIPS: u32 = 3;

/// A connection in use.
pub(super) struct Connection {
    pub(super) sender: Sender,
    ended: CancellationToken,
    /// The server's certificate on this connection.
    pub(super) server: Option<Arc<PeerCertificate>>,
    latency: Mutex<Latency>,
    /// When to try a direct connection again; `None` if this one is direct.
    direct_due: Option<Mutex<Instant>>,
}

/// The observed latency of a connection.
struct Latency {
    /// When the first request since the last response was sent; `None` if no request has been sent
    /// since then.
    since: Option<Instant>,
    /// A slowly decaying maximum of how long such waits have lasted.
    usual: Duration,
    /// The quickest exchange so far.
    round_trip: Duration,
}

impl Connection {
    fn is_open(&self) -> bool {
        !self.ended.is_cancelled() && !self.sender.is_closed()
    }

    pub(super) fn request_sent(&self, now: Instant) {
        self.latency.lock().since.get_or_insert(now);
    }

    pub(super) fn response_received(&self) {
        let mut latency = self.latency.lock();
        if let Some(since) = latency.since.take() {
            // Decay slowly, because one quick response does not mean that the next will be as
            // quick.
            latency.usual = since.elapsed().max(latency.usual * 15 / 16);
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
        let limit = (latency.usual.max(latency.round_trip * CONNECT_ROUND_TRIPS) * 2)
            .clamp(SILENCE_MIN, SILENCE_MAX);
        latency
            .since
            .is_some_and(|since| now.duration_since(since) >= limit)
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
pub(super) enum End {
    Closed,
    Silent,
}

#[derive(Default)]
struct LinkState {
    phase: Phase,
    /// Why the newest connection was retired, if it was.
    end: Option<End>,
    failures: u32,
    /// The last failure, and when the next attempt may begin.
    failed: Option<(ChannelError, Instant)>,
}

/// The one connection to one node.
pub(super) struct Link {
    target: Target,
    state: Mutex<LinkState>,
    /// Held by [`Self::try_patiently`], so that only one such attempt runs.
    patient: tokio::sync::Mutex<()>,
}

enum Step {
    Use(Arc<Connection>),
    Await(Attempt),
    Pause(ChannelError, Instant),
}

impl Link {
    pub(super) fn new(target: Target) -> Arc<Self> {
        Arc::new(Self {
            target,
            state: Mutex::default(),
            patient: tokio::sync::Mutex::default(),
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
        self.state.lock().end == Some(End::Silent)
    }

    /// Returns the connection, connecting if needed. All callers share one attempt; each waits
    /// until `until` at most, and the attempt continues without them.
    pub(super) async fn obtain(
        self: &Arc<Self>,
        until: Instant,
        deadline: Duration,
    ) -> Result<Arc<Connection>, ChannelError> {
        let deadline_error = || ChannelError::Deadline {
            addr: self.addr().clone(),
            deadline,
            sent: false,
        };

        loop {
            let step = self.step();
            match step {
                Step::Use(conn) => return Ok(conn),
                Step::Pause(failure, next) if next >= until => return Err(failure),
                Step::Pause(_, next) => sleep_until(next).await,
                Step::Await(mut attempt) => {
                    let finished = timeout_at(until, attempt.wait_for(Option::is_some))
                        .await
                        .map_err(|_| deadline_error())?;
                    return match finished.as_deref() {
                        Ok(Some(result)) => result.clone(),
                        Ok(None) | Err(_) => Err(self.abandoned()),
                    };
                }
            }
        }
    }

    /// Stops using a connection; calls in flight on it run to their end.
    pub(super) fn retire(&self, conn: &Connection, end: End) {
        let mut state = self.state.lock();
        if matches!(&state.phase, Phase::Up(current) if std::ptr::eq(&**current, conn)) {
            state.end = Some(end);
            state.phase = Phase::Down;
        }
    }

    fn step(self: &Arc<Self>) -> Step {
        let mut state = self.state.lock();
        match &state.phase {
            Phase::Up(conn) if conn.is_open() => {
                self.try_direct(conn);
                return Step::Use(conn.clone());
            }
            Phase::Connecting(attempt) => return Step::Await(attempt.clone()),
            Phase::Up(_) | Phase::Down => {}
        }

        if let Some((failure, next)) = &state.failed
            && Instant::now() < *next
        {
            return Step::Pause(failure.clone(), *next);
        }

        let (done, attempt) = watch::channel(None);
        state.phase = Phase::Connecting(attempt.clone());
        let link = self.clone();
        let is_retry = state.failures > 0;
        drop(state);

        // Spawned, so that a caller that gives up does not cancel the attempt for the others.
        tokio::spawn(async move {
            let result = connect(&link.target, is_retry).await;
            let result = link.finished(result);
            let is_timeout = result.as_ref().is_err_and(timed_out);
            done.send_replace(Some(result));
            if is_timeout {
                link.try_patiently().await;
            }
        });

        Step::Await(attempt)
    }

    /// Makes an additional attempt with long timeouts. Normal attempts time out early in order to
    /// notice a repaired network quickly, so they cannot reach a node that is merely far away.
    async fn try_patiently(&self) {
        let Ok(_only_one) = self.patient.try_lock() else {
            return;
        };

        if let Ok(connected) = connect_patiently(&self.target).await
            && !self.is_up()
        {
            let _connection = self.finished(Ok(connected));
        }
    }

    /// Switches from a detour to a direct connection once that works.
    fn try_direct(self: &Arc<Self>, conn: &Connection) {
        let Some(due) = &conn.direct_due else { return };
        let mut due = due.lock();
        let now = Instant::now();
        if now < *due {
            return;
        }

        *due = now + DETOUR_MIN;
        let link = self.clone();
        tokio::spawn(async move {
            let direct = Target {
                detour: None,
                ..link.target.clone()
            };
            if let Ok(connected) = connect(&direct, false).await {
                // Calls in flight finish on the old connection.
                let _connection = link.finished(Ok(connected));
            }
        });
    }

    fn finished(
        &self,
        result: Result<Connected, ChannelError>,
    ) -> Result<Arc<Connection>, ChannelError> {
        let mut state = self.state.lock();
        match result {
            Ok(Connected {
                sender,
                ended,
                server,
                took,
                is_detour,
            }) => {
                let direct_due = is_detour.then(|| Mutex::new(Instant::now() + DETOUR_MIN));
                let latency = Mutex::new(Latency {
                    since: None,
                    usual: took,
                    round_trip: took / CONNECT_ROUND_TRIPS,
                });

                let conn = Arc::new(Connection {
                    sender,
                    ended,
                    server,
                    latency,
                    direct_due,
                });

                *state = LinkState {
                    phase: Phase::Up(conn.clone()),
                    ..LinkState::default()
                };
                Ok(conn)
            }
            Err(failure) => {
                if let Phase::Up(existing) = &state.phase {
                    return Ok(existing.clone());
                }

                state.failures = state.failures.saturating_add(1);
                state.failed = Some((
                    failure.clone(),
                    Instant::now() + BACKOFF.pause_after(state.failures),
                ));
                state.phase = Phase::Down;
                Err(failure)
            }
        }
    }

    /// The attempt's task ended without a result (the runtime is shutting down).
    fn abandoned(&self) -> ChannelError {
        self.state.lock().phase = Phase::Down;
        let source = Arc::new(io::Error::other("the attempt to connect was abandoned"));
        ChannelError::Connect {
            addr: self.addr().clone(),
            source,
        }
    }
}

fn timed_out(error: &ChannelError) -> bool {
    matches!(error, ChannelError::Connect { source, .. } if source.kind() == io::ErrorKind::TimedOut)
}
