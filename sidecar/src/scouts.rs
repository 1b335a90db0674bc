//! Keeps a slow or overloaded cluster from getting its load twice.
//!
//! If every request that waits too long were sent again, the copies would slow the cluster further.
//! So only one such request in each interval, the *scout*, tries another node or tries once more.
//! The others wait, and follow to whichever node is seen to answer.

use super::connections::Route;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep_until, timeout};

#[derive(Debug, Clone, Copy)]
pub(crate) struct AnswerTiming {
    pub(crate) at: Instant,
    pub(crate) took: Duration,
}

/// The last answer that each route has brought.
pub(crate) type Answers = BTreeMap<Route, AnswerTiming>;

/// The scouts of one class of requests.
pub(crate) struct Scouts {
    interval: Duration,
    /// The earliest time at which the next request may become a scout.
    next_at: Mutex<Instant>,
    answers: watch::Sender<Answers>,
}

impl Scouts {
    /// Lets at most one request in each `interval` become a scout.
    pub(crate) fn new(interval: Duration) -> Self {
        Self {
            interval,
            next_at: Instant::now().into(),
            answers: watch::Sender::default(),
        }
    }

    pub(crate) fn record_answer(&self, route: Route, asked_at: Instant) {
        let at = Instant::now();
        let took = at - asked_at;
        self.answers.send_modify(|answers| {
            answers.insert(route, AnswerTiming { at, took });
        });
    }

    /// Returns when it is the caller's turn to be a scout. Cancel safe.
    pub(crate) async fn turn(&self) {
        let mut next_at = self.next_at.lock().await;
        sleep_until(*next_at).await;
        *next_at = Instant::now() + self.interval;
    }

    /// Waits until `choose` finds a route among the latest answers. `choose` is called after each
    /// answer, and also several times in each interval, because its result depends on how old the
    /// answers are.
    pub(crate) async fn follow(&self, choose: impl Fn(&Answers) -> Option<Route>) -> Route {
        let mut answers = self.answers.subscribe();
        loop {
            if let Some(route) = choose(&answers.borrow_and_update()) {
                return route;
            }
            drop(timeout(self.interval / 16, answers.changed()).await);
        }
    }
}
