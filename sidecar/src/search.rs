//! Decides when one request goes to which node. It stays with its node, and goes to another one only if:
//!
//! | its node | the request goes |
//! |---|---|
//! | fails, refuses or redirects | to the next node, at once |
//! | answers no ping | to the next node that answers one |
//! | answers pings, but not the request | as a [scout](super::scouts), or after one |
//!
//! Once every node has failed, each further try also has to be a scout or follow one. A request may
//! be repeated at will: one that was committed before gives the same signature again. So earlier
//! attempts run on, and the first answer wins. An attempt that begins while another still runs is a
//! *hedge*.

use super::connections::{CONNECTIONS_PER_LANE, Route};
use super::scouts::{AnswerTiming, Answers, Scouts};
use super::surface::RetryPolicy;
use consigner_base::backoff::Backoff;
use futures::stream::{FuturesUnordered, StreamExt as _};
use std::future::{pending, ready};
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The most redirects followed. Reaching the leader takes one hop, two during an election, and each
/// round may start over.
const HOPS_MAX: usize = 8;

/// The pause before a node that has failed is tried again.
const REPEAT_BACKOFF: Backoff = Backoff::new(Duration::from_millis(25), Duration::from_millis(200));

/// The nodes, as one request reaches them.
pub(crate) trait Transport {
    type Answer;

    /// The present connection to each node, the best node first. Never empty.
    fn routes(&self) -> Vec<Route>;

    fn round_trip(&self, node: usize) -> Duration;

    /// Pings the node on this route. Returns `true` at its next sign of life, and `false` if the connection fails.
    async fn ping(&self, route: Route) -> bool;

    /// Whether the request is a batch. As a scout, a batch sends only a *sample*: the same request
    /// for one of its keys.
    fn has_sample(&self) -> bool;

    /// Returns whether the node has answered the sample.
    async fn ask_sample(&self, route: Route) -> bool;

    /// Sends the request on this route. `is_hedge` says that another attempt still runs.
    async fn ask(&self, route: Route, is_hedge: bool) -> Reply<Self::Answer>;
}

/// What came of one attempt.
pub(crate) enum Reply<A> {
    Answered(A),
    Redirected(Route),
    /// The node refuses because of its own settings, so it is not asked again.
    Refused,
    Failed,
}

/// The answer, and where it came from.
pub(crate) struct Found<A> {
    pub(crate) answer: A,
    pub(crate) route: Route,
    pub(crate) is_hedge: bool,
    /// The other nodes that had the request before.
    pub(crate) passed_over: Vec<usize>,
}

/// The limits of one search.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Terms {
    pub(crate) retry: RetryPolicy,
    /// A node counts as silent if a ping exceeds the node's usual round trip by this time. A waiting request
    /// pings its node at intervals of half this time, so most requests are answered before their first ping.
    pub(crate) silence: Duration,
    /// How long to wait for a node that answers pings, before another node may be asked too.
    pub(crate) patience: Duration,
    pub(crate) deadline: Instant,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    Running,
    Failed,
    Refused,
}

#[derive(Debug, Clone, Copy)]
struct Attempt {
    route: Route,
    began: Instant,
    is_hedge: bool,
    progress: Progress,
}

struct Search<'a, T> {
    transport: &'a T,
    scouts: &'a Scouts,
    terms: Terms,
    attempts: Vec<Attempt>,
    redirect_target: Option<Route>,
    hops: usize,
    repeats: u32,
    /// Whether this request has been a scout. It then stays one, and does not wait for another
    /// turn.
    is_scout: bool,
}

/// Returns the first answer, or `None` if the deadline has passed or no node is left.
pub(crate) async fn search<T: Transport>(
    transport: &T,
    scouts: &Scouts,
    terms: Terms,
) -> Option<Found<T::Answer>> {
    let mut search = Search {
        transport,
        scouts,
        terms,
        attempts: Vec::new(),
        redirect_target: None,
        hops: 0,
        repeats: 0,
        is_scout: false,
    };
    let mut deadline = pin!(sleep_until(terms.deadline));
    let mut replies = FuturesUnordered::new();

    loop {
        tokio::select! {
            biased;
            Some((index, reply)) = replies.next() => {
                if let Some(found) = search.record_reply(index, reply) {
                    return Some(found);
                }
            }
            () = &mut deadline => return None,
            route = search.next_route() => {
                let route = route?;
                let index = search.attempts.len();
                let is_hedge = search.begin(route);
                replies.push(async move { (index, transport.ask(route, is_hedge).await) });
            }
        }
    }
}

