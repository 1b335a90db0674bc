//! The wall clock, timers that follow it, RFC 3339 dates in UTC, and durations as text.

use std::time::{Duration, SystemTime, UNIX_EPOCH};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::time::Instant;

/// The last millisecond of the year 9999; RFC 3339 has no later one.
const LATEST_MS: u64 = 253_402_300_799_999;

/// Milliseconds since 1970.
#[must_use]
pub fn now_ms() -> u64 {
    unix_ms(SystemTime::now())
}

/// Seconds since 1970.
#[must_use]
pub fn now_secs() -> u64 {
    now_ms() / 1000
}

/// Milliseconds from 1970 to `time`; 0 for an earlier one.
#[must_use]
pub fn unix_ms(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// The time until the wall clock next shows a multiple of `interval`; at most `interval`.
///
/// Periodic tasks that sleep this long wake up at the same moment. That saves CPU on an idle
/// machine, where waking up costs more than the tasks' work.
#[must_use]
pub fn until_next_multiple(interval: Duration) -> Duration {
    to_next_multiple(since_1970(), interval)
}

/// The timer of a periodic task. It ticks at once, and then when the wall clock shows a multiple of
/// its period, so that all such tasks wake together. Ticks are at least half a period apart, also
/// after a late one.
#[derive(Debug)]
pub struct Ticker {
    period: Duration,
    next: Instant,
}

impl Ticker {
    /// A ticker whose first tick is due.
    #[must_use]
    pub fn new(period: Duration) -> Self {
        Self {
            period,
            next: Instant::now(),
        }
    }

    /// Waits for the next tick. Cancelling the wait loses no tick.
    pub async fn tick(&mut self) {
        tokio::time::sleep_until(self.next).await;
        self.next = Instant::now() + to_next_tick(since_1970(), self.period);
    }
}

fn since_1970() -> Duration {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}

fn to_next_tick(time: Duration, period: Duration) -> Duration {
    let shortest = period / 2;
    shortest + to_next_multiple(time + shortest, period)
}

fn to_next_multiple(time: Duration, interval: Duration) -> Duration {
    let past_nanos = time
        .as_nanos()
        .checked_rem(interval.as_nanos())
        .unwrap_or(0);
    interval.saturating_sub(Duration::from_nanos_u128(past_nanos))
}

/// `2026-01-31T12:00:00Z`.
#[must_use]
pub fn format(time: SystemTime) -> String {
    format_ms(unix_ms(time))
}

/// [`format()`] for milliseconds since 1970.
#[must_use]
pub fn format_ms(unix_ms: u64) -> String {
    format!("{}Z", date_and_time(unix_ms))
}

/// `12:00:00 UTC` for a time within hours of `now_ms`, and [`format_ms`] for any other.
#[must_use]
pub fn format_clock_time(unix_ms: u64, now_ms: u64) -> String {
    const NEAR_MS: u64 = 6 * 3_600_000;

    match date_and_time(unix_ms).split_once('T') {
        Some((_, time)) if unix_ms.abs_diff(now_ms) <= NEAR_MS => format!("{time} UTC"),
        Some(_) | None => format_ms(unix_ms),
    }
}

/// [`format()`] for seconds since 1970, unsigned or signed (as in certificates). Earlier times show
/// as 1970.
#[must_use]
pub fn format_secs(unix_secs: impl TryInto<u64>) -> String {
    format_ms(unix_secs.try_into().unwrap_or(0).saturating_mul(1000))
}

/// `2026-01-31T12:00:00.123Z`, always with three decimals.
#[must_use]
pub fn format_with_millis(unix_ms: u64) -> String {
    format!("{}.{:03}Z", date_and_time(unix_ms), unix_ms % 1000)
}

fn date_and_time(unix_ms: u64) -> String {
    let seconds = (unix_ms.min(LATEST_MS) / 1000).cast_signed();
    let time = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (year, month, day) = time.to_calendar_date();
    let (hour, minute, second) = time.to_hms();
    format!(
        "{year:04}-{:02}-{day:02}T{hour:02}:{minute:02}:{second:02}",
        u8::from(month)
    )
}

/// Parses an RFC 3339 time to milliseconds since 1970. Seconds are optional, and a date alone means
/// midnight UTC.
#[must_use]
pub fn parse(text: &str) -> Option<u64> {
    let (date, rest) = text.split_at_checked(10)?;
    let clock = if rest.is_empty() {
        "00:00Z"
    } else {
        rest.strip_prefix(['T', 't', ' '])?
    };

    let (minutes, rest) = clock.split_at_checked(5)?;
    let seconds = if rest.starts_with(':') { "" } else { ":00" };
    let time = OffsetDateTime::parse(&format!("{date}T{minutes}{seconds}{rest}"), &Rfc3339).ok()?;
    u64::try_from(time.unix_timestamp_nanos().div_euclid(1_000_000)).ok()
}

/// The units of every duration, in settings and flags alike.
pub const DURATION_UNITS: &str = "ms, s, min, h or d";

/// Parses a whole number with one of [`DURATION_UNITS`]; `m` is short for `min`. Zero is accepted,
/// so callers check their own bounds.
#[must_use]
pub fn parse_duration(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
    let unit_ms: u64 = match unit.trim() {
        "ms" => 1,
        "s" => 1_000,
        "m" | "min" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return None,
    };

    digits
        .parse::<u64>()
        .ok()?
        .checked_mul(unit_ms)
        .map(Duration::from_millis)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_of_day_gets_its_date_only_if_it_is_far_away() {
        let noon_ms = 12 * 3_600_000;
        assert_eq!(format_clock_time(noon_ms, noon_ms - 1), "12:00:00 UTC");
        assert_eq!(format_clock_time(noon_ms, 0), "1970-01-01T12:00:00Z");
    }

    #[test]
    fn times_are_written_and_read() {
        for (millis, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (1_709_251_199_999, "2024-02-29T23:59:59.999Z"),
            (1_767_225_600_001, "2026-01-01T00:00:00.001Z"),
            (4_102_444_799_000, "2099-12-31T23:59:59.000Z"),
        ] {
            assert_eq!(format_with_millis(millis), text);
            assert_eq!(parse(text), Some(millis));
        }

        assert_eq!(format_ms(1_765_362_600_999), "2025-12-10T10:30:00Z");
        assert_eq!(format_secs(-1_i64), "1970-01-01T00:00:00Z");
        assert_eq!(format_secs(u64::MAX), "9999-12-31T23:59:59Z");
    }

    #[test]
    fn a_duration_is_a_whole_number_with_a_unit() {
        for (text, millis) in [
            ("0s", 0),
            ("350ms", 350),
            ("90s", 90_000),
            ("2m", 120_000),
            ("2min", 120_000),
            ("2 min", 120_000),
            ("48h", 172_800_000),
            ("30d", 2_592_000_000),
            ("18446744073709551615ms", u64::MAX),
        ] {
            let expected = Duration::from_millis(millis);
            assert_eq!(parse_duration(text), Some(expected), "{text}");
        }

        let malformed = ["", "5", "s", "-1s", "1.5s", "1h30m", "1w", "2M", "1é"];
        let too_long = ["18446744073709551615s", "18446744073709551616ms"];
        for text in malformed.into_iter().chain(too_long) {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }

    #[test]
    fn the_next_multiple_lies_ahead_by_at_most_one_interval() {
        let interval = Duration::from_millis(150);
        let wait = |micros| to_next_multiple(Duration::from_micros(micros), interval).as_micros();

        assert_eq!(
            [wait(300_000), wait(300_001), wait(449_999)],
            [150_000, 149_999, 1]
        );
    }

    #[test]
    fn a_late_tick_returns_to_the_multiples_without_hurrying() {
        let period = Duration::from_millis(500);
        let next_tick = |millis| {
            u128::from(millis) + to_next_tick(Duration::from_millis(millis), period).as_millis()
        };

        assert_eq!([1_000, 1_001, 1_249].map(next_tick), [1_500; 3]);
        assert_eq!([1_250, 1_499].map(next_tick), [2_000; 2]);
    }

    #[test]
    fn a_time_may_be_short_but_not_ambiguous() {
        for midnight in [
            "2026-01-01",
            "2026-01-01T00:00Z",
            "2026-01-01 00:00:00+00:00",
            "2026-01-01t02:00+02:00",
        ] {
            assert_eq!(parse(midnight), Some(1_767_225_600_000), "{midnight}");
        }
        assert_eq!(parse("2026-01-01T00:00:00.5z"), Some(1_767_225_600_500));

        let no_dates = [
            "",
            "2026",
            "2026-13-01",
            "2025-02-29",
            "1969-12-31",
            "1h",
            "é",
        ];
        for wrong in no_dates
            .into_iter()
            .chain(["2026-01-01T24:00:00Z", "2026-01-01T00:00:00"])
        {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}
