//! The status of this node and of the other members.

pub mod description;
mod readiness;
pub mod telemetry;
pub mod warnings;

use crate::cluster::Cluster;
use crate::consensus::raft_types::Metrics;
use crate::peer::latency::Work;
use crate::peer::network::CALL_TIMEOUT_MIN;
use crate::peer::wire;
use crate::status::description::{Description, DiskUse};
use crate::types::{Member, NodeStatus, Role};
use consigner_base::error::one_line;
use openraft::ServerState;
use std::collections::BTreeMap;
use std::time::Duration;

/// Timeout for one member's status.
const STATUS_DEADLINE: Duration = Duration::from_secs(1);

impl Cluster {
    /// This node's own status.
    #[must_use]
    pub fn status(&self) -> NodeStatus {
        let ready = self.ready_to_sign();
        let disk = self.disk.status();
        let disk_used_percent = (disk.total_bytes > 0).then_some(disk.used_percent);
        let disk = Some(DiskUse { free_bytes: disk.free_bytes, total_bytes: disk.total_bytes });
        let latencies = &self.peers.links.latencies;
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let links = self.link_qualities();
        let sound = links.iter().filter(|(_, link)| !link.is_lossy());
        let timeout = |node| micros(latencies.time_limit(node, Work::Write, CALL_TIMEOUT_MIN));
        let description = Description {
            disk,
            disk_used_percent,
            disk_write_us: latencies.usual(self.node_id(), Work::Write).map(micros),
            round_trips_us: sound.filter_map(|(node, link)| Some((*node, micros(link.round_trip?)))).collect(),
            lease_us: Some(micros(self.liveness.lease.length())),
            timeouts_us: links.keys().map(|node| (*node, timeout(*node))).collect(),
            warnings: self.warnings().into_values().collect(),
            network: self.network.own.clone(),
            ..(self.local.describe)()
        };
        let (digest, keys, rules, applied) = self.consensus.applied.read_with_meta(|state, applied_meta| {
            let applied = applied_meta.applied.map(|applied| applied.index);
            (state.digest(), state.keys().count(), state.rules_version(), applied)
        });
        let metrics = self.consensus.raft.metrics();
        let now = metrics.borrow();
        NodeStatus {
            id: self.node_id(),
            member: self.local.member.clone(),
            role: role(&now),
            term: now.current_term,
            leader: now.current_leader,
            last_log_index: now.last_log_index,
            commit_index: self.consensus.commit_index(),
            applied_index: applied,
            snapshot_index: now.snapshot.map(|snapshot| snapshot.index),
            digest: digest.to_string(),
            keys: keys as u64,
            ready: ready.is_ok(),
            not_ready: ready.err().map(|error| error.reason),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            voters: now.membership_config.voter_ids().collect(),
            rules,
            rules_max: self.local.rules_max,
            boot_counter: self.peers.links.me().boot.counter,
            learners: now.membership_config.membership().learner_ids().collect(),
            outbox_rows: self.outbox_rows(),
            agrees_to_nothing: self
                .rejoin_waits_for()
                .or_else(|| self.disk.is_starved().then(|| "its disk is full".to_owned())),
            description,
        }
    }

    /// The status of every member, asked over the peer channel; `Err` holds why a member did not answer.
    pub async fn cluster_status(&self) -> BTreeMap<u64, Result<NodeStatus, String>> {
        self.status_of(self.consensus.applied_members()).await
    }

    /// The status of these members, and of this node.
    pub(crate) async fn status_of(
        &self,
        members: impl IntoIterator<Item = (u64, Member)>,
    ) -> BTreeMap<u64, Result<NodeStatus, String>> {
        let asked = members
            .into_iter()
            .map(|(id, member)| async move { (id, self.status_within(id, &member, STATUS_DEADLINE).await) });
        let mut answers: BTreeMap<_, _> = futures::future::join_all(asked).await.into_iter().collect();
        answers.entry(self.node_id()).or_insert_with(|| Ok(self.status()));
        answers
    }

    /// A member's status, or why there is none.
    pub(crate) async fn status_within(
        &self,
        id: u64,
        member: &Member,
        timeout: Duration,
    ) -> Result<NodeStatus, String> {
        if id == self.node_id() {
            return Ok(self.status());
        }
        let called = self.peers.links.call((id, member), wire::STATUS, &wire::STATUS_FORM, timeout).await;
        called.map_err(|error| one_line(&error))
    }
}

const fn role(now: &Metrics) -> Role {
    match now.state {
        ServerState::Leader => Role::Leader,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Learner => Role::Learner,
        ServerState::Shutdown => Role::Stopped,
    }
}
