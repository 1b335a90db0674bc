//! The parts of a node's status that are only measured: disk, links, warnings and elections.

use super::StatusReporter;
use crate::consensus::Consensus;
use crate::peer::latency::Work;
use crate::peer::network::CALL_TIMEOUT_MIN;
use crate::status::activity::ActivityLog;
use crate::status::warnings::current_warnings;
use consigner_base::time::now_ms;
use consigner_status::activity::Elected;
use consigner_status::{Description, DiskUse};
use std::sync::Arc;
use std::time::Duration;

impl StatusReporter {
    pub(super) fn measurements(&self) -> Description {
        let disk = self.disk.status();
        let disk_used_percent = (disk.total_bytes > 0).then_some(disk.used_percent);
        let disk = Some(DiskUse {
            free_bytes: disk.free_bytes,
            total_bytes: disk.total_bytes,
        });

        let latencies = &self.peers.links.latencies;
        let links = self.peers.link_qualities(&self.consensus);
        let reliable_links = links.iter().filter(|(_, link)| !link.is_lossy());
        let timeout = |node| micros(latencies.time_limit(node, Work::Write, CALL_TIMEOUT_MIN));
        let described = (self.local.describe)();
        Description {
            disk,
            disk_used_percent,
            disk_write_us: latencies
                .mean_latency(self.consensus.node_id, Work::Write)
                .map(micros),
            round_trips_us: reliable_links
                .filter_map(|(node, link)| Some((*node, micros(link.round_trip?))))
                .collect(),
            lease_us: Some(micros(self.liveness.lease.length())),
            timeouts_us: links.keys().map(|node| (*node, timeout(*node))).collect(),
            warnings: current_warnings(&self.consensus, &self.peers, &self.network)
                .into_values()
                .chain(described.warnings)
                .collect(),
            ..described
        }
    }
}

/// Records the leader of each term after `known_term` in the activity log. Runs until it is
/// cancelled.
pub async fn record_elections(consensus: Consensus, activity: Arc<ActivityLog>, known_term: u64) {
    let mut server_metrics = consensus.raft.server_metrics();
    loop {
        let vote = server_metrics.borrow_and_update().vote;
        let leader = vote.leader_id();
        if vote.is_committed() && leader.term > known_term {
            activity.record_election(Elected {
                time_ms: now_ms(),
                term: leader.term,
                leader: leader.node_id,
            });
        }

        if server_metrics.changed().await.is_err() {
            return;
        }
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
