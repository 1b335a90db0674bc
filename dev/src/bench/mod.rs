//! `consigner bench`: runs mainnet-shaped slots back to back against a development cluster and
//! builds a [`Report`].
//!
//! ```text
//! slot:  block, randao -> attestations of 1/32 -> sync messages of 1/64 -> selection proofs -> aggregates -> baseline
//! ```
//!
//! The nodes' CPU time is read from `/proc`. A plain BLS signature is timed between slots as a
//! baseline, so that the ratio of the two is comparable across machines.

pub mod compare;
mod cpu;
mod load;
mod report;
mod scrape;
mod slot;
#[cfg(test)]
mod tests;

pub use report::Report;

use crate::deployment::Deployment;
use crate::faults;
use consigner_base::error::Result;
use report::Kills;
use slot::{Cluster, Measurements, Shape};
use std::path::PathBuf;
use std::time::Duration;

/// Options of the benchmark.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BenchOptions {
    /// Directory of the running cluster.
    pub dir: PathBuf,
    /// Validators that take part; `None`: all that the cluster holds.
    pub validators: Option<usize>,
    /// Number of slots to run.
    pub slots: u64,
    /// Whether every attester sees a different head.
    pub distinct_roots: bool,
    /// Keys in a request, where many sign the same message. In a comparison: in its column for
    /// batches.
    pub batch: Option<usize>,
    /// Concurrent requests per node.
    pub connections: usize,
    /// How many times to kill the leader afterwards; `None`: only in a cluster that a comparison
    /// started.
    pub kills: Option<usize>,
}

/// Nodes publish metrics every second; wait slightly longer to include the last one.
const METRICS_LAG: Duration = Duration::from_millis(1_300);

/// Threads for the load. Few, because waking each other costs them more CPU than a request does.
#[must_use]
pub fn load_threads() -> usize {
    std::thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(4))
}

/// Runs the slots, then the leader kills. Failed requests are counted and do not fail the run.
pub async fn run(options: &BenchOptions) -> Result<Report> {
    let mut cluster = Cluster::open(&options.dir, options.validators, options.connections).await?;
    let deployment = Deployment::read(&options.dir)?;
    let leader = faults::leader(&deployment.admin()?).await?;

    let before = scrape::all(&deployment).await;
    cluster.warm_up(options.slots).await;
    cluster.take_flush_times().await?;

    let mut measured = Measurements::default();
    let mut plain_us = Vec::new();
    for number in 0..options.slots {
        let shape = Shape {
            distinct_roots: options.distinct_roots,
            batch: options.batch,
        };
        cluster.run_slot(shape, &mut measured).await?;
        plain_us.extend(cpu::time_plain_signatures(number));
    }
    measured.add_flushes(&cluster.take_flush_times().await?, 1);

    tokio::time::sleep(METRICS_LAG).await;
    let after = scrape::all(&deployment).await;
    let counters = scrape::difference(&before, &after, leader);
    let kills = Kills::of(cluster.kill_leaders(options.kills.unwrap_or(0)).await?);

    Ok(report::build_report(
        options,
        cluster.keys().len(),
        &measured,
        &plain_us,
        counters,
        kills,
    ))
}
