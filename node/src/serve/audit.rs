//! A node's audit log: writes the lines that `api` produces, and anchors the end of their hash
//! chain in the cluster.
//!
//! An attacker with a node's disk also has the key that signs its chain, but cannot change the
//! anchors on other nodes. So the chain is anchored soon after every change, and every few minutes
//! while lines are added.

mod opening;

use crate::config::AuditConfig;
use consigner_api::audit::{AuditSink, StoredLine};
use consigner_base::error::one_line;
use consigner_raft::Maintenance;
use consigner_rules::command::{AuditAnchor, Rejection};
use consigner_rules::primitives::ClusterId;
use consigner_rules::{AuditEntry, Outcome};
use consigner_storage::audit::{Lookup, read_lines};
use consigner_storage::{AuditError, AuditOptions};
use futures::future::{self, BoxFuture};
use metrics::{counter, describe_counter, describe_gauge, gauge};
use opening::LazyLog;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, timeout};

/// Changes come in bursts (an import of a thousand keys); those within this delay share one anchor.
const ANCHOR_DELAY: Duration = Duration::from_secs(2);

/// Timeout of proposing an anchor; it is retried later.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout of the barrier before reading this log's anchors; it is retried.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause between retries while there is no leader.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Pause between attempts to open the log. It is long because an operator must first free or mount
/// a disk.
const REOPEN_PAUSE: Duration = Duration::from_secs(30);

const LINES: &str = "consigner_audit_lines_total";
const DROPPED_LINES: &str = "consigner_audit_left_out_total";
const WRITE_ERRORS: &str = "consigner_audit_write_errors_total";
const BREAKS: &str = "consigner_audit_chain_breaks_total";
const TORN: &str = "consigner_audit_torn_total";
const FAILING: &str = "consigner_audit_failing";
const QUEUE: &str = "consigner_audit_queue";
const SEQUENCE: &str = "consigner_audit_sequence";
const ANCHORED: &str = "consigner_audit_anchored_sequence";

/// The audit of this node.
pub struct NodeAudit {
    log: Arc<LazyLog>,
    dir: PathBuf,
    node: u64,
    /// Notified when a change is recorded.
    changed: Arc<Notify>,
    /// The newest anchored line.
    anchored: AtomicU64,
}

impl NodeAudit {
    /// Opens the audit log, blocking for a bounded time. If the disk is unusable the node starts
    /// anyway, and refuses changes until a retry succeeds.
    pub fn open(
        audit: &AuditConfig,
        node: u64,
        cluster_id: ClusterId,
    ) -> Result<Arc<Self>, AuditError> {
        let options = AuditOptions {
            rotate_bytes: audit.rotate_bytes,
            files_max: usize::try_from(audit.files_max).unwrap_or(usize::MAX),
            checkpoint_lines: audit.checkpoint_lines,
            checkpoint_every: audit.checkpoint_interval,
            ..AuditOptions::new(audit.dir.clone(), node, cluster_id.0)
        };
        let log = LazyLog::open(options, REOPEN_PAUSE)?;

        Ok(Arc::new(Self {
            log,
            dir: audit.dir.clone(),
            node,
            changed: Arc::default(),
            anchored: AtomicU64::new(0),
        }))
    }

    /// Compares the chain with the cluster's anchors once, then keeps anchoring it until cancelled.
    pub async fn keep_anchored(self: Arc<Self>, cluster: Maintenance, interval: Duration) {
        while !self.clone().compare_with_anchors(&cluster).await {
            sleep(RETRY_PAUSE).await;
        }

        let mut next_anchor_at = Instant::now();
        loop {
            tokio::select! {
                () = self.changed.notified() => sleep(ANCHOR_DELAY).await,
                () = tokio::time::sleep_until(next_anchor_at) => {}
            }

            let is_anchored = self.clone().anchor_now(&cluster, PROPOSE_TIMEOUT).await;
            next_anchor_at = Instant::now() + if is_anchored { interval } else { RETRY_PAUSE };
        }
    }

    /// Compares the log with the cluster's anchors, and starts a new segment if an anchored line is
    /// missing or differs. Returns `false` if the comparison must be retried.
    async fn compare_with_anchors(self: Arc<Self>, cluster: &Maintenance) -> bool {
        if self.log.opened().is_err()
            || cluster.ready().is_err()
            || cluster.barrier(BARRIER_TIMEOUT).await.is_err()
        {
            return false;
        }

        let own_anchors = |state: &consigner_rules::State| {
            let anchors = state
                .audit_anchors()
                .filter(|anchor| anchor.node == self.node);
            anchors.cloned().collect::<Vec<AuditAnchor>>()
        };
        let mut anchors = cluster.read(own_anchors);
        anchors.sort_by_key(|anchor| anchor.sequence);
        let last_sequence = anchors.last().map_or(0, |anchor| anchor.sequence);

        let audit = self.clone();
        match tokio::task::spawn_blocking(move || audit.first_anchor_mismatch(&anchors)).await {
            Ok(Ok(None)) => true,
            Ok(Ok(Some(reason))) => self.begin_segment(last_sequence, reason).await,
            Ok(Err(error)) => {
                tracing::error!(%error, "the audit log cannot be compared with the cluster's anchors");
                false
            }
            Err(_) => false,
        }
    }

    fn first_anchor_mismatch(&self, anchors: &[AuditAnchor]) -> Result<Option<String>, AuditError> {
        let log = self.log.opened().map_err(AuditError::Failing)?;

        for AuditAnchor { sequence, hash, .. } in anchors {
            let problem = match log.find(*sequence)? {
                Lookup::Here(found) if found == *hash => continue,
                Lookup::Behind => continue,
                Lookup::Here(_) => "the cluster has anchored a different line with this number",
                Lookup::Missing => {
                    "the cluster has anchored this line, but it is missing from this node's \
                     audit log"
                }
            };
            return Ok(Some(format!(
                "line {sequence}, hash {}: {problem}",
                hex::encode(hash)
            )));
        }

        Ok(None)
    }

