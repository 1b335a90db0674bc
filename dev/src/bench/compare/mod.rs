//! Runs the same slots against several targets and compares them in one table: a cluster, a cluster
//! with keyholders or threshold keys, a cluster of another build, and Postgres.
//!
//! The sides take turns slot by slot, so that noise on the machine hits all alike.

#[cfg(feature = "postgres")]
mod postgres;
mod real_time;
mod scratch;
#[cfg(feature = "postgres")]
mod server;
mod table;

pub use table::Comparison;

use super::report::{self, Kills};
use super::slot::{Cluster, Measurements, Shape};
use super::{BenchOptions, cpu};
use crate::deployment::Deployment;
use crate::dev::THRESHOLD_NODES;
use consigner_base::bail;
use consigner_base::error::{Context as _, Error, Result};
use consigner_node::serve::preflight::is_in_memory;
use real_time::SlotCost;
use rustix::process::Signal;
use scratch::{Scratch, free_ports};
use std::path::{Path, PathBuf};
use std::time::Duration;
use table::{Column, PostgresSetup, Sides};
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

/// Validators and nodes of a cluster that the comparison starts.
const VALIDATORS: usize = 10_000;
const NODES: usize = 3;

/// How often to kill the leader of a cluster that the comparison started. An existing cluster's
/// leader is killed only on request.
const DEFAULT_KILLS: usize = 10;

/// Keys per batch request. With [`VALIDATORS`] validators, a slot then needs one request to each
/// node.
const DEFAULT_BATCH_SIZE: usize = 128;

/// Unmeasured slots of each side. Postgres plans a statement anew for its first five uses on a
/// connection.
const WARM_UP_SLOTS: u64 = 2;

/// A cluster on loopback that takes longer than this to answer is considered down.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The index of the cluster that the others are compared with.
const OUR_CLUSTER: usize = 0;

/// The index of the [`Twin`], if there is one.
const TWIN: usize = 1;

/// A second cluster of this program, which gets every load that ours gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Twin {
    /// With keyholders, or without if ours has them.
    Keyholder,
    /// With threshold keys. Ours is then a temporary cluster with keyholders.
    Threshold,
}

/// Where a cluster has its keys.
#[derive(Clone, Copy)]
enum Keys {
    InNodes,
    InKeyholders,
    Shared,
}

/// What the cluster is compared with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Others {
    /// The slashing check of a usual signer on Postgres, alone and with a synchronous standby.
    pub postgres: bool,
    pub twin: Option<Twin>,
    /// Another `consigner` program.
    pub against: Option<PathBuf>,
    /// The number of slots to also run in real time, both idle and with duties.
    pub real_slots: Option<u32>,
}

/// A column of the table, while it is measured.
struct Side {
    name: String,
    title: String,
    target: Target,
    measured: Measurements,
    slot_cost: Option<SlotCost>,
}

enum Target {
    /// The cluster of this number; [`OUR_CLUSTER`] is the first.
    Cluster(usize, Shape),
    #[cfg(feature = "postgres")]
    Postgres(postgres::Database),
}

impl Side {
    fn new(name: impl Into<String>, title: impl Into<String>, target: Target) -> Self {
        Self {
            name: name.into(),
            title: title.into(),
            target,
            measured: Measurements::default(),
            slot_cost: None,
        }
    }
}

impl Target {
    /// The number of its cluster, unless it is a database.
    const fn cluster(&self) -> Option<usize> {
        match self {
            Self::Cluster(number, _) => Some(*number),
            #[cfg(feature = "postgres")]
            Self::Postgres(_) => None,
        }
    }

    async fn run_slot(
        &mut self,
        clusters: &mut [Cluster],
        measured: &mut Measurements,
    ) -> Result<()> {
        match self {
            Self::Cluster(number, shape) => clusters[*number].run_slot(*shape, measured).await,
            #[cfg(feature = "postgres")]
            Self::Postgres(database) => database.run_slot(measured).await,
        }
    }
}

