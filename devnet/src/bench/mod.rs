//! `consigner bench`: runs mainnet-shaped slots back to back against a development cluster and builds a [`Report`].
//!
//! ```text
//! slot:  block, randao -> attestations of 1/32 -> sync messages of 1/64 -> selection proofs -> aggregates -> baseline
//! ```
//!
//! The nodes' CPU time is read from `/proc`. A plain BLS signature is timed between slots as a baseline, so that the
//! ratio of the two is comparable across machines.

mod cpu;
mod load;
mod report;
mod scrape;
mod slot;
#[cfg(test)]
mod tests;

pub use report::Report;

use crate::deployment::Deployment;
use crate::dev::Layout;
use crate::faults;
use crate::history::first_free_epoch;
use crate::signing::{Chain, Duty, Vote, public_keys};
use consigner_base::bail;
use consigner_base::error::{Context as _, Result};
use consigner_rules::{Epoch, PublicKey};
use report::Kills;
use std::path::{Path, PathBuf};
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
    /// Concurrent requests per node.
    pub connections: usize,
    /// How many times to kill the leader afterwards.
    pub kills: usize,
}

/// Nodes publish metrics every second; wait slightly longer to include the last one.
const METRICS_LAG: Duration = Duration::from_millis(1_300);

/// Runs the slots, then the leader kills. Failed requests are counted and do not fail the run.
pub async fn run(options: &BenchOptions) -> Result<Report> {
    let deployment = Deployment::read(&options.dir)?;
    let chain = chain(&options.dir)?;
    let admin = deployment.admin()?;
    let signer = deployment.signer(options.connections)?;
    let mut keys = public_keys(&signer).await?;
    let asked = options.validators.unwrap_or(keys.len()).max(1);
    if keys.len() < asked {
        bail!("the cluster holds only {} keys: start `consigner dev` with --validators {asked}", keys.len());
    }
    keys.truncate(asked);
    let first_epoch = first_free_epoch(&admin, &chain).await?;
    let leader = faults::leader(&admin).await?;
    let before = scrape::all(&deployment).await;
    let bench = slot::Bench::new(options, &deployment, &chain, &signer, &keys, first_epoch);
    let measured = bench.play().await?;
    tokio::time::sleep(METRICS_LAG).await;
    let after = scrape::all(&deployment).await;
    let counters = scrape::difference(&before, &after, leader);
    let next_epoch = first_epoch + options.slots / chain.network().slots_per_epoch() + 2;
    let kills = kill(options, &chain, &keys, next_epoch).await?;
    Ok(report::put_together(options, keys.len(), &measured, counters, kills))
}

/// The chain that the directory's cluster signs for.
fn chain(dir: &Path) -> Result<Chain> {
    let plan = Layout::open(dir)?.read_plan()?;
    plan.with_context(|| format!("{} was not made by `consigner dev`", dir.display()))?.chain()
}

async fn kill(options: &BenchOptions, chain: &Chain, keys: &[PublicKey], first_epoch: Epoch) -> Result<Option<Kills>> {
    if options.kills == 0 {
        return Ok(None);
    }
    let mut gaps = Vec::with_capacity(options.kills);
    // One vote per validator and epoch, so that no try can be refused.
    let mut number: u64 = 0;
    for _ in 0..options.kills {
        let next = || {
            let validator = usize::try_from(number).unwrap_or(0) % keys.len();
            let target = first_epoch + number / keys.len() as u64;
            number += 1;
            let vote = Vote { slot: chain.first_slot(target), source: target - 1, target, head: 1 };
            Duty { public_key: keys[validator], body: chain.attestation(&vote) }
        };
        let kill = faults::kill_leader(&options.dir, next).await?;
        gaps.push(kill.gap);
        faults::until_back(&options.dir, kill.leader, kill.pid).await?;
    }
    Ok(Some(Kills::new(gaps)))
}
