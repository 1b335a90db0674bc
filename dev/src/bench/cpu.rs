//! CPU time of servers, from `/proc`, and of one plain signature.

use crate::processes::{children, numbered_entries, stat};
use consigner_base::error::{Context as _, Result};
use consigner_keys::development::ReferenceSigner;
use consigner_rules::Root;
use rustix::time::{ClockId, clock_gettime};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The polling interval while waiting for servers to finish their work.
const SETTLE_STEP: Duration = Duration::from_millis(10);

/// Servers that use less than this share of a core are idle: heartbeats stay below it.
const IDLE_CORE_SHARE: f64 = 0.2;

/// Ends the wait for servers that are never idle.
const SETTLE_STEPS_MAX: usize = 10;

/// Name prefixes of sled's threads. They write on a timer, long after the burst that caused the
/// write.
const FLUSHERS: [&str; 2] = ["sled-io", "log flusher"];

/// Plain signatures timed after each slot; their overall median is the baseline.
const BASELINES_PER_SLOT: u8 = 16;

/// The fields `utime`, `stime`, `cutime` and `cstime` of `stat`, counted from the one after the
/// name.
const TIME_FIELDS: std::ops::Range<usize> = 11..15;

/// Counts the CPU time of a process.
///
/// `schedstat` has nanosecond resolution, but covers only live threads. `stat` includes exited
/// threads, but counts in clock ticks. So the meter counts `schedstat`, and uses `stat` as a lower
/// bound.
#[derive(Debug)]
pub struct Meter {
    pid: u32,
    with_children: bool,
    /// The CPU time of each thread at the last reading, by thread ID.
    threads: BTreeMap<u32, Duration>,
    /// An upper bound on the CPU time that the process used before the first reading.
    before: Duration,
    counted: Duration,
    /// The CPU time used by [`FLUSHERS`] since the last call of [`Meter::take_flush_time`].
    flushing: Duration,
}

impl Meter {
    /// Starts to count. `with_children`: for a server that forks, like Postgres.
    pub fn start(pid: u32, with_children: bool) -> Result<Self> {
        let (lower_bound, threads) = read_cpu_times(pid, with_children)?;
        // Each field of `stat` is rounded down, so add one tick per field to get an upper bound.
        let before = lower_bound + ticks(TIME_FIELDS.len() as u64);
        Ok(Self {
            pid,
            with_children,
            threads,
            before,
            counted: Duration::ZERO,
            flushing: Duration::ZERO,
        })
    }

    /// CPU time since the previous call, without that of flushing. Fails if the process is gone.
    pub fn lap(&mut self) -> Result<Duration> {
        let (lower_bound, threads) = read_cpu_times(self.pid, self.with_children)?;

        let mut observed = Duration::ZERO;
        let mut flushing = Duration::ZERO;
        for (tid, now) in &threads {
            let delta = now.saturating_sub(self.threads.get(tid).copied().unwrap_or_default());
            observed += delta;
            if !delta.is_zero() && self.is_flusher(*tid) {
                flushing += delta;
            }
        }

        // Threads that have exited are missing from `observed`, so use the uncounted part of the
        // lower bound if that is larger.
        let uncounted = lower_bound
            .saturating_sub(self.before)
            .saturating_sub(self.counted);
        let used = observed.max(uncounted);

        self.counted += used;
        self.flushing += flushing;
        self.threads = threads;
        Ok(used - flushing)
    }

    /// CPU time for flushing the state store, since the previous call.
    pub fn take_flush_time(&mut self) -> Result<Duration> {
        self.lap()?;
        Ok(std::mem::take(&mut self.flushing))
    }

    fn is_flusher(&self, tid: u32) -> bool {
        let name = std::fs::read_to_string(format!("/proc/{}/task/{tid}/comm", self.pid))
            .unwrap_or_default();
        FLUSHERS.iter().any(|flusher| name.starts_with(flusher))
    }
}

/// A lower bound of all CPU time so far, and that of each living thread.
fn read_cpu_times(pid: u32, with_children: bool) -> Result<(Duration, BTreeMap<u32, Duration>)> {
    let fields = stat(pid).with_context(|| format!("process {pid} ended during the benchmark"))?;
    let mut lower_bound = ticks(fields.get(TIME_FIELDS).unwrap_or_default().iter().sum());
    let mut by_thread = thread_cpu_times(pid);
    if with_children {
        for (tid, used) in children(pid).flat_map(thread_cpu_times) {
            lower_bound += used;
            by_thread.insert(tid, used);
        }
    }
    Ok((lower_bound, by_thread))
}

