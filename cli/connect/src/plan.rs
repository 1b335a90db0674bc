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

/// The most concurrent attempts of a request that has several endpoints. This is one more than is
/// needed to get past a frozen leader; more would only multiply an overload.
const TRIES_AT_ONCE_MAX: usize = 3;

/// A single endpoint may be a balancer, where each new connection is another chance. Its further
/// attempts last for this many timeouts, which bounds their number. The first ones stay, because the
/// cluster may only be slow.
const FURTHER_TRY_TIMEOUTS: u32 = 4;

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

/// An attempt that has begun.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Attempt {
    /// The index of the node.
    pub(crate) node: usize,
    /// Whether other attempts are still running.
    pub(crate) is_hedge: bool,
    /// Whether this attempt, or one before it, needed the retry budget.
    pub(crate) is_retry: bool,
    /// A firewall may have forgotten the idle connections, or a balancer may have led them all to a
    /// frozen machine.
    pub(crate) needs_new_connection: bool,
    pub(crate) deadline: Instant,
}

/// The plan of one request.
#[derive(Debug)]
pub(crate) struct Plan {
    order: Vec<usize>,
    retry: RetryPolicy,
    try_timeout: Duration,
    deadline: Instant,
    /// Asked in this round.
    tried: Vec<usize>,
    /// The nodes being asked, and since when.
    running: Vec<(usize, Instant)>,
    /// The target of the last redirect, which is asked next.
    redirect_target: Option<usize>,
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
        order: Vec<usize>,
        retry: RetryPolicy,
        try_timeout: Duration,
        now: Instant,
        deadline: Instant,
    ) -> Self {
        Self {
            order,
            retry,
            try_timeout,
            deadline,
            tried: Vec::new(),
            running: Vec::new(),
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
        if now >= self.deadline {
            return NextStep::GiveUp;
        }
        if now < self.next_attempt_at {
            return NextStep::Wait(self.next_attempt_at.min(self.deadline));
        }
        if self.running.len() >= TRIES_AT_ONCE_MAX && self.order.len() > 1 {
            return NextStep::Wait(self.deadline);
        }
        if self.redirect_target.is_some() || self.first_untried_node().is_some() {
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
    pub(crate) fn begin(&mut self, order: Vec<usize>, now: Instant) -> Attempt {
        self.order = order;
        let node = self
            .redirect_target
            .take()
            .or_else(|| self.first_untried_node())
            .unwrap_or(self.order[0]);

        let silent = self.running.len();
        self.tried.push(node);
        self.running.push((node, now));
        self.next_attempt_at = now + self.try_timeout;
        self.has_failure = false;
        self.free_attempts += usize::from(self.is_next_free);
        self.has_retried |= !std::mem::take(&mut self.is_next_free);

        Attempt {
            node,
            is_hedge: silent > 0,
            is_retry: self.has_retried,
            needs_new_connection: silent >= self.order.len().min(TRIES_AT_ONCE_MAX - 1),
            deadline: if silent < TRIES_AT_ONCE_MAX {
                self.deadline
            } else {
                self.deadline
                    .min(now + self.try_timeout * FURTHER_TRY_TIMEOUTS)
            },
        }
    }

    /// Like [`Self::record_failure`], for an attempt that leaves no work at any node: its connection
    /// failed, or it was sent on.
    pub(crate) fn record_miss(&mut self, node: usize, now: Instant) {
        self.record_failure(node, now);
        self.is_next_free = self.free_attempts < self.order.len() + FREE_REPEATS_MAX;
    }

    /// The attempt at this node failed, so the next one may start at once.
    pub(crate) fn record_failure(&mut self, node: usize, now: Instant) {
        self.end_attempt(node);
        self.next_attempt_at = now;
        self.has_failure = true;
    }

    /// The node redirected to another one. Returns `false`, and counts as a failure, if the
    /// redirect is not followed: the target was already asked in this round or is being asked, or
    /// there were too many hops.
    pub(crate) fn record_redirect(&mut self, node: usize, target: usize, now: Instant) -> bool {
        self.record_miss(node, now);
        self.hops += 1;

        let is_followed =
            self.hops <= HOPS_MAX && !self.tried.contains(&target) && !self.is_running(target);
        if is_followed {
            self.redirect_target = Some(target);
        }
        is_followed
    }

    /// The nodes that have not responded within the timeout of an attempt.
    pub(crate) fn overdue_nodes(&self, now: Instant) -> impl Iterator<Item = usize> {
        let is_overdue =
            move |(_, since): &&(usize, Instant)| now.duration_since(*since) >= self.try_timeout;
        self.running
            .iter()
            .filter(is_overdue)
            .map(|(node, _)| *node)
    }

    /// The nodes that are being asked.
    pub(crate) fn running_nodes(&self) -> impl Iterator<Item = usize> {
        self.running.iter().map(|(node, _)| *node)
    }

    const fn another_try(&self) -> NextStep {
        NextStep::Try {
            is_retry: !self.is_next_free,
        }
    }

    fn end_attempt(&mut self, node: usize) {
        if let Some(position) = self
            .running
            .iter()
            .position(|(running, _)| *running == node)
        {
            self.running.swap_remove(position);
        }
    }

    fn is_running(&self, node: usize) -> bool {
        self.running.iter().any(|(running, _)| *running == node)
    }

    fn first_untried_node(&self) -> Option<usize> {
        self.order
            .iter()
            .copied()
            .find(|node| !self.tried.contains(node) && !self.is_running(*node))
    }

    /// All nodes have been asked; those that failed are asked again after a pause.
    fn next_round(&mut self, now: Instant) -> NextStep {
        // If all endpoints are silent, ask the first one again.
        if !self.has_failure && self.order.iter().all(|node| self.is_running(*node)) {
            return self.another_try();
        }

        self.tried.clear();
        self.has_failure = false;
        self.next_attempt_at = now + self.backoff.next_pause();
        NextStep::Wait(self.next_attempt_at.min(self.deadline))
    }
}

#[cfg(test)]
mod tests;