    async fn begin_segment(&self, after: u64, reason: String) -> bool {
        let Ok(log) = self.log.opened() else {
            return false;
        };

        let (sender, receiver) = oneshot::channel();
        let on_done = Box::new(move |result: Result<u64, AuditError>| drop(sender.send(result)));
        log.begin_segment(after, reason, on_done);
        matches!(receiver.await, Ok(Ok(_)))
    }

    /// Anchors the end of the chain, if it has moved. Returns `false` if it must be tried again.
    pub async fn anchor_now(self: Arc<Self>, cluster: &Maintenance, deadline: Duration) -> bool {
        timeout(deadline, self.propose_anchor(cluster, deadline))
            .await
            .unwrap_or(false)
    }

    async fn propose_anchor(&self, cluster: &Maintenance, deadline: Duration) -> bool {
        let Ok(log) = self.log.opened() else {
            return false;
        };

        let anchor = log.head();
        let sequence = anchor.sequence;
        if sequence <= self.anchored.load(Ordering::Relaxed) {
            return true;
        }

        let proposed = cluster.anchor_audit(anchor, deadline).await;
        match proposed {
            Ok(Some(Outcome::AuditAnchored)) => {
                self.anchored.fetch_max(sequence, Ordering::Relaxed);
                true
            }
            Ok(Some(Outcome::Rejected(Rejection::AuditWentBack {
                sequence: anchored_sequence,
            }))) if anchored_sequence > sequence => {
                let reason = format!(
                    "the cluster has anchored line {anchored_sequence} of this audit chain, but \
                     the chain on this node ends at line {sequence}"
                );
                self.begin_segment(anchored_sequence, reason).await;
                false
            }
            Ok(outcome) => {
                tracing::error!(?outcome, sequence, "the audit log was not anchored");
                // Do not retry at once; the next regular attempt proposes the anchor again.
                true
            }
            Err(error) => {
                tracing::debug!(%error, sequence, "the audit log could not be anchored; will retry");
                false
            }
        }
    }

    /// Writes what is queued and a last checkpoint. Blocks on the disk.
    pub fn close(&self) {
        self.log.close();
    }

    /// Sets the metrics, before a scrape.
    #[expect(
        clippy::cast_precision_loss,
        reason = "lines of an audit are far fewer than 2^52"
    )]
    pub fn record(&self) {
        let stats = self.log.stats();
        counter!(LINES).absolute(stats.lines);
        counter!(DROPPED_LINES).absolute(stats.left_out);
        counter!(WRITE_ERRORS).absolute(stats.write_errors);
        counter!(BREAKS).absolute(stats.breaks);
        counter!(TORN).absolute(stats.torn);
        gauge!(FAILING).set(f64::from(u8::from(stats.failing)));
        gauge!(QUEUE).set(stats.queued as f64);
        gauge!(SEQUENCE).set(self.log.opened().map_or(0, |log| log.head().sequence) as f64);
        gauge!(ANCHORED).set(self.anchored.load(Ordering::Relaxed) as f64);
    }
}

/// Registers the help texts.
pub fn describe() {
    describe_counter!(
        LINES,
        "Audit log lines on this node's disk, including checkpoints"
    );
    describe_counter!(
        DROPPED_LINES,
        "Audit log lines dropped because the queue was full or the disk failed"
    );
    describe_counter!(WRITE_ERRORS, "Failed writes to the audit log");
    describe_counter!(
        BREAKS,
        "Times that the audit log's hash chain failed verification; investigate any increase"
    );
    describe_counter!(
        TORN,
        "Incomplete writes that a crash left at the end of an audit file and that were truncated"
    );
    describe_gauge!(
        FAILING,
        "1 while the audit log cannot be written: changes are refused"
    );
    describe_gauge!(QUEUE, "Audit log lines waiting to be written to disk");
    describe_gauge!(
        SEQUENCE,
        "Sequence number of the newest audit log line on this node's disk"
    );
    describe_gauge!(
        ANCHORED,
        "Number of the newest line of this node's audit log that is anchored in the cluster"
    );
}

impl AuditSink for NodeAudit {
    fn note(&self, entry: AuditEntry) {
        match self.log.opened() {
            Ok(log) => log.append(entry),
            Err(_not_open) => self.log.count_dropped_line(),
        }
    }

    fn read(
        &self,
        since_ms: u64,
        on_line: &mut dyn FnMut(StoredLine) -> ControlFlow<()>,
    ) -> Result<u64, String> {
        if self.log.stats().failing {
            return Err("the node cannot write its audit log".to_owned());
        }

        read_lines(&self.dir, Some(since_ms), |line, _| on_line(line))
            .map_err(|error| one_line(&error))
    }

    fn keep(&self, entry: AuditEntry) -> BoxFuture<'_, Result<(), String>> {
        let log = match self.log.opened() {
            Ok(log) => log,
            Err(reason) => {
                self.log.count_dropped_line();
                return Box::pin(future::ready(Err(reason)));
            }
        };

        let (sender, receiver) = oneshot::channel();
        let changed = self.changed.clone();
        let on_done = Box::new(move |result: Result<u64, AuditError>| {
            changed.notify_one();
            // The caller may have hung up; the line is written anyway.
            drop(sender.send(result));
        });
        log.append_durably(entry, on_done);

        Box::pin(async move {
            let written = receiver
                .await
                .map_err(|_| "the audit log writer has stopped".to_owned())?;
            written.map(drop).map_err(|error| error.to_string())
        })
    }
}
