//! A monotonic clock that counts suspend: a lease must expire while the machine sleeps.

use consigner_safety::clock::Moment;
use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

// There is no default for other systems: whether a clock counts suspend must be looked up for each
// one. On macOS `CLOCK_MONOTONIC` does, unlike on Linux.
#[cfg(target_os = "linux")]
const SINCE_BOOT: ClockId = ClockId::Boottime;
#[cfg(target_os = "macos")]
const SINCE_BOOT: ClockId = ClockId::Monotonic;

/// A reading of the clock, comparable within one boot of the machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Instant(pub Moment);

impl Instant {
    pub fn now() -> Self {
        Self(Moment {
            since_boot: since_boot(),
            wall: read(ClockId::Realtime),
        })
    }

    /// Time since this reading; zero if it is in the future.
    pub fn elapsed(self) -> Duration {
        since_boot().saturating_sub(self.0.since_boot)
    }

    /// Time since this reading, by whichever clock has advanced more: see [`Moment::since`].
    pub fn age(self) -> Duration {
        Self::now().0.since(self.0)
    }

    /// An earlier reading.
    pub fn before(self, by: Duration) -> Self {
        Self(Moment {
            since_boot: self.0.since_boot.saturating_sub(by),
            wall: self.0.wall.saturating_sub(by),
        })
    }

    /// This reading as seen by a machine that was rolled back by `by`: only the wall clock has
    /// advanced.
    #[cfg(test)]
    pub fn rolled_back(self, by: Duration) -> Self {
        Self(Moment {
            wall: self.0.wall.saturating_sub(by),
            ..self.0
        })
    }
}

#[cfg(test)]
thread_local! {
    /// The monotonic and the wall clock of the simulated machine that runs on this thread.
    pub static SIMULATED: std::cell::Cell<Option<(Duration, Duration)>> = const { std::cell::Cell::new(None) };
}

fn read(clock: ClockId) -> Duration {
    #[cfg(test)]
    if let Some((since_boot, wall)) = SIMULATED.get() {
        return if clock == ClockId::Realtime {
            wall
        } else {
            since_boot
        };
    }

    let now = clock_gettime(clock);
    Duration::new(
        u64::try_from(now.tv_sec).unwrap_or(0),
        u32::try_from(now.tv_nsec).unwrap_or(0),
    )
}

/// The monotonic clock.
pub fn since_boot() -> Duration {
    read(SINCE_BOOT)
}

/// Whole milliseconds, saturating.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
