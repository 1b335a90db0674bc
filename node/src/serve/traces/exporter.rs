//! Takes spans from their queue and sends them in batches. Spans that the collector does not accept
//! are dropped and counted.

use super::collector::Collector;
use super::otlp;
use bytes::Bytes;
use consigner_base::backoff::{Backoff, jitter};
use consigner_base::error::one_line;
use consigner_base::trace::Record;
use consigner_net::{ClientError, Response};
use http::header::RETRY_AFTER;
use metrics::{counter, describe_counter};
use opentelemetry_proto::tonic::resource::v1::Resource;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

const EXPORTED: &str = "consigner_trace_spans_exported_total";
const DROPPED: &str = "consigner_trace_spans_dropped_total";

/// The values of `reason`.
const QUEUE_FULL: &str = "queue_full";
const UNREACHABLE: &str = "unreachable";
const REFUSED: &str = "refused";

/// The capacity of the queue, about 10 MB. It holds the spans of one slot's attestations with
/// 100,000 validators.
const QUEUE_MAX: usize = 16_384;

/// Spans per request, about 300 kB, which is well below the 1 MB limit that proxies commonly have.
const BATCH_MAX: usize = 1_024;

/// The pause after a batch that was not full. The queue is polled, so that no span has to wake a
/// thread.
const INTERVAL: Duration = Duration::from_millis(500);

const PAUSE_MAX: Duration = Duration::from_secs(30);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Why a batch of spans was not delivered.
struct Failure {
    reason: &'static str,
    description: String,
    /// Whether sending them again may help, and cannot duplicate them.
    may_retry: bool,
    retry_after: Duration,
}

impl Failure {
    fn unreachable(error: &ClientError) -> Self {
        let may_retry = !matches!(
            error,
            ClientError::Deadline { .. } | ClientError::TooLarge { .. }
        );
        Self {
            reason: UNREACHABLE,
            description: one_line(error),
            may_retry,
            retry_after: Duration::ZERO,
        }
    }

    /// The body is not quoted: it may repeat a token.
    fn refused(response: &Response) -> Self {
        let seconds = response
            .headers
            .get(RETRY_AFTER)
            .and_then(|value| value.to_str().ok()?.parse().ok());
        Self {
            reason: REFUSED,
            description: format!("the collector answered {}", response.status),
            // The statuses that OTLP calls retryable.
            may_retry: matches!(response.status.as_u16(), 429 | 502..=504),
            retry_after: Duration::from_secs(seconds.unwrap_or(0)).min(PAUSE_MAX),
        }
    }
}

pub(super) struct Exporter {
    collector: Collector,
    resource: Resource,
    queue: Receiver<Box<Record>>,
    /// Spans that were dropped because the queue was full and are not logged yet.
    overflow: Arc<AtomicU64>,
    backoff: Backoff,
    logged_at: Option<Instant>,
    not_logged: u64,
    stop: CancellationToken,
}

impl Exporter {
    /// An exporter, and the sink that fills its queue without ever waiting.
    pub(super) fn new(
        collector: Collector,
        resource: Resource,
        stop: CancellationToken,
    ) -> (Self, impl Fn(Box<Record>) + Send + Sync + 'static) {
        describe_counter!(EXPORTED, "Spans that the collector accepted");
        describe_counter!(DROPPED, "Spans that were lost, by reason");
        counter!(EXPORTED).increment(0);
        for reason in [QUEUE_FULL, UNREACHABLE, REFUSED] {
            counter!(DROPPED, "reason" => reason).increment(0);
        }

        let (sender, queue) = sync_channel(QUEUE_MAX);
        let overflow = Arc::new(AtomicU64::new(0));
        let overflowed = Arc::clone(&overflow);
        let dropped = counter!(DROPPED, "reason" => QUEUE_FULL);
        let sink = move |record| {
            if sender.try_send(record).is_err() {
                dropped.increment(1);
                overflowed.fetch_add(1, Ordering::Relaxed);
            }
        };

        let backoff = Backoff::new(INTERVAL, PAUSE_MAX);
        (
            Self {
                collector,
                resource,
                queue,
                overflow,
                backoff,
                logged_at: None,
                not_logged: 0,
                stop,
            },
            sink,
        )
    }

    /// Exports spans until cancelled, then drains the queue and returns.
    pub(super) async fn run(mut self) {
        loop {
            let is_stopping = self.stop.is_cancelled();
            let batch: Vec<Record> = self
                .queue
                .try_iter()
                .take(BATCH_MAX)
                .map(|record| *record)
                .collect();
            let is_queue_drained = batch.len() < BATCH_MAX;

            if !batch.is_empty() {
                self.export(batch).await;
            }
            let overflowed = self.overflow.swap(0, Ordering::Relaxed);
            self.log_dropped(overflowed, "the queue is full; lower traces.sample-ratio");

            if is_queue_drained && is_stopping {
                return;
            }
            if is_queue_drained {
                self.sleep_unless_stopped(INTERVAL).await;
            }
        }
    }

