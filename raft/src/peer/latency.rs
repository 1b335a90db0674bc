//! Measures how long other nodes take to answer, from the calls that are made anyway.
//!
//! Timeouts follow these measurements, so that neither distance nor a slow disk is mistaken for a
//! failure.

use crate::consensus::raft_types::Metrics;
use crate::consensus::runtime::CALL_TIMEOUT_MAX;
use crate::peer::wire;
use consigner_safety::quorum::distance;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;

/// Appends in flight to one follower after the one that openraft awaits. It stays well below the
/// number that a follower accepts at once, which includes the leader's lease confirmations.
const AHEAD_MAX: usize = 6;

/// The work that a peer does before it answers; latency is measured for each kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    /// Nothing: this is the round trip.
    None,
    /// It writes to its disk.
    Write,
}

impl Work {
    /// The kind of work behind a call, if its latency is measured here. Appends are measured where
    /// they are sent, because only those with entries cause a write.
    pub fn of(path: &str) -> Option<Self> {
        match path {
            wire::PING | wire::PRE_VOTE | wire::VOTED | wire::LOG_STATUS => Some(Self::None),
            wire::VOTE => Some(Self::Write),
            _ => None,
        }
    }
}

/// How long a batch in flight delays the next one. Between nearby nodes, everything that queues up
/// meanwhile is sent as one batch; on a long link, four batches are sent per round trip.
pub fn batch_hold_time(round_trip: Duration) -> Duration {
    (round_trip / 4).max(HOLD_TIME_MIN)
}

/// See [`batch_hold_time`]; longer than a commit takes between nearby nodes.
const HOLD_TIME_MIN: Duration = Duration::from_millis(10);

/// The slowest supported write. A single longer one was a stall, and says little about the next.
const WRITE_TIME_MAX: Duration = Duration::from_millis(300);

/// The measured latencies of all peers.
#[derive(Debug, Default)]
pub struct Latencies(Mutex<BTreeMap<(u64, Work), Latency>>);

/// A smoothed duration and its deviation, estimated as TCP does (RFC 6298).
#[derive(Debug, Clone, Copy)]
struct Latency {
    mean: Duration,
    deviation: Duration,
    last: Duration,
}

impl Latency {
    fn record(&mut self, sample: Duration) {
        self.deviation = self.deviation * 3 / 4 + self.mean.abs_diff(sample) / 4;
        self.mean = self.mean * 7 / 8 + sample / 8;
        self.last = sample;
    }
}

impl Latencies {
    /// Records how long an answer took, or the time after which the call timed out.
    pub fn record(&self, node: u64, work: Work, elapsed: Duration) {
        let first_sample = Latency {
            mean: elapsed,
            deviation: elapsed / 2,
            last: elapsed,
        };
        self.0
            .lock()
            .entry((node, work))
            .and_modify(|latency| latency.record(elapsed))
            .or_insert(first_sample);
    }

    /// The timeout for a call: twice the usual time, between `min` and [`CALL_TIMEOUT_MAX`]. A
    /// timeout lengthens the next one.
    pub fn time_limit(&self, node: u64, work: Work, min: Duration) -> Duration {
        (self.expected(node, work) * 2)
            .min(CALL_TIMEOUT_MAX)
            .max(min)
    }

    /// The time within which a node nearly always answers.
    pub fn expected(&self, node: u64, work: Work) -> Duration {
        let latencies = self.0.lock();
        // A peer with no measured write yet, as before an election, is assumed to write as slowly
        // as the others.
        let has_no_write_sample =
            work == Work::Write && !latencies.contains_key(&(node, Work::Write));
        // Include this peer's latencies for lighter work, because more work never takes less time.
        let is_relevant = |(peer, measured): (u64, Work)| {
            (peer == node && measured <= work) || (has_no_write_sample && measured == Work::Write)
        };

        latencies
            .iter()
            .filter(|(key, _)| is_relevant(**key))
            .map(|(_, latency)| latency.mean + latency.deviation * 4)
            .max()
            .unwrap_or_default()
    }

