//! Decides when a connection is idle, slow or stuck.
//!
//! hyper's own header timeout is not used. It also runs while a kept-alive connection waits for its
//! next request, so it cannot be both short for a slowly sent request head and long for an idle
//! client. Instead, the socket counts bytes, the service counts requests, and a pure function
//! checks these counters periodically. No clock is read per request.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use super::limits::ListenerLimits;

/// The longest interval between checks. A connection is checked a few times per timeout.
const TICK_MAX: Duration = Duration::from_secs(5);

/// The shortest interval between checks.
const TICK_MIN: Duration = Duration::from_millis(10);

/// The counters that socket and service keep for one connection.
#[derive(Debug, Default)]
pub(super) struct Activity {
    bytes_read: AtomicU64,
    bytes_written: AtomicU64,
    /// The value of `bytes_read` when the last request ended. Later bytes belong to the next
    /// request head.
    read_before_head: AtomicU64,
    requests: AtomicU64,
    in_flight: AtomicUsize,
    /// Responses whose body has not been fully sent.
    unfinished_responses: AtomicUsize,
    /// Incremented whenever a frame of a response is sent or a response ends.
    response_progress: AtomicU64,
    http2: AtomicBool,
    /// How long no request had been in flight at the last check, in milliseconds.
    idle_ms: AtomicU64,
}

impl Activity {
    pub(super) fn record_read(&self, bytes: usize) {
        self.bytes_read.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn record_written(&self, bytes: usize) {
        self.bytes_written
            .fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Marks the connection as HTTP/2. There, frames such as pings and window updates flow without
    /// requests, so incoming bytes do not mean that a request head has begun.
    pub(super) fn set_http2(&self) {
        self.http2.store(true, Ordering::Relaxed);
    }

    pub(super) fn request_began(&self) {
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.in_flight.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn request_ended(&self) {
        self.read_before_head
            .store(self.bytes_read.load(Ordering::Relaxed), Ordering::Relaxed);
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
    }

    pub(super) fn response_began(&self) {
        self.unfinished_responses.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn response_progressed(&self) {
        self.response_progress.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn response_ended(&self) {
        self.response_progressed();
        self.unfinished_responses.fetch_sub(1, Ordering::Relaxed);
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight.load(Ordering::Relaxed)
    }

    /// Whether no request is in flight and no request head has begun.
    pub(super) fn is_idle(&self) -> bool {
        self.in_flight() == 0 && !self.head_began()
    }

    /// How long it was idle at the last check.
    pub(super) fn idle_time(&self) -> Duration {
        Duration::from_millis(self.idle_ms.load(Ordering::Relaxed))
    }

    pub(super) fn set_idle_time(&self, idle_time: Duration) {
        self.idle_ms.store(
            u64::try_from(idle_time.as_millis()).unwrap_or(u64::MAX),
            Ordering::Relaxed,
        );
    }

    fn bytes_transferred(&self) -> u64 {
        self.bytes_read.load(Ordering::Relaxed) + self.bytes_written.load(Ordering::Relaxed)
    }

    fn head_began(&self) -> bool {
        !self.http2.load(Ordering::Relaxed)
            && self.bytes_read.load(Ordering::Relaxed)
                > self.read_before_head.load(Ordering::Relaxed)
    }
}

/// Counts a request as in flight until it is dropped.
pub(super) struct InFlight(Arc<Activity>);

impl InFlight {
    pub(super) fn begin(activity: Arc<Activity>) -> Self {
        activity.request_began();
        Self(activity)
    }

    pub(super) fn begin_response(self) -> ResponseGuard {
        self.0.response_began();
        ResponseGuard(self)
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.request_ended();
    }
}

/// Lives in a response body, and keeps its request in flight until the body is gone.
pub(super) struct ResponseGuard(InFlight);

impl ResponseGuard {
    pub(super) fn record_progress(&self) {
        self.0.0.response_progressed();
    }
}

impl Drop for ResponseGuard {
    fn drop(&mut self) {
        self.0.0.response_ended();
    }
}

/// What to do with a connection now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TimeoutAction {
    /// Keep it open.
    Keep,
    /// Idle: close gracefully.
    Close,
    /// Slow or stuck: cut, for this reason.
    Cut(&'static str),
}

/// The state of earlier checks of one connection.
#[derive(Debug)]
pub(super) struct Timeouts {
    requests: u64,
    idle_since: Instant,
    head_since: Option<Instant>,
    bytes_transferred: u64,
    last_byte_at: Instant,
    response_progress: u64,
    last_response_progress_at: Instant,
}

impl Timeouts {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            requests: 0,
            idle_since: now,
            head_since: None,
            bytes_transferred: 0,
            last_byte_at: now,
            response_progress: 0,
            last_response_progress_at: now,
        }
    }

    /// How often to check.
    pub(super) fn check_interval(limits: &ListenerLimits) -> Duration {
        let shortest = limits
            .head_timeout
            .min(limits.idle_timeout)
            .min(limits.stall_timeout);
        (shortest / 4).clamp(TICK_MIN, TICK_MAX)
    }

    /// A timeout fires up to one tick late, never early.
    pub(super) fn check(
        &mut self,
        now: Instant,
        activity: &Activity,
        limits: &ListenerLimits,
    ) -> TimeoutAction {
        let bytes_transferred = activity.bytes_transferred();
        let requests = activity.requests.load(Ordering::Relaxed);
        if bytes_transferred != self.bytes_transferred {
            self.bytes_transferred = bytes_transferred;
            self.last_byte_at = now;
        }

        self.record_response_progress(now, activity);
        if now.duration_since(self.last_response_progress_at) >= limits.stall_timeout {
            return TimeoutAction::Cut("the client stopped reading responses");
        }

        let is_busy = activity.in_flight() > 0;
        if is_busy || requests != self.requests {
            self.requests = requests;
            self.idle_since = now;
            self.head_since = None;
        }

        if is_busy {
            activity.set_idle_time(Duration::ZERO);
            let is_stuck = now.duration_since(self.last_byte_at) >= limits.stall_timeout;
            return if is_stuck {
                TimeoutAction::Cut(
                    "timed out: no data was sent or received while a request was in flight",
                )
            } else {
                TimeoutAction::Keep
            };
        }

        if activity.head_began() {
            let since = *self.head_since.get_or_insert(now);
            if now.duration_since(since) >= limits.head_timeout {
                return TimeoutAction::Cut("timed out reading the request headers");
            }
        }

        let idle_time = now.duration_since(self.idle_since);
        activity.set_idle_time(idle_time);
        if idle_time >= limits.idle_timeout {
            TimeoutAction::Close
        } else {
            TimeoutAction::Keep
        }
    }

    /// Records `now` if a response has advanced or none is waiting to be read. Counting bytes is
    /// not enough: an HTTP/2 client can close its flow-control window and keep sending pings.
    fn record_response_progress(&mut self, now: Instant, activity: &Activity) {
        let steps = activity.response_progress.load(Ordering::Relaxed);
        if steps != self.response_progress
            || activity.unfinished_responses.load(Ordering::Relaxed) == 0
        {
            self.response_progress = steps;
            self.last_response_progress_at = now;
        }
    }
}

#[cfg(test)]
mod tests;
