//! Deadlines, retries, the circuit breaker and metrics around every call to a key service.
//!
//! Throttling does not open the circuit breaker, because the service is up. Instead, no calls are
//! made until its `Retry-After` has passed.

use super::breaker::Breaker;
use consigner_base::backoff::Backoff;
use consigner_base::dial;
use consigner_keys::remote::{CallError, Failure};
use parking_lot::Mutex;
use std::time::{Duration, SystemTime};
use tokio::time::Instant;

/// The deadline of one attempt, including connection and login. KMS and Vault answer within tens of
/// milliseconds.
#[cfg(any(test, feature = "aws", feature = "vault"))]
pub(crate) const ATTEMPT_DEADLINE: Duration = Duration::from_secs(5);
/// Attempts of one call, the first included; throttled ones do not count.
pub(super) const ATTEMPTS_MAX: u32 = 4;
/// The upper bounds of the retry pauses. Each actual pause is random below its bound, so that nodes
/// do not retry in step.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
/// The longest `Retry-After` that is obeyed, so that a wrong header cannot stop a node from loading
/// its keys for hours.
pub(super) const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// How long a throttled call is retried if there is no `Retry-After`. Quotas are assumed to be per
/// second.
pub(super) const THROTTLED_WAIT_MAX: Duration = Duration::from_secs(4);
/// How long a call is retried if the service sends `Retry-After`.
pub(super) const RETRY_AFTER_WAIT_MAX: Duration = Duration::from_secs(15);
/// How long a bulk read waits without any progress. This outlasts a per-minute quota, or a leader
/// election in the service.
pub(super) const BULK_WAIT_MAX: Duration = Duration::from_secs(120);

/// A call, for errors and metrics.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Call<'a> {
    /// The name of the operation, from a small fixed set, such as `kms:Decrypt`.
    pub(crate) name: &'static str,
    /// The key or secret that it is about.
    pub(crate) key: &'a str,
}

impl Call<'_> {
    /// Builds the error of this call.
    pub(crate) fn failed(
        &self,
        failure: Failure,
        hint: impl Into<String>,
        cause: Option<String>,
    ) -> CallError {
        let call = self.name.to_owned();
        let key = self.key.to_owned();
        CallError {
            call,
            key,
            failure,
            hint: hint.into(),
            retry_after: None,
            cause,
        }
    }
}

/// The purpose of the calls to a service, which decides how long they wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Workload {
    /// The caller waits for one answer, and retries later by itself.
    #[cfg(any(test, feature = "aws", feature = "vault"))]
    Single,
    /// Many secrets are read, so waiting out a quota or an election is better than failing all
    /// remaining reads.
    Bulk,
}

/// Guards all calls to one service.
pub(crate) struct Guard {
    service: &'static str,
    /// Named in the hint for a timeout.
    endpoint: String,
    deadline: Duration,
    workload: Workload,
    state: Mutex<GuardState>,
}

struct GuardState {
    breaker: Breaker,
    /// The failure that opened the circuit, quoted in the errors of refused calls.
    last_failure: String,
    /// The end of the pause that the service asked for.
    paused_until: Option<Instant>,
    /// The start of the current run of attempts that were all throttled or hit an outage.
    stalled_since: Option<Instant>,
    /// Whether the service was ever reached. If not, the address may be wrong, and waiting is
    /// pointless.
    service_has_answered: bool,
    /// Whether it ever throttled; only the first time is logged.
    has_throttled: bool,
}

impl Guard {
    /// `service` is the metric label, `endpoint` names the service in errors, and `deadline` limits
    /// each attempt.
    pub(crate) fn new(
        service: &'static str,
        endpoint: impl Into<String>,
        deadline: Duration,
        workload: Workload,
    ) -> Self {
        metrics::gauge!("consigner_sealer_breaker_open", "sealer" => service).set(0.0);
        let state = GuardState {
            breaker: Breaker::new(deadline),
            last_failure: String::new(),
            paused_until: None,
            stalled_since: None,
            service_has_answered: false,
            has_throttled: false,
        };

        Self {
            service,
            endpoint: endpoint.into(),
            deadline,
            workload,
            state: Mutex::new(state),
        }
    }

    /// Makes a call, with retries. Takes at most [`ATTEMPTS_MAX`] deadlines plus the workload's
    /// wait for throttling.
    pub(crate) async fn call<T, F>(
        &self,
        call: Call<'_>,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T, CallError>
    where
        F: Future<Output = Result<T, CallError>>,
    {
        let started = Instant::now();
        let mut backoff = BACKOFF;
        let mut attempts = 0;

        loop {
            let error = match self.attempt_once(call, &mut attempt).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };

            if !matches!(error.failure, Failure::Throttled | Failure::CircuitOpen(_)) {
                attempts += 1;
            }
            let pause =
                requested_pause(&error).unwrap_or_default() + full_jitter(backoff.next_pause());
            if attempts == ATTEMPTS_MAX || !self.is_worth_waiting(&error, started, pause) {
                return Err(error);
            }

            tokio::time::sleep(pause).await;
        }
    }

