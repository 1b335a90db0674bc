//! Polls the other voters, to know whether they could commit entries without this node.

use crate::clock::Instant;
use crate::consensus::Consensus;
use crate::election::messages::PreVote;
use crate::liveness::Liveness;
use crate::peer::error::CallError;
use crate::peer::latency::Work;
use crate::peer::{Peers, wire};
use crate::rejoin::Rejoin;
use crate::rejoin::completeness::{POLLS_PER_LEASE, voter_state};
use crate::rejoin::incarnations::BootRefusal;
use crate::types::Member;
use consigner_safety::admission::completeness::VoterState;
use http::StatusCode;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Asks the other voters for their state.
#[derive(Clone)]
pub struct VoterWatch {
    pub consensus: Consensus,
    pub peers: Arc<Peers>,
    pub liveness: Arc<Liveness>,
    pub rejoin: Arc<Rejoin>,
}

/// Polls the other voters until it is cancelled.
pub async fn watch_voters(watch: VoterWatch) {
    let pause = watch.liveness.lease.length() / POLLS_PER_LEASE;
    loop {
        if !watch.rejoin.guard.is_open() {
            // Until it is admitted, this node sends only hellos: on any other call, a member could
            // store this boot as admitted.
            tokio::time::sleep(pause).await;
            continue;
        }

        let membership = watch.consensus.membership();
        let me = watch.consensus.node_id;
        let started = Instant::now();
        let others: BTreeSet<u64> = membership.voter_ids().filter(|node| *node != me).collect();
        let polls = others.into_iter().filter_map(|node| {
            let member = membership.get_node(&node)?.clone();
            let watch = &watch;
            Some(async move { (node, watch.poll_voter(node, &member, pause).await) })
        });
        let voter_states = futures::future::join_all(polls).await.into_iter().collect();

        watch
            .rejoin
            .completeness
            .look(membership.get_joint_config(), me, started, &voter_states);

        // No event tells this node when another voter loses or finds a leader, so keep polling.
        if watch.liveness.stability.is_stable() {
            watch
                .liveness
                .stability
                .rest(watch.liveness.timing.renewal_interval() * 2)
                .await;
        } else {
            tokio::time::sleep(pause.saturating_sub(started.elapsed())).await;
        }
    }
}

impl VoterWatch {
    async fn poll_voter(&self, node: u64, member: &Member, min_timeout: Duration) -> VoterState {
        // Skip the poll between leader and follower, which call each other anyway. `Active` is the
        // safe result, because it never counts as proof that nothing was committed.
        let leader = self.consensus.raft.metrics().borrow().current_leader;
        if self.liveness.stability.is_stable()
            && leader.is_some_and(|leader| leader == node || leader == self.consensus.node_id)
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
