//! Which node to ask first: the one that is expected to answer soonest. Pure; time is a parameter.
//!
//! That is a node's round trip, which probes measure, plus the delay that its requests have shown of
//! late. No probe lowers that delay. It fades, so that the node gets another chance.

use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// How many probes the round trip is the quickest of. The others have met a handshake or a busy machine.
const PROBES_KEPT: usize = 8;

/// A slot on mainnet. A node that has failed is first again after four to eight.
const HALF_LIFE: Duration = Duration::from_secs(12);

/// The delay is a moving average of about this many answers.
const ANSWERS_AVERAGED: u32 = 8;

/// The kinds of request that have a delay of their own. A node far from the leader is slow only at
/// recorded ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Work {
    /// Blocks and attestations, which the log must record.
    Recorded,
    Unrecorded,
}

/// What is known about all nodes, by position.
#[derive(Debug)]
pub(crate) struct Ranking {
    nodes: Vec<Standing>,
    try_timeout: Duration,
    tie_margin: Duration,
}

#[derive(Debug, Clone)]
struct Standing {
    is_ready: bool,
    is_leader: bool,
    round_trips: VecDeque<Duration>,
    /// For each kind of [`Work`], with the time at which it was so long.
    delays: [(Duration, Instant); 2],
}

impl Ranking {
    pub(crate) fn new(
        nodes: usize,
        try_timeout: Duration,
        tie_margin: Duration,
        now: Instant,
    ) -> Self {
        let unknown = Standing {
            is_ready: true,
            is_leader: false,
            round_trips: VecDeque::new(),
            delays: [(Duration::ZERO, now); 2],
        };
        Self {
            nodes: vec![unknown; nodes],
            try_timeout,
            tie_margin,
        }
    }

    /// The same rules for other nodes.
    pub(crate) fn for_nodes(&self, nodes: usize, now: Instant) -> Self {
        Self::new(nodes, self.try_timeout, self.tie_margin, now)
    }

    /// The usable nodes first, and of those the ready ones. A tie for the first place goes to the
    /// leader, which saves a hop, and then to the order of the list.
    pub(crate) fn order(
        &self,
        work: Work,
        is_usable: impl Fn(usize) -> bool,
        now: Instant,
    ) -> Vec<usize> {
        let rank = |(node, standing): (usize, &Standing)| {
            let wait = standing.round_trip() + standing.delay(work, now);
            (
                (!is_usable(node), !standing.is_ready),
                wait,
                !standing.is_leader,
                node,
            )
        };
        let mut ranks = Vec::from_iter(self.nodes.iter().enumerate().map(rank));

        let shortest = ranks
            .iter()
            .min()
            .map_or(Duration::ZERO, |(_, wait, ..)| *wait);
        for (_, wait, ..) in &mut ranks {
            *wait = (*wait).max(shortest + self.tie_margin);
        }
        ranks.sort_unstable();
        ranks.into_iter().map(|(.., node)| node).collect()
    }

    pub(crate) fn record_round_trip(&mut self, node: usize, took: Duration) {
        let round_trips = &mut self.nodes[node].round_trips;
        round_trips.truncate(PROBES_KEPT - 1);
        round_trips.push_front(took);
    }

    pub(crate) fn record_role(&mut self, node: usize, is_ready: bool, is_leader: bool) {
        let standing = &mut self.nodes[node];
        standing.is_ready = is_ready;
        standing.is_leader = is_leader;
    }

    /// Half a try is the ordinary time of a burst, and no reason to leave a node.
    pub(crate) fn record_answer(&mut self, node: usize, work: Work, took: Duration, now: Instant) {
        // A redirect may lead to a node that is not listed.
        let Some(standing) = self.nodes.get_mut(node) else {
            return;
        };
        let delay = took.saturating_sub(standing.round_trip() + self.try_timeout / 2);
        let average =
            (standing.delay(work, now) * (ANSWERS_AVERAGED - 1) + delay) / ANSWERS_AVERAGED;
        standing.delays[work as usize] = (average, now);
    }

    /// The node has had a request for so long, and another one has to answer it. That counts at once, and
    /// as more than a late answer.
    pub(crate) fn record_failure(&mut self, node: usize, work: Work, took: Duration, now: Instant) {
        let Some(standing) = self.nodes.get_mut(node) else {
            return;
        };
        let delay = standing.delay(work, now).max(took + self.try_timeout);
        standing.delays[work as usize] = (delay, now);
    }
}

