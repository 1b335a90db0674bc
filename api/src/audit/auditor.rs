//! Counts and logs each event, and hands it to the sink.

use super::event::{Actor, Event, Operation, Outcome};
use super::line::{self, AuditError, AuditSink, StoredLine};
use super::rate_limit::{AuditRateLimit, Budgets};
use crate::metrics;
use consigner_rules::AuditEntry;
use futures::TryFutureExt as _;
use futures::future::{BoxFuture, ready, try_join_all};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// How long a change waits for its record to be durable; a slower disk counts as broken.
const DURABLE_DEADLINE: Duration = Duration::from_secs(10);

/// The most records of one call that are in flight to the disk. Even with a full queue, the sink
/// reserves room for two such calls, which is how many key-changing calls may run at once.
const WRITE_BATCH_MAX: usize = 500;

/// The delay between the first dropped record and the record that counts the dropped ones.
const REPORT_DELAY: Duration = Duration::from_secs(5);

/// Records events. Cheap to clone.
#[derive(Clone)]
pub struct Auditor(Arc<Inner>);

/// Resolves when records are on disk.
pub type DurableWrite = BoxFuture<'static, Result<(), AuditError>>;

struct Inner {
    sink: Arc<dyn AuditSink>,
    budgets: Budgets,
    duties_one_in: u64,
    duties: AtomicU64,
}

struct LogOnly;

impl AuditSink for LogOnly {
    fn note(&self, _line: AuditEntry) {}

    fn keep(&self, _line: AuditEntry) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(ready(Ok(())))
    }
}

impl Auditor {
    /// Records to the log and to `sink`, but no duties.
    #[must_use]
    pub fn new(sink: Arc<dyn AuditSink>) -> Self {
        Self::with_duties(sink, 0)
    }

    /// Like [`Self::new`], but also records one in `one_in` duty signatures; 0 records none.
    /// Blocks, exits, deposits and registrations do not count as duties, and are always recorded.
    #[must_use]
    pub fn with_duties(sink: Arc<dyn AuditSink>, one_in: u64) -> Self {
        Self(Arc::new(Inner {
            sink,
            budgets: Budgets::default(),
            duties_one_in: one_in,
            duties: AtomicU64::new(0),
        }))
    }

    /// Records to the log only.
    #[must_use]
    pub fn to_log_only() -> Self {
        Self::new(Arc::new(LogOnly))
    }

    /// Records a decision or an observation, without waiting for the disk.
    pub fn record(&self, event: &Event<'_>) {
        self.0.sink.note(count_and_log(event));
    }

    /// Records an event that a caller can cause at will: always counted, but written only within a
    /// rate limit.
    pub fn record_rate_limited(&self, limit: AuditRateLimit, event: &Event<'_>) {
        if self.try_take_budget(limit, event.actor) {
            self.record(event)
        } else {
            count_event(event)
        }
    }

    /// Like [`Self::record_rate_limited`], but writes nothing to the process log, for events that
    /// the caller has already logged.
    pub(crate) fn record_unlogged_rate_limited(&self, limit: AuditRateLimit, event: &Event<'_>) {
        count_event(event);
        if self.try_take_budget(limit, event.actor) {
            self.0.sink.note(line::entry(event));
        }
    }

    /// Records an event with `time_ms` as its timestamp, without writing to the process log.
    pub(crate) fn record_unlogged_since(&self, time_ms: u64, event: &Event<'_>) {
        self.0.sink.note(AuditEntry {
            time_ms,
            ..line::entry(event)
        });
    }

    /// See [`AuditSink::read`].
    pub(crate) fn read(
        &self,
        since_ms: u64,
        on_line: &mut dyn FnMut(StoredLine) -> ControlFlow<()>,
    ) -> Result<u64, String> {
        self.0.sink.read(since_ms, on_line)
    }

