//! What does, and what does not, start a follower's timeouts anew.

use crate::election::driver::{Driver, POLL_IDLE, POLL_URGENT};
use crate::election::messages::{Action, Input, Now, PreVote, RaftView, Settings};
use crate::tests::simulation::{LEASE, X, ms};
use std::time::Duration;

const LEADER: u64 = 3;
const TERM: u64 = 5;

/// Node 1 of three.
struct Follower {
    driver: Driver,
    view: RaftView,
    now: Now,
}

impl Follower {
    fn new() -> Self {
        let settings = Settings {
            me: 1,
            silence: X,
            lease: LEASE,
            seed: 3,
        };
        let view = RaftView {
            term: TERM,
            voted_for: LEADER,
            leader: Some(LEADER),
            voters: vec![[1, 2, 3].into()],
            may_vote: true,
            ..RaftView::default()
        };

        let mut follower = Self {
            driver: Driver::new(settings, Now::ZERO),
            view,
            now: Now::ZERO,
        };
        follower.look();
        follower
    }

    fn step(&mut self, input: Input) -> Vec<Action> {
        self.driver.step(self.now, input)
    }

    fn look(&mut self) -> Vec<Action> {
        self.now += POLL_URGENT;
        self.step(Input::Look(self.view.clone()))
    }

    fn hear(&mut self) {
        self.step(Input::Heard {
            leader: LEADER,
            term: TERM,
            arrived: self.now,
            accepted: true,
        });
    }

    /// The silence that it sits out before it asks for pre-votes.
    fn until_it_asks(&mut self) -> Duration {
        let looks = (0..1_000).find(|_| matches!(self.look()[..], [Action::Ask { .. }]));
        POLL_URGENT * looks.expect("it never asks")
    }
}

#[test]
fn an_append_after_a_goodbye_earns_no_full_timeout() {
    let mut follower = Follower::new();
    follower.step(Input::Gone(LEADER));
    follower.look();
    follower.hear();

    assert_eq!(follower.until_it_asks(), LEASE * 2);
    assert!(follower.driver.answer(follower.now).agrees);
    assert!(
        !follower.driver.answer_poll(follower.now).agrees,
        "the leader may still commit"
    );
}

#[test]
fn a_leader_that_comes_back_has_its_full_timeout_once_it_was_heard_for_as_long() {
    for (heard_for, timeout) in [(ms(0), LEASE * 2), (X - POLL_URGENT, LEASE * 2), (X, X)] {
        let mut follower = Follower::new();
        assert_eq!(follower.until_it_asks(), X);

        let until = follower.now + heard_for;
        follower.hear();
        while follower.now < until {
            assert_eq!(follower.look(), []);
            follower.hear();
        }

        assert_eq!(follower.until_it_asks(), timeout, "heard for {heard_for:?}");
    }
}

#[test]
fn a_follower_that_was_frozen_does_not_blame_the_leader() {
    let mut follower = Follower::new();
    follower.now += X * 2;
    follower.hear();
    follower.look();
    follower.hear();

    assert_eq!(follower.until_it_asks(), X);
}

#[test]
fn a_late_loop_excuses_only_the_time_that_it_missed() {
    let mut follower = Follower::new();
    for _ in 0..60 {
        follower.look();
    }

    follower.now += ms(200);
    assert_eq!(follower.look(), []);

    assert_eq!(follower.until_it_asks(), X - POLL_URGENT * 60);
}

#[test]
fn a_candidate_waits_for_a_rival_but_not_for_an_election_that_has_already_failed() {
    for (peer_term, waits) in [(TERM, true), (TERM + 1, false)] {
        let mut follower = Follower::new();
        follower.until_it_asks();

        let answer = PreVote {
            agrees: true,
            term: peer_term,
            last: None,
            lease_left_us: 0,
        };
        follower.step(Input::Answered {
            node: 2,
            asked: follower.now,
            answer,
        });
        assert!((0..30).any(|_| follower.look() == [Action::Elect]));

        follower.view = RaftView {
            term: TERM + 1,
            voted_for: 2,
            leader: None,
            ..follower.view
        };
        assert_eq!(
            follower.until_it_asks() > POLL_URGENT,
            waits,
            "the peer was in term {peer_term}"
        );
    }
}

