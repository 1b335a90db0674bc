//! Decides which node to ask next for one request, and when: retries, hedges, redirects, rounds.
//! Pure; time is a parameter.
//!
//! ```text
//!            order of the nodes, deadlines
//!                      |
//!   started ---->  +--------+ ---> Try               ask another node, beside those that are being asked
//!   failed  ---->  |  Plan  | ---> Wait(until)       for an end of a try, at most until then
//!   redirected ->  +--------+ ---> GiveUp            the deadline passed, or everybody said no
//! ```
//!
//! Requests may be repeated at will: a signing request that was committed before gives the same
//! signature again, and everything else only reads. The first answer wins.

use super::surface::RetryPolicy;
use consigner_base::backoff::Backoff;
use std::time::Duration;
use tokio::time::Instant;

/// This many silent attempts get past a frozen leader, and the follower that waits for it. A further one
/// goes only to the first node, over a new connection: a firewall may have forgotten all others.
const SILENT_MAX: usize = 3;

/// Those further attempts last for this many timeouts, which bounds their number. The first ones stay,
/// because the cluster may only be slow.
const FURTHER_TRY_TIMEOUTS: u32 = 4;

/// A single endpoint may be a balancer, so it gets this many chances to lead past a node that refuses.
const BALANCER_REFUSALS_MAX: usize = 5;

/// How many attempts of a request are free of the retry budget, beyond one for each endpoint. A
/// connection that fails again and again may be one that an overloaded node closes.
const FREE_REPEATS_MAX: usize = 2;

/// The most redirects followed. Reaching the leader takes one hop, two during an election, and each
/// round may start over.
const HOPS_MAX: usize = 8;

/// The pause after every node has refused. Nodes hold a request through most of an election, so the
/// next round may well succeed.
const ROUND_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(400));

/// What to do now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NextStep {
    /// Call [`Plan::begin`] and ask a node. The plan may be left to wait for that.
    Try {
        /// Whether this adds to the cluster's load, and so needs the retry budget.
        is_retry: bool,
    },
    /// Wait until an attempt ends, or until this time.
    Wait(Instant),
    /// Stop trying.
    GiveUp,
}

/// A node, and the number of a connection to it. The next number stands for a new connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Route {
    /// The index of the node.
    pub(crate) node: usize,
    pub(crate) connection: u64,
}

/// An attempt that has begun.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Attempt {
    pub(crate) route: Route,
    pub(crate) began: Instant,
    /// Whether other attempts are still running.
    pub(crate) is_hedge: bool,
    /// Whether this attempt, or one before it, needed the retry budget.
    pub(crate) is_retry: bool,
    pub(crate) deadline: Instant,
}

/// The plan of one request.
#[derive(Debug)]
pub(crate) struct Plan {
    /// The routes that are left, the best first.
    order: Vec<Route>,
    has_one_endpoint: bool,
    retry: RetryPolicy,
    try_timeout: Duration,
    deadline: Instant,
    /// Asked in this round.
    tried: Vec<Route>,
    running: Vec<Attempt>,
    /// The node of each refusal.
    refusals: Vec<usize>,
    /// The target of the last redirect, which is asked next.
    redirect_target: Option<Route>,
    hops: usize,
    /// The earliest time for the next attempt.
    next_attempt_at: Instant,
    /// The pause before the next round.
    backoff: Backoff,
    /// Whether an attempt has failed since the last one began, as opposed to merely not answering.
    has_failure: bool,
    /// Whether the next attempt is the first, or takes the place of one that no node works on.
    is_next_free: bool,
    free_attempts: usize,
    has_retried: bool,
}

impl Plan {
    /// `order` is not empty.
    pub(crate) fn new(
        order: Vec<Route>,
        retry: RetryPolicy,
        try_timeout: Duration,
        now: Instant,
        deadline: Instant,
    ) -> Self {
        Self {
            has_one_endpoint: order.len() == 1,
            order,
            retry,
            try_timeout,
            deadline,
            tried: Vec::new(),
            running: Vec::new(),
            refusals: Vec::new(),
            redirect_target: None,
            hops: 0,
            next_attempt_at: now,
            backoff: ROUND_BACKOFF,
            has_failure: false,
            is_next_free: true,
            free_attempts: 0,
            has_retried: false,
        }
    }

    /// What to do at `now`.
    pub(crate) fn next(&mut self, now: Instant) -> NextStep {
        if now >= self.deadline || self.order.is_empty() {
            return NextStep::GiveUp;
        }
        if now < self.next_attempt_at {
            return NextStep::Wait(self.next_attempt_at.min(self.deadline));
        }
        if self.redirect_target.is_some() || self.first_untried().is_some() {
            return self.another_try();
        }

        match (self.retry, self.running.is_empty()) {
            (RetryPolicy::OneRound, true) => NextStep::GiveUp,
            (RetryPolicy::OneRound, false) => NextStep::Wait(self.deadline),
            (RetryPolicy::UntilDeadline, _) => self.next_round(now),
        }
    }

