//! CPU time of processes and their children in microseconds, from `/proc`. An exited process counts
//! towards its parent once the parent has reaped it.

use std::collections::BTreeMap;

/// One tick of `/proc/PID/stat` (`USER_HZ`), in microseconds.
const TICK_US: u64 = 10_000;

/// User and system time of one process; `None` if it is gone.
#[must_use]
pub fn process_us(pid: u32) -> Option<u64> {
    stat(pid).map(|stat| stat.own)
}

/// CPU time of a process and its children, running or reaped.
#[must_use]
pub fn family_us(pid: u32) -> Option<u64> {
    let parent = stat(pid)?;
    let children: u64 = all()
        .into_values()
        .filter(|other| other.parent == pid)
        .map(|child| child.own)
        .sum();
    Some(parent.own + parent.waited_for + children)
}

struct Stat {
    parent: u32,
    own: u64,
    waited_for: u64,
}

fn all() -> BTreeMap<u32, Stat> {
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter_map(|pid| Some((pid, stat(pid)?))).collect()
}

fn stat(pid: u32) -> Option<Stat> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The name is in parentheses and may contain anything; the third field follows it.
    let rest: Vec<&str> = text.rsplit_once(')')?.1.split_ascii_whitespace().collect();
    let number = |field: usize| rest.get(field - 3)?.parse::<u64>().ok();

    let own = number(14)? + number(15)?;
    let waited_for = number(16)? + number(17)?;
    Some(Stat {
        parent: u32::try_from(number(4)?).ok()?,
        own: own * TICK_US,
        waited_for: waited_for * TICK_US,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_found_with_its_parent_and_a_stranger_is_not() {
        let own = stat(std::process::id()).unwrap();
        assert!(own.parent > 0);
        // CPU time advances between two readings.
        let before = process_us(std::process::id()).unwrap();
        assert!(family_us(std::process::id()).unwrap() >= before);
        assert!(process_us(u32::MAX).is_none());
    }
}