/// Uses the cluster in `options.dir` if it is running, and starts everything else in a temporary
/// directory. Cleans up even after an error or a signal. Progress goes to `report_progress`.
pub async fn run(
    options: &BenchOptions,
    others: &Others,
    report_progress: fn(&str),
) -> Result<Comparison> {
    let install_handler = |kind| signal(kind).context("cannot install signal handlers");
    let mut interrupt = install_handler(SignalKind::interrupt())?;
    let mut terminate = install_handler(SignalKind::terminate())?;
    let mut hangup = install_handler(SignalKind::hangup())?;

    let mut scratch = Scratch::create()?;
    let result = tokio::select! {
        result = compare(options, others, &mut scratch, report_progress) => Some(result),
        _ = interrupt.recv() => None,
        _ = terminate.recv() => None,
        _ = hangup.recv() => None,
    };

    if let Err(error) = scratch.close().await {
        report_progress(&error.to_string());
    }
    result.unwrap_or_else(|| Err(Error::new("the comparison was interrupted")))
}

async fn compare(
    options: &BenchOptions,
    others: &Others,
    scratch: &mut Scratch,
    say: fn(&str),
) -> Result<Comparison> {
    let compares_threshold = others.twin == Some(Twin::Threshold);
    let (running, our_keys) = if compares_threshold {
        (None, Keys::InKeyholders)
    } else {
        (running_deployment(&options.dir).await, Keys::InNodes)
    };
    let mut setup = Setup {
        options,
        scratch,
        say,
        nodes: running.as_ref().map_or(NODES, |found| found.nodes.len()),
    };

    #[cfg(feature = "postgres")]
    let installation = others
        .postgres
        .then(server::Installation::find)
        .transpose()?;
    if others.postgres && !cfg!(feature = "postgres") {
        bail!("--compare-postgres: this program was built without Postgres (feature `postgres`)");
    }

    let program = std::env::current_exe()?;
    let our_cluster = if running.is_some() {
        say(&format!(
            "using the cluster that runs in {}",
            options.dir.display()
        ));
        Cluster::open(&options.dir, options.validators, options.connections).await?
    } else {
        let validators = options.validators.unwrap_or(VALIDATORS).max(1);
        setup
            .cluster(&program, "cluster", validators, our_keys)
            .await?
    };

    if our_cluster.has_threshold_keys() && (others.twin.is_some() || others.against.is_some()) {
        bail!(
            "the cluster in {} has threshold keys: compare those with --threshold, or use another --dir",
            options.dir.display()
        );
    }

    let validators = our_cluster.keys().len();
    let mut clusters = vec![our_cluster];
    if let Some(twin) = others.twin {
        let keys = match twin {
            Twin::Keyholder if clusters[OUR_CLUSTER].has_keyholders() => Keys::InNodes,
            Twin::Keyholder => Keys::InKeyholders,
            Twin::Threshold => Keys::Shared,
        };
        clusters.push(setup.cluster(&program, "twin", validators, keys).await?);
    }

    let loads = request_patterns(options);
    let slots = WARM_UP_SLOTS + options.slots + u64::from(others.real_slots.unwrap_or(0));
    for cluster in &clusters {
        cluster
            .warm_up(slots.saturating_mul(loads.len() as u64))
            .await;
    }

    let mut sides: Vec<Side> = loads
        .iter()
        .flat_map(|load| load.sides(&clusters))
        .collect();
    let paired_columns = sides.len();

    if let Some(program) = &others.against {
        let cluster = setup
            .cluster(program, "against", validators, Keys::InNodes)
            .await?;
        cluster.warm_up(slots).await;
        let shape = Shape {
            distinct_roots: options.distinct_roots,
            batch: None,
        };
        sides.push(Side::new(
            "against",
            table::title_of(program),
            Target::Cluster(clusters.len(), shape),
        ));
        clusters.push(cluster);
    }

    #[cfg(feature = "postgres")]
    let postgres = match &installation {
        Some(installation) => Some(
            setup
                .start_databases(installation, validators, &mut sides)
                .await?,
        ),
        None => None,
    };
    #[cfg(not(feature = "postgres"))]
    let postgres: Option<PostgresSetup> = None;

    say(&format!(
        "measuring {} slots on each of {} targets",
        options.slots,
        sides.len()
    ));
    run_slots_in_turn(&mut clusters, &mut sides, WARM_UP_SLOTS).await?;
    sides
        .iter_mut()
        .for_each(|side| side.measured = Measurements::default());

    let core_time_before = cpu::CoreTime::now();
    let plain_us = run_slots_in_turn(&mut clusters, &mut sides, options.slots).await?;
    let steal_percent = cpu::CoreTime::now().steal_percent(core_time_before);

    if let Some(slots) = others.real_slots {
        say(&format!(
            "measuring {slots} idle slots and {slots} with duties, in real time"
        ));
        real_time::measure(&mut clusters, &mut sides, slots).await?;
    }

    let kills = options
        .kills
        .unwrap_or(if running.is_some() { 0 } else { DEFAULT_KILLS });
    if kills > 0 {
        say(&format!("killing the leader {kills} times"));
    }
    let twin_kills = if compares_threshold {
        Kills::of(clusters[TWIN].kill_leaders(kills).await?)
    } else {
        None
    };
    let kills = Kills::of(clusters[OUR_CLUSTER].kill_leaders(kills).await?);

    let unbatched_options = BenchOptions {
        batch: None,
        ..options.clone()
    };
    let report_of = |side: &Side, kills| {
        report::build_report(
            &unbatched_options,
            validators,
            &side.measured,
            &plain_us,
            None,
            kills,
        )
    };

    let in_memory =
        is_in_memory(setup.scratch.path()) || (running.is_some() && is_in_memory(&options.dir));
    let mut columns = Vec::new();
    for side in &sides {
        let mut column = Column::new(
            &side.name,
            &side.title,
            &report_of(side, None),
            &side.measured,
        );
        if compares_threshold {
            column = column.with_burst(&side.measured);
        }
        columns.push(column.with_slot_cost(side.slot_cost.as_ref(), report::median(&plain_us)));
    }
    let comparison = Sides::new(setup.nodes, columns, postgres, in_memory, steal_percent);
    let comparison = match others.twin {
        None => comparison,
        Some(Twin::Keyholder) => comparison.with_keyholder_cost(paired_columns),
        Some(Twin::Threshold) => comparison.with_threshold_cost(paired_columns, twin_kills),
    };
    Ok(Comparison {
        report: report_of(&sides[0], kills),
        comparison,
    })
}

