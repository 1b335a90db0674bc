//! Runs the same slots on a cluster, on a cluster of another program, and on Postgres, and puts them in one table.
//!
//! The sides take turns slot by slot, so that noise on the machine hits all alike.

#[cfg(feature = "postgres")]
mod postgres;
mod scratch;
#[cfg(feature = "postgres")]
mod server;
mod table;

pub use table::Comparison;

use super::report::{self, Kills};
use super::slot::{Cluster, Measured, Shape};
use super::{BenchOptions, cpu};
use crate::deployment::Deployment;
use consigner_base::bail;
use consigner_base::error::{Context as _, Error, Result};
use rustix::process::Signal;
use scratch::{Scratch, free_ports, is_in_memory};
use std::path::{Path, PathBuf};
use std::time::Duration;
use table::{Column, PostgresSetup, Sides};
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

/// Validators and nodes of a cluster that the comparison starts.
const VALIDATORS: usize = 10_000;
const NODES: usize = 3;

/// Leader kills in a cluster that the comparison starts. Any other is only hurt on request.
const KILLS: usize = 10;

/// Keys in a batch: a slot of [`VALIDATORS`] then makes one request to each node.
const BATCH: usize = 128;

/// Unmeasured slots of each side. Postgres plans a statement anew for its first five uses on a connection.
const WARM_UP_SLOTS: u64 = 2;

/// A cluster on loopback that takes longer to answer does not run.
const PROBE: Duration = Duration::from_secs(5);

/// What the cluster is compared with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Others {
    /// The slashing check of a usual signer on Postgres, alone and with a synchronous standby.
    pub postgres: bool,
    /// Another `consigner` program.
    pub against: Option<PathBuf>,
}

/// A column of the table, while it is measured.
struct Side {
    name: &'static str,
    title: String,
    target: Target,
    measured: Measured,
}

enum Target {
    Ours(Shape),
    Against(Box<Cluster>, Shape),
    #[cfg(feature = "postgres")]
    Postgres(postgres::Database),
}

impl Side {
    fn new(name: &'static str, title: impl Into<String>, target: Target) -> Self {
        Self { name, title: title.into(), target, measured: Measured::default() }
    }

    async fn play(&mut self, ours: &mut Cluster) -> Result<()> {
        match &mut self.target {
            Target::Ours(shape) => ours.play(*shape, &mut self.measured).await,
            Target::Against(cluster, shape) => cluster.play(*shape, &mut self.measured).await,
            #[cfg(feature = "postgres")]
            Target::Postgres(database) => database.play(&mut self.measured).await,
        }
    }
}

/// Uses the cluster in `options.dir` if it runs, and starts everything else in a temporary directory. Leaves nothing
/// behind, after an error or a signal too. `say` gets the progress.
pub async fn run(options: &BenchOptions, others: &Others, say: fn(&str)) -> Result<Comparison> {
    let catch = |kind| signal(kind).context("signals cannot be caught");
    let mut interrupt = catch(SignalKind::interrupt())?;
    let mut terminate = catch(SignalKind::terminate())?;
    let mut hangup = catch(SignalKind::hangup())?;
    let mut scratch = Scratch::create()?;
    let compared = tokio::select! {
        compared = compare(options, others, &mut scratch, say) => Some(compared),
        _ = interrupt.recv() => None,
        _ = terminate.recv() => None,
        _ = hangup.recv() => None,
    };
    if let Err(error) = scratch.close().await {
        say(&error.to_string());
    }
    compared.unwrap_or_else(|| Err(Error::new("the comparison was interrupted")))
}

async fn compare(options: &BenchOptions, others: &Others, scratch: &mut Scratch, say: fn(&str)) -> Result<Comparison> {
    let running = running(&options.dir).await;
    let mut setup = Setup { options, scratch, say, nodes: running.as_ref().map_or(NODES, |found| found.nodes.len()) };
    #[cfg(feature = "postgres")]
    let installation = others.postgres.then(server::Installation::find).transpose()?;
    if others.postgres && !cfg!(feature = "postgres") {
        bail!("--compare-postgres: this program was built without Postgres (feature `postgres`)");
    }
    let mut ours = if running.is_some() {
        say(&format!("using the cluster that runs in {}", options.dir.display()));
        Cluster::open(&options.dir, options.validators, options.connections).await?
    } else {
        setup.cluster(&std::env::current_exe()?, "cluster", options.validators.unwrap_or(VALIDATORS).max(1)).await?
    };
    let validators = ours.keys().len();
    let mut sides = our_sides(options);
    ours.warm_up((WARM_UP_SLOTS + options.slots).saturating_mul(sides.len() as u64)).await;
    if let Some(program) = &others.against {
        let cluster = setup.cluster(program, "against", validators).await?;
        cluster.warm_up(WARM_UP_SLOTS + options.slots).await;
        let shape = Shape { distinct_roots: options.distinct_roots, batch: None };
        sides.push(Side::new("against", table::title_of(program), Target::Against(Box::new(cluster), shape)));
    }
    #[cfg(feature = "postgres")]
    let postgres = match &installation {
        Some(installation) => Some(setup.databases(installation, validators, &mut sides).await?),
        None => None,
    };
    #[cfg(not(feature = "postgres"))]
    let postgres: Option<PostgresSetup> = None;

    say(&format!("measuring {} slots on each of {} sides", options.slots, sides.len()));
    take_turns(&mut ours, &mut sides, WARM_UP_SLOTS).await?;
    sides.iter_mut().for_each(|side| side.measured = Measured::default());
    let before = cpu::CoreTime::now();
    let plain_us = take_turns(&mut ours, &mut sides, options.slots).await?;
    let steal_percent = cpu::CoreTime::now().steal_percent(before);
    let kills = options.kills.unwrap_or(if running.is_some() { 0 } else { KILLS });
    if kills > 0 {
        say(&format!("killing the leader {kills} times"));
    }
    let kills = Kills::of(ours.kill_leaders(kills).await?);

    let single = BenchOptions { batch: None, ..options.clone() };
    let report = |side: &Side, kills| report::put_together(&single, validators, &side.measured, &plain_us, None, kills);
    let column = |side: &Side| Column::new(side.name, &side.title, &report(side, None), &side.measured);
    let in_memory = is_in_memory(setup.scratch.path()) || (running.is_some() && is_in_memory(&options.dir));
    let comparison = Sides::new(setup.nodes, sides.iter().map(column).collect(), postgres, in_memory, steal_percent);
    Ok(Comparison { report: report(&sides[0], kills), comparison })
}

