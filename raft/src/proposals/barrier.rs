//! Read barriers: waiting until this node has applied everything that the leader had committed.

use crate::consensus::Consensus;
use crate::liveness::Liveness;
use crate::peer::Peers;
use crate::peer::latency::Work;
use crate::peer::wire::{self, Failure, Voted};
use crate::proposals::Proposals;
use crate::types::{Leadership, Unavailable};
use consigner_base::error::one_line;
use consigner_safety::quorum::is_quorum;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Timeout for one attempt. Needed because a frozen leader keeps its sockets open, so a call to it
/// would hang rather than fail.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(1);

const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Learns the commit index from a leader that a quorum has confirmed.
#[derive(Clone)]
pub struct Barriers {
    pub consensus: Consensus,
    pub proposals: Arc<Proposals>,
    pub peers: Arc<Peers>,
    pub liveness: Arc<Liveness>,
}

impl Barriers {
    /// See [`crate::Cluster::barrier`].
    pub async fn barrier(&self, timeout: Duration) -> Result<(), Unavailable> {
        self.barrier_index(Instant::now() + timeout).await.map(drop)
    }

    /// Like [`Self::barrier`]; returns the index that was waited for.
    ///
    /// Callers that arrive while a request is in flight share the next one. Every sign request for
    /// an unknown key comes here, and must not cost a quorum round of its own.
    pub async fn barrier_index(&self, deadline: Instant) -> Result<Option<u64>, Unavailable> {
        loop {
            // Boxed, because this large future would otherwise inflate every sign request, though
            // few get here.
            let attempt = Box::pin(self.proposals.barriers.run_shared(self.ask_commit_index()));
            let commit_index = match tokio::time::timeout_at(deadline, attempt).await {
                Ok(result) => result,
                Err(_) => Err("no quorum confirmed the commit index in time".to_owned()),
            };

            match commit_index {
                Ok(index) => {
                    self.consensus.await_applied(index, deadline).await?;
                    return Ok(index);
                }
                Err(reason) if Instant::now() >= deadline => {
                    return Err(Unavailable::because(reason));
                }
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// One attempt to get the commit index from the leader, bounded by [`BARRIER_TIMEOUT`].
    async fn ask_commit_index(&self) -> Result<Option<u64>, String> {
        match self.liveness.leadership(&self.consensus) {
            Leadership::This => self
                .confirm_commit_index_shared()
                .await
                .map_err(|failure| failure.to_string()),
            Leadership::Other { id, member } => {
                let call =
                    self.peers
                        .links
                        .call((id, &member), wire::BARRIER, &(), BARRIER_TIMEOUT);
                let response: Option<Result<Result<Option<u64>, Failure>, _>> =
                    self.consensus.unless_deposed(id, call).await;
                match response {
                    Some(Ok(result)) => result.map_err(|failure| failure.to_string()),
                    Some(Err(error)) => Err(one_line(&error)),
                    None => Err("the leader changed".to_owned()),
                }
            }
            Leadership::Unknown => Err("no leader is known".to_owned()),
        }
    }

    /// Like [`Self::confirm_commit_index`], but shared among concurrent callers, local and
    /// remote.
    pub async fn confirm_commit_index_shared(&self) -> Result<Option<u64>, Failure> {
        if self.liveness.elections.lacks_quorum() {
            // Confirming sends appends, which the voters take as heartbeats. That would keep them
            // from electing another leader.
            return Err(Failure::NotLeader {
                node: self.consensus.node_id,
            });
        }

        let confirm = async {
            // openraft would wait for a quorum forever.
            let confirmed =
                tokio::time::timeout(BARRIER_TIMEOUT, self.confirm_commit_index()).await;
            confirmed.unwrap_or(Err(Failure::Unknown))
        };
        self.proposals.confirmations.run_shared(confirm).await
    }

    /// The leader's commit index, confirmed by a quorum after the call.
    pub async fn confirm_commit_index(&self) -> Result<Option<u64>, Failure> {
        if self.liveness.elections.is_handing_over() {
            // Confirming sends appends, which would renew the voters' leases for this leader during
            // the transfer.
            return Err(Failure::NotLeader {
                node: self.consensus.node_id,
            });
        }

        match self.consensus.raft.get_read_log_id().await {
            Ok((read_log_id, _)) => Ok(read_log_id.map(|log_id| log_id.index)),
            Err(_) => Err(Failure::NotLeader {
                node: self.consensus.node_id,
            }),
        }
    }

    /// Like [`Self::confirm_commit_index`], but only asks the voters for their current votes, so
    /// it waits for no disk write. As long as a quorum has not voted for a newer leader, no newer
    /// leader can have committed anything.
    pub async fn confirm_by_votes(&self) -> Option<Option<u64>> {
        let metrics = self.consensus.raft.metrics().borrow().clone();
        let own_id = metrics.id;
        let vote = metrics.vote;
        let membership = metrics.membership_config.membership();

        let mut responses: FuturesUnordered<_> = membership
            .voter_ids()
            .filter(|node| *node != own_id)
            .map(async |node| {
                let time_limit = self.peers.links.latencies.time_limit(
                    node,
                    Work::None,
                    self.liveness.lease.length(),
                );
                let target = (node, membership.get_node(&node)?);
                let voted: Result<Option<Voted>, _> = self
                    .peers
                    .links
                    .call(target, wire::VOTED, &(), time_limit)
                    .await;
                Some((node, voted.ok().flatten()?))
            })
            .collect();

        let mut followers = BTreeSet::from([own_id]);
        while !is_quorum(membership.get_joint_config(), &followers) {
            if let Some((node, voted)) = responses.next().await?
                && voted.backs(&Voted {
                    vote,
                    last: self.consensus.wal.last(),
                })
            {
                followers.insert(node);
            }
        }

        let is_own_vote = vote.leader_id().node_id == own_id;
        let is_still_leader =
            is_own_vote && self.consensus.latest_vote()?.vote.leader_id() == vote.leader_id();
        is_still_leader.then(|| self.consensus.commit_index())
    }
}