/// A request pattern.
struct RequestPattern {
    name: &'static str,
    title: String,
    shape: Shape,
}

impl RequestPattern {
    /// This load's column on our cluster, followed by its column on the twin, if there is one.
    fn sides(&self, clusters: &[Cluster]) -> Vec<Side> {
        let Self { name, title, shape } = self;
        let side = |(number, cluster): (usize, &Cluster)| {
            let target = Target::Cluster(number, *shape);
            match (number, cluster.has_keyholders()) {
                (OUR_CLUSTER, _) => Side::new(*name, title, target),
                _ if cluster.has_threshold_keys() => Side::new(
                    format!("{name}_threshold"),
                    format!("{title}, threshold"),
                    target,
                ),
                (_, true) => Side::new(
                    format!("{name}_keyholder"),
                    format!("{title}, keyholder"),
                    target,
                ),
                (_, false) => Side::new(
                    format!("{name}_no_keyholder"),
                    format!("{title}, no keyholder"),
                    target,
                ),
            }
        };
        clusters.iter().enumerate().map(side).collect()
    }
}

/// The request patterns for our cluster. The program of `--against` gets only the first.
fn request_patterns(options: &BenchOptions) -> Vec<RequestPattern> {
    let load = |name, title: &str, distinct_roots, batch| RequestPattern {
        name,
        title: title.to_owned(),
        shape: Shape {
            distinct_roots,
            batch,
        },
    };

    let mut loads = vec![
        load("one_head", "one head", false, None),
        load("distinct_roots", "all roots distinct", true, None),
    ];
    if options.distinct_roots {
        loads.reverse();
    }

    let size = options.batch.unwrap_or(DEFAULT_BATCH_SIZE);
    loads.push(load(
        "batches",
        &format!("batches of {size}"),
        false,
        Some(size),
    ));
    loads
}

