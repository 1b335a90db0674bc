//! Helpers of `consigner audit` and `consigner archive`: time flags, progress, and printing
//! untrusted text.

use crate::output::{self, escaped, is_invisible};
use crate::progress::Progress;
use consigner_base::time;
use serde::Serialize;
use std::collections::VecDeque;

/// Prints a line that may hold text from a caller, or from a file that was tampered with.
pub(crate) fn print_escaped(text: &str) {
    output::line(&escaped(text));
}

/// Prints a value as JSON if `json` is set, and returns `json`.
pub(crate) fn print_if_json(json: bool, value: &impl Serialize) -> bool {
    if json {
        print_json(serde_json::to_string_pretty(value));
    }
    json
}

pub(crate) fn print_json(text: serde_json::Result<String>) {
    match text {
        Ok(text) => output::line(&escaped_json(&text)),
        Err(error) => output::stderr_line(&error.to_string()),
    }
}

/// Like [`escaped`], but for JSON text. It uses `\uXXXX` escapes, so the decoded value is
/// unchanged.
pub(crate) fn escaped_json(text: &str) -> String {
    let is_kept = |c: char| matches!(c, '\n' | '\r' | '\t') || !is_invisible(c);
    text.chars()
        .map(|c| {
            if is_kept(c) {
                c.to_string()
            } else {
                format!("\\u{:04x}", u32::from(c))
            }
        })
        .collect()
}

/// A callback that shows the progress of a verification. Counts are divided by `size` and labelled
/// with `unit`.
pub(crate) fn verify_progress(unit: &'static str, size: u64) -> impl FnMut(u64, u64) {
    let mut progress = None;
    move |done, total| {
        progress
            .get_or_insert_with(|| Progress::new("verified", unit, total / size))
            .update(done / size)
    }
}

/// Appends `item`, dropping the oldest item if there are more than `max`. A `max` of 0 means no
/// limit.
pub(crate) fn keep_newest<T>(items: &mut VecDeque<T>, item: T, max: usize) {
    items.push_back(item);
    if max > 0 && items.len() > max {
        items.pop_front();
    }
}

/// Parses a time or an age such as `2h` into milliseconds since 1970.
pub(crate) fn parse_time_or_age(text: &str) -> Result<u64, &'static str> {
    let time = time::parse(text).or_else(|| Some(time::now_ms().saturating_sub(age_ms(text)?)));
    time.ok_or("expected a time (2026-01-31T12:00:00Z, 2026-01-31) or an age (90s, 15min, 2h, 7d)")
}

fn age_ms(text: &str) -> Option<u64> {
    time::parse_duration(text)?.as_millis().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_durations_are_understood() {
        assert_eq!(parse_time_or_age("2026-01-01"), Ok(1_767_225_600_000));
        assert_eq!(
            parse_time_or_age("2025-12-31T23:00:00Z"),
            Ok(1_767_222_000_000)
        );
        assert_eq!(parse_time_or_age("99999999999d"), Ok(0));

        for (text, age) in [
            ("90s", 90_000),
            ("15min", 900_000),
            ("15m", 900_000),
            ("2h", 7_200_000),
            ("7d", 604_800_000),
        ] {
            let before = time::now_ms();
            let parsed = parse_time_or_age(text).unwrap();
            assert!(
                (before..=time::now_ms()).contains(&(parsed + age)),
                "{text}"
            );
        }

        for wrong in [
            "",
            "h",
            "2 w",
            "yesterday",
            "2026-01-32",
            "99999999999999999999d",
        ] {
            assert!(parse_time_or_age(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn nothing_that_a_caller_wrote_steers_the_reader() {
        let evil = "a\u{1b}[31m\u{9b}2J\u{202e}b\u{2066}c\u{7f}é";
        assert_eq!(
            escaped(evil),
            "a\\u{1b}[31m\\u{9b}2J\\u{202e}b\\u{2066}c\\u{7f}é"
        );

        let json = serde_json::to_string(evil).unwrap();
        let shown = escaped_json(&json);
        assert_eq!(shown, "\"a\\u001b[31m\\u009b2J\\u202eb\\u2066c\\u007fé\"");
        assert_eq!(serde_json::from_str::<String>(&shown).unwrap(), evil);
    }
}
