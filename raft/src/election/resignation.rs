//! Makes a leader resign if it stays in office but cannot serve its followers.
//!
//! A leader transfer would not work in these cases, because it needs calls to and from this node. A
//! resigned leader falls silent instead, and the others elect a new one.

use super::placement::TRANSFER_TIMEOUT;
use crate::consensus::Consensus;
use crate::liveness::Liveness;
use crate::peer::Peers;
use crate::status::StatusReporter;
use crate::types::Leadership;
use consigner_safety::quorum::is_quorum;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a leader may go without calls from a quorum. Members call each other several times in
/// this period, through a tunnel if necessary, so a longer silence means that this node is refusing
/// them, for example because its clock or trust settings are wrong.
const INBOUND_SILENCE_MAX: Duration = Duration::from_millis(1_200);

/// How often a leader checks its links.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// A leader's links flap if it is cut off twice within this time.
const FLAP_WINDOW: Duration = Duration::from_secs(5);

/// How long a leader with flapping links waits for a successor, in leases. The other nodes need at
/// most one lease to notice its silence.
const SUCCESSION_LEASES: u32 = 2;

/// The starts of the last two periods in which this leader was cut off.
#[derive(Debug, Default)]
struct Outages {
    is_cut_off: bool,
    previous: Option<Instant>,
    last: Option<Instant>,
}

impl Outages {
    fn record(&mut self, now: Instant, is_cut_off: bool) {
        if is_cut_off && !self.is_cut_off {
            self.previous = self.last.replace(now);
        }
        self.is_cut_off = is_cut_off;
    }

    fn are_frequent(&self, now: Instant) -> bool {
        self.previous
            .is_some_and(|previous| now < previous + FLAP_WINDOW)
    }
}

/// Judges whether this leader can still serve its followers.
#[derive(Clone)]
pub struct Resignation {
    pub consensus: Consensus,
    pub peers: Arc<Peers>,
    pub liveness: Arc<Liveness>,
    pub reporter: StatusReporter,
}

/// Runs until it is cancelled.
pub async fn resign_if_unfit(resignation: Resignation) {
    let mut led_since = Instant::now();
    let mut outages = Outages::default();

    loop {
        // Silence raises no event, so it must be polled.
        tokio::time::sleep(CHECK_INTERVAL).await;
        resignation.liveness.stability.until_unstable().await;

        if !resignation.expects_calls() {
            led_since = Instant::now();
        }
        if !resignation.leads_in_raft() {
            outages = Outages::default();
            continue;
        }
        outages.record(Instant::now(), resignation.is_cut_off());

        if resignation.is_unreachable_leader(led_since.elapsed()) {
            tracing::error!(
                "the other members cannot reach this leader: check its clock, and its log for \
                 refused peers"
            );
            resignation
                .resign_while(TRANSFER_TIMEOUT, || {
                    resignation.is_unreachable_leader(led_since.elapsed())
                })
                .await;
            led_since = Instant::now();
        } else if let Some(reason) = resignation.reason_to_yield(&outages)
            && resignation.others_have_a_quorum().await
            && resignation.leads_in_raft()
        {
            tracing::warn!("{reason}");
            let time_limit = resignation.liveness.lease.length() * SUCCESSION_LEASES;
            resignation
                .resign_while(time_limit, || resignation.leads_in_raft())
                .await;
            led_since = Instant::now();
        }
    }
}

/// Whether a voter other than `me` has healthy links to a quorum that does not include `me`.
///
/// `links` maps each voter that has just answered and can vote to the peers to which it has a
/// healthy link. A peer without its own entry does not count, because a link is still reported as
/// healthy for seconds after the peer has died.
fn has_quorum_without(
    me: u64,
    voters: &[BTreeSet<u64>],
    links: &BTreeMap<u64, BTreeSet<u64>>,
) -> bool {
    links
        .iter()
        .filter(|(node, _)| **node != me)
        .any(|(node, peers)| {
            let reached = peers
                .iter()
                .copied()
                .chain([*node])
                .filter(|peer| *peer != me && links.contains_key(peer))
                .collect();
            is_quorum(voters, &reached)
        })
}

impl Resignation {
    fn leads_in_raft(&self) -> bool {
        self.liveness.leadership_in_raft(&self.consensus) == Leadership::This
    }

    /// Whether this node leads and reaches a quorum, so that its followers should be calling it.
    /// Silence counts only from then: after a partition in both directions, the followers need as
    /// long to find a route to the leader as it needed to find one to them.
    fn expects_calls(&self) -> bool {
        self.leads_in_raft() && !self.liveness.elections.lacks_quorum()
    }

