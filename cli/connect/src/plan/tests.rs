//! Tests of the plan: sequences of events and the expected steps.

use super::*;

const TRY: u64 = 400;
const DEADLINE: u64 = 2_800;

/// A plan with a manual clock.
struct Case {
    plan: Plan,
    start: Instant,
    /// The present connection of each node.
    routes: Vec<Route>,
}

const fn route(node: usize) -> Route {
    Route {
        node,
        connection: 0,
    }
}

impl Case {
    fn new(nodes: usize, retry: RetryPolicy) -> Self {
        let start = Instant::now();
        let (try_timeout, deadline) = (
            Duration::from_millis(TRY),
            start + Duration::from_millis(DEADLINE),
        );
        let routes = Vec::from_iter((0..nodes).map(route));
        Self {
            plan: Plan::new(routes.clone(), retry, try_timeout, start, deadline),
            start,
            routes,
        }
    }

    fn at(&self, ms: u64) -> Instant {
        self.start + Duration::from_millis(ms)
    }

    fn tries(&mut self, ms: u64, node: usize, hedge: bool) -> Attempt {
        let now = self.at(ms);
        let step = self.plan.next(now);
        assert!(matches!(step, NextStep::Try { .. }), "{step:?} at {ms} ms");

        let attempt = self.plan.begin(self.routes.clone(), now);
        if let Some(present) = self.routes.get_mut(attempt.route.node) {
            *present = attempt.route;
        }
        assert_eq!(
            (attempt.route.node, attempt.is_hedge),
            (node, hedge),
            "at {ms} ms"
        );
        attempt
    }

    fn waits(&mut self, ms: u64, until: u64) {
        let (now, until) = (self.at(ms), self.at(until));
        assert_eq!(self.plan.next(now), NextStep::Wait(until), "at {ms} ms");
    }

    /// The route of the last attempt at this node.
    fn route(&self, node: usize) -> Route {
        self.routes
            .get(node)
            .copied()
            .unwrap_or_else(|| route(node))
    }

    fn refuses(&mut self, ms: u64, node: usize) {
        self.plan.record_refusal(self.route(node), self.at(ms));
    }

    fn fails(&mut self, ms: u64, node: usize) {
        let now = self.at(ms);
        self.plan.record_failure(self.route(node), now);
    }

    fn redirects(&mut self, ms: u64, node: usize, to: usize) -> bool {
        let now = self.at(ms);
        self.plan
            .record_redirect(self.route(node), self.route(to), now)
    }
}

#[test]
fn a_failure_moves_on_at_once() {
    let mut case = Case::new(3, RetryPolicy::UntilDeadline);
    case.tries(0, 0, false);
    case.waits(0, TRY);
    case.fails(3, 0);
    case.tries(3, 1, false);
    case.waits(3, 3 + TRY);
    case.fails(5, 1);
    case.tries(5, 2, false);
}

#[test]
fn silence_hedges_to_another_node_and_never_to_the_silent_one() {
    let mut case = Case::new(3, RetryPolicy::UntilDeadline);
    case.tries(0, 0, false);
    case.tries(TRY, 1, true);
    case.fails(TRY + 10, 1);
    case.tries(TRY + 10, 2, true);
    case.fails(TRY + 20, 2);

    // A new round, without the silent one.
    case.waits(TRY + 20, TRY + 70);
    case.tries(TRY + 70, 1, true);
    case.fails(TRY + 80, 1);
    case.tries(TRY + 80, 2, true);
    case.fails(TRY + 90, 2);
    case.waits(TRY + 90, TRY + 190);
}

#[test]
fn after_three_silent_nodes_the_first_gets_a_new_connection() {
    for nodes in [3, 7] {
        let mut case = Case::new(nodes, RetryPolicy::UntilDeadline);
        for (number, node, connection) in [(0, 0, 0), (1, 1, 0), (2, 2, 0), (3, 0, 1), (4, 0, 2)] {
            let attempt = case.tries(number * TRY, node, number > 0);
            assert_eq!(attempt.route.connection, connection);
        }
        assert_eq!(case.plan.next(case.at(DEADLINE)), NextStep::GiveUp);
    }
}

