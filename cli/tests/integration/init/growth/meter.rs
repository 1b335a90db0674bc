//! What the processes that a test has started cost together: nodes, keyholders, Postgres and commands.

use crate::init::hold_cost::resident_mib;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(25);

#[derive(Debug, Clone, Copy)]
pub struct Cost {
    /// Without what the processes would have used in that time anyway.
    pub cpu_s: f64,
    /// The resident memory of the largest process.
    pub peak_mib: f64,
}

#[derive(Default)]
pub struct Meter {
    idle_cores: f64,
    /// Each job with its cost, in the order in which they have run.
    pub costs: Vec<(String, Cost)>,
    /// What the name of each job begins with.
    pub prefix: &'static str,
}

impl Meter {
    /// Learns what the running processes use without a job. The quietest second counts, because the last job may
    /// have left work behind.
    #[expect(
        clippy::disallowed_methods,
        reason = "the passing time is what is measured"
    )]
    pub fn learn_idle_use(&mut self) {
        let second = |_| {
            let before = cpu_seconds();
            let began = Instant::now();
            std::thread::sleep(Duration::from_secs(1));
            (cpu_seconds() - before) / began.elapsed().as_secs_f64()
        };
        self.idle_cores = (0..4).map(second).fold(f64::MAX, f64::min);
    }

    /// No process may be killed during the job, because the time of its orphans would be lost.
    pub fn measure<T>(&mut self, name: &str, job: impl FnOnce() -> T) -> T {
        let (running, end) = mpsc::channel::<()>();
        let sampler = std::thread::spawn(move || {
            let mut peak_mib = largest_mib();
            while end.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                peak_mib = peak_mib.max(largest_mib());
            }
            peak_mib
        });

        let before = cpu_seconds();
        let began = Instant::now();
        let result = job();
        let cpu_s = cpu_seconds() - before - self.idle_cores * began.elapsed().as_secs_f64();
        drop(running);

        let cost = Cost {
            cpu_s: cpu_s.max(0.0),
            peak_mib: sampler.join().unwrap(),
        };
        self.costs.push((format!("{}{name}", self.prefix), cost));
        result
    }
}

fn descendants(pid: u32) -> Vec<u32> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task"))
        .into_iter()
        .flatten()
        .flatten();
    let children: String = threads
        .flat_map(|thread| std::fs::read_to_string(thread.path().join("children")))
        .collect();
    let children = children
        .split_whitespace()
        .map(|child| child.parse().unwrap());
    children
        .flat_map(|child| [vec![child], descendants(child)].concat())
        .collect()
}

/// The processor time of all descendants, whether they run or have ended. This process has the mocks, and is left out.
fn cpu_seconds() -> f64 {
    // After the name, `stat` has the process's own ticks in the fields 11 and 12, and those of its ended children next.
    let ticks = |pid: u32, first: usize| {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        let fields = stat.rsplit(") ").next().unwrap().split(' ');
        fields
            .take(15)
            .skip(first)
            .map(|field| field.parse::<f64>().unwrap())
            .sum::<f64>()
    };
    let own = std::process::id();
    let running: f64 = descendants(own).into_iter().map(|pid| ticks(pid, 11)).sum();
    (running + ticks(own, 13)) / 100.0
}

fn largest_mib() -> f64 {
    let sizes = descendants(std::process::id())
        .into_iter()
        .filter_map(resident_mib);
    sizes.fold(0.0, f64::max)
}
