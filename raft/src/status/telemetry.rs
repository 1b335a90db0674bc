//! Counters and gauges of applied changes, Raft and the links.

use crate::peer::probe::Quality;
use consigner_rules::Change;
use consigner_rules::command::{Floor, RefusedRecord};
use consigner_rules::hold::protection::Wish;
use consigner_rules::slashing::AgreedDuty;
use consigner_status::{Description, NodeStatus, Role};
use consigner_storage::log::{FSYNC_BUCKETS_US, WalStats};
use std::collections::BTreeMap;

/// Starts the counters of rare events at 0: an alert on an increase misses the first event of a
/// series that begins at 1.
pub fn start_at_zero() {
    for reason in [
        "wiped",
        "older",
        "copied",
        "put_back",
        "rolled_back",
        "not_let_in",
        "memory",
    ] {
        metrics::counter!("consigner_peer_boot_refusals_total", "reason" => reason).increment(0);
    }

    for name in [
        "consigner_raft_lost_log_refusals_total",
        "consigner_outbox_conflicts_total",
        "consigner_outbox_failures_total",
        "consigner_elections_total",
        "consigner_other_signer_meetings_total",
    ] {
        metrics::counter!(name).increment(0);
    }
}

/// Counts what a batch changed.
pub fn record_changes(changes: &[Change]) {
    for change in changes {
        if let Some(record) = change.signed() {
            metrics::counter!("consigner_recorded_total", "duty" => duty_name(&record.duty))
                .increment(1);
        }

        if let Some(record) = change.refused() {
            metrics::counter!("consigner_refused_total", "duty" => duty_name(&record.duty))
                .increment(1);
            let RefusedRecord {
                public_key,
                duty,
                signing_root,
                peer,
                violation,
                node,
            } = record;
            tracing::debug!(%public_key, ?duty, %signing_root, peer, %violation, node, "refused");
        }

        if let Change::RulesRaised(version) = change {
            tracing::info!(version, "the cluster's rules version was raised");
        } else if let Change::NodeAdmitted { node, name, .. } = change {
            tracing::info!(node, name, "a node was admitted");
        } else if let Change::NodeRetired { node } = change {
            tracing::info!(node, "a node id was retired");
        } else if let Change::Resumed(floor) = change {
            tracing::warn!(
                ?floor,
                "the restored cluster has resumed signing above this floor"
            );
        } else if let Change::FloorSet {
            public_key: None,
            floor,
        } = change
        {
            let Floor {
                slot,
                source,
                target,
            } = floor.marks;
            tracing::warn!(
                slot,
                source,
                target,
                "all keys sign only above the floor that was set {}",
                floor.cause
            );
        }
    }
}

const fn duty_name(duty: &AgreedDuty) -> &'static str {
    match duty {
        AgreedDuty::Block { .. } => "block",
        AgreedDuty::Attestation { .. } => "attestation",
        AgreedDuty::VoluntaryExit { .. } => "voluntary_exit",
    }
}

/// Sets a gauge without labels.
#[expect(
    clippy::cast_precision_loss,
    reason = "gauges are floating point; values stay far below 2^52"
)]
pub fn gauge(name: &'static str, value: u64) {
    metrics::gauge!(name).set(value as f64);
}

fn publish_holds(Description { holds, beacon, .. }: &Description) {
    gauge("consigner_doppelganger_protection", holds.is_on.into());
    gauge("consigner_keys_held", holds.held());
    gauge("consigner_keys_held_overdue", holds.overdue);
    gauge("consigner_keys_blocked", holds.blocked);

    let nodes = beacon.iter().flat_map(|beacon| &beacon.nodes);
    let unusable = nodes.filter(|node| node.problem.is_some());
    // A node that needs beacon nodes and has none is as blind as one whose only URL is dead.
    let lacks_one = beacon
        .as_ref()
        .is_some_and(|beacon| beacon.wish == Wish::On && beacon.nodes.is_empty());
    gauge(
        "consigner_beacon_nodes_unusable",
        unusable.count() as u64 + u64::from(lacks_one),
    );
}

/// Publishes a node's own status and the log's counters.
pub fn publish(status: &NodeStatus, wal: &WalStats) {
    gauge("consigner_raft_term", status.term);
    gauge(
        "consigner_floor_needs_operator",
        status.description.floor_alert().is_some().into(),
    );
    publish_holds(&status.description);
    gauge("consigner_raft_voters", status.voters.len() as u64);

    for (name, index) in [
        ("consigner_raft_commit_index", status.commit_index),
        ("consigner_raft_applied_index", status.applied_index),
        ("consigner_raft_last_log_index", status.last_log_index),
        ("consigner_raft_snapshot_index", status.snapshot_index),
    ] {
        if let Some(index) = index {
            gauge(name, index);
        }
    }

    for role in [
        Role::Leader,
        Role::Follower,
        Role::Candidate,
        Role::Learner,
        Role::Stopped,
    ] {
        let value = if status.role == role { 1.0 } else { 0.0 };
        metrics::gauge!("consigner_raft_role", "role" => format!("{role:?}").to_lowercase())
            .set(value);
    }

    metrics::counter!("consigner_log_fsyncs_total").absolute(wal.fsyncs);
    metrics::counter!("consigner_log_frames_total").absolute(wal.fsyncs);
    metrics::counter!("consigner_log_entries_total").absolute(wal.entries);
    metrics::counter!("consigner_log_bytes_total").absolute(wal.bytes);
    metrics::counter!("consigner_log_fsync_microseconds_total").absolute(wal.fsync_total_us);
    gauge("consigner_log_fsync_max_microseconds", wal.fsync_max_us);
    for (bound, count) in cumulative(wal) {
        metrics::counter!("consigner_log_fsync_bucket_total", "le_microseconds" => bound)
            .absolute(count);
    }
}

/// Publishes the links to the other members.
pub fn publish_links(links: &BTreeMap<u64, Quality>) {
    for (node, quality) in links {
        let labels = [("node", node.to_string())];
        metrics::gauge!("consigner_peer_round_trip_seconds", &labels)
            .set(quality.round_trip.unwrap_or_default());
        metrics::gauge!("consigner_peer_probe_loss_ratio", &labels)
            .set(f64::from(quality.loss_percent) / 100.0);
    }
}

/// The number of fsyncs that took at most each bound. The counts are cumulative, like Prometheus
/// buckets.
fn cumulative(wal: &WalStats) -> impl Iterator<Item = (String, u64)> {
    let bounds = FSYNC_BUCKETS_US
        .iter()
        .map(ToString::to_string)
        .chain(["+Inf".to_owned()]);
    let counts = wal.fsync_buckets.into_iter().scan(0_u64, |sum, count| {
        *sum = sum.saturating_add(count);
        Some(*sum)
    });
    bounds.zip(counts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_bucket_holds_every_fsync() {
        let mut wal = WalStats {
            fsyncs: 6,
            ..WalStats::default()
        };
        wal.fsync_buckets[0] = 1;
        wal.fsync_buckets[3] = 3;
        wal.fsync_buckets[FSYNC_BUCKETS_US.len()] = 2;

        let buckets: Vec<_> = cumulative(&wal).collect();
        assert_eq!(buckets.first(), Some(&("50".to_owned(), 1)));
        assert_eq!(buckets.get(3), Some(&("500".to_owned(), 4)));
        assert_eq!(buckets.last(), Some(&("+Inf".to_owned(), wal.fsyncs)));
    }
}
