//! Whether a waiting duty calls for an election before the leader's silence has lasted a whole lease.
//!
//! That silence is long, because appends wait for the leader's disk. A ping does not, so a few unanswered
//! ones are enough. Nodes send them only while a duty waits, here or at a peer that says so.

use crate::election::messages::Now;
use std::collections::BTreeMap;
use std::time::Duration;

/// How often a duty that still waits is reported.
pub const REPORT_INTERVAL: Duration = Duration::from_millis(100);

/// How long such a report counts. A peer's pre-votes may be further apart than [`REPORT_INTERVAL`].
const REPORT_LIFETIME: Duration = Duration::from_millis(300);

pub const PING_INTERVAL: Duration = Duration::from_millis(50);

/// After an election that may have been hurried, the next waits this long or for the whole lease.
pub const REST: Duration = Duration::from_secs(10);

/// How late the answer to a ping may be: two fifteenths of the lease, which is 100 ms by default.
pub fn doubt_time(lease: Duration) -> Duration {
    lease * 2 / 15
}

#[derive(Debug)]
pub(super) struct Hurry {
    me: u64,
    doubt_time: Duration,
    /// When each node last reported a waiting duty.
    reports: BTreeMap<u64, Now>,
    pinged_at: Option<Now>,
    /// When the answer to the oldest unanswered ping was due.
    answer_due_at: Option<Now>,
    rests_until: Now,
}

impl Hurry {
    pub(super) fn new(me: u64, silence: Duration) -> Self {
        Self {
            me,
            doubt_time: doubt_time(silence),
            reports: BTreeMap::new(),
            pinged_at: None,
            answer_due_at: None,
            rests_until: Now::ZERO,
        }
    }

    pub(super) fn record_duty(&mut self, node: u64, now: Now) {
        self.reports.insert(node, now);
    }

    pub(super) fn has_duty(&self, node: u64, now: Now) -> bool {
        let reported_at = self.reports.get(&node);
        reported_at.is_some_and(|at| now <= *at + REPORT_LIFETIME)
    }

    pub(super) fn has_own_duty(&self, now: Now) -> bool {
        self.has_duty(self.me, now)
    }

    pub(super) fn is_on(&self, now: Now) -> bool {
        now >= self.rests_until && self.reports.keys().any(|node| self.has_duty(*node, now))
    }

    /// Returns whether to ping the leader now.
    pub(super) fn take_ping(&mut self, now: Now, round_trip: Duration) -> bool {
        if !self.is_on(now) {
            self.forget_pings();
            return false;
        }
        if self.pinged_at.is_some_and(|at| now < at + PING_INTERVAL) {
            return false;
        }

        self.pinged_at = Some(now);
        self.answer_due_at.get_or_insert(now + round_trip);
        true
    }

    /// The leader has given a sign of life, or this node was in no state to notice one.
    pub(super) const fn forget_pings(&mut self) {
        self.answer_due_at = None;
    }

    pub(super) fn record_election(&mut self, now: Now) {
        if self.doubts_leader(now) {
            self.rests_until = now + REST;
        }
        self.forget_pings();
    }

    /// Whether this node grants pre-votes, and asks for them. That makes its peers ping the leader too.
    pub(super) fn doubts_leader(&self, now: Now) -> bool {
        self.is_overdue_by(self.doubt_time, now)
    }

    /// Whether this node may stand. Its peers have by now had the time to doubt the leader too.
    pub(super) fn has_lost_leader(&self, now: Now) -> bool {
        self.is_overdue_by(self.doubt_time * 2, now)
    }

    fn is_overdue_by(&self, time: Duration, now: Now) -> bool {
        self.is_on(now) && self.answer_due_at.is_some_and(|due| now >= due + time)
    }
}
