//! Keeps the serving lease alive.

use crate::clock;
use crate::consensus::{Consensus, leadership};
use crate::liveness::Liveness;
use crate::peer::Peers;
use crate::peer::latency::Work;
use crate::peer::wire::{self, Pong};
use crate::proposals::barrier::Barriers;
use crate::rejoin::Rejoin;
use crate::types::Leadership;
use consigner_base::time::until_next_multiple;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Renewals per lease length where the round trip alone uses up a quarter of the lease.
const RENEWALS_PER_FAR_LEASE: u32 = 10;

/// Renewals per lease length while the lease has expired. Signatures are waiting for it, especially
/// after an election.
const RENEWALS_PER_DEAD_LEASE: u32 = 50;

/// Appends normally renew a leader's lease, unless a slow disk delays them. Once the renewal is
/// overdue by the lease's length divided by this, the leader also reads the voters' votes. That is
/// before half of the lease has passed, after which clients are no longer redirected to it.
const OVERDUE_DIVISOR: u32 = 10;

/// Renewals in flight at once.
const RENEWALS_MAX: usize = 8;

/// The handles that renewing the lease needs.
#[derive(Clone)]
pub struct LeaseKeeper {
    pub consensus: Consensus,
    pub peers: Arc<Peers>,
    pub liveness: Arc<Liveness>,
    pub rejoin: Arc<Rejoin>,
    pub barriers: Barriers,
}

/// Renews the lease: a leader by confirming its quorum, a follower by pinging the leader. A renewal
/// counts from before its request was sent.
///
/// The leader's confirmations are separate appends, outside the replication streams. openraft sends
/// no heartbeats to a follower that is receiving a snapshot, and only these appends keep it from
/// standing for election.
pub async fn keep_lease(keeper: LeaseKeeper) {
    let lease_length = keeper.liveness.lease.length();
    let mut leader_changes = keeper.liveness.elections.watch_leader();
    let mut next_renewal = Instant::now();
    let Liveness {
        timing, stability, ..
    } = &*keeper.liveness;
    let mut interval = timing.renewal_interval();
    let mut is_idle = false;
    let mut last_index = 0;
    // On a long link the next request is sent before the last is answered.
    let mut renewals = FuturesUnordered::new();

    loop {
        // A new leader is pinged at once, because clients are only redirected to a leader that has
        // answered.
        tokio::select! {
            Some(()) = renewals.next() => continue,
            () = tokio::time::sleep_until(next_renewal) => {}
            Ok(()) = leader_changes.changed() => {}
            () = stability.until_unstable(), if is_idle => {}
        }

        if renewals.len() < RENEWALS_MAX {
            renewals.push(renew_lease(&keeper, interval));
        }

        // One entry is no sign of work: the leader records the members' positions now and then.
        let index = keeper.consensus.applied_index();
        is_idle = stability.is_stable() && index <= last_index + 1;
        last_index = index;
        interval = if is_idle {
            timing.idle_renewal_interval()
        } else {
            timing.renewal_interval()
        };

        // A leader without a quorum need not retry as often as a node that waits for a leader.
        let is_urgent =
            !keeper.liveness.lease.is_alive() && !keeper.liveness.elections.lacks_quorum();
        let is_far = keeper
            .peers
            .link_qualities(&keeper.consensus)
            .values()
            .any(|link| link.round_trip > Some(lease_length / 4));
        let pause = if is_urgent {
            lease_length / RENEWALS_PER_DEAD_LEASE
        } else if is_far {
            lease_length / RENEWALS_PER_FAR_LEASE
        } else {
            until_next_multiple(interval)
        };
        next_renewal = Instant::now() + pause;
    }
}

