//! The `process_*` series that Prometheus dashboards expect, read from `/proc` at each scrape.

use rustix::process::{Resource, getrlimit};
use std::sync::LazyLock;
use std::time::{SystemTime, UNIX_EPOCH};

/// The unit of times in `/proc` (`USER_HZ`), whatever the kernel's own tick is.
const TICKS_PER_SECOND: f64 = 100.0;

/// The start time of the process. `/proc/self/stat` gives it relative to the system's boot time,
/// which systemd's `ProcSubset=pid` hides.
static START: LazyLock<SystemTime> = LazyLock::new(SystemTime::now);

/// Records the current time as the start of the process.
pub(super) fn record_start_time() {
    LazyLock::force(&START);
}

/// Renders the series as text, because the recorder has no fractional counters. Unreadable values
/// are left out.
pub(super) fn render() -> String {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let memory_bytes = |field| status_field(&status, field).map(|kib| kib * 1024.0);

    let open_fds = std::fs::read_dir("/proc/self/fd")
        .ok()
        .map(|fds| fds.count() as f64);
    let max_fds = getrlimit(Resource::Nofile)
        .current
        .map(|limit| limit as f64);
    let start = START
        .duration_since(UNIX_EPOCH)
        .ok()
        .map(|since| since.as_secs_f64());
    let release = concat!(
        "process_release{version=\"consigner/v",
        env!("CARGO_PKG_VERSION"),
        "\"}"
    );

    let all_series = [
        (
            "process_cpu_seconds_total",
            "counter",
            "User and system CPU time",
            cpu_seconds(&stat),
        ),
        (
            "process_resident_memory_bytes",
            "gauge",
            "Resident memory",
            memory_bytes("VmRSS:"),
        ),
        (
            "process_virtual_memory_bytes",
            "gauge",
            "Virtual memory",
            memory_bytes("VmSize:"),
        ),
        (
            "process_threads",
            "gauge",
            "Threads",
            status_field(&status, "Threads:"),
        ),
        (
            "process_open_fds",
            "gauge",
            "Open file descriptors",
            open_fds,
        ),
        (
            "process_max_fds",
            "gauge",
            "Limit of open file descriptors",
            max_fds,
        ),
        (
            "process_start_time_seconds",
            "gauge",
            "Start of the process, Unix time",
            start,
        ),
        (
            release,
            "gauge",
            "Always 1; the label names the release",
            Some(1.0),
        ),
    ];

    all_series
        .into_iter()
        .filter_map(|(series, kind, help, value)| render_series(series, kind, help, value?))
        .collect()
}

fn render_series(series: &str, kind: &str, help: &str, value: f64) -> Option<String> {
    let name = series.split('{').next()?;
    Some(format!(
        "# HELP {name} {help}\n# TYPE {name} {kind}\n{series} {value}\n"
    ))
}

/// Fields 14 and 15 of `stat`. Field 2, the program's name in parentheses, may hold any character.
fn cpu_seconds(stat: &str) -> Option<f64> {
    let (_, fields_after_name) = stat.rsplit_once(')')?;
    let mut ticks = fields_after_name
        .split_whitespace()
        .skip(11)
        .map(|field| field.parse::<f64>().ok());
    let user = ticks.next()??;
    let system = ticks.next()??;
    Some((user + system) / TICKS_PER_SECOND)
}

fn status_field(status: &str, field: &str) -> Option<f64> {
    status
        .lines()
        .find_map(|line| line.strip_prefix(field))?
        .split_whitespace()
        .next()?
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_found_behind_any_name() {
        let stat =
            "71 (my (old) signer) S 1 71 71 0 -1 4194560 900 0 3 0 1200 50 7 7 20 0 9 0 4000";
        assert_eq!(cpu_seconds(stat), Some(12.5));
        assert_eq!(cpu_seconds(""), None);
    }
}
