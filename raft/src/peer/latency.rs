//! How long other nodes take to answer, measured from the calls that are made anyway.
//!
//! Deadlines follow it, so that neither distance nor a slow disk is taken for a failure.

use crate::consensus::raft_types::Metrics;
use crate::consensus::runtime::CALL_TIMEOUT_MAX;
use crate::peer::wire;
use crate::quorum::distance;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Appends in flight to one follower behind the one that openraft waits for. Earlier versions take eight at once, and the
/// questions of the leader's lease come to them.
const AHEAD_MAX: usize = 6;

/// The work that a peer does before it answers; latency is measured for each kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    /// Nothing: this is the round trip.
    None,
    /// It writes to its disk.
    Write,
    /// As the leader, it has a quorum write to theirs.
    Agree,
}

impl Work {
    /// The work behind a call, if that call is measured. Appends are measured by their sender: only some write anything.
    pub fn of(path: &str) -> Option<Self> {
        match path {
            wire::PING | wire::PRE_VOTE | wire::VOTED | wire::HOLDINGS => Some(Self::None),
            wire::VOTE => Some(Self::Write),
            wire::AUTHORIZE => Some(Self::Agree),
            _ => None,
        }
    }
}

/// How long something that travels keeps others from setting out. Side by side, what waits meanwhile travels together
/// afterwards; over a distance four groups share a round trip.
pub fn turn(round_trip: Duration) -> Duration {
    (round_trip / 4).max(TURN_MIN)
}

/// See [`turn`]; longer than an agreement takes side by side.
const TURN_MIN: Duration = Duration::from_millis(10);

/// The measured latencies of all peers.
#[derive(Debug, Default)]
pub struct Latencies(Mutex<BTreeMap<(u64, Work), Latency>>);

/// A smoothed duration and its deviation, estimated as TCP does (RFC 6298).
#[derive(Debug, Clone, Copy)]
struct Latency {
    mean: Duration,
    deviation: Duration,
}

impl Latency {
    fn note(&mut self, took: Duration) {
        self.deviation = self.deviation * 3 / 4 + self.mean.abs_diff(took) / 4;
        self.mean = self.mean * 7 / 8 + took / 8;
    }
}

impl Latencies {
    /// An answer took so long, or did not come within that time.
    pub fn note(&self, node: u64, work: Work, took: Duration) {
        let first = Latency { mean: took, deviation: took / 2 };
        self.lock().entry((node, work)).and_modify(|pace| pace.note(took)).or_insert(first);
    }

    /// How long an answer may take: twice what is usual, within `least` and [`CALL_TIMEOUT_MAX`]. After a deadline that was
    /// missed the next one is longer.
    pub fn time_limit(&self, node: u64, work: Work, least: Duration) -> Duration {
        let latencies = self.lock();
        // Whoever has written nothing for this node yet, as before an election, is taken to write as slowly as others do.
        let is_unknown = work == Work::Write && !latencies.contains_key(&(node, Work::Write));
        // Who has something to do needs no less than who has nothing.
        let counts = |(of, done): (u64, Work)| (of == node && done <= work) || (is_unknown && done == Work::Write);
        let usual =
            latencies.iter().filter(|(key, _)| counts(**key)).map(|(_, pace)| pace.mean + pace.deviation * 4).max();
        (usual.unwrap_or_default() * 2).min(CALL_TIMEOUT_MAX).max(least)
    }

    /// How long a node usually takes; `None` before it has answered.
    pub fn usual(&self, node: u64, work: Work) -> Option<Duration> {
        self.lock().get(&(node, work)).map(|pace| pace.mean)
    }

    /// How many appends may follow one that has no answer yet: the more, the more of its time is distance. At a slow
    /// disk they would queue up for a write each, where one larger append takes a single write.
    pub fn appends_ahead(&self, node: u64) -> usize {
        let Some((trip, write)) = self.usual(node, Work::None).zip(self.usual(node, Work::Write)) else {
            return AHEAD_MAX;
        };
        let eighths = trip.as_micros() * 8 / write.as_micros().max(1);
        usize::try_from(eighths).unwrap_or(AHEAD_MAX).min(AHEAD_MAX)
    }

    /// The round trip to the nearest quorum, by the members that Raft goes by.
    pub fn to_quorum(&self, now: &Metrics) -> Duration {
        let voters = now.membership_config.membership().get_joint_config();
        distance(voters, now.id, |node| self.usual(node, Work::None))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<(u64, Work), Latency>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn appends_are_sent_ahead_over_a_distance_but_not_to_a_slow_disk() {
        let latencies = Latencies::default();
        for (node, trip, write, ahead) in [(2, 290, 320, AHEAD_MAX), (3, 1, 70, 0), (4, 100, 400, 2)] {
            latencies.note(node, Work::None, ms(trip));
            latencies.note(node, Work::Write, ms(write));
            assert_eq!(latencies.appends_ahead(node), ahead, "node {node}");
        }
    }

    #[test]
    fn patience_follows_what_is_measured_within_bounds() {
        let latencies = Latencies::default();
        assert_eq!(latencies.time_limit(2, Work::Write, ms(250)), ms(250), "nothing is known");
        (0..50).for_each(|_| latencies.note(2, Work::Write, ms(1)));
        assert_eq!(latencies.time_limit(2, Work::Write, ms(250)), ms(250));
        // The peer moves to another continent: each deadline that is missed makes room for the next.
        let mut missed = 0;
        while latencies.time_limit(2, Work::Write, ms(250)) < ms(600) {
            latencies.note(2, Work::Write, latencies.time_limit(2, Work::Write, ms(250)));
            missed += 1;
        }
        assert!(missed <= 3, "{missed}");
        (0..50).for_each(|_| latencies.note(2, Work::Write, ms(5_000)));
        assert_eq!(latencies.time_limit(2, Work::Write, ms(250)), CALL_TIMEOUT_MAX);
        assert_eq!(latencies.time_limit(2, Work::None, ms(60)), ms(60), "its disk is slow, not its link");
        assert_eq!(latencies.time_limit(3, Work::Write, ms(250)), CALL_TIMEOUT_MAX, "it may vote on such a disk, too");
    }
}