    /// [`Self::record_rate_limited`] for a refused call.
    pub(crate) fn record_refusal(
        &self,
        limit: AuditRateLimit,
        actor: &Actor,
        operation: Operation,
        reason: &str,
    ) {
        self.record_rate_limited(
            limit,
            &Event::new(actor, operation, Outcome::Refused, reason),
        );
    }

    /// Records that a change is about to be tried, whatever `event.outcome` says. Nothing may be
    /// proposed before this has succeeded.
    pub fn record_begun(&self, event: &Event<'_>) -> DurableWrite {
        self.record_all_begun([*event])
    }

    /// [`Self::record_begun`] for a change of many keys. Events are logged at once, not when the
    /// result is awaited.
    pub fn record_all_begun<'a>(
        &self,
        events: impl IntoIterator<Item = Event<'a>>,
    ) -> DurableWrite {
        let lines = events.into_iter().map(|event| {
            count_and_log(&Event {
                outcome: Outcome::Begun,
                ..event
            })
        });

        Box::pin(
            self.clone()
                .write_durably(lines.collect())
                .map_err(AuditError::IntentNotRecorded),
        )
    }

    /// Records the outcome of a change; to be awaited before the change is answered.
    pub fn record_outcome(&self, event: &Event<'_>) -> DurableWrite {
        self.record_outcomes([*event])
    }

    /// [`Self::record_outcome`] for a change of many keys.
    pub fn record_outcomes<'a>(&self, events: impl IntoIterator<Item = Event<'a>>) -> DurableWrite {
        let lines = events.into_iter().map(|event| count_and_log(&event));

        Box::pin(
            self.clone()
                .write_durably(lines.collect())
                .map_err(AuditError::OutcomeNotRecorded),
        )
    }

    /// Whether to record this duty signature. Advances the sampling counter.
    pub(crate) fn sample_duty(&self) -> bool {
        let one_in = self.0.duties_one_in;
        one_in > 0
            && self
                .0
                .duties
                .fetch_add(1, Ordering::Relaxed)
                .is_multiple_of(one_in)
    }

    fn try_take_budget(&self, limit: AuditRateLimit, actor: &Actor) -> bool {
        let schedule_report = || {
            // Outside a runtime, the count is kept for a later report.
            let Ok(runtime) = tokio::runtime::Handle::try_current() else {
                return false;
            };
            runtime.spawn(self.clone().report_dropped_records(limit));
            true
        };

        self.0
            .budgets
            .take(limit, &actor.identity, Instant::now(), schedule_report)
    }

    async fn report_dropped_records(self, limit: AuditRateLimit) {
        tokio::time::sleep(REPORT_DELAY).await;

        let reason = format!(
            "{} further lines: {}",
            self.0.budgets.take_dropped_count(limit),
            limit.description()
        );
        self.record(&Event::new(
            &Actor::node(),
            Operation::LeftOut,
            Outcome::Done,
            &reason,
        ));
    }

    async fn write_durably(self, lines: Vec<AuditEntry>) -> Result<(), String> {
        for chunk in lines.chunks(WRITE_BATCH_MAX) {
            let writes = try_join_all(chunk.iter().map(|line| self.0.sink.keep(line.clone())));
            let timed_out = |_| {
                Err(format!(
                    "the write did not reach the disk within {} s",
                    DURABLE_DEADLINE.as_secs()
                ))
            };
            let result = tokio::time::timeout(DURABLE_DEADLINE, writes)
                .await
                .unwrap_or_else(timed_out);

            if let Err(reason) = result {
                metrics::count_audit_write_failure();
                tracing::error!(
                    why = reason,
                    "could not confirm that audit records were written to disk"
                );
                return Err(reason);
            }
        }
        Ok(())
    }
}

fn count_event(event: &Event<'_>) {
    metrics::count_audit_event(event.operation.name(), event.outcome.name());
}

fn count_and_log(event: &Event<'_>) -> AuditEntry {
    count_event(event);
    let line = line::entry(event);
    line::log(&line, event.outcome);
    line
}

#[cfg(test)]
mod tests;