    /// Sends a batch. Retries at most once, because newer spans are waiting.
    async fn export(&mut self, batch: Vec<Record>) {
        let spans = batch.len() as u64;
        let body = otlp::encode(&self.resource, batch);

        let mut sent = self.send(body.clone(), spans).await;
        if let Err(failure) = &sent
            && failure.may_retry
        {
            self.back_off_and_reload(failure).await;
            sent = self.send(body, spans).await;
        }

        if let Err(failure) = sent {
            counter!(DROPPED, "reason" => failure.reason).increment(spans);
            self.log_dropped(spans, &failure.description);
            self.back_off_and_reload(&failure).await;
        }
    }

    async fn send(&mut self, body: Bytes, spans: u64) -> Result<(), Failure> {
        let response = self
            .collector
            .post(body)
            .await
            .map_err(|error| Failure::unreachable(&error))?;
        if !response.status.is_success() {
            return Err(Failure::refused(&response));
        }

        self.backoff.reset();
        let partial = otlp::rejected(response.body);
        let rejected = u64::try_from(partial.rejected_spans)
            .unwrap_or(0)
            .min(spans);

        counter!(EXPORTED).increment(spans - rejected);
        counter!(DROPPED, "reason" => REFUSED).increment(rejected);
        self.log_dropped(
            rejected,
            &format!(
                "the collector rejected the spans: {:.200}",
                partial.error_message
            ),
        );
        Ok(())
    }

    /// Backs off, and then reads the files again: a token or a CA may have been renewed.
    async fn back_off_and_reload(&mut self, failure: &Failure) {
        let pause = jitter(self.backoff.next_pause()).max(failure.retry_after);
        self.sleep_unless_stopped(pause).await;

        if let Err(error) = self.collector.reload()
            && self.claim_log_line()
        {
            tracing::warn!(
                reason = failure.description,
                error = error.to_string(),
                "cannot reload a file for the trace collector"
            );
        }
    }

    /// Sleeps for `pause`, or until the exporter is cancelled.
    async fn sleep_unless_stopped(&mut self, pause: Duration) {
        self.stop
            .run_until_cancelled(tokio::time::sleep(pause))
            .await;
    }

    /// Logs one line for all spans dropped since the previous line.
    fn log_dropped(&mut self, dropped: u64, reason: &str) {
        self.not_logged += dropped;
        if dropped > 0 && self.claim_log_line() {
            let spans = std::mem::take(&mut self.not_logged);
            tracing::warn!(
                spans,
                endpoint = self.collector.config.endpoint,
                reason,
                "trace spans are dropped"
            );
        }
    }

    fn claim_log_line(&mut self) -> bool {
        let is_due = self
            .logged_at
            .is_none_or(|logged_at| logged_at.elapsed() >= LOG_INTERVAL);
        if is_due {
            self.logged_at = Some(Instant::now());
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Diagnostics, Settings, TracesConfig};
    use consigner_base::trace::{Context, Kind};
    use consigner_keys::FileUser;
    use std::time::UNIX_EPOCH;

    #[test]
    fn a_full_queue_drops_and_counts_instead_of_waiting() {
        let endpoint = "http://localhost/never-called".to_owned();
        let config = TracesConfig {
            endpoint,
            sample_ratio: 1.0,
            ca: None,
            headers_file: None,
        };
        let collector = Collector::load(
            &config,
            &FileUser::this_process(),
            &mut Diagnostics::new(&Settings::default()),
        );
        let (exporter, sink) = Exporter::new(
            collector.unwrap(),
            Resource::default(),
            CancellationToken::new(),
        );

        let record = Record {
            name: "sign",
            kind: Kind::Internal,
            context: Context {
                trace_id: 1,
                span_id: 1,
                is_sampled: true,
            },
            parent: None,
            tracestate: String::new(),
            start: UNIX_EPOCH,
            end: UNIX_EPOCH,
            attributes: Vec::new(),
            error: None,
        };

        (0..QUEUE_MAX + 3).for_each(|_| sink(Box::new(record.clone())));
        assert_eq!(
            (
                exporter.queue.try_iter().count(),
                exporter.overflow.load(Ordering::Relaxed)
            ),
            (QUEUE_MAX, 3)
        );
    }
}