#[test]
fn many_nodes_are_not_all_asked_at_one_time() {
    let mut case = Case::new(7, RetryPolicy::OneRound);
    case.tries(0, 0, false);
    case.tries(TRY, 1, true);
    case.tries(2 * TRY, 2, true);
    case.waits(3 * TRY, DEADLINE);

    case.fails(3 * TRY + 1, 1);
    case.tries(3 * TRY + 1, 3, true);
}

#[test]
fn a_node_that_refuses_by_its_own_settings_is_asked_once_and_costs_no_budget() {
    let mut case = Case::new(3, RetryPolicy::UntilDeadline);
    for node in [0, 1] {
        assert!(!case.tries(0, node, false).is_retry);
        case.refuses(0, node);
    }
    assert!(!case.tries(0, 2, false).is_retry);
    case.fails(0, 2);
    case.waits(0, 50);
    assert_eq!(case.tries(50, 2, false).route, route(2), "no handshake");
    case.refuses(50, 2);
    assert_eq!(case.plan.next(case.at(50)), NextStep::GiveUp);
}

#[test]
fn a_balancer_gets_five_connections_to_find_a_node_that_does_not_refuse() {
    let mut case = Case::new(1, RetryPolicy::UntilDeadline);
    for (connection, at, next_at) in [(0, 0, 50), (1, 50, 150), (2, 150, 350), (3, 350, 750)] {
        assert_eq!(case.tries(at, 0, false).route.connection, connection);
        case.refuses(at, 0);
        case.waits(at, next_at);
    }
    assert!(!case.tries(750, 0, false).is_retry);
    case.refuses(750, 0);
    assert_eq!(case.plan.next(case.at(750)), NextStep::GiveUp);
}

#[test]
fn a_redirect_is_followed_at_once() {
    let mut case = Case::new(3, RetryPolicy::UntilDeadline);
    case.tries(0, 0, false);
    assert!(case.redirects(2, 0, 2));
    case.tries(2, 2, false);

    // Outside of the list (`--follow-any`).
    assert!(case.redirects(4, 2, 9));
    case.tries(4, 9, false);
    case.fails(6, 9);
    case.tries(6, 1, false);
}

#[test]
fn a_redirect_to_the_trouble_itself_is_not_followed() {
    let mut case = Case::new(3, RetryPolicy::UntilDeadline);
    case.tries(0, 0, false);
    case.tries(TRY, 1, true);
    assert!(!case.redirects(TRY + 2, 1, 0), "0 is silent");
    case.tries(TRY + 2, 2, true);
    assert!(!case.redirects(TRY + 4, 2, 1), "1 was asked in this round");

    case.waits(TRY + 4, TRY + 54);
    case.tries(TRY + 54, 1, true);
    assert!(
        case.redirects(TRY + 56, 1, 2),
        "in a new round it may have come to lead"
    );
    case.tries(TRY + 56, 2, true);
}

#[test]
fn redirects_without_end_are_given_up() {
    let mut case = Case::new(1, RetryPolicy::UntilDeadline);
    case.tries(0, 0, false);

    let mut node = 0;
    let followed = (1..100).take_while(|to| {
        let follow = case.redirects(1, node, *to);
        if follow {
            case.tries(1, *to, false);
            node = *to;
        }
        follow
    });

    assert_eq!(followed.count(), HOPS_MAX);
}

#[test]
fn a_look_asks_everybody_once() {
    let mut case = Case::new(2, RetryPolicy::OneRound);
    case.tries(0, 0, false);
    case.tries(TRY, 1, true);
    case.fails(TRY + 1, 1);
    case.waits(TRY + 1, DEADLINE);

    case.fails(TRY + 2, 0);
    assert_eq!(case.plan.next(case.at(TRY + 2)), NextStep::GiveUp);
}

