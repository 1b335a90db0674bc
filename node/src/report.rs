//! Errors and times as people read them.

use std::error::Error;
use std::fmt::Write as _;
use std::time::{Duration, UNIX_EPOCH};

/// The error and its causes, outermost first.
#[must_use]
pub fn one_line(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let said = error.to_string();
        // Some libraries repeat their cause in their own text.
        if !text.contains(&said) {
            let _infallible = write!(text, ": {said}");
        }
        cause = error.source();
    }
    text
}

/// What to add when a YAML text is refused: web pages put a space into copied text that YAML does not take for one.
#[must_use]
pub fn no_break_space_hint(yaml: &str) -> String {
    let has_one = |line: &str| line.split('#').next().unwrap_or_default().contains('\u{a0}');
    let hint = |index| format!("; line {} has a no-break space (U+00A0): type a plain one", index + 1);
    yaml.lines().position(has_one).map(hint).unwrap_or_default()
}

/// `2026-01-31T12:00:00Z` of milliseconds since 1970.
#[must_use]
pub fn date(unix_ms: u64) -> String {
    consigner_raft::iso_8601(UNIX_EPOCH + Duration::from_millis(unix_ms))
}

/// [`date`] of seconds since 1970, as certificates have them.
#[must_use]
pub fn date_of_seconds(unix: i64) -> String {
    date(u64::try_from(unix).unwrap_or(0).saturating_mul(1000))
}
