//! The quality of the link to each member, measured by probes that wait for nothing but the
//! network.
//!
//! Other calls cannot measure this: their timeouts are short, so a distant member, a lossy link and
//! a dead machine all look the same.

use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// How many probes of a link are kept.
const WINDOW: usize = 20;

/// TCP waits at least this long before it resends, so a probe that is this much slower than the
/// fastest has met a loss.
const RESEND: Duration = Duration::from_millis(200);

/// A busy moment delays a probe or two; a link that loses 30 % of its packets delays more than
/// half.
const LOSS_PERCENT_MAX: u8 = 25;

/// The throughput of a call on a shared link that loses a few percent of its packets.
const BYTES_PER_ROUND_TRIP: usize = 2_048;

/// The round trips of the latest probes, by member; `None` for one without an answer.
#[derive(Debug, Default)]
pub struct Probes(Mutex<BTreeMap<u64, VecDeque<Option<Duration>>>>);

/// The quality of one link, from the latest probes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Quality {
    /// The median of the probes that were on time; `None` if none was answered.
    pub round_trip: Option<Duration>,
    /// The share of probes that were lost or late.
    pub loss_percent: u8,
}

impl Quality {
    /// Whether the link loses too much to serve on.
    pub const fn is_lossy(&self) -> bool {
        self.loss_percent > LOSS_PERCENT_MAX
    }
}

impl Probes {
    /// Adds the result of a probe.
    pub fn record(&self, node: u64, round_trip: Option<Duration>) {
        let mut all = self.0.lock();
        let probes = all.entry(node).or_default();
        probes.push_front(round_trip);
        probes.truncate(WINDOW);
    }

    /// The link to one member.
    pub fn quality(&self, node: u64) -> Quality {
        let all = self.0.lock();
        let Some(probes) = all.get(&node) else {
            return Quality::default();
        };

        let mut answered: Vec<Duration> = probes.iter().flatten().copied().collect();
        answered.sort_unstable();
        let fastest = answered.first().copied().unwrap_or_default();
        let on_time = answered.partition_point(|sample| *sample < fastest + RESEND);

        // Divide by the whole window, so that one failure just after boot does not count as 100 %
        // loss.
        let loss_percent = u8::try_from((probes.len() - on_time) * 100 / WINDOW).unwrap_or(100);
        Quality {
            round_trip: answered.get(on_time / 2).copied(),
            loss_percent,
        }
    }

    /// The round trip of the latest probe of a member; `None` if that got no answer, or there was
    /// none.
    pub fn latest(&self, node: u64) -> Option<Duration> {
        *self.0.lock().get(&node)?.front()?
    }

    /// The round trip to one member; zero while it is not known.
    pub fn round_trip(&self, node: u64) -> Duration {
        self.quality(node).round_trip.unwrap_or_default()
    }

    /// How much longer than an empty call one with this many bytes may take.
    pub fn transfer_time(&self, node: u64, bytes: usize) -> Duration {
        self.round_trip(node) * u32::try_from(bytes / BYTES_PER_ROUND_TRIP).unwrap_or(u32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distance_loss_and_silence_are_told_apart_and_forgotten() {
        let probes = Probes::default();
        let after = |pattern: &[Option<u64>]| {
            for took in pattern.iter().cycle().take(WINDOW) {
                probes.record(2, took.map(Duration::from_millis));
            }
            let quality = probes.quality(2);
            (
                quality.round_trip.map(|trip| trip.as_millis()),
                quality.loss_percent,
            )
        };

        assert_eq!(
            after(&[Some(650), Some(700), Some(700), Some(780)]),
            (Some(700), 0)
        );
        assert_eq!(after(&[Some(2), Some(410), Some(820), None]), (Some(2), 75));
        assert_eq!(after(&[None]), (None, 100));
        assert_eq!(after(&[Some(1)]), (Some(1), 0));

        probes.record(3, None);
        assert_eq!(probes.quality(3).loss_percent, 5);
    }
}