impl<T: Transport> Search<'_, T> {
    /// Records the start of an attempt on `route`. Returns whether the attempt is a hedge.
    fn begin(&mut self, route: Route) -> bool {
        let is_hedge = self.running().next().is_some();
        self.repeats += u32::from(self.tries(route) > 0);
        self.attempts.push(Attempt {
            route,
            began: Instant::now(),
            is_hedge,
            progress: Progress::Running,
        });
        is_hedge
    }

    fn record_reply(&mut self, index: usize, reply: Reply<T::Answer>) -> Option<Found<T::Answer>> {
        let Attempt {
            route,
            began,
            is_hedge,
            ..
        } = self.attempts[index];
        self.attempts[index].progress = match reply {
            Reply::Answered(answer) => {
                self.scouts.record_answer(route, began);
                let earlier = self.attempts[..index].iter().map(|other| other.route.node);
                return Some(Found {
                    answer,
                    route,
                    is_hedge,
                    passed_over: earlier.filter(|node| *node != route.node).collect(),
                });
            }
            Reply::Redirected(target) => {
                self.hops += 1;
                let is_new_in_this_round = self.tries(target) < self.tries(route);
                if self.hops <= HOPS_MAX && is_new_in_this_round && self.is_open(target) {
                    self.redirect_target = Some(target);
                }
                Progress::Failed
            }
            Reply::Refused => Progress::Refused,
            Reply::Failed => Progress::Failed,
        };
        None
    }

    /// Waits until there is a reason for another attempt. `None` ends the search. Cancel safe.
    async fn next_route(&mut self) -> Option<Route> {
        if let Some(target) = self.redirect_target.take() {
            return Some(target);
        }
        let Some(last) = self.attempts.last().copied() else {
            return self.transport.routes().first().copied();
        };

        let (route, is_scout) = if last.progress == Progress::Running {
            tokio::select! {
                route = self.after_silence() => (route, false),
                next = self.after_patience(last) => next,
            }
        } else if let Some(route) = self.main_routes().find(|route| self.tries(*route) == 0) {
            (route, false)
        } else if self.running().next().is_none() && self.candidates().is_empty() {
            return None;
        } else {
            // Every node has failed, and an election or a restart needs time.
            sleep(REPEAT_BACKOFF.pause_after(self.repeats + 1)).await;
            self.scout_or_follow(last).await
        };
        self.is_scout |= is_scout;
        Some(route)
    }

    /// Waits until every node that has the request is silent, and another node answers a later
    /// ping. Returns the route to that node.
    ///
    /// The second condition shows that the fault is the node's. So a congested uplink, or a sidecar
    /// that was itself starved of CPU, moves no request.
    async fn after_silence(&self) -> Route {
        loop {
            // Most requests are answered in this time, and then cost no ping.
            sleep(self.terms.silence / 2).await;
            let pings: FuturesUnordered<_> = self.running().map(|route| self.ping(route)).collect();
            let limit = self.running().map(|route| self.silence_limit(route)).max();
            let successor = async {
                // Wait out the limit first, because a node that has the request may still answer
                // its ping.
                sleep(limit.unwrap_or_default()).await;
                self.first_living().await
            };

            tokio::select! {
                biased;
                true = pings.any(|living| ready(living.is_some())) => {}
                Some(route) = successor => return route,
                else => {}
            }
        }
    }

    /// Returns the first candidate that answers a ping. Each is pinged only once the one before it counts as silent.
    async fn first_living(&self) -> Option<Route> {
        let mut pings = FuturesUnordered::new();
        for route in self.candidates() {
            pings.push(self.ping(route));
            let mut living = pings.by_ref().filter_map(ready);
            if let Ok(Some(route)) = timeout(self.silence_limit(route), living.next()).await {
                return Some(route);
            }
        }
        pings.filter_map(ready).next().await
    }

    async fn ping(&self, route: Route) -> Option<Route> {
        self.transport.ping(route).await.then_some(route)
    }

    fn silence_limit(&self, route: Route) -> Duration {
        self.terms.silence + self.transport.round_trip(route.node)
    }

    async fn after_patience(&self, last: Attempt) -> (Route, bool) {
        sleep_until(last.began + self.terms.patience).await;
        self.scout_or_follow(last).await
    }

    /// Returns the next route, and whether the request takes it as a scout.
    async fn scout_or_follow(&self, last: Attempt) -> (Route, bool) {
        let scout = async {
            // A health check asks each node only once, so it need not wait for a scout's turn.
            if !self.is_scout && self.terms.retry == RetryPolicy::UntilDeadline {
                self.scouts.turn().await;
            }
            if self.transport.has_sample() && self.running().next().is_some() {
                self.send_samples().await;
            }
            match self.candidates().first() {
                Some(route) => *route,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            route = self.scouts.follow(|answers| self.route_that_answers(answers, last)) => (route, false),
            route = scout => (route, true),
        }
    }

    /// Sends the batch's sample to the candidates in turn, and records their answers for
    /// [`Scouts::follow`]. Never returns.
    ///
    /// Sending the whole batch instead would double the load of a cluster that is only slow.
    async fn send_samples(&self) {
        let patience = self.terms.patience;
        for route in self.candidates().into_iter().cycle() {
            let asked_at = Instant::now();
            if timeout(patience * 2, self.transport.ask_sample(route)).await == Ok(true) {
                self.scouts.record_answer(route, asked_at);
            }
            // Wait even if the node has failed at once, so that samples are sent no more often than scouts.
            sleep_until(asked_at + patience).await;
        }
        pending().await
    }

    /// The route to follow: one that has brought an answer since the `last` attempt began. `None`
    /// while a node that has this request still answers others, because that node is only slow.
    fn route_that_answers(&self, answers: &Answers, last: Attempt) -> Option<Route> {
        let still_answers = |route: Route| {
            let answer = answers.get(&route);
            answer.is_some_and(|answer| answer.at.elapsed() < self.terms.patience)
        };
        if self.running().any(still_answers) {
            return None;
        }

        // While the last attempt runs, the other route must be clearly quicker. Bulk work is
        // spread, so among equally slow nodes some other one is always the first to answer.
        let is_quicker = |answer: &AnswerTiming| {
            last.progress != Progress::Running
                || answer.took + self.terms.silence < last.began.elapsed()
        };
        let has_answered = |route: &Route| {
            let answer = answers.get(route);
            answer.is_some_and(|answer| answer.at > last.began && is_quicker(answer))
        };
        self.candidates().into_iter().find(has_answered)
    }

    /// The routes that may be asked, the best first. Spare connections come last: they help only if a
    /// firewall has forgotten the present ones.
    fn candidates(&self) -> Vec<Route> {
        let mut candidates: Vec<Route> = self.main_routes().collect();
        if self.terms.retry == RetryPolicy::OneRound {
            candidates.retain(|route| self.tries(*route) == 0);
            return candidates;
        }
        candidates.sort_by_key(|route| self.tries(*route));

        let present = self.transport.routes();
        if present.len() > 1 {
            let has_refused = |node| {
                let mut attempts = self.attempts.iter();
                attempts
                    .any(|other| other.route.node == node && other.progress == Progress::Refused)
            };
            let spare = (1..CONNECTIONS_PER_LANE)
                .flat_map(|step| present.iter().map(move |route| route.later_by(step)));
            candidates
                .extend(spare.filter(|route| self.is_open(*route) && !has_refused(route.node)));
        }
        candidates
    }

    /// One route to each node, without those that have the request or have refused it. A single
    /// endpoint may be a balancer, so each connection to it then stands for a node.
    fn main_routes(&self) -> impl Iterator<Item = Route> {
        let mut routes = self.transport.routes();
        if let ([only], RetryPolicy::UntilDeadline) = (&routes[..], self.terms.retry) {
            routes = (0..CONNECTIONS_PER_LANE)
                .map(|step| only.later_by(step))
                .collect();
        }
        routes.into_iter().filter(|route| self.is_open(*route))
    }

    /// Whether the route neither has the request now, nor has refused it.
    fn is_open(&self, route: Route) -> bool {
        let mut attempts = self.attempts.iter();
        attempts.all(|other| other.route != route || other.progress == Progress::Failed)
    }

    fn tries(&self, route: Route) -> usize {
        let attempts = self.attempts.iter();
        attempts.filter(|other| other.route == route).count()
    }

    fn running(&self) -> impl Iterator<Item = Route> {
        let attempts = self.attempts.iter();
        attempts
            .filter(|attempt| attempt.progress == Progress::Running)
            .map(|attempt| attempt.route)
    }
}

#[cfg(test)]
mod tests;
