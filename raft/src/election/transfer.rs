//! Leadership transfer: before a stop, at an operator's request, or before the leader is removed.
//!
//! Nothing is lost on the way: new proposals wait at their nodes, those in flight finish first, and
//! openraft elects nobody whose log is shorter.

use crate::consensus::Consensus;
use crate::consensus::raft_types::Metrics;
use crate::liveness::Liveness;
use crate::peer::latency::Work;
use crate::peer::{Peers, wire};
use crate::proposals::Proposals;
use crate::types::Leadership;
use consigner_base::error::one_line;
use consigner_status::Member;
use openraft::ServerState;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::timeout;

/// Timeout for a successor to confirm that it stands. [`Peers::quorum_latency`] is added to this
/// and the times below.
const ELECT_CALL_TIMEOUT: Duration = Duration::from_millis(200);

/// How long a successor may then take to be elected: two fsyncs and three messages on a busy
/// machine.
const TAKE_OVER_TIMEOUT: Duration = Duration::from_millis(400);

const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Added to the voters' lease, which each voter counts from when it accepted the last append.
const LEASE_MARGIN: Duration = Duration::from_millis(5);

/// Timeout for notifying a peer that this node is stopping.
const GOODBYE_TIMEOUT: Duration = Duration::from_millis(100);

/// Why leadership did not move. If this node was the leader, it still is.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// Another node leads, or none.
    #[error("this node is not the leader")]
    NotLeader,
    /// A transfer is already in progress.
    #[error("a leadership transfer is already in progress")]
    InProgress,
    /// The requested successor is not a voter.
    #[error("node {0} cannot take over: it is not a voter, or is already the leader")]
    NotAVoter(u64),
    /// There is no other voter.
    #[error("this node is the only voter")]
    NobodyElse,
    /// Every other voter is stopping, may not lead, or is gone.
    #[error(
        "no other node may take over: the other voters are stopping, cannot lead yet, or are down"
    )]
    Refused,
    /// No successor was caught up, reachable and elected in time.
    #[error("no other node took over in time")]
    Late,
}

/// Moves leadership from this node to another.
#[derive(Clone)]
pub struct Handover {
    pub consensus: Consensus,
    pub proposals: Arc<Proposals>,
    pub peers: Arc<Peers>,
    pub liveness: Arc<Liveness>,
}

/// Held during a transfer; on drop, enables heartbeats again.
struct TransferGuard<'c>(&'c Handover);

impl<'c> TransferGuard<'c> {
    fn take(handover: &'c Handover) -> Result<Self, TransferError> {
        let was_in_progress = handover
            .liveness
            .elections
            .handing_over
            .swap(true, Ordering::Relaxed);
        // Renewals stop now, so the next poll must restart the heartbeats.
        handover.liveness.elections.wake.notify_one();

        if was_in_progress {
            Err(TransferError::InProgress)
        } else {
            Ok(Self(handover))
        }
    }
}

impl Drop for TransferGuard<'_> {
    fn drop(&mut self) {
        let handover = self.0;
        handover.consensus.raft.runtime_config().heartbeat(true);
        handover
            .liveness
            .elections
            .handing_over
            .store(false, Ordering::Relaxed);
    }
}

type Successor = (u64, Member);

impl Handover {
    /// See [`crate::Maintenance::hand_over`].
    pub async fn hand_over(
        &self,
        to: Option<u64>,
        time_limit: Duration,
    ) -> Result<u64, TransferError> {
        self.transfer_leadership(false, to, time_limit).await
    }

    /// Like [`Self::hand_over`]. `is_operator_choice` keeps automatic placement from moving
    /// leadership away from the new leader.
    pub async fn transfer_leadership(
        &self,
        is_operator_choice: bool,
        to: Option<u64>,
        time_limit: Duration,
    ) -> Result<u64, TransferError> {
        if self.liveness.elections.is_handing_over() {
            return Err(TransferError::InProgress);
        }
        if self.liveness.leadership(&self.consensus) != Leadership::This {
            return Err(TransferError::NotLeader);
        }

        self.move_leadership(is_operator_choice, to, time_limit)
            .await
    }