    /// Begins the attempt that [`NextStep::Try`] has called for. `order` is the current one: other
    /// requests may have found out meanwhile which node answers.
    pub(crate) fn begin(&mut self, order: Vec<Route>, now: Instant) -> Attempt {
        self.set_order(order);
        let route = self.redirect_target.take().or_else(|| self.first_untried());
        let route = route.unwrap_or_else(|| Route {
            connection: self.order[0].connection + 1,
            ..self.order[0]
        });

        self.next_attempt_at = now + self.try_timeout;
        self.has_failure = false;
        self.free_attempts += usize::from(self.is_next_free);
        self.has_retried |= !std::mem::take(&mut self.is_next_free);

        let silent = self.running.len();
        let attempt = Attempt {
            route,
            began: now,
            is_hedge: silent > 0,
            is_retry: self.has_retried,
            deadline: if silent < SILENT_MAX {
                self.deadline
            } else {
                self.deadline
                    .min(now + self.try_timeout * FURTHER_TRY_TIMEOUTS)
            },
        };
        self.tried.push(route);
        self.running.push(attempt);
        attempt
    }

    /// The attempt on this route failed, so the next one may start at once.
    pub(crate) fn record_failure(&mut self, route: Route, now: Instant) {
        self.running.retain(|it| it.route != route);
        self.next_attempt_at = now;
        self.has_failure = true;
    }

    /// Like [`Self::record_failure`], for an attempt that leaves no work at any node: its connection
    /// failed, or it was sent on.
    pub(crate) fn record_miss(&mut self, route: Route, now: Instant) {
        self.record_failure(route, now);
        self.is_next_free =
            self.free_attempts < self.order.len() + self.refusals.len() + FREE_REPEATS_MAX;
    }

    /// The node has refused by its own settings, so it is not asked again.
    pub(crate) fn record_refusal(&mut self, route: Route, now: Instant) {
        self.record_miss(route, now);
        self.refusals.push(route.node);
        let order = std::mem::take(&mut self.order);
        self.set_order(order);
    }

    /// The node redirected to another one. Returns `false`, and counts as a failure, if the
    /// redirect is not followed: the target was already asked in this round or is being asked, or
    /// there were too many hops.
    pub(crate) fn record_redirect(&mut self, route: Route, target: Route, now: Instant) -> bool {
        self.record_miss(route, now);
        self.hops += 1;

        let is_followed = self.hops <= HOPS_MAX && self.is_untried(target);
        if is_followed {
            self.redirect_target = Some(target);
        }
        is_followed
    }

    /// The attempts that have not ended.
    pub(crate) fn running(&self) -> &[Attempt] {
        &self.running
    }

    const fn another_try(&self) -> NextStep {
        NextStep::Try {
            is_retry: !self.is_next_free,
        }
    }

    fn set_order(&mut self, mut order: Vec<Route>) {
        let chances = if self.has_one_endpoint {
            BALANCER_REFUSALS_MAX
        } else {
            1
        };
        order
            .retain(|route| self.refusals.iter().filter(|it| **it == route.node).count() < chances);
        self.order = order;
    }

    fn is_running(&self, route: Route) -> bool {
        self.running.iter().any(|it| it.route == route)
    }

    fn is_untried(&self, route: Route) -> bool {
        !self.tried.contains(&route) && !self.is_running(route)
    }

    /// The routes among which the next attempt chooses.
    fn choices(&self) -> impl Iterator<Item = Route> {
        let count = if self.running.len() < SILENT_MAX {
            self.order.len()
        } else {
            1
        };
        self.order.iter().copied().take(count)
    }

    fn first_untried(&self) -> Option<Route> {
        self.choices().find(|route| self.is_untried(*route))
    }

    /// All routes have been tried. Those that failed are tried again after a pause. If none is left, or
    /// the only endpoint may lead to another node, the next attempt makes a new connection.
    fn next_round(&mut self, now: Instant) -> NextStep {
        let may_repeat = !self.has_one_endpoint && self.choices().any(|it| !self.is_running(it));
        if !self.has_failure && !may_repeat {
            return self.another_try();
        }

        let first = self.order[0];
        self.tried.retain(|it| {
            self.has_one_endpoint && it.node == first.node && it.connection >= first.connection
        });
        self.has_failure = false;
        self.next_attempt_at = now + self.backoff.next_pause();
        NextStep::Wait(self.next_attempt_at.min(self.deadline))
    }
}

#[cfg(test)]
mod tests;
