//! `consigner bench`: runs mainnet-shaped slots back to back against a cluster and builds a
//! [`Report`].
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
mod lone_vote;
mod report;
mod scrape;
mod scratch;
mod sidecar;
mod slot;
mod temporary;
#[cfg(test)]
mod tests;

pub use cpu::Meter;
pub use report::Report;

use crate::deployment::Deployment;
use crate::faults;
use consigner_base::error::Result;
use report::Kills;
use scratch::Scratch;
use slot::{Cluster, Measurements, Route, Shape};
use std::path::{Path, PathBuf};
use std::time::Duration;
use temporary::Temporary;

/// Options of the benchmark.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BenchOptions {
    /// Directory of the running cluster; `None`: the default of `consigner dev`.
    pub dir: Option<PathBuf>,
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

impl BenchOptions {
    fn dir(&self) -> &Path {
        self.dir.as_deref().unwrap_or(Path::new("./consigner-dev"))
    }
}

/// A cluster on loopback that takes longer than this to answer is considered down.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Nodes publish metrics every second; wait slightly longer to include the last one.
const METRICS_LAG: Duration = Duration::from_millis(1_300);

/// Threads for the load. Few, because waking each other costs them more CPU than a request does.
#[must_use]
pub fn load_threads() -> usize {
    std::thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(4))
}

/// Measures the running cluster, or a temporary one if none runs and no directory is named. Failed
/// requests are counted and do not fail the run.
pub async fn run(options: &BenchOptions, say: fn(&str)) -> Result<Report> {
    if options.dir.is_some() || running_deployment(options.dir()).await.is_some() {
        let cluster =
            Cluster::open_dev(options.dir(), options.validators, options.connections).await?;
        return measure(options, cluster, false).await;
    }

    Scratch::with(say, async |scratch| {
        let temporary = Temporary::new(options.validators, options.connections);
        measure(options, temporary.start(scratch, say).await?, true).await
    })
    .await
}

/// Runs the slots, then the leader kills. Only a temporary cluster gets its load at the leader, and
/// lone votes: scripts that measure their own cluster rely on what each node is sent.
async fn measure(
    options: &BenchOptions,
    mut cluster: Cluster,
    is_temporary: bool,
) -> Result<Report> {
    let shape = Shape {
        distinct_roots: options.distinct_roots,
        batch: options.batch,
        route: Route::direct(is_temporary),
    };
    let deployment = cluster.deployment()?;
    let leader = faults::leader(&deployment.admin()?).await?;

    let before = scrape::all(&deployment).await;
    cluster.warm_up(options.slots, is_temporary).await?;
    cluster.take_flush_times().await?;

    let mut measured = Measurements::default();
    let mut plain_us = Vec::new();
    for number in 0..options.slots {
        cluster.run_slot(shape, &mut measured).await?;
        plain_us.extend(cpu::time_plain_signatures(number));
    }
    measured.add_flushes(&cluster.take_flush_times().await?, 1);

    tokio::time::sleep(METRICS_LAG).await;
    let after = scrape::all(&deployment).await;
    let counters = scrape::difference(&before, &after, leader);

    let lone_vote = if is_temporary {
        let clusters = std::slice::from_mut(&mut cluster);
        lone_vote::measure(clusters, options.slots, &plain_us)
            .await?
            .pop()
    } else {
        None
    };
    let kills = Kills::of(cluster.kill_leaders(options.kills.unwrap_or(0)).await?);

    Ok(Report {
        conditions: Some(cluster.conditions(shape)),
        lone_vote,
        ..report::build_report(
            options,
            cluster.keys().len(),
            &measured,
            &plain_us,
            counters,
            kills,
        )
    })
}

/// The cluster in `dir`, if a node of it answers.
async fn running_deployment(dir: &Path) -> Option<Deployment> {
    let deployment = Deployment::read(dir).ok()?;
    deployment
        .admin()
        .ok()?
        .probe("/upcheck", PROBE_TIMEOUT)
        .await?;
    Some(deployment)
}