    /// How long a node usually takes; `None` before it has answered.
    pub fn mean_latency(&self, node: u64, work: Work) -> Option<Duration> {
        self.0.lock().get(&(node, work)).map(|latency| latency.mean)
    }

    /// How many appends may be pipelined behind an unanswered one: the larger the network's share
    /// of the write latency, the more. On a slow disk, each pipelined append would queue for its
    /// own write, whereas one larger append needs only one.
    pub fn appends_ahead(&self, node: u64) -> usize {
        let Some((round_trip, write)) = self
            .mean_latency(node, Work::None)
            .zip(self.mean_latency(node, Work::Write))
        else {
            return AHEAD_MAX;
        };

        let network_share_in_eighths = round_trip.as_micros() * 8 / write.as_micros().max(1);
        usize::try_from(network_share_in_eighths)
            .unwrap_or(AHEAD_MAX)
            .min(AHEAD_MAX)
    }

    /// How long the nearest quorum takes to answer, writes to its disks and this one included.
    pub fn quorum_latency(&self, metrics: &Metrics) -> Duration {
        self.round_trip_to_quorum(metrics) + self.next_write(metrics.id) * 2
    }

    /// How long a node's next write may take. The mean alone would need many writes to follow a disk
    /// that has turned slow.
    fn next_write(&self, node: u64) -> Duration {
        let latency = self.0.lock().get(&(node, Work::Write)).copied();
        latency.map_or(Duration::ZERO, |latency| {
            latency.mean.max(latency.last.min(WRITE_TIME_MAX))
        })
    }

    /// The round trip to the nearest quorum of Raft's current membership.
    pub fn round_trip_to_quorum(&self, metrics: &Metrics) -> Duration {
        let voters = metrics.membership_config.membership().get_joint_config();
        distance(voters, metrics.id, |node| {
            self.mean_latency(node, Work::None)
        })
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
        for (node, trip, write, ahead) in
            [(2, 290, 320, AHEAD_MAX), (3, 1, 70, 0), (4, 100, 400, 2)]
        {
            latencies.record(node, Work::None, ms(trip));
            latencies.record(node, Work::Write, ms(write));
            assert_eq!(latencies.appends_ahead(node), ahead, "node {node}");
        }
    }

    #[test]
    fn patience_follows_what_is_measured_within_bounds() {
        let latencies = Latencies::default();
        assert_eq!(
            latencies.time_limit(2, Work::Write, ms(250)),
            ms(250),
            "nothing is known"
        );

        (0..50).for_each(|_| latencies.record(2, Work::Write, ms(1)));
        assert_eq!(latencies.time_limit(2, Work::Write, ms(250)), ms(250));

        // The peer moves to another continent: each timeout lengthens the next.
        let mut missed = 0;
        while latencies.time_limit(2, Work::Write, ms(250)) < ms(600) {
            latencies.record(
                2,
                Work::Write,
                latencies.time_limit(2, Work::Write, ms(250)),
            );
            missed += 1;
        }
        assert!(missed <= 3, "{missed}");

        (0..50).for_each(|_| latencies.record(2, Work::Write, ms(5_000)));
        assert_eq!(
            latencies.time_limit(2, Work::Write, ms(250)),
            CALL_TIMEOUT_MAX
        );
        assert_eq!(
            latencies.time_limit(2, Work::None, ms(60)),
            ms(60),
            "its disk is slow, not its link"
        );
        assert_eq!(
            latencies.time_limit(3, Work::Write, ms(250)),
            CALL_TIMEOUT_MAX,
            "it may vote on such a disk, too"
        );
    }

    #[test]
    fn one_write_shows_that_a_disk_has_turned_slow() {
        let latencies = Latencies::default();
        for (write, expected) in [(0, 0), (280, 280), (0, 30), (1_000, 300)] {
            latencies.record(1, Work::Write, ms(write));
            assert_eq!(latencies.next_write(1).as_millis(), expected);
        }
    }
}
