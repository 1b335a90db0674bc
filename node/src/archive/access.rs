//! Starts the exporter, and gives the admin API access to it and to the database.

use super::batch::{BatchSize, read_outbox};
use super::exporter::{BackfillRequest, Exporter, check_is_leader};
use super::status::SharedStatus;
use crate::config::PostgresConfig;
use consigner_api::{ArchiveAccess, ArchiveAccessError, ArchiveCall};
use consigner_base::time::{Ticker, now_ms};
use consigner_postgres::archive::filter::RowFilter;
use consigner_postgres::archive::{
    Archive, ArchiveDb, ArchiveError, ArchivedCluster, ErrorKind, ServerProof, check_network,
};
use consigner_raft::{Cluster, Maintenance, Recorded};
use consigner_rules::archive::{ArchiveCursor, ArchiveRow};
use consigner_rules::{Epoch, HistoryImport, PublicKey, Slot};
use consigner_wire::{BackfillReport, ExporterStatus};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio_util::task::AbortOnDropHandle;

/// One backfill runs and one may wait; a third is refused.
const REQUESTS_MAX: usize = 1;

/// How often the lag is measured.
const LAG_INTERVAL: Duration = Duration::from_secs(1);

/// The pause before an exporter that panicked starts again.
const RESTART_PAUSE: Duration = Duration::from_secs(60);

/// Rows fetched per query by `history export`; this many take a few megabytes.
const ROWS_PER_QUERY: usize = 10_000;

/// Maximum number of rows returned for one duty. A client that keeps retrying adds a refusal row
/// each time.
const DUTY_ROWS_MAX: usize = 10_000;

/// The application name that reading connections show in `pg_stat_activity`.
const READER_APPLICATION_NAME: &str = "consigner history export";

/// The archive of a node that exports to Postgres.
pub struct DatabaseArchive {
    cluster: Cluster,
    reader: ArchiveDb,
    status: Arc<SharedStatus>,
    requests: mpsc::Sender<BackfillRequest>,
}

/// Returns the archive, and the future that exports to it until it is dropped.
pub fn start(
    config: &PostgresConfig,
    cluster: Maintenance,
) -> (Arc<DatabaseArchive>, impl Future<Output = ()> + use<>) {
    let insecure = config.database.server == ServerProof::None;
    if insecure {
        tracing::warn!(
            database = config.database.address(),
            "archive.postgres.insecure-no-tls: records and password are sent unencrypted, and \
             the database server is not authenticated"
        );
    }

    let status = Arc::new(SharedStatus::new(config.database.address(), insecure));
    let (sender, requests) = mpsc::channel(REQUESTS_MAX);
    let exporter = Exporter {
        cluster: cluster.clone(),
        database: config.database.clone(),
        batch_size: BatchSize::new(config.batch_rows),
        flush_interval: config.flush_interval,
        status: status.clone(),
        requests,
    };

    let reader = ArchiveDb {
        application: READER_APPLICATION_NAME,
        ..config.database.clone()
    };
    let archive = DatabaseArchive {
        cluster: Cluster::clone(&cluster),
        reader,
        status,
        requests: sender,
    };

    (Arc::new(archive), supervise(exporter))
}

/// Restarts the exporter after a panic, which must not take the node down.
async fn supervise(exporter: Exporter) {
    let status = exporter.status.clone();
    let _lag_task = AbortOnDropHandle::new(tokio::spawn(measure_lag(
        status.clone(),
        Cluster::clone(&exporter.cluster),
    )));

    let exporter = Arc::new(Mutex::new(exporter));
    loop {
        let shared_exporter = exporter.clone();
        let export = async move { shared_exporter.lock().await.run().await };
        let export_task = AbortOnDropHandle::new(tokio::spawn(export));
        if let Err(panic) = export_task.await {
            let reason = format!("the exporter panicked, which is a bug in Consigner: {panic}");
            tracing::error!(reason, "the exporter crashed and will restart");
            status.record_failure(&ErrorKind::Other.error(reason), now_ms());
        }

        tokio::time::sleep(RESTART_PAUSE).await;
    }
}