impl Standing {
    fn round_trip(&self) -> Duration {
        self.round_trips.iter().copied().min().unwrap_or_default()
    }

    fn delay(&self, work: Work, now: Instant) -> Duration {
        let (delay, at) = self.delays[work as usize];
        let half_lives = now
            .saturating_duration_since(at)
            .div_duration_f64(HALF_LIFE);
        delay.mul_f64((-half_lives).exp2())
    }
}

#[cfg(test)]
mod tests {
    use super::Work::{Recorded, Unrecorded};
    use super::*;

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// The last node leads.
    fn at_distances(round_trips: [u64; 3], now: Instant) -> Ranking {
        let mut ranking = Ranking::new(3, ms(400), ms(5), now);
        for (node, round_trip) in round_trips.into_iter().enumerate() {
            ranking.record_round_trip(node, ms(4 * round_trip + 20));
            ranking.record_round_trip(node, ms(round_trip));
            ranking.record_role(node, true, node == 2);
        }
        ranking
    }

    fn order(ranking: &Ranking, work: Work, now: Instant) -> Vec<usize> {
        ranking.order(work, |_| true, now)
    }

    #[test]
    fn the_nearest_node_is_first_and_the_leader_only_breaks_ties() {
        let now = Instant::now();
        for (round_trips, expected) in [
            ([2, 1, 5], [2, 0, 1]),
            ([15, 1, 150], [1, 0, 2]),
            ([3, 1, 15], [0, 1, 2]),
            ([150, 80, 84], [2, 1, 0]),
        ] {
            assert_eq!(
                order(&at_distances(round_trips, now), Recorded, now),
                expected
            );
        }
    }

    #[test]
    fn a_node_that_is_down_or_not_ready_comes_last_however_near() {
        let now = Instant::now();
        let mut ranking = at_distances([1, 15, 150], now);
        ranking.record_role(1, false, false);
        assert_eq!(ranking.order(Recorded, |node| node != 0, now), [2, 1, 0]);
    }

    #[test]
    fn a_link_that_has_grown_longer_counts_once_the_old_probes_are_gone() {
        let now = Instant::now();
        let mut ranking = at_distances([1, 15, 150], now);
        for _ in 0..PROBES_KEPT {
            assert_eq!(order(&ranking, Recorded, now)[0], 0);
            ranking.record_round_trip(0, ms(80));
        }
        assert_eq!(order(&ranking, Recorded, now), [1, 0, 2]);
    }

    #[test]
    fn only_time_undoes_a_failure_and_a_near_node_is_back_sooner() {
        let now = Instant::now();
        for (round_trips, failed, slots) in [([1, 1, 1], 2, 8), ([1, 80, 150], 0, 4)] {
            let mut ranking = at_distances(round_trips, now);
            ranking.record_failure(failed, Recorded, ms(400), now);
            for _ in 0..PROBES_KEPT {
                ranking.record_round_trip(failed, ms(1));
                ranking.record_role(failed, true, failed == 2);
            }

            let is_first =
                |slots: u32| order(&ranking, Recorded, now + HALF_LIFE * slots)[0] == failed;
            assert!(!is_first(slots - 1) && is_first(slots), "{round_trips:?}");
            assert_eq!(order(&ranking, Unrecorded, now)[0], failed);
        }
    }

    #[test]
    fn slow_answers_move_the_requests_but_an_ordinary_burst_does_not() {
        let now = Instant::now();
        for (took, first) in [(190, 2), (300, 0)] {
            let mut ranking = at_distances([1, 1, 1], now);
            ranking.record_answer(2, Recorded, ms(took), now);
            assert_eq!(order(&ranking, Recorded, now)[0], first);
        }
    }

    #[test]
    fn one_failure_among_many_answers_is_forgotten() {
        let now = Instant::now();
        let mut ranking = at_distances([1, 1, 1], now);
        ranking.record_failure(2, Recorded, ms(1), now);
        (0..50).for_each(|_| ranking.record_answer(2, Recorded, ms(50), now));
        assert_eq!(order(&ranking, Recorded, now)[0], 2);
    }
}