/// Renews the lease under `leader` from `since`, provided that this node has applied the log up to
/// `index` by `deadline`.
async fn renew_once_applied(
    keeper: &LeaseKeeper,
    leader: u64,
    index: Option<u64>,
    since: clock::Instant,
    deadline: Instant,
) {
    if keeper
        .consensus
        .await_applied(index, deadline)
        .await
        .is_ok()
    {
        keeper.liveness.lease.renew(leader, since);
        keeper.rejoin.completeness.mark_complete(since);
    }
}

/// `interval` is the time from the previous renewal to when this one was due.
async fn renew_lease(keeper: &LeaseKeeper, interval: Duration) {
    let lease_length = keeper.liveness.lease.length();
    let deadline = Instant::now() + lease_length;
    let sent_at = clock::Instant::now();

    match keeper.liveness.leadership_in_raft(&keeper.consensus) {
        // A renewal sends appends, which would keep the voters from electing another leader.
        Leadership::This if keeper.liveness.elections.has_resigned() => {}
        Leadership::This
            if keeper.liveness.elections.lacks_quorum()
                && !keeper.rejoin.completeness.sees_quorum() => {}
        Leadership::This => {
            let is_renewed = || keeper.liveness.lease.is_renewed_since(sent_at);
            let renewed_by_appends = Notify::new();
            let renew_by_appends = async {
                let confirmed =
                    tokio::time::timeout_at(deadline, keeper.barriers.confirm_commit_index()).await;
                if let Ok(Ok(index)) = confirmed {
                    keeper.liveness.elections.record_quorum_ack(sent_at);
                    renew_once_applied(keeper, keeper.consensus.node_id, index, sent_at, deadline)
                        .await;
                }
                if is_renewed() {
                    renewed_by_appends.notify_one();
                }
            };

            let renew_by_votes = async {
                // Give the appends a head start: if they renew the lease in time, no vote need be
                // read.
                let lease_age = keeper.liveness.lease.since_renewal();
                if keeper.liveness.lease.is_alive() {
                    let head_start =
                        (interval + lease_length / OVERDUE_DIVISOR).saturating_sub(lease_age);
                    let _timed_out =
                        tokio::time::timeout(head_start, renewed_by_appends.notified()).await;
                }

                if !is_renewed()
                    && !keeper.liveness.elections.lacks_quorum()
                    && let Ok(Some(index)) =
                        tokio::time::timeout_at(deadline, keeper.barriers.confirm_by_votes()).await
                {
                    renew_once_applied(keeper, keeper.consensus.node_id, index, sent_at, deadline)
                        .await;
                }
            };

            tokio::join!(renew_by_appends, renew_by_votes);
        }
        Leadership::Other { id, member } => {
            let time_limit =
                keeper
                    .peers
                    .links
                    .latencies
                    .time_limit(id, Work::None, lease_length / 2);
            let call = keeper
                .peers
                .links
                .call((id, &member), wire::PING, &(), time_limit);
            let response: Option<Result<Pong, _>> = keeper.consensus.unless_deposed(id, call).await;

            let term = keeper.consensus.raft.metrics().borrow().current_term;
            if let Some(Ok(pong)) = response
                && pong.term == term
                && let Some(since) = pong.renews_from(sent_at)
            {
                keeper
                    .liveness
                    .leader_lacks_keys
                    .store(pong.lacks_keys, Ordering::Relaxed);
                renew_once_applied(keeper, id, pong.commit_index, since, deadline).await;
            }
        }
        Leadership::Unknown => {}
    }
}

/// The answer to a follower's ping.
pub fn pong(consensus: &Consensus, liveness: &Liveness) -> Pong {
    let metrics = consensus.raft.metrics();
    let current = metrics.borrow();
    let leads = leadership(&current, liveness.elections.lacks_quorum()) == Leadership::This;
    let overdue = if leads {
        liveness.lease.overdue(consensus.node_id)
    } else {
        None
    };

    let commit_index = consensus.commit_index();
    let lacks_keys = liveness.lacks_keys.load(Ordering::Relaxed);
    Pong {
        lacks_keys,
        ..Pong::new(current.current_term, commit_index, overdue)
    }
}