#[test]
fn nobody_defers_to_the_leader_that_is_to_be_replaced() {
    let mut follower = Follower::new();
    follower.until_it_asks();

    let answer = PreVote {
        agrees: true,
        term: TERM,
        last: None,
        lease_left_us: 0,
    };
    follower.step(Input::Answered {
        node: LEADER,
        asked: follower.now,
        answer,
    });

    assert!((0..3).any(|_| follower.look() == [Action::Elect]));
}

#[test]
fn a_distant_voter_counts_although_the_nearest_quorum_was_near() {
    for (round_trip, counts) in [(ms(540), true), (ms(1_200), false)] {
        let mut follower = Follower::new();
        follower.until_it_asks();

        let asked_at = follower.now;
        while follower.now < asked_at + round_trip {
            follower.look();
        }

        let answer = PreVote {
            agrees: true,
            term: TERM,
            last: None,
            lease_left_us: 0,
        };
        let actions = follower.step(Input::Answered {
            node: LEADER,
            asked: asked_at,
            answer,
        });
        assert_eq!(actions == [Action::Elect], counts, "{round_trip:?}");
    }
}

#[test]
fn appends_of_a_suspected_leader_wait_for_one_election_at_most() {
    let mut follower = Follower::new();
    assert_eq!(follower.driver.append_delay(follower.now, LEADER), ms(0));

    follower.until_it_asks();
    let delay = |after, node| follower.driver.append_delay(follower.now + ms(after), node);

    assert_eq!(
        [delay(0, LEADER), delay(200, LEADER), delay(300, LEADER)],
        [ms(300), ms(100), ms(0)]
    );
    assert_eq!(delay(0, 2), ms(0), "a successor does not wait");
}

#[test]
fn a_follower_is_at_ease_only_while_no_timeout_is_near() {
    let mut follower = Follower::new();
    follower.hear();
    let heard_at = follower.now;

    assert!(follower.driver.is_idle(heard_at + X - POLL_IDLE));
    assert!(!follower.driver.is_idle(heard_at + X - POLL_IDLE + ms(1)));

    follower.step(Input::Dropped(LEADER));
    assert!(!follower.driver.is_idle(heard_at));

    // A leader that has just come back is on probation.
    follower.step(Input::Reconnected);
    follower.step(Input::Gone(LEADER));
    assert!(!follower.driver.is_idle(heard_at));

    follower.look();
    follower.hear();
    assert!(follower.driver.is_idle(follower.now));
    assert!(!follower.driver.is_idle(follower.now + LEASE * 2));
}

#[test]
fn in_a_stable_cluster_rare_looks_are_not_taken_for_a_frozen_process() {
    let mut follower = Follower::new();
    follower.view.is_stable = true;
    follower.look();
    follower.hear();
    let heard_at = follower.now;
    assert_eq!(follower.driver.poll_interval(), ms(250));

    let mut actions = Vec::new();
    while actions.is_empty() {
        follower.now += if follower.driver.is_idle(follower.now) {
            ms(250)
        } else {
            POLL_URGENT
        };
        actions = follower.step(Input::Look(follower.view.clone()));
    }

    assert_eq!(
        follower.now,
        heard_at + X + POLL_URGENT,
        "the leader is suspected as early as with frequent looks"
    );
}

#[test]
fn a_dropped_connection_deposes_a_nearby_leader_only_once_a_renewal_is_overdue() {
    for (pace, time_limit) in [(ms(2), X / 5 + LEASE), (ms(100), LEASE)] {
        let mut follower = Follower::new();
        follower.view.pace = pace;
        follower.look();
        follower.hear();
        let heard_at = follower.now;
        follower.step(Input::Dropped(LEADER));

        // The other follower has lost its connection too. Its lower term makes this node the better
        // candidate.
        let answer = PreVote {
            agrees: true,
            term: TERM - 1,
            last: None,
            lease_left_us: 0,
        };
        while !follower.look().contains(&Action::Elect) {
            follower.step(Input::Answered {
                node: 2,
                asked: follower.now,
                answer,
            });
        }

        assert_eq!(
            follower.now,
            heard_at + time_limit + POLL_URGENT,
            "{pace:?}"
        );
    }
}
