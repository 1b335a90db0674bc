//! A monotonic clock that counts suspend (a lease must not outlive a nap of the machine), and times as dates.

use rustix::time::{ClockId, clock_gettime};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// A reading of the clock, comparable within one boot of the machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Instant {
    since_boot: Duration,
    /// Since the Unix epoch.
    wall: Duration,
}

impl Instant {
    /// Now.
    pub fn now() -> Self {
        Self { since_boot: read(ClockId::Boottime), wall: read(ClockId::Realtime) }
    }

    /// Time since then; zero if it lies ahead.
    pub fn elapsed(self) -> Duration {
        read(ClockId::Boottime).saturating_sub(self.since_boot)
    }

    /// Time since then by whichever clock says more. A machine that was put back to a snapshot with its memory goes on
    /// where its monotonic clock stood, and only the wall clock tells how long ago that was.
    pub fn age(self) -> Duration {
        self.elapsed().max(read(ClockId::Realtime).saturating_sub(self.wall))
    }

    /// An earlier reading.
    pub fn before(self, by: Duration) -> Self {
        Self { since_boot: self.since_boot.saturating_sub(by), wall: self.wall.saturating_sub(by) }
    }

    /// What a machine remembers that was put back by so much: only the wall clock went on.
    #[cfg(test)]
    pub fn put_back(self, by: Duration) -> Self {
        Self { wall: self.wall.saturating_sub(by), ..self }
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
        return if clock == ClockId::Realtime { wall } else { since_boot };
    }
    let now = clock_gettime(clock);
    Duration::new(u64::try_from(now.tv_sec).unwrap_or(0), u32::try_from(now.tv_nsec).unwrap_or(0))
}

/// `2025-12-10T10:30:00Z`. A clock before 1970 is shown as 1970.
#[must_use]
pub fn iso_8601(time: SystemTime) -> String {
    let seconds = time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
    let (days, second) = (seconds / 86_400, seconds % 86_400);
    // Days are counted from 1 March of year 0, so that the leap day is the last one of its year, and in eras of 400
    // years, which all have the same length.
    let day = days + 719_468;
    let (era, day_of_era) = (day / 146_097, day % 146_097);
    let year_of_era = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let month_from_march = (5 * day_of_year + 2) / 153;
    let day_of_month = day_of_year - (153 * month_from_march + 2) / 5 + 1;
    let month = if month_from_march < 10 { month_from_march + 3 } else { month_from_march - 9 };
    let year = 400 * era + year_of_era + u64::from(month <= 2);
    let (hour, minute, second) = (second / 3600, second / 60 % 60, second % 60);
    format!("{year:04}-{month:02}-{day_of_month:02}T{hour:02}:{minute:02}:{second:02}Z")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_as_dates() {
        for (seconds, written) in [
            (0, "1970-01-01T00:00:00Z"),
            (951_782_399, "2000-02-28T23:59:59Z"),
            (951_782_400, "2000-02-29T00:00:00Z"),
            (951_868_800, "2000-03-01T00:00:00Z"),
            (1_709_251_199, "2024-02-29T23:59:59Z"),
            (1_765_362_600, "2025-12-10T10:30:00Z"),
            (4_107_542_399, "2100-02-28T23:59:59Z"),
            (4_107_542_400, "2100-03-01T00:00:00Z"),
        ] {
            assert_eq!(iso_8601(UNIX_EPOCH + Duration::from_secs(seconds)), written);
        }
    }
}
