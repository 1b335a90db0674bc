//! Readiness, statuses and audit searches.

use super::Cluster;
use crate::disk::guard::DiskStatus;
use crate::status::activity::ActivityLog;
use crate::types::{OnAuditSearch, OnIntent, Unavailable};
use consigner_status::NodeStatus;
use std::collections::BTreeMap;
use std::time::Duration;

impl Cluster {
    /// Whether this node can serve: it heard of a leader with a quorum within the lease, and is not
    /// stopping.
    pub fn ready(&self) -> Result<(), Unavailable> {
        self.parts.readiness.ready()
    }

    /// The readiness that monitors and load balancers see. It is stricter than [`Cluster::ready`]:
    /// a restored cluster, for example, accepts its operator's commands but does not sign until it
    /// is resumed.
    ///
    /// # Errors
    /// Why this node does not sign.
    pub fn ready_to_sign(&self) -> Result<(), Unavailable> {
        self.parts.readiness.ready_to_sign()
    }

    /// Whether this node is a member and has heard of a leader with a quorum lately. A node that
    /// was removed may never be told so; it only loses contact.
    #[must_use]
    pub fn is_in_contact(&self) -> bool {
        self.parts.readiness.is_in_contact()
    }

    /// Whether this node has reduced its calls and timers, because everything has been in order for
    /// some seconds.
    #[must_use]
    pub fn is_stable(&self) -> bool {
        self.liveness.stability.is_stable()
    }

    /// How far each peer's clock has just been seen to be ahead of this node's. The delay of a
    /// message makes a clock seem slower than it is.
    #[must_use]
    pub fn clock_offsets_ms(&self) -> Vec<i64> {
        self.peers.links.clocks.offsets_ms().into_values().collect()
    }

    /// Returns once this node knows that another one would serve a request sooner: it is cut off from the
    /// others, or has led but waits for its disk.
    pub async fn until_sidelined(&self) {
        self.liveness.elections.until_sidelined().await;
    }

    /// The round trip to the farthest member whose link has been measured.
    #[must_use]
    pub fn longest_round_trip(&self) -> std::time::Duration {
        let links = self.peers.link_qualities(&self.consensus).into_values();
        links
            .filter_map(|link| link.round_trip)
            .max()
            .unwrap_or_default()
    }

    /// This node's own status.
    #[must_use]
    pub fn status(&self) -> NodeStatus {
        self.parts.reporter.status()
    }

    /// The status of every member, asked over the peer channel; `Err` holds why a member did not
    /// answer.
    pub async fn cluster_status(&self) -> BTreeMap<u64, Result<NodeStatus, Unavailable>> {
        self.parts.reporter.cluster_status().await
    }

    /// [`Self::cluster_status`] with this much time for each member's answer.
    pub async fn cluster_status_within(
        &self,
        timeout: std::time::Duration,
    ) -> BTreeMap<u64, Result<NodeStatus, Unavailable>> {
        self.parts.reporter.cluster_status_within(timeout).await
    }

    /// [`Self::cluster_status_within`] with each member's activity.
    pub async fn cluster_activity(
        &self,
        timeout: std::time::Duration,
    ) -> BTreeMap<u64, Result<NodeStatus, Unavailable>> {
        self.parts.reporter.cluster_activity(timeout).await
    }

    /// The record of this node's recent answers to sign requests.
    #[must_use]
    pub fn activity(&self) -> &ActivityLog {
        &self.activity
    }

    /// Reports every intent that this node applies from now on, whichever node received it and
    /// whatever its verdict. Only the first call counts. `on_intent` holds up `apply`, so it must be
    /// short.
    pub fn watch_intents(&self, on_intent: OnIntent) {
        self.consensus.applied.watch_intents(on_intent);
    }

    /// The last measurement of this node's disk.
    #[must_use]
    pub fn disk(&self) -> DiskStatus {
        self.disk.status()
    }

    /// Sets how this node answers [`Self::search_audit_logs`]; only the first call counts.
    pub fn answer_audit_searches(&self, search: OnAuditSearch) {
        self.parts.audit_search.answer_audit_searches(search)
    }

    /// Sends a search request to every member, this node included. `Err` holds why a member gave no
    /// answer.
    pub async fn search_audit_logs(
        &self,
        request: &[u8],
        timeout: Duration,
    ) -> BTreeMap<u64, Result<Vec<u8>, Unavailable>> {
        self.parts
            .audit_search
            .search_audit_logs(request, timeout)
            .await
    }
}
