//! Which node to ask first: the nearest one that has not failed lately. Pure; time is a parameter.

use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// How many probes of a node are kept. The quickest counts as its round trip, because slower ones
/// have met a handshake or a busy machine.
const PROBES_KEPT: usize = 8;

/// How long a node is ranked last after a failure. A successful probe does not shorten that time, because a
/// node may answer probes but no duty.
const PASSED_OVER_FOR: Duration = Duration::from_secs(30);

/// How far a node's round trip may exceed another's for the node to count as near, in multiples of the tie margin.
const NEAR_MARGINS: u32 = 4;

/// The nodes' numbers of bulk requests are compared in steps of this size. So the best node gets this many
/// before any other gets one, and a light load stays on the quickest node.
const SPREAD_STEP: usize = 4;

/// What is known about all nodes, by position.
#[derive(Debug)]
pub(crate) struct Ranking {
    nodes: Vec<NodeStats>,
    tie_margin: Duration,
}

/// What probes and requests have shown of one node.
#[derive(Debug, Clone)]
struct NodeStats {
    is_ready: bool,
    is_leader: bool,
    round_trips: VecDeque<Duration>,
    failed_at: Option<Instant>,
}

impl Ranking {
    pub(crate) fn new(nodes: usize, tie_margin: Duration) -> Self {
        let unknown = NodeStats {
            is_ready: true,
            is_leader: false,
            round_trips: VecDeque::new(),
            failed_at: None,
        };
        Self {
            nodes: vec![unknown; nodes],
            tie_margin,
        }
    }

    /// A ranking of this many other nodes, with the same tie margin and no measurements.
    pub(crate) fn for_nodes(&self, nodes: usize) -> Self {
        Self::new(nodes, self.tie_margin)
    }

    /// All nodes, the best first. They are compared by whether they are usable, have no recent
    /// failure, and are ready, and then by their round trips. A tie for the first place goes to the
    /// leader, which saves a hop, and then to the order of the list.
    pub(crate) fn ranked(&self, is_usable: impl Fn(usize) -> bool, now: Instant) -> Vec<usize> {
        let rank = |(node, stats): (usize, &NodeStats)| {
            let health = (!is_usable(node), stats.recent_failure(now), !stats.is_ready);
            (health, stats.round_trip(), !stats.is_leader, node)
        };
        let mut ranks: Vec<_> = self.nodes.iter().enumerate().map(rank).collect();

        let shortest = ranks
            .iter()
            .min()
            .map_or(Duration::ZERO, |(_, round_trip, ..)| *round_trip);
        for (_, round_trip, ..) in &mut ranks {
            *round_trip = (*round_trip).max(shortest + self.tie_margin);
        }
        ranks.sort_unstable();
        ranks.into_iter().map(|(.., node)| node).collect()
    }

    /// The order for bulk work, which any node can do alone. It begins with the least loaded of the healthy
    /// nodes that are near the first.
    pub(crate) fn ranked_for_bulk(
        &self,
        is_usable: impl Fn(usize) -> bool,
        load: impl Fn(usize) -> usize,
        now: Instant,
    ) -> Vec<usize> {
        let mut order = self.ranked(&is_usable, now);
        let round_trip_max = self.round_trip(order[0]) + self.tie_margin * NEAR_MARGINS;
        let shares_work = |node: &usize| {
            let stats = &self.nodes[*node];
            is_usable(*node)
                && stats.is_ready
                && stats.recent_failure(now).is_none()
                && stats.round_trip() <= round_trip_max
        };
        let sharing = order.partition_point(shares_work);
        order[..sharing].sort_by_cached_key(|node| load(*node) / SPREAD_STEP);
        order
    }

    /// The node's round trip. It is zero for a node that is not listed, to which a redirect may
    /// lead.
    pub(crate) fn round_trip(&self, node: usize) -> Duration {
        self.nodes
            .get(node)
            .map_or(Duration::ZERO, NodeStats::round_trip)
    }

    pub(crate) fn has_distant_node(&self) -> bool {
        let near = self.tie_margin * NEAR_MARGINS;
        self.nodes.iter().any(|node| node.round_trip() > near)
    }

    pub(crate) fn record_round_trip(&mut self, node: usize, took: Duration) {
        let round_trips = &mut self.nodes[node].round_trips;
        round_trips.truncate(PROBES_KEPT - 1);
        round_trips.push_front(took);
    }

