//! The search against scripted nodes, with a paused clock.

use super::*;
use futures::future::join_all;
use std::cell::RefCell;

const PATIENCE: u64 = 400;
const DEADLINE: u64 = 2_800;
const BURST: usize = 256;

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// What a node does. Times are in milliseconds.
#[derive(Debug, Clone, Copy)]
enum Manner {
    SignsAfter(u64),
    /// Keeps requests until this time, as through an election.
    SignsAt(u64),
    FailsUntil(u64),
    Refuses,
    Redirects(usize),
    /// Answers pings, but no request.
    Hangs,
    Frozen,
}

use Manner::{FailsUntil, Frozen, Hangs, Redirects, Refuses, SignsAfter, SignsAt};

const QUICK: Manner = SignsAfter(2);

struct Nodes {
    round_trips: Vec<u64>,
    manner: Box<dyn Fn(Route) -> Manner>,
    /// How long every ping waits in the uplink.
    congestion: u64,
    is_batch: bool,
    scouts: Scouts,
    began: Instant,
    asked: RefCell<Vec<Route>>,
}

impl Nodes {
    fn new(round_trips: &[u64], manner: impl Fn(Route) -> Manner + 'static) -> Self {
        Self {
            round_trips: round_trips.to_vec(),
            manner: Box::new(manner),
            congestion: 0,
            is_batch: false,
            scouts: Scouts::new(ms(PATIENCE)),
            began: Instant::now(),
            asked: RefCell::default(),
        }
    }

    fn on_three_sites(manners: [Manner; 3]) -> Self {
        Self::new(&[0, 15, 150], move |route| manners[route.node])
    }

    fn terms() -> Terms {
        Terms {
            retry: RetryPolicy::UntilDeadline,
            silence: ms(100),
            patience: ms(PATIENCE),
            deadline: Instant::now() + ms(DEADLINE),
        }
    }

    async fn sign(&self) -> Option<Found<()>> {
        search(self, &self.scouts, Self::terms()).await
    }

    /// Returns how many requests of a burst were signed.
    async fn burst(&self) -> usize {
        let answers = join_all((0..BURST).map(|_| self.sign())).await;
        answers.into_iter().flatten().count()
    }

    fn asked_nodes(&self) -> Vec<usize> {
        self.asked.borrow().iter().map(|route| route.node).collect()
    }

    fn times_asked(&self, node: usize) -> usize {
        let asked = self.asked_nodes();
        asked.into_iter().filter(|asked| *asked == node).count()
    }

    #[track_caller]
    fn assert_took(&self, at_most: u64) {
        let took = self.began.elapsed();
        assert!(took <= ms(at_most), "{took:?}");
    }
}

fn present(node: usize) -> Route {
    Route {
        node,
        connection: 0,
    }
}

impl Transport for Nodes {
    type Answer = ();

    fn routes(&self) -> Vec<Route> {
        (0..self.round_trips.len()).map(present).collect()
    }

    fn round_trip(&self, node: usize) -> Duration {
        ms(self.round_trips.get(node).copied().unwrap_or(0))
    }

    async fn ping(&self, route: Route) -> bool {
        if matches!((self.manner)(route), Frozen) {
            return pending().await;
        }
        sleep(self.round_trip(route.node) + ms(self.congestion)).await;
        true
    }

    fn has_sample(&self) -> bool {
        self.is_batch
    }

    async fn ask_sample(&self, route: Route) -> bool {
        matches!(self.reply(route).await, Reply::Answered(()))
    }

    async fn ask(&self, route: Route, _is_hedge: bool) -> Reply<()> {
        self.asked.borrow_mut().push(route);
        self.reply(route).await
    }
}

