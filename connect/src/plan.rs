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
    named: Option<usize>,
    hops: usize,
    /// The earliest time for the next attempt.
    due: Instant,
    /// The pause before the next round.
    backoff: Backoff,
    /// Whether an attempt has failed since the last one began, as opposed to merely not answering.
    refused: bool,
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
            named: None,
            hops: 0,
            due: now,
            backoff: ROUND_BACKOFF,
            refused: false,
        }
    }

    /// What to do at `now`.
    pub(crate) fn next(&mut self, now: Instant) -> NextStep {
        if now >= self.deadline {
            return NextStep::GiveUp;
        }
        if now < self.due {
            return NextStep::Wait(self.due.min(self.deadline));
        }
        if self.running.len() >= TRIES_AT_ONCE_MAX {
            return NextStep::Wait(self.deadline);
        }

        if let Some(node) = self.named.take().or_else(|| self.untried()) {
            return self.begin(node, now);
        }

        match (self.retry, self.running.is_empty()) {
            (RetryPolicy::OneRound, true) => NextStep::GiveUp,
            (RetryPolicy::OneRound, false) => NextStep::Wait(self.deadline),
            (RetryPolicy::UntilDeadline, _) => self.next_round(now),
        }
    }

    /// The attempt at this node failed, so the next one may start at once.
    pub(crate) fn failed(&mut self, node: usize, now: Instant) {
        self.end(node);
        self.due = now;
        self.refused = true;
    }

    /// The node redirected to another one. Returns `false`, and counts as a failure, if the
    /// redirect is not followed: the target was already asked in this round or is being asked, or
    /// there were too many hops.
    pub(crate) fn redirected(&mut self, node: usize, to: usize, now: Instant) -> bool {
        self.failed(node, now);
        self.hops += 1;

        let follow = self.hops <= HOPS_MAX && !self.tried.contains(&to) && !self.is_running(to);
        if follow {
            self.named = Some(to);
        }
        follow
    }

    /// The nodes that have not responded within the timeout of an attempt.
    pub(crate) fn silent(&self, now: Instant) -> impl Iterator<Item = usize> {
        let late =
            move |(_, since): &&(usize, Instant)| now.duration_since(*since) >= self.try_timeout;
        self.running.iter().filter(late).map(|(node, _)| *node)
    }

    /// The nodes that are being asked.
    pub(crate) fn asked(&self) -> impl Iterator<Item = usize> {
        self.running.iter().map(|(node, _)| *node)
    }

    fn begin(&mut self, node: usize, now: Instant) -> NextStep {
        let hedge = !self.running.is_empty();
        self.tried.push(node);
        self.running.push((node, now));
        self.due = now + self.try_timeout;
        self.refused = false;
        NextStep::Try { node, hedge }
    }

    fn end(&mut self, node: usize) {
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

    fn untried(&self) -> Option<usize> {
        self.order
            .iter()
            .copied()
            .find(|node| !self.tried.contains(node) && !self.is_running(*node))
    }

    /// All nodes have been asked; those that failed are asked again after a pause.
    fn next_round(&mut self, now: Instant) -> NextStep {
        // A single silent endpoint is retried on another connection, in case the first is dead or
        // leads to a frozen machine.
        let only = match self.order.as_slice() {
            &[only] if self.running.len() == 1 => Some(only),
            _ => None,
        };

        let has_candidate = self.order.iter().any(|node| !self.is_running(*node)) || only.is_some();
        match only {
            _ if !has_candidate => NextStep::Wait(self.deadline),
            Some(only) if !self.refused => self.begin(only, now),
            Some(_) | None => {
                self.tried.clear();
                self.refused = false;
                self.due = now + self.backoff.next_pause();
                NextStep::Wait(self.due.min(self.deadline))
            }
        }
    }
}

#[cfg(test)]
mod tests;