    /// Why another leader would do better, provided that the others have a quorum.
    fn reason_to_yield(&self, outages: &Outages) -> Option<&'static str> {
        // Each brief reconnection would restart the followers' timeouts, and some followers would
        // rarely reach this leader.
        if outages.are_frequent(Instant::now()) {
            return Some(
                "this leader's links to the other members keep failing, so it resigns: check the \
                 network",
            );
        }

        let readiness = &self.reporter.readiness;
        (self.expects_calls() && readiness.has_clock_drifted(self.consensus.node_id))
            .then_some("this leader's clock is far from the other members', so it resigns: set it")
    }

    /// Whether no quorum calls this leader, although enough voters are up to elect another.
    fn is_unreachable_leader(&self, leading_for: Duration) -> bool {
        let links = &self.peers.links;
        let membership = self.consensus.membership();
        let voters = membership.get_joint_config();

        // Followers renew their lease several times per lease length.
        let silence_max = INBOUND_SILENCE_MAX.max(self.liveness.lease.length());
        let is_calling = |node: &u64| {
            links
                .since_last_call(*node)
                .map_or(leading_for, |silence| silence.min(leading_for))
                < silence_max
        };
        let other_voters = || {
            membership
                .voter_ids()
                .filter(|node| *node != self.consensus.node_id)
        };

        let connected = other_voters()
            .filter(|node| links.is_connected(*node))
            .collect();
        let calling = other_voters()
            .filter(is_calling)
            .chain([self.consensus.node_id])
            .collect();
        is_quorum(voters, &connected) && !is_quorum(voters, &calling)
    }

    /// Whether this leader's lease is overdue because its connections fell silent, rather than
    /// because it is busy.
    fn is_cut_off(&self) -> bool {
        if self.liveness.lease.is_fresh_under(self.consensus.node_id) {
            return false;
        }

        let membership = self.consensus.membership();
        let answering = membership
            .voter_ids()
            .filter(|node| !self.peers.links.fell_silent(*node))
            .collect();
        !is_quorum(membership.get_joint_config(), &answering)
    }

    /// Whether the other voters could form a quorum over healthy links. If all links are bad,
    /// another leader would do no better.
    async fn others_have_a_quorum(&self) -> bool {
        let membership = self.consensus.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();

        let statuses = self.reporter.cluster_status().await.into_values().flatten();
        let links = statuses
            .filter(|status| voters.contains(&status.id) && status.agrees_to_nothing.is_none())
            .map(|status| {
                (
                    status.id,
                    status.description.round_trips_us.into_keys().collect(),
                )
            })
            .collect();
        has_quorum_without(
            self.consensus.node_id,
            membership.get_joint_config(),
            &links,
        )
    }

    async fn resign_while(&self, time_limit: Duration, is_unfit: impl Fn() -> bool) {
        let resigned_at = Instant::now();
        self.liveness.elections.set_resigned(true);
        while is_unfit() && resigned_at.elapsed() < time_limit {
            // Gives the others time to miss this leader and elect another.
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        self.liveness.elections.set_resigned(false);

        if resigned_at.elapsed() >= time_limit {
            // Nobody took over, so keep leading for a while before resigning again: a poor leader
            // is better than none.
            tokio::time::sleep(TRANSFER_TIMEOUT).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_flap_from_the_second_outage_in_a_short_time() {
        let start = Instant::now();
        let mut outages = Outages::default();
        let mut flaps_at = |second: u64, is_cut_off: bool| {
            let now = start + Duration::from_secs(second);
            outages.record(now, is_cut_off);
            outages.are_frequent(now)
        };

        assert!(!flaps_at(0, true) && !flaps_at(1, true), "one long outage");
        assert!(
            !flaps_at(2, false) && !flaps_at(6, true),
            "two that are far apart"
        );
        assert!(!flaps_at(7, false));
        assert!(flaps_at(8, true) && flaps_at(9, false));
        assert!(!flaps_at(11, false), "it is forgotten");
    }

    #[test]
    fn a_leader_gives_way_only_to_a_quorum_that_does_not_need_it() {
        let voters = [BTreeSet::from([1, 2, 3])];
        let has_quorum = |links: &[(u64, &[u64])]| {
            let links = links
                .iter()
                .map(|(node, peers)| (*node, peers.iter().copied().collect()))
                .collect();
            has_quorum_without(1, &voters, &links)
        };

        assert!(has_quorum(&[(2, &[3]), (3, &[])]));
        assert!(
            !has_quorum(&[(2, &[1, 3])]),
            "node 3 has just stopped answering"
        );
        assert!(
            !has_quorum(&[(1, &[2, 3]), (2, &[1]), (3, &[1])]),
            "the link between the others is lossy"
        );
    }
}
