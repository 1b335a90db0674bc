use std::time::Duration;

use tokio::time::Instant;

use super::{Activity, TimeoutAction, Timeouts};
use crate::listener::ListenerLimits;

struct Case {
    now: Instant,
    activity: Activity,
    timeouts: Timeouts,
    limits: ListenerLimits,
}

impl Case {
    fn new() -> Self {
        let now = Instant::now();
        Self {
            now,
            activity: Activity::default(),
            timeouts: Timeouts::new(now),
            limits: ListenerLimits::default(),
        }
    }

    fn after(&mut self, seconds: u64) -> TimeoutAction {
        self.now += Duration::from_secs(seconds);
        self.timeouts.check(self.now, &self.activity, &self.limits)
    }

    fn request(&self, bytes: usize) {
        self.activity.record_read(bytes);
        self.activity.request_began();
        self.activity.record_written(bytes);
        self.activity.request_ended();
    }
}

#[test]
fn an_idle_connection_outlives_the_pools_of_clients() {
    let mut case = Case::new();
    case.request(300);

    assert_eq!(case.after(1), TimeoutAction::Keep);
    assert_eq!(
        case.after(90),
        TimeoutAction::Keep,
        "clients reuse connections for up to 90 s"
    );
    assert_eq!(case.after(10), TimeoutAction::Close);
}

#[test]
fn each_request_restarts_the_idle_time() {
    let mut case = Case::new();

    for _ in 0..10 {
        assert_eq!(case.after(60), TimeoutAction::Keep);
        case.request(300);
    }

    assert_eq!(case.after(1), TimeoutAction::Keep);
    assert_eq!(case.after(100), TimeoutAction::Close);
}

#[test]
fn a_dripped_head_is_cut() {
    for earlier_requests in [0, 3] {
        let mut case = Case::new();
        for _ in 0..earlier_requests {
            case.request(300);
        }

        assert_eq!(case.after(1), TimeoutAction::Keep);
        for _ in 0..10 {
            case.activity.record_read(1);
            assert_eq!(case.after(1), TimeoutAction::Keep);
        }

        case.activity.record_read(1);
        assert_eq!(
            case.after(1),
            TimeoutAction::Cut("timed out reading the request headers")
        );
    }
}

#[test]
fn http2_pings_are_neither_a_head_nor_a_request() {
    let mut case = Case::new();
    case.activity.set_http2();

    for _ in 0..9 {
        case.activity.record_read(17);
        assert_eq!(case.after(10), TimeoutAction::Keep);
    }

    case.activity.record_read(17);
    assert_eq!(case.after(10), TimeoutAction::Close);
}

#[test]
fn a_request_in_flight_may_take_long_but_not_without_a_byte_for_ever() {
    let mut case = Case::new();
    case.activity.record_read(300);
    case.activity.request_began();

    for _ in 0..50 {
        case.activity.record_read(1);
        assert_eq!(case.after(10), TimeoutAction::Keep);
    }

    assert_eq!(case.after(119), TimeoutAction::Keep);
    assert_eq!(
        case.after(1),
        TimeoutAction::Cut("timed out: no data was sent or received while a request was in flight")
    );
}

#[test]
fn an_answer_that_nobody_takes_is_cut_though_bytes_move() {
    let mut case = Case::new();
    case.activity.set_http2();
    for _ in 0..2 {
        case.activity.request_began();
        case.activity.response_began();
    }

    for _ in 0..3 {
        assert_eq!(case.after(60), TimeoutAction::Keep, "it takes some of it");
        case.activity.record_read(17);
        case.activity.response_progressed();
    }

    assert_eq!(case.after(1), TimeoutAction::Keep);
    case.activity.record_read(17);
    assert_eq!(case.after(119), TimeoutAction::Keep);
    case.activity.record_read(17);
    assert_eq!(
        case.after(1),
        TimeoutAction::Cut("the client stopped reading responses")
    );
}

#[test]
fn a_long_computation_is_no_answer_that_nobody_takes() {
    let mut case = Case::new();
    case.activity.set_http2();
    case.activity.request_began();

    for _ in 0..20 {
        // The pings of HTTP/2.
        case.activity.record_read(17);
        assert_eq!(case.after(60), TimeoutAction::Keep);
    }

    case.activity.response_began();
    case.activity.response_ended();
    case.activity.request_ended();
    assert_eq!(case.after(60), TimeoutAction::Keep);
}