impl Nodes {
    async fn reply(&self, route: Route) -> Reply<()> {
        sleep(self.round_trip(route.node)).await;
        match (self.manner)(route) {
            SignsAfter(time) => sleep(ms(time)).await,
            SignsAt(time) => sleep_until(self.began + ms(time)).await,
            FailsUntil(time) if self.began.elapsed() < ms(time) => return Reply::Failed,
            FailsUntil(_) => {}
            Refuses => return Reply::Refused,
            Redirects(node) => return Reply::Redirected(present(node)),
            Hangs | Frozen => pending().await,
        }
        Reply::Answered(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_whole_burst_leaves_a_frozen_node_for_the_nearest_living_one() {
    let nodes = Nodes::on_three_sites([Frozen, QUICK, QUICK]);
    assert_eq!(nodes.burst().await, BURST);
    nodes.assert_took(190);
    assert_eq!([1, 2].map(|node| nodes.times_asked(node)), [BURST, 0]);
    assert_eq!(nodes.sign().await.unwrap().passed_over, [0]);
}

#[tokio::test(start_paused = true)]
async fn no_request_moves_to_a_node_that_is_frozen_too() {
    let nodes = Nodes::on_three_sites([Frozen, Frozen, QUICK]);
    let terms = Terms {
        patience: ms(DEADLINE),
        ..Nodes::terms()
    };
    assert!(search(&nodes, &nodes.scouts, terms).await.is_some());
    assert_eq!(nodes.asked_nodes(), [0, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_living_node_keeps_a_burst_through_an_election_and_keeps_its_rank() {
    let nodes = Nodes::on_three_sites([SignsAt(900), Frozen, SignsAt(1_000)]);
    let answers = join_all((0..BURST).map(|_| nodes.sign())).await;
    nodes.assert_took(905);
    for found in answers {
        assert!(found.unwrap().passed_over.is_empty());
    }
    let copies = nodes.asked_nodes().len() - BURST;
    assert!(copies <= 4, "only two scouts: {copies}");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_answers_only_pings_loses_its_requests_after_one_scout() {
    let nodes = Nodes::on_three_sites([Hangs, QUICK, QUICK]);
    assert_eq!(nodes.burst().await, BURST);
    nodes.assert_took(PATIENCE + 40);
    assert_eq!([1, 2].map(|node| nodes.times_asked(node)), [BURST, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_hangs_in_the_middle_of_a_burst_loses_the_rest_after_one_scout_too() {
    let nodes = Nodes::on_three_sites([Hangs, QUICK, QUICK]);
    let last_answer = async {
        sleep(ms(50)).await;
        nodes.scouts.record_answer(present(0), nodes.began);
    };
    assert_eq!(tokio::join!(nodes.burst(), last_answer).0, BURST);
    nodes.assert_took(PATIENCE + 100);
}

#[tokio::test(start_paused = true)]
async fn a_burst_does_not_follow_an_answer_that_was_hardly_quicker() {
    let nodes = Nodes::on_three_sites([SignsAfter(1_000); 3]);
    let spread_request = async {
        // Not synchronisation: this is how long the other node takes.
        sleep(ms(950)).await;
        nodes.scouts.record_answer(present(1), nodes.began);
    };
    assert_eq!(tokio::join!(nodes.burst(), spread_request).0, BURST);
    let copies = nodes.asked_nodes().len() - BURST;
    assert!(copies <= 4, "only two scouts: {copies}");
}

#[tokio::test(start_paused = true)]
async fn a_batch_goes_to_a_second_node_only_after_that_has_answered_a_sample() {
    for (manners, asked) in [
        ([SignsAt(2_000); 3], &[0][..]),
        ([Hangs, FailsUntil(u64::MAX), QUICK], &[0, 2]),
    ] {
        let mut nodes = Nodes::on_three_sites(manners);
        nodes.is_batch = true;
        assert!(nodes.sign().await.is_some());
        assert_eq!(nodes.asked_nodes(), asked);
    }
}

#[tokio::test(start_paused = true)]
async fn an_upload_that_delays_every_ping_is_sent_once() {
    let mut nodes = Nodes::new(&[1, 1, 1], |_| SignsAfter(1_700));
    nodes.congestion = 600;
    let terms = Terms {
        patience: ms(2_000),
        ..Nodes::terms()
    };
    assert!(search(&nodes, &nodes.scouts, terms).await.is_some());
    assert_eq!(nodes.asked_nodes(), [0]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_cluster_gets_little_more_than_its_load_although_a_scout_sometimes_wins() {
    const ROUNDS: usize = 20;
    const IN_FLIGHT: u64 = 30;
    for other_time in [1_000, 500] {
        let nodes = Nodes::on_three_sites([SignsAfter(1_000), SignsAfter(other_time), Hangs]);
        let client = async |position: u64| {
            sleep(ms(position * 1_000 / IN_FLIGHT)).await;
            for _ in 0..ROUNDS {
                assert!(nodes.sign().await.is_some());
            }
        };
        let requests = join_all((0..IN_FLIGHT).map(client)).await.len() * ROUNDS;
        let asked = nodes.asked_nodes().len();
        assert!(asked <= requests * 5 / 4, "{asked} for {requests}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_scouts_repeat_a_request_at_a_cluster_that_fails_or_hangs() {
    let scouts = usize::try_from(DEADLINE / PATIENCE).unwrap();
    for (manner, free_tries, tries_of_scout) in
        [(FailsUntil(u64::MAX), 3, 16), (Hangs, 1, 6), (Frozen, 1, 6)]
    {
        let nodes = Nodes::new(&[1, 1, 1], move |_| manner);
        assert_eq!(nodes.burst().await, 0);
        assert_eq!(nodes.began.elapsed(), ms(DEADLINE));
        let asked = nodes.asked_nodes().len();
        let limit = BURST * free_tries + scouts * tries_of_scout;
        assert!(asked <= limit, "{manner:?}: {asked}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_whole_burst_is_signed_soon_after_any_node_recovers() {
    for recovering in 0..3 {
        let nodes = Nodes::new(&[1, 1, 1], move |route| {
            FailsUntil(if route.node == recovering {
                1_000
            } else {
                u64::MAX
            })
        });
        assert_eq!(nodes.burst().await, BURST);
        nodes.assert_took(1_600);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_moves_on_at_once_also_beside_a_frozen_node() {
    let nodes = Nodes::on_three_sites([Frozen, FailsUntil(u64::MAX), QUICK]);
    assert_eq!(nodes.sign().await.unwrap().passed_over, [0, 1]);
    nodes.assert_took(340);
}

#[tokio::test(start_paused = true)]
async fn each_node_that_refuses_is_asked_once_and_a_balancer_on_each_connection() {
    for (round_trips, tries) in [(&[1, 1, 1][..], 3), (&[1], CONNECTIONS_PER_LANE)] {
        let nodes = Nodes::new(round_trips, |_| Refuses);
        assert!(nodes.sign().await.is_none());
        nodes.assert_took(20);
        assert_eq!(nodes.asked_nodes().len(), tries);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_connection_gets_past_a_firewall_or_a_frozen_node_behind_a_balancer() {
    for round_trips in [&[1, 1, 1][..], &[1]] {
        let nodes = Nodes::new(round_trips, |route| match route.connection {
            0 => Frozen,
            _ => QUICK,
        });
        assert_eq!(nodes.burst().await, BURST);
        nodes.assert_took(370);
    }
}

#[tokio::test(start_paused = true)]
async fn a_redirect_is_followed_at_once_but_not_to_the_trouble_itself() {
    let nodes = Nodes::on_three_sites([Redirects(2), QUICK, QUICK]);
    assert!(nodes.sign().await.is_some());
    assert_eq!(nodes.asked_nodes(), [0, 2]);

    for trouble in [Frozen, FailsUntil(u64::MAX), Redirects(1)] {
        let nodes = Nodes::on_three_sites([trouble, Redirects(0), QUICK]);
        assert!(nodes.sign().await.is_some());
        assert_eq!(nodes.asked_nodes(), [0, 1, 2], "{trouble:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn redirects_without_end_are_given_up() {
    let nodes = Nodes::new(&[1, 1], |route| Redirects(route.node + 1));
    assert!(nodes.sign().await.is_none());
    assert_eq!(nodes.asked_nodes().into_iter().max(), Some(HOPS_MAX));
}

#[tokio::test(start_paused = true)]
async fn a_health_check_asks_each_node_once() {
    for round_trips in [&[1, 1, 1][..], &[1]] {
        let nodes = Nodes::new(round_trips, |_| FailsUntil(u64::MAX));
        let terms = Terms {
            retry: RetryPolicy::OneRound,
            ..Nodes::terms()
        };
        assert!(search(&nodes, &nodes.scouts, terms).await.is_none());
        nodes.assert_took(20);
        assert_eq!(nodes.asked_nodes().len(), round_trips.len());
    }
}
