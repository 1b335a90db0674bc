//! Checks of the running process, from `/proc/PID`.

use crate::doctor::report::CheckResult;
use consigner_keys::locked_bytes;

/// The recommended limit of locked memory, 4 MiB. It fits 100,000 keys, plus the data keys and
/// master keys of several rotations.
const MEMLOCK_BYTES: u64 = 4 << 20;

/// Values from `/proc/PID/{limits,status}`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Process {
    /// Soft limit of core files in bytes; `u64::MAX`: unlimited.
    pub core_max: Option<u64>,
    /// Soft limit of locked memory in bytes.
    pub memlock_max: Option<u64>,
    /// Locked memory in KiB.
    pub locked_kib: Option<u64>,
    /// Effective user.
    pub uid: Option<u32>,
    /// Whether the kernel refuses core dumps and tracing by the same user: `/proc/PID` then belongs
    /// to root.
    pub undumpable: Option<bool>,
}

/// Parses the contents of `/proc/PID/limits` and `/proc/PID/status`.
pub fn parse(limits: &str, status: &str) -> Process {
    Process {
        core_max: soft_limit(limits, "Max core file size"),
        memlock_max: soft_limit(limits, "Max locked memory"),
        locked_kib: status_field(status, "VmLck").and_then(|words| words.first()?.parse().ok()),
        // The line lists the real, effective, saved and file system UIDs; take the effective one.
        uid: status_field(status, "Uid").and_then(|ids| ids.get(1)?.parse().ok()),
        undumpable: None,
    }
}

/// The soft limit called `name` in `/proc/PID/limits`; `u64::MAX` if it is unlimited.
fn soft_limit(limits: &str, name: &str) -> Option<u64> {
    let line = limits.lines().find_map(|line| line.strip_prefix(name))?;
    match line.split_whitespace().next()? {
        "unlimited" => Some(u64::MAX),
        number => number.parse().ok(),
    }
}

/// The words after `name:` in `/proc/PID/status`.
fn status_field<'a>(status: &'a str, name: &str) -> Option<Vec<&'a str>> {
    let value = status
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
    Some(value.split_whitespace().collect())
}

/// Core dumps: the limit, the flag of the process, and where the kernel sends dumps.
pub fn check_core_dumps(process: Process, core_pattern: Option<&str>) -> CheckResult {
    let fix = "set LimitCORE=0 (systemd) or ulimit -c 0; a node also disables core dumps itself at \
         startup";
    match (process.core_max, process.undumpable) {
        (Some(0), Some(true)) => {
            CheckResult::pass("the limit is 0 and the process is not dumpable")
        }
        (_, Some(true)) => CheckResult::pass(
            "the process is not dumpable: no core dump is written, whatever the limit",
        ),
        // A pipe handler gets the core even with a limit of 0, unless the process is not dumpable.
        (Some(0), _) if core_pattern.is_some_and(|pattern| pattern.starts_with('|')) => {
            CheckResult::warn(
                "the limit is 0, but kernel.core_pattern pipes core dumps to a program, which \
                 may ignore the limit",
                fix,
            )
        }
        (Some(0), _) => CheckResult::pass("the limit is 0"),
        (Some(_), _) => CheckResult::fail("a crash would write keys into a core file", fix),
        (None, _) => CheckResult::skip("/proc/PID/limits cannot be read"),
    }
}

/// Checks the amount of locked memory and its limit. `holds_keys` says whether the process should
/// already have locked some.
pub fn check_memory_lock(process: Process, holds_keys: bool) -> CheckResult {
    let fix = "LimitMEMLOCK=infinity (systemd), ulimit -l unlimited, or CAP_IPC_LOCK";
    let Some(limit) = process.memlock_max else {
        return CheckResult::skip("/proc/PID/limits cannot be read");
    };

    let limit_kib = limit >> 10;
    match process.locked_kib.map(|kib| kib << 10) {
        Some(0) if holds_keys => {
            CheckResult::fail("no memory is locked: keys may be written to swap", fix)
        }
        // Only a process with CAP_IPC_LOCK gets past its limit.
        Some(locked) if locked > limit => {
            CheckResult::pass(format!("{} KiB are locked", locked >> 10))
        }
        Some(locked @ 1..) if locked + locked_bytes(1, 0) > limit => CheckResult::warn(
            format!(
                "the limit of {limit_kib} KiB is used up: further keys are not locked, and may be written to swap"
            ),
            fix,
        ),
        _ if limit < MEMLOCK_BYTES => CheckResult::warn(
            format!(
                "only {limit_kib} KiB may be locked; allow {} KiB for 100,000 keys",
                MEMLOCK_BYTES >> 10
            ),
            fix,
        ),
        Some(locked @ 1..) => CheckResult::pass(format!("{} KiB are locked", locked >> 10)),
        _ => CheckResult::pass("enough memory may be locked"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::report::Status::{Fail, Pass, Skip, Warn};

    const LIMITS: &str = "Limit                     Soft Limit           Hard Limit           Units
Max core file size        0                    unlimited            bytes
Max locked memory         unlimited            8388608              bytes
";
    const STATUS: &str = "Name:\tconsigner\nUid:\t1000\t1001\t1000\t1000\nVmLck:\t     128 kB\nVmSwap:\t       4 kB\n";

    #[test]
    fn the_texts_of_the_kernel() {
        let process = parse(LIMITS, STATUS);
        let expected = Process {
            core_max: Some(0),
            memlock_max: Some(u64::MAX),
            locked_kib: Some(128),
            uid: Some(1001),
            undumpable: None,
        };
        assert_eq!(process, expected);
        assert_eq!(parse("", ""), Process::default());
    }

    #[test]
    fn cores() {
        let pipe = Some("|/usr/share/apport/apport %p");
        for (core_max, undumpable, pattern, status) in [
            (Some(0), Some(true), pipe, Pass),
            (Some(u64::MAX), Some(true), pipe, Pass),
            (Some(0), Some(false), None, Pass),
            (Some(0), None, pipe, Warn),
            (Some(u64::MAX), Some(false), None, Fail),
            (None, None, None, Skip),
        ] {
            let process = Process {
                core_max,
                undumpable,
                ..Process::default()
            };
            assert_eq!(
                check_core_dumps(process, pattern).status,
                status,
                "{process:?} {pattern:?}"
            );
        }
    }

    #[test]
    fn locks() {
        for (memlock_max, locked_kib, keys, status) in [
            (Some(u64::MAX), Some(128), true, Pass),
            (Some(0), Some(128), true, Pass),
            (Some(u64::MAX), Some(0), true, Fail),
            (Some(u64::MAX), Some(0), false, Pass),
            (Some(4 << 20), None, false, Pass),
            (Some(3 << 20), None, false, Warn),
            (Some(8 << 20), Some(3200), true, Pass),
            (Some(8 << 20), Some(8192), true, Warn),
            (Some(1 << 20), Some(128), true, Warn),
            (Some(64 << 10), Some(64), true, Warn),
            (None, None, false, Skip),
        ] {
            let process = Process {
                memlock_max,
                locked_kib,
                ..Process::default()
            };
            assert_eq!(
                check_memory_lock(process, keys).status,
                status,
                "{process:?}"
            );
        }
    }
}