/// Runs `slots` slots on each side in turn, and returns the baseline timings taken between them.
async fn run_slots_in_turn(
    clusters: &mut [Cluster],
    sides: &mut [Side],
    slots: u64,
) -> Result<Vec<f64>> {
    let mut plain_us = Vec::new();
    for number in 0..slots {
        let mut order: Vec<&mut Side> = sides.iter_mut().collect();
        // Alternate the order, so that no side always runs after the same other side.
        if number % 2 == 1 {
            order.reverse();
        }

        for side in order {
            side.target.run_slot(clusters, &mut side.measured).await?;
        }
        plain_us.extend(cpu::time_plain_signatures(number));
    }

    for (number, cluster) in clusters.iter_mut().enumerate() {
        let flushes = cluster.take_flush_times().await?;
        let uses_cluster = |side: &&mut Side| side.target.cluster() == Some(number);
        let cluster_sides: Vec<&mut Side> = sides.iter_mut().filter(uses_cluster).collect();
        let side_count = u32::try_from(cluster_sides.len())?;
        cluster_sides
            .into_iter()
            .for_each(|side| side.measured.add_flushes(&flushes, side_count));
    }

    Ok(plain_us)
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

/// Starts the servers.
struct Setup<'s> {
    options: &'s BenchOptions,
    scratch: &'s mut Scratch,
    say: fn(&str),
    nodes: usize,
}

impl Setup<'_> {
    /// Runs `PROGRAM dev` until it is ready.
    async fn cluster(
        &mut self,
        program: &Path,
        name: &str,
        validators: usize,
        keys: Keys,
    ) -> Result<Cluster> {
        let dir = self.scratch.path().join(name);
        let (nodes, flag) = match keys {
            Keys::InNodes => (self.nodes as u64, None),
            Keys::InKeyholders => (self.nodes as u64, Some("--keyholder")),
            Keys::Shared => (THRESHOLD_NODES, Some("--threshold")),
        };
        (self.say)(&format!(
            "starting {} with {validators} validators in {}",
            program.display(),
            dir.display()
        ));

        let port = free_ports(u16::try_from(nodes)? * 10)?;
        let mut dev = Command::new(program);
        dev.args([
            "dev",
            "--nodes",
            &nodes.to_string(),
            "--validators",
            &validators.to_string(),
        ]);
        dev.args(["--base-port", &port.to_string(), "--dir"])
            .arg(&dir);
        dev.args(flag);

        let dev = self.scratch.spawn(dev, Signal::TERM)?;
        dev.wait_until_ready(async |dev| {
            dev.output().lines().any(|line| line.starts_with("ready"))
        })
        .await?;
        Cluster::open(&dir, Some(validators), self.options.connections).await
    }

    /// Adds the sides of Postgres, with as many requests in flight as the cluster gets.
    #[cfg(feature = "postgres")]
    async fn start_databases(
        &mut self,
        installation: &server::Installation,
        validators: usize,
        sides: &mut Vec<Side>,
    ) -> Result<PostgresSetup> {
        let version = installation.version().await?;
        (self.say)(&format!(
            "starting Postgres {version} in {}",
            self.scratch.path().display()
        ));

        let in_flight = self.nodes * self.options.connections;
        let mut start = async |synchronous| {
            postgres::Database::start(
                installation,
                self.scratch,
                synchronous,
                validators,
                in_flight,
            )
            .await
        };
        let alone = start(false).await?;
        let replicated = start(true).await?;

        let connections = alone.connections();
        sides.push(Side::new("postgres", "Postgres", Target::Postgres(alone)));
        sides.push(Side::new(
            "postgres_standby",
            "Postgres, synchronous standby",
            Target::Postgres(replicated),
        ));

        Ok(PostgresSetup {
            version,
            connections,
            history_epochs: postgres::HISTORY.count(),
        })
    }
}
