//! Numbers and times as people read them.

/// `12,345`.
pub fn number(value: u64) -> String {
    match value {
        0..1_000 => value.to_string(),
        _ => format!("{},{:03}", number(value / 1_000), value % 1_000),
    }
}

/// `1 key`, `2 keys`.
pub fn count(value: u64, noun: &str) -> String {
    format!(
        "{} {noun}{}",
        number(value),
        if value == 1 { "" } else { "s" }
    )
}

/// The form of a verb that agrees with `value`.
pub const fn singular_or_plural<'a>(value: u64, one: &'a str, many: &'a str) -> &'a str {
    if value == 1 { one } else { many }
}

/// A length of time in its largest unit, rounded down.
pub fn format_duration(ms: u64) -> String {
    match ms / 1_000 {
        seconds @ 0..60 => format!("{seconds} s"),
        seconds @ 60..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => count(seconds / 86_400, "day"),
    }
}

/// `5 min ago`, or `in 30 days`.
pub fn format_relative(time_ms: u64, now_ms: u64) -> String {
    match now_ms.checked_sub(time_ms) {
        Some(past) => format!("{} ago", format_duration(past)),
        None => format!("in {}", format_duration(time_ms - now_ms)),
    }
}

/// `14:05`, in UTC.
pub fn format_time_of_day(time_ms: u64) -> String {
    let minutes = time_ms / 60_000;
    format!("{:02}:{:02}", minutes / 60 % 24, minutes % 60)
}
