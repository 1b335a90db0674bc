//! Durations as they are written on the command line.

use consigner_base::time;
use std::time::Duration;

/// Parses `90s`, `10m`, `1h` or `2d`.
pub(crate) fn seconds(text: &str) -> Result<Duration, String> {
    let wrong = || "not a time with a unit, such as 90s, 10m, 1h or 2d".to_owned();
    let (digits, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).ok_or_else(wrong)?);
    let count: u64 = digits.parse().map_err(|_| wrong())?;
    let unit: u64 = match unit.trim() {
        "s" => 1,
        "m" | "min" => 60,
        "h" => 3_600,
        "d" => 86_400,
        _ => return Err(wrong()),
    };
    count.checked_mul(unit).filter(|seconds| *seconds > 0).map(Duration::from_secs).ok_or_else(wrong)
}

/// Parses [`seconds`], or a date as the time from now until then.
pub(crate) fn lifetime(text: &str) -> Result<Duration, String> {
    let Some(end_ms) = time::parse(text) else {
        return seconds(text).map_err(|why| format!("{why}, nor a date such as 2026-01-31 or 2026-01-31T12:00:00Z"));
    };
    let left_ms = end_ms.checked_sub(time::now_ms()).ok_or("that date (UTC) has passed")?;
    // Rounded up, so that it does not end before the date.
    Ok(Duration::from_secs(left_ms / 1000 + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_for_people_have_a_unit() {
        for (text, expected) in [("90s", 90), ("2m", 120), ("3 min", 180), ("1h", 3_600), ("2d", 172_800)] {
            assert_eq!(seconds(text), Ok(Duration::from_secs(expected)), "{text}");
        }
        for text in ["", "5", "0s", "h", "1w", "-1s", "99999999999999999999d", "18446744073709551615d"] {
            assert!(seconds(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_lifetime_may_end_at_a_date() {
        let in_an_hour = time::format_ms(time::now_ms() + 3_600_000);
        assert!((3_000..=3_600).contains(&lifetime(&in_an_hour).unwrap().as_secs()));
        assert_eq!(lifetime("2m"), Ok(Duration::from_secs(120)));
        assert!(lifetime("2020-01-31").unwrap_err().contains("has passed"));
    }
}