    /// Whether a call that started at `started` should be retried after this pause.
    fn is_worth_waiting(&self, error: &CallError, started: Instant, pause: Duration) -> bool {
        let may_recover =
            error.failure.is_retryable() || matches!(error.failure, Failure::CircuitOpen(_));
        if !may_recover {
            return false;
        }

        let state = self.state.lock();
        let is_throttled = error.failure == Failure::Throttled;
        let is_within = |since: Instant, limit| since.elapsed() + pause <= limit;

        if self.workload == Workload::Bulk && (is_throttled || state.breaker.is_open()) {
            // Measure the wait across all calls. Otherwise each of thousands of calls would wait
            // the full time in turn.
            let stalled_since = state.stalled_since.unwrap_or_else(Instant::now);
            return state.service_has_answered && is_within(stalled_since, BULK_WAIT_MAX);
        }

        if state.breaker.is_open() {
            false
        } else if error.retry_after.is_some() {
            is_within(started, RETRY_AFTER_WAIT_MAX)
        } else if is_throttled {
            is_within(started, THROTTLED_WAIT_MAX)
        } else {
            true
        }
    }

    async fn attempt_once<T, F>(
        &self,
        call: Call<'_>,
        attempt: &mut impl FnMut() -> F,
    ) -> Result<T, CallError>
    where
        F: Future<Output = Result<T, CallError>>,
    {
        self.admit(call)?;

        let started = Instant::now();
        let result = match dial::timeout_without_lookups(self.deadline, Box::pin(attempt())).await {
            Some(result) => result,
            None => {
                let hint = format!("is {} up, and reachable from this node?", self.endpoint);
                Err(call.failed(Failure::TimedOut(self.deadline), hint, None))
            }
        };

        metrics::histogram!("consigner_sealer_call_seconds", "sealer" => self.service, "call" => call.name)
            .record(started.elapsed().as_secs_f64());
        self.record_result(call, &result);
        result
    }

    fn admit(&self, call: Call<'_>) -> Result<(), CallError> {
        let mut state = self.state.lock();
        let now = Instant::now();
        if let Some(paused_until) = state.paused_until
            && now < paused_until
        {
            let remaining = paused_until - now;
            let hint = format!(
                "{} asked to wait another {} ms",
                self.endpoint,
                remaining.as_millis()
            );
            return Err(CallError {
                retry_after: Some(remaining),
                ..call.failed(Failure::Throttled, hint, None)
            });
        }

        state.breaker.admit(now).map_err(|wait| {
            self.count_call(call, Failure::CircuitOpen(wait).label());
            let error = call.failed(
                Failure::CircuitOpen(wait),
                format!("last failure: {}", state.last_failure),
                None,
            );
            CallError {
                retry_after: Some(wait),
                ..error
            }
        })
    }

    fn record_result<T>(&self, call: Call<'_>, result: &Result<T, CallError>) {
        let error = result.as_ref().err();
        self.count_call(call, error.map_or("ok", |error| error.failure.label()));

        let now = Instant::now();
        let outage = error.filter(|error| error.failure.is_outage());
        let throttled = error.filter(|error| error.failure == Failure::Throttled);

        let mut state = self.state.lock();
        let was_open = state.breaker.is_open();
        state.breaker.record(now, outage.is_none());
        let is_open = state.breaker.is_open();
        state.service_has_answered |= outage.is_none();
        // An outage or throttling starts or continues a stall; any other result ends it.
        if outage.is_some() || throttled.is_some() {
            state.stalled_since.get_or_insert(now);
        } else {
            state.stalled_since = None;
        }
        if let Some(pause) = throttled.and_then(requested_pause) {
            state.paused_until = state.paused_until.max(Some(now + pause));
        }
        if let Some(error) = outage {
            state.last_failure = error.to_string();
        }
        let first_throttled = throttled.filter(|_| !state.has_throttled);
        state.has_throttled |= throttled.is_some();
        drop(state);

        if let Some(error) = first_throttled {
            tracing::warn!(
                service = self.service,
                %error,
                "a key service is throttling calls; backing off"
            );
        }

        if was_open != is_open {
            let value = if is_open { 1.0 } else { 0.0 };
            metrics::gauge!("consigner_sealer_breaker_open", "sealer" => self.service).set(value);
            tracing::info!(
                service = self.service,
                open = is_open,
                "the circuit breaker of a key service changed state"
            );
        }
    }

    fn count_call(&self, call: Call<'_>, outcome: &'static str) {
        metrics::counter!(
            "consigner_sealer_calls_total",
            "sealer" => self.service, "call" => call.name, "outcome" => outcome
        )
        .increment(1);
    }
}

/// The pause that the service asks for, capped at [`RETRY_AFTER_MAX`].
fn requested_pause(error: &CallError) -> Option<Duration> {
    error.retry_after.map(|pause| pause.min(RETRY_AFTER_MAX))
}

/// The value of a `Retry-After` header: seconds, or a date.
pub(crate) fn retry_after(header: &str) -> Option<Duration> {
    let until_date = || {
        httpdate::parse_http_date(header.trim())
            .ok()?
            .duration_since(SystemTime::now())
            .ok()
    };
    header
        .trim()
        .parse()
        .ok()
        .map(Duration::from_secs)
        .or_else(until_date)
}

/// A random duration up to `limit`.
fn full_jitter(limit: Duration) -> Duration {
    let mut random = [0_u8; 4];
    // Without randomness, use the full pause.
    let fraction = getrandom::fill(&mut random).map_or(1.0, |()| {
        f64::from(u32::from_le_bytes(random)) / f64::from(u32::MAX)
    });
    limit.mul_f64(fraction)
}

#[cfg(all(test, feature = "services"))]
mod tests;
