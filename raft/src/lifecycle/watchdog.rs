//! Publishes metrics, and stops a node whose Raft has ended or no longer commits.

use crate::cluster::Cluster;
use crate::consensus::log_store::APPEND_BYTES_MAX;
use consigner_base::time::Ticker;
use consigner_status::{NodeStatus, Role};
use std::time::Duration;
use tokio::time::Instant;

/// How often metrics are published.
const PUBLISH_EVERY: Duration = Duration::from_secs(1);

/// How long a leader that is in contact with its quorum may fail to commit before the node is
/// stopped. openraft's replication tasks can end silently, and only a new leader starts new ones.
const STUCK_MAX: Duration = Duration::from_secs(10);

pub async fn publish_metrics(cluster: Cluster) {
    let mut stall_detector = StallDetector::default();
    let mut tick = Ticker::new(PUBLISH_EVERY);
    let mut server_metrics = cluster.consensus.raft.server_metrics();

    loop {
        let status = cluster.status();
        crate::status::telemetry::publish(&status, &cluster.consensus.wal.stats());

        let transfer_time = |node: &u64| {
            cluster
                .peers
                .links
                .probes
                .transfer_time(*node, APPEND_BYTES_MAX)
        };
        let slowest_transfer = status.voters.iter().map(transfer_time).max();
        let time_limit = STUCK_MAX + slowest_transfer.unwrap_or_default();
        let stalled_for = stall_detector.observe(&status, cluster.ready().is_ok(), Instant::now());
        if stalled_for > time_limit && !cluster.liveness.is_stopping() {
            (cluster.tasks.on_fatal)(
                "replication has stalled: entries are not committed although a quorum answers",
            );
        }

        // Publish at once when the term or the leader changes. Otherwise the metrics would show the
        // election later than it happened.
        tokio::select! {
            Ok(()) = server_metrics.changed() => {}
            () = tick.tick() => {}
        }
    }
}

/// Watches whether a leader's commit index moves while there is something to commit.
#[derive(Default)]
struct StallDetector {
    at: Option<(Option<u64>, Instant)>,
}

impl StallDetector {
    /// How long the commit index has been stuck.
    fn observe(&mut self, status: &NodeStatus, is_ready: bool, now: Instant) -> Duration {
        let has_uncommitted =
            status.role == Role::Leader && is_ready && status.last_log_index > status.commit_index;
        if !has_uncommitted {
            self.at = None;
            return Duration::ZERO;
        }

        match self.at {
            Some((commit, since)) if commit == status.commit_index => {
                now.saturating_duration_since(since)
            }
            Some(_) | None => {
                self.at = Some((status.commit_index, now));
                Duration::ZERO
            }
        }
    }
}

/// openraft stops itself on a storage error; the node must not live on without it.
pub async fn watch_raft(cluster: Cluster) {
    // This channel closes when openraft's core ends. Its other metrics change with every call.
    let mut server_metrics = cluster.consensus.raft.server_metrics();
    while server_metrics.changed().await.is_ok() {}
    if cluster.liveness.is_stopping() {
        return;
    }

    let running_state = cluster
        .consensus
        .raft
        .metrics()
        .borrow()
        .running_state
        .clone();
    match running_state {
        Err(fatal) => cluster.tasks.stop_for(&fatal),
        // The core ended without an error: it panicked.
        Ok(()) => (cluster.tasks.on_fatal)("the Raft core task ended unexpectedly"),
    }
}