/// Updates the archive lag in the status and the metrics. Runs on every node, leader or not.
async fn measure_lag(status: Arc<SharedStatus>, cluster: Cluster) {
    let mut tick = Ticker::new(LAG_INTERVAL);
    loop {
        tick.tick().await;

        let cursor = cluster.archive_cursor().map_or(0, |cursor| cursor.index);
        if let Ok(oldest) =
            read_outbox(&cluster, move |cluster| cluster.recorded_after(cursor, 1)).await
        {
            let (entries, seconds) = oldest.first().map_or((0, 0), |oldest| {
                // The outbox's row count is up to a second old, so it may include rows that are
                // already archived or miss the entry just read. Clamp it to the possible range.
                let entries_after_cursor = cluster.applied_index().saturating_sub(cursor);
                let outbox_rows = cluster.outbox_status().rows;
                let entries = outbox_rows.clamp(1, entries_after_cursor.max(1));
                (entries, seconds_waited(now_ms(), oldest.proposed_at_ms))
            });
            status.record_lag(cursor, entries, seconds);
        }
    }
}

/// Seconds since a proposal; never negative, whatever the clocks do.
const fn seconds_waited(now_ms: u64, proposed_at_ms: u64) -> u64 {
    now_ms.saturating_sub(proposed_at_ms) / 1000
}

impl DatabaseArchive {
    /// Connects for reading; nothing is written, even to a database that this cluster never used.
    async fn connect(&self) -> Result<(Archive, Vec<ArchivedCluster>), ArchiveError> {
        let mut archive = self.reader.connect().await?;
        archive.check_schema().await?;
        let clusters = archive.clusters().await?;
        Ok((archive, clusters))
    }

    /// Connects, and fails unless the database holds everything up to this cluster's cursor.
    async fn connect_and_check_complete(
        &self,
    ) -> Result<(Archive, ArchivedCluster), ArchiveAccessError> {
        let cluster_id = self
            .cluster
            .read(|state| state.identity().map(|identity| identity.cluster_id));
        let cluster_id = cluster_id.ok_or_else(|| {
            ArchiveAccessError::Refused("the cluster is not initialised yet".to_owned())
        })?;

        // Read the cursor before the database's head. Otherwise a cursor that advances in between
        // would make the database appear to have lost rows.
        let cursor = self.cluster.archive_cursor();
        let (mut archive, clusters) = self.connect().await.map_err(archive_unavailable)?;
        let archived = clusters
            .into_iter()
            .find(|archived| archived.cluster_id == cluster_id);
        let archived = archived.ok_or_else(|| {
            ArchiveAccessError::Away("the database has no records of this cluster".to_owned())
        })?;

        if let Some(cursor) = cursor {
            let head = archive.head(&archived).await.map_err(archive_unavailable)?;
            check_head_covers_cursor(&cursor, head.as_ref()).map_err(ArchiveAccessError::Away)?;
        }

        Ok((archive, archived))
    }
}

/// Checks that a database whose chain ends at `head` can contain everything up to the cursor.
fn check_head_covers_cursor(
    cursor: &ArchiveCursor,
    head: Option<&ArchiveCursor>,
) -> Result<(), String> {
    let head_index = head.map_or(0, |head| head.index);
    if head_index < cursor.index {
        return Err(format!(
            "the database holds rows up to log index {head_index} only, although it had earlier \
             confirmed rows up to {}; see `consigner archive status`",
            cursor.index
        ));
    }

    let chains_differ =
        head.is_some_and(|head| head.index == cursor.index && head.chain != cursor.chain);
    if chains_differ {
        Err("the database's content differs from what was written to it".to_owned())
    } else {
        Ok(())
    }
}

/// Appends `rows` to `entries`, grouping rows that have the same log index into one entry.
fn append_grouped_by_index(entries: &mut Vec<Recorded>, rows: Vec<ArchiveRow>) {
    for ArchiveRow {
        index,
        proposed_at_ms,
        change,
        ..
    } in rows
    {
        match entries.last_mut() {
            Some(entry) if entry.index == index => entry.changes.push(change),
            Some(_) | None => entries.push(Recorded {
                index,
                proposed_at_ms,
                changes: vec![change],
            }),
        }
    }
}

impl ArchiveAccess for DatabaseArchive {
    fn status(&self) -> ExporterStatus {
        self.status.lock().clone()
    }

