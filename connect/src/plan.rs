//! Decides which node to ask next for one request, and when: retries, hedges, redirects, rounds.
//! Pure; time is a parameter.
//!
//! ```text
//!            order of the nodes, deadlines
//!                      |
//!   started ---->  +--------+ ---> Try { node }      ask this node now, beside those that are being asked
//!   failed  ---->  |  Plan  | ---> Wait(until)       for an end of a try, at most until then
//!   redirected ->  +--------+ ---> GiveUp            the deadline passed, or everybody said no
//! ```
//!
//! Requests may be repeated at will: a signing request that was committed before gives the same
//! signature again, and everything else only reads. The first answer wins.

use super::surface::RetryPolicy;
use consigner_base::backoff::Backoff;
use std::time::{Duration, Instant};

/// The most concurrent attempts per request. This is one more than is needed to get past a frozen
/// leader; more would only multiply an overload.
const TRIES_AT_ONCE_MAX: usize = 3;

/// The most redirects followed. Reaching the leader takes one hop, two during an election, and each
/// round may start over.
const HOPS_MAX: usize = 8;

/// The pause after every node has refused. Nodes hold a request through most of an election, so the
/// next round may well succeed.
const ROUND_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(400));

/// What to do now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NextStep {
    /// Ask this node; the plan counts it as being asked from now on.
    Try {
        /// The index of the node.
        node: usize,
        /// Whether other attempts are still running.
        hedge: bool,
    },
    /// Wait until an attempt ends, or until this time.
    Wait(Instant),
    /// Stop trying.
    GiveUp,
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
        if self.running.len() >= TRIES_AT_ONCE_MAX {
            return NextStep::Wait(self.deadline);
        }

        if let Some(node) = self
            .redirect_target
            .take()
            .or_else(|| self.first_untried_node())
        {
            return self.begin_attempt(node, now);
        }

        match (self.retry, self.running.is_empty()) {
            (RetryPolicy::OneRound, true) => NextStep::GiveUp,
            (RetryPolicy::OneRound, false) => NextStep::Wait(self.deadline),
            (RetryPolicy::UntilDeadline, _) => self.next_round(now),
        }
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
        self.record_failure(node, now);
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

    /// Whether the attempt that has just begun is the last that can run beside the silent ones. It
    /// needs a new connection: a firewall may have forgotten the idle ones, or a load balancer may
    /// have led them all to a frozen machine.
    pub(crate) fn is_last_resort(&self) -> bool {
        self.running.len() > self.order.len().min(TRIES_AT_ONCE_MAX - 1)
    }

    /// The nodes that are being asked.
    pub(crate) fn running_nodes(&self) -> impl Iterator<Item = usize> {
        self.running.iter().map(|(node, _)| *node)
    }

    fn begin_attempt(&mut self, node: usize, now: Instant) -> NextStep {
        let hedge = !self.running.is_empty();
        self.tried.push(node);
        self.running.push((node, now));
        self.next_attempt_at = now + self.try_timeout;
        self.has_failure = false;
        NextStep::Try { node, hedge }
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
        // If all endpoints are silent, ask the first one a second time.
        let are_all_silent = self.order.iter().all(|node| self.is_running(*node));
        let may_repeat = are_all_silent && self.running.len() == self.order.len();

        match self.order.first().copied().filter(|_| may_repeat) {
            None if are_all_silent => NextStep::Wait(self.deadline),
            Some(first) if !self.has_failure => self.begin_attempt(first, now),
            Some(_) | None => {
                self.tried.clear();
                self.has_failure = false;
                self.next_attempt_at = now + self.backoff.next_pause();
                NextStep::Wait(self.next_attempt_at.min(self.deadline))
            }
        }
    }
}

#[cfg(test)]
mod tests;
