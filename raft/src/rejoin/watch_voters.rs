//! Polls the other voters, to know whether they could commit entries without this node.

use crate::clock::Instant;
use crate::cluster::Cluster;
use crate::election::messages::PreVote;
use crate::peer::error::CallError;
use crate::peer::latency::Work;
use crate::peer::wire;
use crate::rejoin::completeness::{POLLS_PER_LEASE, voter_state};
use crate::rejoin::incarnations::BootRefusal;
use crate::types::Member;
use consigner_safety::admission::completeness::VoterState;
use http::StatusCode;
use std::collections::BTreeSet;
use std::time::Duration;

/// Polls the other voters until it is cancelled.
pub async fn watch_voters(cluster: Cluster) {
    let pause = cluster.liveness.lease.length() / POLLS_PER_LEASE;
    loop {
        if !cluster.rejoin.guard.is_open() {
            // Until it is admitted, this node sends only hellos: on any other call, a member could
            // store this boot as admitted.
            tokio::time::sleep(pause).await;
            continue;
        }

        let membership = cluster.consensus.membership();
        let me = cluster.node_id();
        let started = Instant::now();
        let others: BTreeSet<u64> = membership.voter_ids().filter(|node| *node != me).collect();
        let polls = others.into_iter().filter_map(|node| {
            let member = membership.get_node(&node)?.clone();
            let cluster = &cluster;
            Some(async move { (node, cluster.poll_voter(node, &member, pause).await) })
        });
        let voter_states = futures::future::join_all(polls).await.into_iter().collect();

        cluster
            .rejoin
            .completeness
            .look(membership.get_joint_config(), me, started, &voter_states);

        // No event tells this node when another voter loses or finds a leader, so keep polling.
        if cluster.is_stable() {
            cluster
                .liveness
                .stability
                .rest(cluster.liveness.timing.renewal_interval() * 2)
                .await;
        } else {
            tokio::time::sleep(pause.saturating_sub(started.elapsed())).await;
        }
    }
}

impl Cluster {
    async fn poll_voter(&self, node: u64, member: &Member, min_timeout: Duration) -> VoterState {
        // Skip the poll between leader and follower, which call each other anyway. `Active` is the
        // safe result, because it never counts as proof that nothing was committed.
        let leader = self.consensus.raft.metrics().borrow().current_leader;
        if self.is_stable()
            && leader.is_some_and(|leader| leader == node || leader == self.node_id())
        {
            return VoterState::Active;
        }

        // Cap the timeout, so that two polls fit into the time for which this node counts as
        // complete without an answer.
        let timeout = self
            .peers
            .links
            .latencies
            .time_limit(node, Work::None, min_timeout)
            .min(min_timeout * 2);
        let response: Result<PreVote, _> = self
            .peers
            .links
            .call((node, member), wire::PRE_VOTE, &(), timeout)
            .await;

        match response {
            Ok(answer) => voter_state(node, &answer, &self.rejoin.acked),
            Err(error) if error.is_refused() => VoterState::Closed,
            Err(CallError::Refused {
                status: StatusCode::SERVICE_UNAVAILABLE,
                ..
            })
            | Err(CallError::Stranger {
                source: BootRefusal::NotLetIn { .. },
                ..
            }) => VoterState::Starting,
            Err(CallError::Channel { .. }) => VoterState::Silent,
            Err(_) => VoterState::Refused,
        }
    }
}
