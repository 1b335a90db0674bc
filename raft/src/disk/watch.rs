//! Measures the disk every second, acts on its level, and limits the bytes of the log.

use crate::archive::guard::OutboxGuard;
use crate::consensus::Consensus;
use crate::disk::guard::{DiskGuard, DiskLevel, DiskStatus, MARGIN};
use crate::disk::storage::OpenStorage;
use crate::election::run::Elector;
use crate::election::transfer::{Handover, TransferError};
use crate::liveness::Liveness;
use crate::status::telemetry::gauge;
use crate::tasks::Tasks;
use crate::types::Leadership;
use consigner_base::time::Ticker;
use consigner_storage::{DataUse, DiskSpace, data_use};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Measurement interval. A disk fills by a few hundred MiB per second at most, and the thresholds
/// allow for that.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

/// Measurements between two size scans of the data directory, which read all its subdirectories.
const MEASUREMENTS_PER_SCAN: u32 = 10;

/// Timeout for one measurement.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for one leader transfer; the next measurement tries again.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(3);

/// A requested snapshot that has not appeared after this time is requested again.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(30);

/// Keeps a full disk from failing a write to the log.
#[derive(Clone)]
pub struct DiskWatch {
    pub consensus: Consensus,
    pub liveness: Arc<Liveness>,
    pub disk: Arc<DiskGuard>,
    pub outbox: Arc<OutboxGuard>,
    pub storage: Arc<OpenStorage>,
    pub tasks: Arc<Tasks>,
    pub elector: Elector,
    pub handover: Handover,
}

impl DiskWatch {
    /// Measures the disk and acts on the result. Runs until it is cancelled.
    pub async fn watch_disk(self) {
        let mut tick = Ticker::new(MEASURE_INTERVAL);
        let mut measurements = 0_u32;
        let mut throttle = SnapshotThrottle::default();

        loop {
            tick.tick().await;
            self.measure_disk(measurements.is_multiple_of(MEASUREMENTS_PER_SCAN))
                .await;
            measurements = measurements.wrapping_add(1);

            if self.disk.is_stopped() {
                self.step_down_for_disk().await;
            }
            if self.disk.is_starved() {
                self.check_store().await;
            } else {
                self.limit_log_size(&mut throttle).await;
            }
        }
    }

    async fn measure_disk(&self, scan_sizes: bool) {
        let probe = self.disk.options.probe.clone();
        let dir = self.disk.dir.clone();

        let task =
            tokio::task::spawn_blocking(move || -> io::Result<(DiskSpace, Option<DataUse>)> {
                Ok((
                    probe(&dir)?,
                    scan_sizes.then(|| data_use(&dir)).transpose()?,
                ))
            });
        let result = match tokio::time::timeout(MEASURE_TIMEOUT, task).await {
            Ok(Ok(result)) => result,
            Ok(Err(error)) => Err(io::Error::other(error)),
            Err(_) => Err(io::ErrorKind::TimedOut.into()),
        };

        match result {
            Ok((space, data)) => {
                let (previous_level, level) =
                    self.disk
                        .record_measurement(&space, data.as_ref(), self.outbox.rows());
                if previous_level != level {
                    self.handle_level_change(previous_level, level).await;
                }
                publish(&self.disk.status());
            }
            // The previous measurement stays in effect.
            Err(error) => {
                tracing::warn!(%error, "the free space of the data directory cannot be measured")
            }
        }
    }

    async fn handle_level_change(&self, previous_level: DiskLevel, level: DiskLevel) {
        let DiskStatus {
            used_percent,
            free_bytes,
            ..
        } = self.disk.status();
        let options = &self.disk.options;

        if previous_level == DiskLevel::Stopped || level == DiskLevel::Stopped {
            self.elector.set_may_stand(level != DiskLevel::Stopped);
        }

        match level {
            DiskLevel::Fine => tracing::info!(used_percent, free_bytes, "the disk has room again"),
            DiskLevel::Warned => {
                let stop_percent = options.stop_percent;
                let data = self.disk.status();
                tracing::warn!(
                    used_percent,
                    free_bytes,
                    stop_percent,
                    ?data,
                    "the disk is filling up"
                );
                // A snapshot frees log space before the disk is full.
                self.consensus.request_snapshot().await;
            }
            DiskLevel::Stopped => tracing::error!(
                used_percent,
                free_bytes,
                resumes_at_percent = options.stop_percent.saturating_sub(MARGIN),
                "the disk is too full: this node rejects proposals, cannot be the leader and is \
                 not ready"
            ),
        }
    }