#[test]
fn rounds_go_on_with_growing_pauses_until_the_deadline() {
    let mut case = Case::new(1, RetryPolicy::UntilDeadline);
    let (mut now, mut pauses) = (case.start, Vec::new());

    loop {
        match case.plan.next(now) {
            NextStep::Try { .. } => {
                let attempt = case.plan.begin(case.routes.clone(), now);
                assert_eq!(
                    attempt.route.connection,
                    pauses.len() as u64,
                    "it may be a balancer"
                );
                case.routes = vec![attempt.route];
                case.plan.record_failure(attempt.route, now);
            }
            NextStep::Wait(until) => {
                pauses.push((until - now).as_millis());
                now = until;
            }
            NextStep::GiveUp => break,
        }
    }

    assert_eq!(pauses, [50, 100, 200, 400, 400, 400, 400, 400, 400, 50]);
    assert_eq!(now, case.at(DEADLINE));
}

#[test]
fn the_only_node_gets_a_second_connection_when_silent() {
    let mut case = Case::new(1, RetryPolicy::UntilDeadline);
    case.tries(0, 0, false);
    case.tries(TRY, 0, true);

    case.fails(2 * TRY + 1, 0);
    // Not at once: it refuses.
    case.waits(2 * TRY + 1, 2 * TRY + 51);
    case.tries(2 * TRY + 51, 0, true);
}

#[test]
fn the_only_node_is_tried_on_new_connections_until_the_deadline() {
    let mut case = Case::new(1, RetryPolicy::UntilDeadline);
    case.plan.deadline = case.at(20 * TRY);
    assert_eq!(case.tries(0, 0, false).route.connection, 0);

    for (number, ends) in (1..).zip([20, 20, 7, 8, 9, 10]) {
        let attempt = case.tries(number * TRY, 0, true);
        assert_eq!(attempt.route.connection, number);
        assert_eq!(attempt.deadline, case.at(ends * TRY));
    }
}

#[test]
fn only_an_attempt_that_adds_load_needs_the_budget() {
    let mut case = Case::new(5, RetryPolicy::UntilDeadline);
    assert!(!case.tries(0, 0, false).is_retry);
    case.plan.record_miss(case.route(0), case.at(0));
    assert!(!case.tries(0, 1, false).is_retry);
    assert!(case.redirects(0, 1, 2));
    assert!(!case.tries(0, 2, false).is_retry);

    case.fails(0, 2);
    assert_eq!(case.plan.next(case.at(0)), NextStep::Try { is_retry: true });
    case.tries(0, 3, false);
    assert_eq!(
        case.plan.next(case.at(TRY)),
        NextStep::Try { is_retry: true }
    );
}

#[test]
fn a_retry_goes_where_others_have_succeeded_meanwhile() {
    let mut case = Case::new(3, RetryPolicy::UntilDeadline);
    case.tries(0, 0, false);
    case.routes.rotate_right(1);
    assert_eq!(
        case.plan.begin(case.routes.clone(), case.at(2 * TRY)).route,
        route(2)
    );

    // Also if another request has replaced the connection on which this one waits.
    case.routes.rotate_left(1);
    case.routes[0].connection = 1;
    assert_eq!(case.tries(3 * TRY, 0, true).route.connection, 1);
}

#[test]
fn connections_that_keep_failing_need_the_budget_too() {
    let mut case = Case::new(1, RetryPolicy::UntilDeadline);
    for (at, next_at, is_retry) in [
        (0, 50, false),
        (50, 150, false),
        (150, 350, false),
        (350, 750, true),
    ] {
        assert_eq!(case.tries(at, 0, false).is_retry, is_retry);
        case.plan.record_miss(case.route(0), case.at(at));
        case.waits(at, next_at);
    }
}