/// Waits until the servers have finished the work that follows a burst, such as applying entries on
/// followers. Returns each server's CPU time since its previous lap.
pub async fn cpu_times_once_idle(meters: &mut [Meter]) -> Result<Vec<Duration>> {
    let mut used = lap_all(meters)?;
    for _ in 0..SETTLE_STEPS_MAX {
        let started = Instant::now();
        tokio::time::sleep(SETTLE_STEP).await;
        let step_usage = lap_all(meters)?;
        used.iter_mut()
            .zip(&step_usage)
            .for_each(|(sum, extra)| *sum += *extra);
        if step_usage.iter().sum::<Duration>() < started.elapsed().mul_f64(IDLE_CORE_SHARE) {
            break;
        }
    }

    Ok(used)
}

/// [`Meter::lap`] of each.
pub fn lap_all(meters: &mut [Meter]) -> Result<Vec<Duration>> {
    meters.iter_mut().map(Meter::lap).collect()
}

/// All CPU time that these meters have counted since their start, that of flushing included.
pub fn total_cpu_time(meters: &mut [Meter]) -> Result<Duration> {
    lap_all(meters)?;
    Ok(meters.iter().map(|meter| meter.counted).sum())
}

/// The time of this machine's cores since it started, in clock ticks.
#[derive(Debug, Clone, Copy)]
pub struct CoreTime {
    /// Used by processes and the kernel.
    used: u64,
    /// Steal time: a core was needed, but the host ran other virtual machines.
    stolen: u64,
}

impl CoreTime {
    /// Zero where `/proc/stat` is hidden.
    pub fn now() -> Self {
        Self::of(&std::fs::read_to_string("/proc/stat").unwrap_or_default())
    }

    fn of(stat: &str) -> Self {
        let mut fields = stat
            .split_ascii_whitespace()
            .skip(1)
            .map(|field| field.parse().unwrap_or(0));
        let [
            user,
            nice,
            system,
            _idle,
            _waiting,
            interrupts,
            soft_interrupts,
            stolen,
        ]: [u64; 8] = std::array::from_fn(|_| fields.next().unwrap_or(0));
        Self {
            used: user + nice + system + interrupts + soft_interrupts,
            stolen,
        }
    }

    /// Steal time since `before`, as a percentage of used and stolen time together.
    pub fn steal_percent(self, before: Self) -> u64 {
        let stolen = self.stolen.saturating_sub(before.stolen);
        (stolen * 100)
            .checked_div(stolen + self.used.saturating_sub(before.used))
            .unwrap_or(0)
    }
}

/// The CPU time in microseconds of several plain BLS signatures, each over a different root. Time
/// that the thread spends descheduled is not counted.
pub fn time_plain_signatures(slot: u64) -> Vec<f64> {
    let reference = ReferenceSigner::new();
    let mut times_us = Vec::new();
    for number in 0..BASELINES_PER_SLOT {
        let mut root = Root([number; 32]);
        root.0[..8].copy_from_slice(&slot.to_le_bytes());
        let started = thread_cpu_time();
        std::hint::black_box(reference.sign_plain(std::hint::black_box(&root)));
        times_us.push(thread_cpu_time().saturating_sub(started).as_secs_f64() * 1e6);
    }
    times_us
}

fn thread_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// Time on a CPU, user and system, by thread id. Skips threads that exit meanwhile.
fn thread_cpu_times(pid: u32) -> BTreeMap<u32, Duration> {
    let time_of_thread = |tid: u32| {
        let text = std::fs::read_to_string(format!("/proc/{pid}/task/{tid}/schedstat")).ok()?;
        let nanoseconds: u64 = text.split_ascii_whitespace().next()?.parse().ok()?;
        Some((tid, Duration::from_nanos(nanoseconds)))
    };
    numbered_entries(&format!("/proc/{pid}/task"))
        .filter_map(time_of_thread)
        .collect()
}

/// `USER_HZ` is 100 on every architecture that Rust supports.
const fn ticks(count: u64) -> Duration {
    Duration::from_millis(count * 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steal_is_a_share_of_the_time_that_was_wanted() {
        let before = CoreTime::of("cpu  10 0 10 500 7 0 0 100 0 0\ncpu0 1 2 3");
        assert_eq!(
            CoreTime::of("cpu  50 5 20 900 90 2 3 120 0 0\n").steal_percent(before),
            25
        );
        assert_eq!(CoreTime::of("").steal_percent(CoreTime::of("")), 0);
    }
}