    /// Like [`Self::hand_over`], but without checking that this node is the established leader,
    /// because a stopping node may already be refusing requests.
    pub async fn move_leadership(
        &self,
        is_operator_choice: bool,
        to: Option<u64>,
        time_limit: Duration,
    ) -> Result<u64, TransferError> {
        let successors = self.successors(to)?;

        let guard = TransferGuard::take(self)?;
        let result = timeout(
            time_limit,
            self.elect_successor(is_operator_choice, successors),
        )
        .await;
        drop(guard);

        match result {
            Ok(Some(leader)) => {
                tracing::info!(leader, "leadership was handed over");
                Ok(leader)
            }
            Ok(None) => Err(TransferError::Refused),
            Err(_) => Err(TransferError::Late),
        }
    }

    /// See [`crate::Maintenance::step_aside`].
    pub async fn step_aside(&self, time_limit: Duration) {
        self.liveness.elections.retire();

        match self.hand_over(None, time_limit).await {
            Ok(_) | Err(TransferError::NotLeader | TransferError::NobodyElse) => {}
            Err(TransferError::Refused) => tracing::info!("no other node may take over"),
            Err(error) => tracing::warn!(%error, "leadership was not handed over yet"),
        }
    }

    /// Asks the successors in turn to stand, and returns the new leader; `None` if all of them
    /// refuse or are disconnected.
    async fn elect_successor(
        &self,
        is_operator_choice: bool,
        successors: Vec<Successor>,
    ) -> Option<u64> {
        // With no entry in flight and no new one proposed, the end of the log stays where it is.
        let _pause = self.proposals.batcher.pause().await;

        let mut tried = BTreeSet::new();
        let mut refused = BTreeSet::new();
        // A peer without a connection cannot catch up either.
        let has_candidates = |refused: &BTreeSet<u64>| {
            successors
                .iter()
                .any(|(id, _)| !refused.contains(id) && self.peers.links.is_connected(*id))
        };

        while has_candidates(&refused) {
            let Some((id, member)) = self
                .await_caught_up_successor(&successors, &mut tried)
                .await
            else {
                // Deposed, perhaps by a successor that seemed to have timed out: the transfer is
                // done.
                match self.await_new_leader().await {
                    Some(leader) => return Some(leader),
                    None => continue,
                }
            };

            self.consensus.raft.runtime_config().heartbeat(false);
            if !self.is_quorum_with(id) {
                // The successor needs a third voter, which refuses its vote until the lease from
                // this leader's last append has expired.
                tokio::time::sleep(self.liveness.timing.voter_lease() + LEASE_MARGIN).await;
            }

            let response: Result<bool, _> = self
                .peers
                .links
                .call(
                    (id, &member),
                    wire::ELECT,
                    &is_operator_choice,
                    ELECT_CALL_TIMEOUT + self.peers.quorum_latency(&self.consensus),
                )
                .await;
            match response {
                Ok(true) => {
                    if let Some(leader) = self.await_new_leader().await {
                        return Some(leader);
                    }
                }
                Ok(false) => {
                    refused.insert(id);
                }
                Err(error) => tracing::debug!(
                    node = id,
                    error = one_line(&error),
                    "failed to reach a successor"
                ),
            }

            tried.insert(id);
            // The next successor must catch up, which needs heartbeats.
            self.consensus.raft.runtime_config().heartbeat(true);
            tokio::time::sleep(RETRY_PAUSE).await;
        }

        None
    }