    /// Stops the node now if the state store has failed. sled writes in the background and reports
    /// a failure only on the next write. A node with a full disk makes no writes, so without this
    /// check it would fail only later, just when the operator has freed space.
    async fn check_store(&self) {
        let Some(store) = self.storage.read(|recovered| Arc::clone(&recovered.store)) else {
            return;
        };

        let flush = tokio::task::spawn_blocking(move || store.flush_durable());
        if let Ok(Ok(Err(error))) = tokio::time::timeout(MEASURE_TIMEOUT, flush).await {
            self.tasks.stop_for(&error);
        }
    }

    async fn step_down_for_disk(&self) {
        if self.liveness.leadership(&self.consensus) != Leadership::This {
            return;
        }

        match self.handover.hand_over(None, HAND_OVER_TIMEOUT).await {
            Ok(leader) => tracing::info!(
                leader,
                "transferred leadership because this node's disk is too full"
            ),
            Err(TransferError::NotLeader | TransferError::InProgress) => {}
            Err(error) => {
                tracing::warn!(%error, "the disk is too full to lead, but the leadership transfer failed")
            }
        }
    }

    /// Takes a snapshot when enough log has accumulated, and limits the log kept behind it to the
    /// same size.
    async fn limit_log_size(&self, throttle: &mut SnapshotThrottle) {
        let limit = self.disk.options.snapshot_bytes;
        let wal = &self.consensus.wal;
        let snapshot_index = self
            .consensus
            .raft
            .metrics()
            .borrow()
            .snapshot
            .map(|snapshot| snapshot.index);

        let since_snapshot = wal.bytes_after(snapshot_index);
        let live_bytes = wal.bytes_after(None);
        gauge("consigner_log_since_snapshot_bytes", since_snapshot);
        gauge("consigner_log_live_bytes", live_bytes);
        gauge("consigner_log_segments", wal.segments() as u64);

        if since_snapshot >= limit && throttle.should_request(snapshot_index, Instant::now()) {
            self.consensus.request_snapshot().await;
        }

        // openraft limits the entries kept behind a snapshot by count only, so enforce the byte
        // limit here.
        let purge_upto = wal
            .purge_limit_keeping(limit)
            .map(|position| position.index)
            .min(snapshot_index);
        let purged = wal.purged().map(|position| position.index);
        if let Some(purge_upto) = purge_upto
            && live_bytes > limit
            && Some(purge_upto) > purged
        {
            self.consensus.purge_log(purge_upto).await;
        }
    }
}

/// Rate-limits snapshot requests. Holds the index of the newest snapshot when the last request was
/// made, and the time of that request.
#[derive(Debug, Default)]
struct SnapshotThrottle(Option<(Option<u64>, Instant)>);

impl SnapshotThrottle {
    fn should_request(&mut self, snapshot: Option<u64>, now: Instant) -> bool {
        let is_pending = self.0.is_some_and(|(requested_at_snapshot, since)| {
            requested_at_snapshot == snapshot && now.duration_since(since) < SNAPSHOT_RETRY
        });
        if !is_pending {
            self.0 = Some((snapshot, now));
        }
        !is_pending
    }
}

fn publish(disk: &DiskStatus) {
    gauge("consigner_disk_free_bytes", disk.free_bytes);
    gauge("consigner_disk_total_bytes", disk.total_bytes);
    gauge("consigner_disk_used_percent", disk.used_percent.into());
    gauge("consigner_disk_level", disk.level as u64);
    let parts = [
        ("log", disk.log_bytes),
        ("state", disk.state_bytes),
        ("snapshots", disk.snapshot_bytes),
        ("archive", disk.archive_bytes),
        ("other", disk.other_bytes),
    ];
    for (part, bytes) in parts {
        #[expect(clippy::cast_precision_loss, reason = "gauges are floating point")]
        metrics::gauge!("consigner_data_bytes", "part" => part).set(bytes as f64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_asked_for_once_until_it_is_there_or_late() {
        let mut bound = SnapshotThrottle::default();
        let now = Instant::now();
        assert!(bound.should_request(None, now));
        assert!(!bound.should_request(None, now + SNAPSHOT_RETRY / 2));
        assert!(
            bound.should_request(Some(7), now + SNAPSHOT_RETRY / 2),
            "the next one"
        );
        assert!(!bound.should_request(Some(7), now + SNAPSHOT_RETRY));
        assert!(
            bound.should_request(Some(7), now + SNAPSHOT_RETRY * 2),
            "it did not come"
        );
    }
}
