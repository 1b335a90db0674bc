//! The status of this node and of the other members.

pub mod activity;
pub mod audit_search;
pub mod measurements;
pub mod readiness;
pub mod telemetry;
pub mod time;
pub mod warnings;

use crate::archive::guard::OutboxGuard;
use crate::consensus::Consensus;
use crate::consensus::raft_types::Metrics;
use crate::disk::guard::DiskGuard;
use crate::liveness::Liveness;
use crate::local::LocalNode;
use crate::peer::{Peers, wire};
use crate::rejoin::Rejoin;
use crate::same_network::SameNetwork;
use crate::status::activity::ActivityLog;
use crate::status::readiness::Readiness;
use crate::status::time::{holds_status, possible_gap_reason, time_status};
use crate::types::Unavailable;
use consigner_base::error::one_line;
use consigner_base::time::now_ms;
use consigner_status::{Description, Member, NodeStatus, Role};
use openraft::ServerState;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Timeout for one member's status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Builds this node's status, and asks the other members for theirs.
#[derive(Clone)]
pub struct StatusReporter {
    pub local: Arc<LocalNode>,
    pub consensus: Consensus,
    pub peers: Arc<Peers>,
    pub liveness: Arc<Liveness>,
    pub rejoin: Arc<Rejoin>,
    pub network: Arc<SameNetwork>,
    pub disk: Arc<DiskGuard>,
    pub outbox: Arc<OutboxGuard>,
    pub activity: Arc<ActivityLog>,
    pub readiness: Readiness,
}

impl StatusReporter {
    /// See [`crate::Cluster::status`].
    pub fn status(&self) -> NodeStatus {
        let ready = self.readiness.ready_to_sign();
        let mut description = Description {
            network: self.network.own.clone(),
            time: Some(time_status(&self.local, &self.consensus)),
            holds: holds_status(&self.local, &self.consensus),
            is_in_contact: Some(self.keeps_up()),
            other_signers: self.peers.links.other_clusters.other_signers(),
            ..self.measurements()
        };
        if let Some(holder) = &mut description.holder {
            holder.keys = self.consensus.read(|state| state.shared_key_count());
            holder.waits_to_rejoin = self.rejoin.guard.waits_for().is_some();
        }

        let (digest, keys, rules, applied) =
            self.consensus
                .applied
                .read_with_meta(|state, applied_meta| {
                    let applied = applied_meta.applied.map(|applied| applied.index);
                    (
                        state.digest(),
                        state.key_count(),
                        state.rules_version(),
                        applied,
                    )
                });

        let metrics = self.consensus.raft.metrics();
        let current = metrics.borrow();
        NodeStatus {
            id: self.consensus.node_id,
            member: self.local.member.clone(),
            role: role(&current),
            term: current.current_term,
            leader: current.current_leader,
            last_log_index: current.last_log_index,
            commit_index: self.consensus.commit_index(),
            applied_index: applied,
            snapshot_index: current.snapshot.map(|snapshot| snapshot.index),
            digest: digest.to_string(),
            keys,
            ready: ready.is_ok(),
            not_ready: ready.err().map(|error| error.reason),
            version: self.local.version.to_owned(),
            voters: current.membership_config.voter_ids().collect(),
            rules,
            rules_max: self.local.rules_max,
            boot_counter: self.peers.links.me().boot.counter,
            learners: current
                .membership_config
                .membership()
                .learner_ids()
                .collect(),
            outbox_rows: self.outbox.rows(),
            agrees_to_nothing: self.rejoin.guard.waits_for().or_else(|| {
                self.disk
                    .is_starved()
                    .then(|| "its disk is full".to_owned())
            }),
            description,
            activity: None,
        }
    }

    /// Whether this node has lately acknowledged the leader's entries. A clock that has just jumped
    /// ends that before the lease does.
    fn keeps_up(&self) -> bool {
        self.liveness.lease.is_alive()
            && possible_gap_reason(&self.local, &self.consensus).is_none()
    }

    /// This node's status in the form that was asked for.
    pub fn status_in_form(&self, form: u32) -> NodeStatus {
        let read = || Box::new(self.activity.read(now_ms(), self.disk.status().level));
        NodeStatus {
            activity: (form == wire::STATUS_FORM_ACTIVITY).then(read),
            ..self.status()
        }
    }

    /// See [`crate::Cluster::cluster_activity`].
    pub async fn cluster_activity(
        &self,
        timeout: Duration,
    ) -> BTreeMap<u64, Result<NodeStatus, Unavailable>> {
        let members = self.consensus.applied_members();
        self.statuses_in_form(wire::STATUS_FORM_ACTIVITY, members, timeout)
            .await
    }

    /// See [`crate::Cluster::cluster_status`].
    pub async fn cluster_status(&self) -> BTreeMap<u64, Result<NodeStatus, Unavailable>> {
        self.status_of(self.consensus.applied_members()).await
    }

    /// See [`crate::Cluster::cluster_status_within`].
    pub async fn cluster_status_within(
        &self,
        timeout: Duration,
    ) -> BTreeMap<u64, Result<NodeStatus, Unavailable>> {
        let members = self.consensus.applied_members();
        self.statuses_in_form(wire::STATUS_FORM, members, timeout)
            .await
    }

    /// The status of these members, and of this node.
    pub async fn status_of(
        &self,
        members: impl IntoIterator<Item = (u64, Member)>,
    ) -> BTreeMap<u64, Result<NodeStatus, Unavailable>> {
        self.statuses_in_form(wire::STATUS_FORM, members, STATUS_TIMEOUT)
            .await
    }

    async fn statuses_in_form(
        &self,
        form: u32,
        members: impl IntoIterator<Item = (u64, Member)>,
        timeout: Duration,
    ) -> BTreeMap<u64, Result<NodeStatus, Unavailable>> {
        let calls = members.into_iter().map(|(id, member)| async move {
            (id, self.ask_status(form, (id, &member), timeout).await)
        });
        let mut answers: BTreeMap<_, _> =
            futures::future::join_all(calls).await.into_iter().collect();

        answers
            .entry(self.consensus.node_id)
            .or_insert_with(|| Ok(self.status_in_form(form)));
        answers
    }

    /// A member's status, or why there is none.
    pub async fn status_within(
        &self,
        id: u64,
        member: &Member,
        timeout: Duration,
    ) -> Result<NodeStatus, Unavailable> {
        self.ask_status(wire::STATUS_FORM, (id, member), timeout)
            .await
    }

    async fn ask_status(
        &self,
        form: u32,
        member: (u64, &Member),
        timeout: Duration,
    ) -> Result<NodeStatus, Unavailable> {
        if member.0 == self.consensus.node_id {
            return Ok(self.status_in_form(form));
        }

        let response = self
            .peers
            .links
            .call(member, wire::STATUS, &form, timeout)
            .await;
        response.map_err(|error| Unavailable::because(one_line(&error)))
    }
}

const fn role(metrics: &Metrics) -> Role {
    match metrics.state {
        ServerState::Leader => Role::Leader,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Learner => Role::Learner,
        ServerState::Shutdown => Role::Stopped,
    }
}