    /// Waits for a voter that holds this leader's whole log, preferring those not yet tried. `None`
    /// if this node no longer leads, because only a leader knows how far the other logs reach.
    async fn await_caught_up_successor(
        &self,
        successors: &[Successor],
        tried: &mut BTreeSet<u64>,
    ) -> Option<Successor> {
        let mut metrics = self.consensus.raft.metrics();
        loop {
            let caught_up: Vec<&Successor> = {
                let current = metrics.borrow_and_update();
                if current.state != ServerState::Leader {
                    return None;
                }
                successors
                    .iter()
                    .filter(|(id, _)| has_caught_up(&current, *id))
                    .collect()
            };

            if !caught_up.is_empty() && caught_up.iter().all(|(id, _)| tried.contains(id)) {
                tried.clear();
            }
            if let Some(next) = caught_up.into_iter().find(|(id, _)| !tried.contains(id)) {
                return Some(next.clone());
            }

            if metrics.changed().await.is_err() {
                // openraft has ended; the deadline of the caller ends this wait.
                std::future::pending::<()>().await;
            }
        }
    }

    /// The new leader, if another node was elected in time.
    async fn await_new_leader(&self) -> Option<u64> {
        let me = self.consensus.node_id;
        let mut metrics = self.consensus.raft.metrics();
        let other_elected =
            metrics.wait_for(|current| current.current_leader.is_some_and(|leader| leader != me));
        let time_limit = TAKE_OVER_TIMEOUT + self.peers.quorum_latency(&self.consensus) * 3;

        match timeout(time_limit, other_elected).await {
            Ok(Ok(current)) => current.current_leader,
            Ok(Err(_)) | Err(_) => None,
        }
    }

    /// Whether this node and `other` are enough to elect `other`. This node votes at once: a
    /// leader's lease for itself ended long ago.
    fn is_quorum_with(&self, other: u64) -> bool {
        let metrics = self.consensus.raft.metrics();
        let current = metrics.borrow();
        let both = BTreeSet::from([self.consensus.node_id, other]);
        consigner_safety::quorum::is_quorum(
            current.membership_config.membership().get_joint_config(),
            &both,
        )
    }

    fn successors(&self, to: Option<u64>) -> Result<Vec<Successor>, TransferError> {
        let metrics = self.consensus.raft.metrics();
        let current = metrics.borrow();
        let membership = current.membership_config.membership();
        let voters: BTreeSet<u64> = membership
            .voter_ids()
            .filter(|id| *id != current.id)
            .collect();

        let candidates: Vec<u64> = match to {
            Some(to) if !voters.contains(&to) => return Err(TransferError::NotAVoter(to)),
            Some(to) => vec![to],
            None => voters.into_iter().collect(),
        };
        let successors: Vec<Successor> = candidates
            .into_iter()
            .filter_map(|id| Some((id, membership.get_node(&id)?.clone())))
            .collect();

        if successors.is_empty() {
            Err(TransferError::NobodyElse)
        } else {
            Ok(successors)
        }
    }
}

/// Tells the other members that this node stops.
pub async fn say_goodbye(consensus: &Consensus, peers: &Peers) {
    let membership = consensus.membership();
    let me = consensus.node_id;

    let goodbyes = membership
        .nodes()
        .filter(|(id, _)| **id != me)
        .map(|(id, member)| async move {
            let time_limit = peers
                .links
                .latencies
                .time_limit(*id, Work::None, GOODBYE_TIMEOUT);
            let result: Result<(), _> = peers
                .links
                .call((*id, member), wire::GOODBYE, &(), time_limit)
                .await;
            if let Err(error) = result {
                tracing::debug!(
                    node = id,
                    error = one_line(&error),
                    "failed to notify a peer that this node is stopping"
                );
            }
        });

    futures::future::join_all(goodbyes).await;
}

fn has_caught_up(metrics: &Metrics, id: u64) -> bool {
    let matched = metrics
        .replication
        .as_ref()
        .and_then(|replication| replication.get(&id).copied().flatten());
    matched.map(|log| log.index) == metrics.last_log_index
}
