//! Runs the same slots against several targets and compares them in one table: a cluster, a cluster
//! with keyholders or threshold keys, a cluster of another build, their sidecars, and Postgres.
//!
//! The sides take turns slot by slot, so that noise on the machine hits all alike.

#[cfg(feature = "postgres")]
mod postgres;
mod real_time;
#[cfg(feature = "postgres")]
mod server;
mod table;

pub use table::Comparison;

use super::report::{self, Kills, LoneVote, Report};
use super::scratch::Scratch;
use super::sidecar::Sidecar;
use super::slot::{Cluster, Conditions, Measurements, Route, Shape};
use super::temporary::{Keys, Origin, Temporary};
use super::{BenchOptions, cpu, lone_vote, running_deployment};
use crate::dev::{Program, THRESHOLD_NODES};
use consigner_base::bail;
use consigner_base::error::{Context as _, Result};
use consigner_node::serve::preflight::is_in_memory;
use real_time::SlotCost;
use std::path::PathBuf;
use table::{Column, PostgresSetup, SIDECAR_SUFFIX, Sides};

/// The name of the other program's column and directory.
const AGAINST: &str = "against";

/// How often to kill the leader of a cluster that the comparison started. An existing cluster's
/// leader is killed only on request.
const DEFAULT_KILLS: usize = 10;

/// Keys per batch request. With 10,000 validators, a slot then needs three requests.
const DEFAULT_BATCH_SIZE: usize = 128;

/// Unmeasured slots of each side. Postgres plans a statement anew for its first five uses on a
/// connection.
const WARM_UP_SLOTS: u64 = 2;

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

impl Twin {
    fn of(self, ours: &Temporary) -> Temporary {
        let (keys, nodes) = match self {
            Self::Keyholder if ours.keys == Keys::InNodes => (Keys::InKeyholders, ours.nodes),
            Self::Keyholder => (Keys::InNodes, ours.nodes),
            Self::Threshold => (Keys::Shared, THRESHOLD_NODES),
        };
        Temporary {
            name: "twin",
            keys,
            nodes,
            ..ours.clone()
        }
    }
}