    fn recorded(
        &self,
        mut after: u64,
        upto: u64,
        rows_max: usize,
    ) -> ArchiveCall<'_, Vec<Recorded>> {
        Box::pin(async move {
            let (mut archive, archived) = self.connect_and_check_complete().await?;

            let mut entries = Vec::new();
            let mut rows_read = 0;
            while rows_read < rows_max && after < upto {
                let page = archive
                    .rows_after(&archived, after, upto, ROWS_PER_QUERY)
                    .await
                    .map_err(archive_unavailable)?;
                let Some(last) = page.last() else { break };
                after = last.index;
                rows_read += page.len();
                append_grouped_by_index(&mut entries, page);
            }

            Ok(entries)
        })
    }

    fn of_duty(
        &self,
        key: PublicKey,
        slots: RangeInclusive<Slot>,
        epoch: Epoch,
    ) -> ArchiveCall<'_, Vec<Recorded>> {
        Box::pin(async move {
            let filter = RowFilter {
                public_key: Some(key),
                slots: Some(slots),
                epochs: Some(epoch..=epoch),
                max: DUTY_ROWS_MAX,
                ..RowFilter::default()
            };

            let (mut archive, _) = self.connect_and_check_complete().await?;
            let mut entries = Vec::new();
            for cluster in archive.clusters().await.map_err(archive_unavailable)? {
                let rows = archive
                    .show(&cluster, &filter)
                    .await
                    .map_err(archive_unavailable)?;
                append_grouped_by_index(&mut entries, rows);
            }
            Ok(entries)
        })
    }

    fn complete_after(&self) -> ArchiveCall<'_, u64> {
        Box::pin(async {
            let (mut archive, archived) = self.connect_and_check_complete().await?;
            let gaps = archive.gaps(&archived).await.map_err(archive_unavailable)?;
            Ok(gaps.iter().map(|gap| gap.upto).max().unwrap_or(0))
        })
    }

    fn signed_at_most<'a>(&'a self, keys: &'a [PublicKey]) -> ArchiveCall<'a, Vec<HistoryImport>> {
        Box::pin(async {
            let (mut archive, clusters) = self.connect().await.map_err(archive_unavailable)?;
            if let Some(genesis_root) = self
                .cluster
                .read(|state| Some(state.identity()?.genesis_validators_root))
            {
                check_network(&clusters, genesis_root).map_err(archive_unavailable)?;
            }
            archive
                .maxima_of(None, keys)
                .await
                .map_err(archive_unavailable)
        })
    }

    fn backfill(&self, accept_gap: bool) -> ArchiveCall<'_, BackfillReport> {
        Box::pin(async move {
            check_is_leader(&self.cluster)?;

            let (answer, reply) = oneshot::channel();
            let sent = self
                .requests
                .try_send(BackfillRequest { accept_gap, answer });
            sent.map_err(|_| {
                ArchiveAccessError::Refused("another backfill is running on this node".to_owned())
            })?;

            reply.await.unwrap_or_else(|_| {
                Err(ArchiveAccessError::Away("the node is stopping".to_owned()))
            })
        })
    }
}

fn archive_unavailable(error: ArchiveError) -> ArchiveAccessError {
    ArchiveAccessError::Away(error.message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_rules::primitives::ClusterId;

    #[test]
    fn a_clock_that_jumps_makes_no_negative_wait() {
        assert_eq!(seconds_waited(1_700_000_003_999, 1_700_000_000_000), 3);
        assert_eq!(
            seconds_waited(1_700_000_000_000, 1_700_000_900_000),
            0,
            "the proposer's was ahead, or this one was set back"
        );
        assert_eq!(
            (
                seconds_waited(0, u64::MAX),
                seconds_waited(u64::MAX, u64::MAX)
            ),
            (0, 0)
        );
        assert_eq!(
            seconds_waited(1_700_000_000_000, 0),
            1_700_000_000,
            "a clock without a battery: that is said as it is"
        );
    }

    #[test]
    fn a_database_that_lost_rows_is_not_read_as_if_it_had_them() {
        let cursor = ArchiveCursor {
            index: 100,
            rows: 7,
            ..ArchiveCursor::begin(&ClusterId([1; 16]))
        };
        let at = |index| ArchiveCursor { index, ..cursor };
        let other = ArchiveCursor {
            index: 100,
            rows: 7,
            ..ArchiveCursor::begin(&ClusterId([2; 16]))
        };

        assert_eq!(check_head_covers_cursor(&cursor, Some(&at(100))), Ok(()));
        assert_eq!(
            check_head_covers_cursor(&cursor, Some(&at(101))),
            Ok(()),
            "the cursor follows"
        );
        assert!(
            check_head_covers_cursor(&cursor, Some(&at(99)))
                .unwrap_err()
                .contains("up to log index 99 only")
        );
        assert!(check_head_covers_cursor(&cursor, None).is_err());
        assert!(
            check_head_covers_cursor(&cursor, Some(&other))
                .unwrap_err()
                .contains("content differs")
        );
    }
}
