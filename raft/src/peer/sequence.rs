//! Tracks a peer's call numbers, to detect a process that was rolled back with its memory.

use consigner_storage::Boot;
use std::time::{Duration, Instant};

/// No call stays in flight for longer.
const CALL_MAX: Duration = Duration::from_secs(3);

/// The calls of one boot of a node.
#[derive(Debug, Clone, Copy)]
pub struct Calls {
    pub boot: Boot,
    /// The greatest number so far.
    pub newest: u64,
    /// No call with a lower number is still in flight.
    settled: u64,
    /// The number that becomes `settled` [`CALL_MAX`] after this instant.
    settles: (Instant, u64),
    /// When the last call arrived.
    pub last: Instant,
    /// The caller's serving lease; zero if it did not send one.
    pub lease: Duration,
}

impl Calls {
    pub const fn new(boot: Boot, number: u64, now: Instant) -> Self {
        Self {
            boot,
            newest: number,
            settled: 0,
            settles: (now, number),
            last: now,
            lease: Duration::ZERO,
        }
    }

    /// Records a call. Returns `true` if its number is too old for a delayed call, which means that
    /// the process was rolled back.
    pub fn record(&mut self, number: u64, now: Instant) -> bool {
        self.newest = self.newest.max(number);
        self.last = now;

        let (since, settles) = self.settles;
        if now.saturating_duration_since(since) >= CALL_MAX {
            self.settled = settles;
            self.settles = (now, self.newest);
        }

        number < self.settled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_from_an_earlier_moment_is_told_from_one_that_was_overtaken() {
        let begin = Instant::now();
        let at = |milliseconds| begin + Duration::from_millis(milliseconds);
        let mut calls = Calls::new(
            Boot {
                incarnation: [1; 16],
                counter: 1,
                nonce: [2; 16],
            },
            1_000,
            begin,
        );

        assert!(
            !calls.record(1_100, at(10)) && !calls.record(1_050, at(20)),
            "overtaken"
        );
        assert!(!calls.record(2_000, at(3_000)) && !calls.record(1_001, at(3_010)));
        assert!(
            calls.record(999, at(3_020)),
            "nothing from before the first moment is on its way any more"
        );
        assert!(!calls.record(2_001, at(6_000)) && calls.record(1_500, at(6_010)));
        assert_eq!(calls.newest, 2_001);
    }
}