/// The columns of our cluster. The first is what the other program runs too.
fn our_sides(options: &BenchOptions) -> Vec<Side> {
    let mut sides = vec![
        Side::new("one_head", "one head", Target::Ours(Shape { distinct_roots: false, batch: None })),
        Side::new("distinct_roots", "all roots distinct", Target::Ours(Shape { distinct_roots: true, batch: None })),
    ];
    if options.distinct_roots {
        sides.reverse();
    }
    let size = options.batch.unwrap_or(BATCH);
    let shape = Shape { distinct_roots: false, batch: Some(size) };
    sides.push(Side::new("batches", format!("batches of {size}"), Target::Ours(shape)));
    sides
}

/// Gives each side so many slots, and returns the baseline that was timed between them.
async fn take_turns(ours: &mut Cluster, sides: &mut [Side], slots: u64) -> Result<Vec<f64>> {
    let mut plain_us = Vec::new();
    for number in 0..slots {
        let mut order: Vec<&mut Side> = sides.iter_mut().collect();
        // No side always follows the same one.
        if number % 2 == 1 {
            order.reverse();
        }
        for side in order {
            side.play(ours).await?;
        }
        plain_us.extend(cpu::plain_signatures(number));
    }
    let flushes = ours.flushes().await?;
    let parts = u32::try_from(sides.iter().filter(|side| matches!(side.target, Target::Ours(_))).count())?;
    for side in sides {
        match &mut side.target {
            Target::Ours(_) => side.measured.add_flushes(&flushes, parts),
            Target::Against(cluster, _) => side.measured.add_flushes(&cluster.flushes().await?, 1),
            #[cfg(feature = "postgres")]
            Target::Postgres(_) => {}
        }
    }
    Ok(plain_us)
}

/// The cluster in `dir`, if a node of it answers.
async fn running(dir: &Path) -> Option<Deployment> {
    let deployment = Deployment::read(dir).ok()?;
    deployment.admin().ok()?.probe("/upcheck", PROBE).await?;
    Some(deployment)
}

/// Starts the servers.
struct Setup<'s> {
    options: &'s BenchOptions,
    scratch: &'s mut Scratch,
    say: fn(&str),
    nodes: usize,
}

impl Setup<'_> {
    /// Runs `PROGRAM dev` until it is ready.
    async fn cluster(&mut self, program: &Path, name: &str, validators: usize) -> Result<Cluster> {
        let dir = self.scratch.path().join(name);
        let nodes = self.nodes;
        (self.say)(&format!("starting {} with {validators} validators in {}", program.display(), dir.display()));
        let port = free_ports(u16::try_from(nodes)? * 10)?;
        let mut dev = Command::new(program);
        dev.args(["dev", "--nodes", &nodes.to_string(), "--validators", &validators.to_string()]);
        dev.args(["--base-port", &port.to_string(), "--dir"]).arg(&dir);
        let dev = self.scratch.spawn(dev, Signal::TERM)?;
        dev.until(async |dev| dev.output().lines().any(|line| line.starts_with("ready"))).await?;
        Cluster::open(&dir, Some(validators), self.options.connections).await
    }

    /// Adds the sides of Postgres, with as many requests in flight as the cluster gets.
    #[cfg(feature = "postgres")]
    async fn databases(
        &mut self,
        installation: &server::Installation,
        validators: usize,
        sides: &mut Vec<Side>,
    ) -> Result<PostgresSetup> {
        let version = installation.version().await?;
        (self.say)(&format!("starting Postgres {version} in {}", self.scratch.path().display()));
        let in_flight = self.nodes * self.options.connections;
        let mut start = async |synchronous| {
            postgres::Database::start(installation, self.scratch, synchronous, validators, in_flight).await
        };
        let alone = start(false).await?;
        let replicated = start(true).await?;
        let connections = alone.connections();
        sides.push(Side::new("postgres", "Postgres", Target::Postgres(alone)));
        sides.push(Side::new("postgres_standby", "Postgres, synchronous standby", Target::Postgres(replicated)));
        Ok(PostgresSetup { version, connections, history_epochs: postgres::HISTORY.count() })
    }
}
