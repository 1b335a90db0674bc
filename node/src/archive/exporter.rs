//! The exporter's loop. While this node leads: connect, backfill, then repeatedly write a batch and
//! move the cursor. Between batches, rows that were archived earlier are compared with the outbox.
//!
//! Every failure is handled alike: drop the connection, pause, and start again from the database's
//! head.

use super::backfill::backfill;
use super::batch::BatchSize;
use super::compare::Comparison;
use super::status::SharedStatus;
use super::writer::Writer;
use consigner_api::ArchiveAccessError;
use consigner_base::backoff::{Backoff, jitter};
use consigner_base::time::{now_ms, until_next_multiple};
use consigner_postgres::archive::{ArchiveDb, ArchiveError, ErrorKind};
use consigner_raft::{Cluster, Leadership, Maintenance};
use consigner_wire::BackfillReport;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// How often a sleeping exporter checks whether this node leads.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The pause after a failure. It starts short because a restarted database is back within seconds,
/// and is capped so that an operator's fix takes effect within a minute.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// How often a full comparison is started while nothing fails. This is within the default of
/// `keep-confirmed`, so the outbox still has the rows to compare with.
const COMPARISON_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

/// After each batch, the comparison pauses for this multiple of the time that the batch took. That
/// keeps the load on signing and on the database low.
const COMPARISON_PAUSE_FACTOR: u32 = 9;

/// An operator's `archive backfill`.
pub(super) struct BackfillRequest {
    pub(super) accept_gap: bool,
    pub(super) answer: oneshot::Sender<Result<BackfillReport, ArchiveAccessError>>,
}

pub(super) struct Exporter {
    pub(super) cluster: Maintenance,
    pub(super) database: ArchiveDb,
    pub(super) batch_size: BatchSize,
    pub(super) flush_interval: Duration,
    pub(super) status: Arc<SharedStatus>,
    pub(super) requests: mpsc::Receiver<BackfillRequest>,
}

impl Exporter {
    /// Runs until it is dropped.
    pub(super) async fn run(&mut self) {
        let mut failures = 0;
        let mut comparison = Comparison { after: 0, upto: 0 };

        loop {
            if let Ok(request) = self.requests.try_recv() {
                let result = self.backfill_on_request(request.accept_gap).await;
                let _caller_left = request.answer.send(result);
            }

            if !is_leader(&self.cluster) {
                failures = 0;
                self.status.set_following();
                sleep_or_wake_early(&self.cluster, &self.requests, LEADER_POLL_INTERVAL).await;
            } else if let Err(error) = self.export(&mut failures, &mut comparison).await {
                failures += 1;
                // These are normal when leadership has just moved, and the next backfill usually
                // resolves them.
                let is_routine = matches!(
                    error.kind,
                    ErrorKind::Behind | ErrorKind::Hole | ErrorKind::Cluster
                );
                if failures > 1 || !is_routine {
                    self.status.record_failure(&error, now_ms());
                    let pause = jitter(BACKOFF.pause_after(failures));
                    sleep_or_wake_early(&self.cluster, &self.requests, pause).await;
                }
            }
        }
    }

    /// Exports until something fails, this node stops leading, or a backfill or a new comparison is
    /// due.
    ///
    /// A comparison takes hours, so one that an earlier connection left unfinished is completed
    /// before a new one begins.
    async fn export(
        &mut self,
        failures: &mut u32,
        current_comparison: &mut Comparison,
    ) -> Result<(), ArchiveError> {
        let mut writer = Writer::connect(
            &self.database,
            &self.cluster,
            &self.status,
            &mut self.batch_size,
        )
        .await?;
        let (mut cursor, _) = backfill(&mut writer, None).await?;

        let connected_at = Instant::now();
        let mut queued_comparison = Some(Comparison {
            after: 0,
            upto: cursor.index,
        });
        let mut next_step_at = connected_at;
        let mut is_first_batch = true;

        while is_leader(&self.cluster) && self.requests.is_empty() {
            writer.check_successor().await?;
            let batch = writer.read(cursor, u64::MAX).await?;
            if batch.after == cursor {
                // There is nothing to write, so check that the database has not lost rows. A
                // failover can go unnoticed otherwise, because a connection pooler keeps the
                // connection open.
                writer.archive.check_head(&writer.archived, &cursor).await?;
            } else {
                writer.write(&batch).await?;
                writer.advance(&cursor, batch.after).await?;
                cursor = batch.after;
            }

            if std::mem::take(&mut is_first_batch) {
                self.status.set_exporting();
                *failures = 0;
            }

            if batch.is_full(writer.batch_size.rows()) {
                continue;
            }

            if let Some(comparison) = queued_comparison.take_if(|_| current_comparison.is_done()) {
                *current_comparison = comparison;
            }
            if current_comparison.is_done() && connected_at.elapsed() >= COMPARISON_INTERVAL {
                break;
            }

            let now = Instant::now();
            if !current_comparison.is_done() && now >= next_step_at {
                match current_comparison
                    .compare_next_batch(&mut writer, &cursor)
                    .await
                {
                    Err(error) if error.kind == ErrorKind::Conflict => {
                        self.status.record_altered_row(error)
                    }
                    // The rows were purged from the outbox in the meantime, so there is nothing to
                    // compare.
                    Err(error) if error.kind == ErrorKind::Hole => {}
                    compared => compared?,
                }
                next_step_at = Instant::now() + now.elapsed() * COMPARISON_PAUSE_FACTOR;
            }

            sleep_or_wake_early(&self.cluster, &self.requests, self.flush_interval).await;
        }

        Ok(())
    }

    async fn backfill_on_request(
        &mut self,
        accept_gap: bool,
    ) -> Result<BackfillReport, ArchiveAccessError> {
        check_is_leader(&self.cluster)?;
        let writer = Writer::connect(
            &self.database,
            &self.cluster,
            &self.status,
            &mut self.batch_size,
        )
        .await;

        let mut writer = writer.map_err(to_access_error)?;
        let (_, report) = backfill(&mut writer, Some(accept_gap))
            .await
            .map_err(to_access_error)?;
        Ok(report)
    }
}

/// Sleeps for `duration`, but wakes early when this node gains or loses the leadership, or a
/// backfill request arrives.
async fn sleep_or_wake_early(
    cluster: &Cluster,
    requests: &mpsc::Receiver<BackfillRequest>,
    duration: Duration,
) {
    let deadline = Instant::now() + duration;
    let was_leader = is_leader(cluster);
    while Instant::now() < deadline && requests.is_empty() && is_leader(cluster) == was_leader {
        let next_poll = Instant::now() + until_next_multiple(LEADER_POLL_INTERVAL);
        tokio::time::sleep_until(deadline.min(next_poll)).await;
    }
}

fn is_leader(cluster: &Cluster) -> bool {
    matches!(cluster.leadership(), Leadership::This)
}

pub(super) fn check_is_leader(cluster: &Cluster) -> Result<(), ArchiveAccessError> {
    let leader = match cluster.leadership() {
        Leadership::This => return Ok(()),
        Leadership::Other { id, member } if member.api_url.is_empty() => format!("node {id}"),
        Leadership::Other { id, member } => format!("node {id}, {}", member.api_url),
        Leadership::Unknown => "an election is in progress".to_owned(),
    };
    Err(ArchiveAccessError::NotLeader(leader))
}

fn to_access_error(error: ArchiveError) -> ArchiveAccessError {
    match error.class() {
        "behind" | "conflict" | "foreign" | "schema" => ArchiveAccessError::Refused(error.message),
        _ => ArchiveAccessError::Away(error.message),
    }
}
