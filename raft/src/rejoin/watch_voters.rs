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
use consigner_safety::admission::completeness::VoterState;
use consigner_status::Member;
use http::StatusCode;
use std::collections::{BTreeMap, BTreeSet};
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
    let poll_interval = watch.liveness.lease.length() / POLLS_PER_LEASE;
    loop {
        if !watch.rejoin.guard.is_admitted() {
            // Do not poll before admission: a peer could take the call as proof
            // that this restarted node was admitted.
            tokio::time::sleep(poll_interval).await;
            continue;
        }

        let membership = watch.consensus.membership();
        let started = Instant::now();
        let voter_states = watch.poll_other_voters(&membership, poll_interval).await;
        watch.rejoin.completeness.record_voter_states(
            membership.get_joint_config(),
            watch.consensus.node_id,
            started,
            &voter_states,
        );

        // No event tells this node when another voter loses or finds a leader, so keep polling.
        let stability = &watch.liveness.stability;
        if stability.is_stable() {
            let stable_interval = watch.liveness.timing.idle_renewal_interval() * 2;
            stability.sleep_while_stable(stable_interval).await;
        } else {
            tokio::time::sleep(poll_interval.saturating_sub(started.elapsed())).await;
        }
    }
}

impl VoterWatch {
    /// Polls all other voters concurrently.
    async fn poll_other_voters(
        &self,
        membership: &openraft::Membership<u64, Member>,
        min_timeout: Duration,
    ) -> BTreeMap<u64, VoterState> {
        let me = self.consensus.node_id;
        let others: BTreeSet<u64> = membership.voter_ids().filter(|node| *node != me).collect();
        let polls = others.into_iter().filter_map(|node| {
            let member = membership.get_node(&node)?.clone();
            Some(async move { (node, self.poll_voter(node, &member, min_timeout).await) })
        });
        futures::future::join_all(polls).await.into_iter().collect()
    }

    async fn poll_voter(&self, node: u64, member: &Member, min_timeout: Duration) -> VoterState {
        // Skip the poll between leader and follower, which call each other anyway. `Active` is the
        // safe result, because it never counts as proof that nothing was committed.
        let leader = self.consensus.raft.metrics().borrow().current_leader;
        if self.liveness.stability.is_stable()
            && leader.is_some_and(|leader| leader == node || leader == self.consensus.node_id)
        {
            return VoterState::Active;
        }

        // Cap the timeout. Without answers, this node soon stops counting as holding every
        // committed record, and two polls must fit into that time.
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
            Err(error) if error.is_connection_refused() => VoterState::Closed,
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