/// What the cluster is compared with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Others {
    /// The slashing check of a usual signer on Postgres, alone and with a synchronous standby.
    pub postgres: bool,
    pub twin: Option<Twin>,
    /// Whether each cluster also gets its first load through a sidecar.
    pub sidecar: bool,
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
    lone_vote: Option<LoneVote>,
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
            lone_vote: None,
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

    fn conditions(&self, clusters: &[Cluster]) -> Option<Conditions> {
        match self {
            Self::Cluster(number, shape) => Some(clusters[*number].conditions(*shape)),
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
    Scratch::with(report_progress, async |scratch| {
        compare(options, others, scratch, report_progress).await
    })
    .await
}

async fn compare(
    options: &BenchOptions,
    others: &Others,
    scratch: &mut Scratch,
    say: fn(&str),
) -> Result<Comparison> {
    let compares_threshold = others.twin == Some(Twin::Threshold);
    let running = if compares_threshold {
        None
    } else {
        running_deployment(options.dir()).await
    };
    // A sidecar asks the leader, so the load that it is compared with must go there too.
    let at_leader = running.is_none() || others.sidecar;

    #[cfg(feature = "postgres")]
    let installation = others
        .postgres
        .then(server::Installation::find)
        .transpose()?;
    if others.postgres && !cfg!(feature = "postgres") {
        bail!("--compare-postgres: this program was built without Postgres (feature `postgres`)");
    }

    // The other clusters differ from ours only in what is compared.
    let mut ours = Temporary::new(options.validators, options.connections);
    let our_cluster = if let Some(deployment) = &running {
        say(&format!(
            "using the cluster that runs in {}",
            options.dir().display()
        ));
        let cluster =
            Cluster::open_dev(options.dir(), options.validators, options.connections).await?;
        ours.origin = Origin::Dev;
        ours.nodes = deployment.nodes.len() as u64;
        ours.validators = cluster.keys().len();
        if !cluster.has_keyholders() {
            ours.keys = Keys::InNodes;
        }
        cluster
    } else {
        // Scripts know the twin's columns as those with keyholders.
        if others.twin == Some(Twin::Keyholder) {
            ours.keys = Keys::InNodes;
        }
        ours.start(scratch, say).await?
    };

    if our_cluster.has_threshold_keys() && (others.twin.is_some() || others.against.is_some()) {
        bail!(
            "the cluster in {} has threshold keys: compare those with --threshold, or use another --dir",
            options.dir().display()
        );
    }

    let validators = ours.validators;
    let nodes = usize::try_from(ours.nodes)?;
    let mut clusters = vec![our_cluster];
    if let Some(twin) = others.twin {
        clusters.push(twin.of(&ours).start(scratch, say).await?);
    }

    let loads = request_patterns(options, at_leader);
    let mut sides: Vec<Side> = loads
        .iter()
        .flat_map(|load| load.sides(&clusters))
        .collect();
    let paired_columns = sides.len();

    let shape = loads[0].shape;
    if let Some(program) = &others.against {
        let other = Temporary {
            name: AGAINST,
            program: Program::Other(program.clone()),
            ..ours
        };
        let cluster = other.start(scratch, say).await?;
        sides.push(Side::new(
            AGAINST,
            table::title_of(program),
            Target::Cluster(clusters.len(), shape),
        ));
        clusters.push(cluster);
    }

    #[cfg(feature = "postgres")]
    let postgres = match &installation {
        Some(installation) => {
            let in_flight = nodes * options.connections;
            Some(
                start_databases(
                    installation,
                    scratch,
                    validators,
                    in_flight,
                    &mut sides,
                    say,
                )
                .await?,
            )
        }
        None => None,
    };
    #[cfg(not(feature = "postgres"))]
    let postgres: Option<PostgresSetup> = None;

    // Last, because scripts know the other columns by their places.
    if at_leader {
        let spread = Shape {
            route: Route::AllNodes,
            ..shape
        };
        let title = format!("{}, spread", loads[0].title);
        sides.push(Side::new(
            "spread",
            title,
            Target::Cluster(OUR_CLUSTER, spread),
        ));
    }

    if others.sidecar {
        let through_sidecars =
            start_sidecars(&mut clusters, &sides, shape, others, scratch).await?;
        sides.extend(through_sidecars);
    }

    let slots = WARM_UP_SLOTS + options.slots + u64::from(others.real_slots.unwrap_or(0));
    for cluster in &mut clusters {
        cluster
            .warm_up(slots.saturating_mul(sides.len() as u64), at_leader)
            .await?;
    }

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

    say("measuring lone votes");
    let lone_votes = lone_vote::measure(&mut clusters, options.slots, &plain_us).await?;
    for (number, vote) in lone_votes.into_iter().enumerate() {
        if let Some(first) = sides
            .iter_mut()
            .find(|side| side.target.cluster() == Some(number))
        {
            first.lone_vote = Some(vote);
        }
    }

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
    let report_of = |side: &Side, kills| Report {
        conditions: side.target.conditions(&clusters),
        lone_vote: side.lone_vote.clone(),
        ..report::build_report(
            &unbatched_options,
            validators,
            &side.measured,
            &plain_us,
            None,
            kills,
        )
    };

    let in_memory =
        is_in_memory(scratch.path()) || (running.is_some() && is_in_memory(options.dir()));
    let mut columns = Vec::new();
    for side in &sides {
        let column = Column::new(
            &side.name,
            &side.title,
            &report_of(side, None),
            &side.measured,
        );
        columns.push(column.with_slot_cost(side.slot_cost.as_ref(), report::median(&plain_us)));
    }
    let comparison = Sides::new(nodes, columns, postgres, in_memory, steal_percent);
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
fn request_patterns(options: &BenchOptions, at_leader: bool) -> Vec<RequestPattern> {
    let load = |name, title: &str, distinct_roots, batch| RequestPattern {
        name,
        title: title.to_owned(),
        shape: Shape {
            distinct_roots,
            batch,
            route: Route::direct(at_leader),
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

/// Gives each cluster a sidecar of its own program. Returns the sides that send `shape`, the load of
/// each cluster's first side, through them.
async fn start_sidecars(
    clusters: &mut [Cluster],
    sides: &[Side],
    shape: Shape,
    others: &Others,
    scratch: &mut Scratch,
) -> Result<Vec<Side>> {
    let shape = Shape {
        route: Route::Sidecar,
        ..shape
    };

    let mut through_sidecars = Vec::new();
    for (number, cluster) in clusters.iter_mut().enumerate() {
        let direct = sides
            .iter()
            .find(|side| side.target.cluster() == Some(number))
            .context("a cluster has no column")?;
        let program = match &others.against {
            Some(program) if direct.name == AGAINST => Program::Other(program.clone()),
            _ => Program::Own,
        };

        cluster.set_sidecar(Sidecar::start(&program, &cluster.deployment()?, scratch).await?);
        through_sidecars.push(Side::new(
            format!("{}{SIDECAR_SUFFIX}", direct.name),
            format!("{}, sidecar", direct.title),
            Target::Cluster(number, shape),
        ));
    }
    Ok(through_sidecars)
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
            // Our first column always follows a slot on its own cluster. A cluster that has just
            // worked is in the processor's caches, and needs several percent less time.
            if side.name == AGAINST {
                side.target
                    .run_slot(clusters, &mut Measurements::default())
                    .await?;
            }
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

/// Adds the sides of Postgres, with as many requests in flight as the cluster gets.
#[cfg(feature = "postgres")]
async fn start_databases(
    installation: &server::Installation,
    scratch: &mut Scratch,
    validators: usize,
    in_flight: usize,
    sides: &mut Vec<Side>,
    say: fn(&str),
) -> Result<PostgresSetup> {
    let version = installation.version().await?;
    say(&format!(
        "starting Postgres {version} in {}",
        scratch.path().display()
    ));

    let mut start = async |synchronous| {
        postgres::Database::start(installation, scratch, synchronous, validators, in_flight).await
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