    pub(crate) fn record_role(&mut self, node: usize, is_ready: bool, is_leader: bool) {
        let stats = &mut self.nodes[node];
        stats.is_ready = is_ready;
        stats.is_leader = is_leader;
    }

    /// Records that this node had a request first, and another node answered it.
    pub(crate) fn record_failure(&mut self, node: usize, now: Instant) {
        if let Some(stats) = self.nodes.get_mut(node) {
            stats.failed_at = Some(now);
        }
    }
}

impl NodeStats {
    fn round_trip(&self) -> Duration {
        self.round_trips.iter().copied().min().unwrap_or_default()
    }

    fn recent_failure(&self, now: Instant) -> Option<Instant> {
        self.failed_at.filter(|at| now < *at + PASSED_OVER_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// The last node leads.
    fn at_distances(round_trips: [u64; 3]) -> Ranking {
        let mut ranking = Ranking::new(3, ms(5));
        for (node, round_trip) in round_trips.into_iter().enumerate() {
            ranking.record_round_trip(node, ms(4 * round_trip + 20));
            ranking.record_round_trip(node, ms(round_trip));
            ranking.record_role(node, true, node == 2);
        }
        ranking
    }

    fn order(ranking: &Ranking, now: Instant) -> Vec<usize> {
        ranking.ranked(|_| true, now)
    }

    #[test]
    fn the_nearest_node_is_first_and_the_leader_only_breaks_ties() {
        for (round_trips, expected) in [
            ([2, 1, 5], [2, 0, 1]),
            ([15, 1, 150], [1, 0, 2]),
            ([3, 1, 15], [0, 1, 2]),
            ([150, 80, 84], [2, 1, 0]),
        ] {
            assert_eq!(order(&at_distances(round_trips), Instant::now()), expected);
        }
    }

    #[test]
    fn a_node_that_is_down_or_not_ready_comes_last_however_near() {
        let mut ranking = at_distances([1, 15, 150]);
        ranking.record_role(1, false, false);
        assert_eq!(ranking.ranked(|node| node != 0, Instant::now()), [2, 1, 0]);
    }

    #[test]
    fn a_link_that_has_grown_longer_counts_once_the_old_probes_are_gone() {
        let now = Instant::now();
        let mut ranking = at_distances([1, 15, 150]);
        for _ in 0..PROBES_KEPT {
            assert_eq!(order(&ranking, now)[0], 0);
            ranking.record_round_trip(0, ms(80));
        }
        assert_eq!(order(&ranking, now), [1, 0, 2]);
    }

    #[test]
    fn only_time_undoes_a_failure_and_the_oldest_counts_least() {
        let now = Instant::now();
        let mut ranking = at_distances([1, 80, 150]);
        ranking.record_failure(1, now);
        ranking.record_failure(0, now + ms(1));
        for _ in 0..PROBES_KEPT {
            ranking.record_round_trip(0, ms(1));
            ranking.record_role(0, true, false);
        }

        assert_eq!(order(&ranking, now + PASSED_OVER_FOR - ms(1)), [2, 1, 0]);
        assert_eq!(order(&ranking, now + PASSED_OVER_FOR + ms(1)), [0, 1, 2]);
    }

    #[test]
    fn bulk_work_spreads_over_the_healthy_nodes_nearby_once_there_is_enough() {
        let now = Instant::now();
        let spread = |ranking: &Ranking, requests: usize| {
            let mut loads = [0; 3];
            for _ in 0..requests {
                let order = ranking.ranked_for_bulk(|_| true, |node| loads[node], now);
                loads[order[0]] += 1;
            }
            loads
        };

        let mut one_site = at_distances([1, 1, 1]);
        assert_eq!(spread(&one_site, SPREAD_STEP), [0, 0, SPREAD_STEP]);
        assert_eq!(spread(&one_site, 24), [8, 8, 8]);
        assert_eq!(spread(&at_distances([1, 15, 150]), 24), [12, 12, 0]);

        one_site.record_failure(0, now);
        assert_eq!(spread(&one_site, 24), [0, 12, 12]);
        one_site.record_role(2, false, false);
        assert_eq!(spread(&one_site, 24), [0, 24, 0]);
    }
}
