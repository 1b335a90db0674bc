//! Compares this node's network with that of the other members.

use crate::consensus::Consensus;
use crate::rejoin::Rejoin;
use crate::same_network::{SameNetwork, WrongNetwork};
use crate::status::StatusReporter;
use crate::tasks::Tasks;
use consigner_base::time::{now_ms, until_next_multiple};
use consigner_storage::network as note;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How often the members are polled. Polling never ends, because a member may be restarted with a
/// different fork schedule.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Replaces [`POLL_INTERVAL`] until enough members have confirmed the network.
const INITIAL_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Stops this node if its cluster has another network.
#[derive(Clone)]
pub struct NetworkWatch {
    pub consensus: Consensus,
    pub rejoin: Arc<Rejoin>,
    pub network: Arc<SameNetwork>,
    pub tasks: Arc<Tasks>,
    pub reporter: StatusReporter,
}

impl NetworkWatch {
    /// Asks the other members before this node rejoins with a network that its disk has not
    /// recorded.
    pub async fn compare_network_at_start(&self) {
        if !self.network.is_recorded() && !self.rejoin.guard.is_admitted() {
            self.compare_networks().await;
        }
    }

    /// Runs until it is cancelled.
    pub async fn watch_network(self) {
        let mut applied = self.consensus.applied.watch_index();
        // A node that joins, or replays its log, learns its cluster's identity only now.
        while self.consensus.read(|state| state.identity().is_none()) {
            if applied.changed().await.is_err() {
                return;
            }
        }

        if let Err(error) = self.consensus.read(|state| self.network.check_state(state)) {
            return self.stop_for_wrong_network(&error);
        }

        while !self.rejoin.guard.is_expelled() {
            let majority_agrees = self.compare_networks().await;
            if majority_agrees && !self.network.is_recorded() {
                self.record_network().await;
            }

            let _poll_anyway = tokio::time::timeout(POLL_INTERVAL, self.until_unconfirmed()).await;
        }
    }

    /// Returns once this node needs the members' agreement. The log may bring another slot clock at
    /// any time.
    async fn until_unconfirmed(&self) {
        loop {
            tokio::time::sleep(until_next_multiple(INITIAL_POLL_INTERVAL)).await;
            if !self.network.is_recorded()
                || self.network.check_slot_clock(&self.consensus).is_err()
            {
                return;
            }
        }
    }

    /// Polls the members, and returns whether a majority of the voters shares this node's network.
    ///
    /// If a majority contradicts it and it is not recorded on disk yet, this node stops. A recorded
    /// network was once confirmed as the cluster's, so in that case it is the differing member that
    /// has changed or missed a fork. But if the slot clocks differ, this node has missed a correction.
    async fn compare_networks(&self) -> bool {
        let network = &self.network;
        let Some(own_network) = &network.own else {
            return false;
        };

        let voters: Vec<u64> = self.consensus.membership().voter_ids().collect();
        let rules = self.consensus.read(|state| state.timeline().rules());
        let mut agreeing = 0;
        let mut sharing_clock = 0;
        let mut voter_conflicts = Vec::new();
        let mut differing = BTreeMap::new();

        for (node, status) in self.reporter.status_of(self.consensus.members()).await {
            let Ok(status) = status else { continue };

            // A node that was started without a network reports none. Assume that it agrees.
            let peer_network = status.description.network.as_ref().unwrap_or(own_network);
            let differences = own_network.differences(peer_network).join(", ");
            let compatibility = own_network.check(peer_network, now_ms());
            if let Err(conflict) = &compatibility {
                differing.insert(
                    node,
                    format!(
                        "node {node} is configured for a different network than this node: \
                         {conflict}"
                    ),
                );
            } else if !differences.is_empty() {
                let remedy = "give all nodes the same version and network settings";
                differing.insert(
                    node,
                    format!("the network of node {node} differs: {differences}; {remedy}"),
                );
            }

            if !voters.contains(&node) {
                continue;
            }

            let clocks = own_network.clock().zip(peer_network.clock());
            let shares_clock = clocks.is_none_or(|(own, peer)| own == peer);
            sharing_clock += usize::from(shares_clock);
            match compatibility {
                // A member that lacks a past fork is compatible, but does not count as agreeing. So
                // while most voters lack the fork, the network recorded on disk remains one that
                // their release can start with.
                Ok(()) => {
                    agreeing +=
                        usize::from(peer_network.agrees_on_past_forks(own_network, now_ms()))
                }
                Err(_) if network.is_recorded() && shares_clock => {}
                Err(conflict) => voter_conflicts.push(conflict),
            }
        }

        *network.differing() = differing;
        if sharing_clock * 2 > voters.len() {
            *network.outvoted_clock.lock() = rules.map(|rules| rules.clock);
        }
        if voter_conflicts.len() * 2 > voters.len()
            && let Some(conflict) = voter_conflicts.pop()
        {
            self.stop_for_wrong_network(&WrongNetwork::Cluster(Box::new(conflict)));
        }

        agreeing * 2 > voters.len()
    }

    async fn record_network(&self) {
        let network = Arc::clone(&self.network);
        let write = move || {
            let result = match &network.own {
                Some(own) => note::write(&network.dir, own),
                None => Ok(()),
            };
            match result {
                Ok(()) => network.is_recorded.store(true, Ordering::Relaxed),
                Err(error) => {
                    tracing::warn!(%error, "failed to record the network in the data directory; will retry")
                }
            }
        };

        let _retried_later = tokio::task::spawn_blocking(write).await;
    }

    fn stop_for_wrong_network(&self, error: &WrongNetwork) {
        self.rejoin.guard.expel(&error.to_string());
        self.tasks.stop_for(error);
    }
}
