//! Durations as they are written on the command line.

use consigner_base::time::{self, DURATION_UNITS};
use std::time::Duration;

/// The longest certificate lifetime, which matches the lifetime of the CAs that `init` creates.
const DAYS_MAX: u16 = 3650;

const DAY_SECONDS: u64 = 86_400;

/// Parses a time of a second or more, such as `90s`, `10min`, `1h` or `2d`.
pub(crate) fn parse_seconds(text: &str) -> Result<Duration, String> {
    let duration = time::parse_duration(text).filter(|duration| duration.as_secs() > 0);
    duration.ok_or_else(|| {
        format!("not a duration of at least 1s with a unit {DURATION_UNITS}, such as 90s or 10min")
    })
}

/// Parses a time in whole days, or a bare number of them.
pub(crate) fn parse_days(text: &str) -> Result<u16, String> {
    let seconds = time::parse_duration(text).map(|duration| duration.as_secs());
    let whole_days = seconds
        .filter(|seconds| seconds.is_multiple_of(DAY_SECONDS))
        .map(|seconds| seconds / DAY_SECONDS);

    let days = match text.parse::<u16>() {
        Ok(bare_number) => Some(bare_number),
        Err(_) => whole_days.and_then(|days| u16::try_from(days).ok()),
    };
    days.filter(|days| (1..=DAYS_MAX).contains(days))
        .ok_or_else(|| format!("not a duration in whole days from 1d to {DAYS_MAX}d"))
}

/// Parses like [`parse_seconds`], but also accepts a date, which gives the time from now until
/// then.
pub(crate) fn parse_lifetime(text: &str) -> Result<Duration, String> {
    let Some(end_ms) = time::parse(text) else {
        return parse_seconds(text).map_err(|error| {
            format!("{error}, nor a date such as 2026-01-31 or 2026-01-31T12:00:00Z")
        });
    };

    let left_ms = end_ms
        .checked_sub(time::now_ms())
        .ok_or("that date (UTC) has passed")?;
    // Rounded up, so that it does not end before the date.
    Ok(Duration::from_secs(left_ms.div_ceil(1000).max(1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_for_people_have_a_unit() {
        for (text, expected) in [
            ("90s", 90),
            ("2m", 120),
            ("3 min", 180),
            ("1h", 3_600),
            ("2d", 172_800),
        ] {
            assert_eq!(
                parse_seconds(text),
                Ok(Duration::from_secs(expected)),
                "{text}"
            );
        }

        for text in [
            "",
            "5",
            "0s",
            "h",
            "1w",
            "-1s",
            "99999999999999999999d",
            "18446744073709551615d",
        ] {
            assert!(parse_seconds(text).is_err(), "{text}");
        }
    }

    #[test]
    fn days_are_a_bare_number_or_a_time() {
        assert_eq!(
            ["90", "90d", "2160h"].map(parse_days),
            [Ok(90), Ok(90), Ok(90)]
        );
        for text in ["0", "3651", "12h", "3m"] {
            assert!(parse_days(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_lifetime_may_end_at_a_date() {
        let in_an_hour = time::format_ms(time::now_ms() + 3_600_000);
        assert!((3_000..=3_600).contains(&parse_lifetime(&in_an_hour).unwrap().as_secs()));
        assert_eq!(parse_lifetime("2m"), Ok(Duration::from_secs(120)));
        assert!(
            parse_lifetime("2020-01-31")
                .unwrap_err()
                .contains("has passed")
        );
    }
}
