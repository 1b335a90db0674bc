//! The archive test: a real cluster signs while faults are injected into a real Postgres, and in
//! the end every decision must be archived exactly once.
//!
//! ```text
//! database (Postgres, optionally PgBouncer) <- archive migrate
//! cluster (three nodes) <- load (committees with rivals), script (database faults, leader kills)
//!   -> all archived -> rows, exports, `archive verify`, `history export --complete` -> judge -> report
//! ```
//!
//! The product's own archive reader is not trusted: the result of `archive verify` is one of the
//! things checked.

mod cpu;
pub mod database;
mod dev_cluster;
pub mod judge;
pub mod load;
pub mod report;
pub mod rows;
pub mod script;
pub mod throughput;
pub mod view;

pub use database::{ConnectionMode, DatabaseFault};
pub use report::ArchiveReport;

use crate::cli::{Cli, CommandOutput};
use crate::fleet::{Fleet, FleetError, Setup};
use crate::invariants::{Violation, s1};
use crate::oracle::Evidence;
use crate::oracle::observation::marks;
use crate::oracle::release::releases;
use consigner_keys::development::interop_secret;
use consigner_net::TlsError;
use consigner_rules::PublicKey;
use database::Database;
use judge::{ArchiveEvidence, judge, untold};
use load::{COMMITTEE, Load, Pace};
use script::{Stage, Step, steps};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Abandoned requests are decided within seconds after the clients stop.
const SETTLED_TRIES: usize = 10;

/// The name of the `archive verify` check in reports.
const VERIFY: &str = "consigner archive verify";

/// What to run.
#[derive(Debug, Clone)]
pub struct ArchiveOptions {
    /// Chooses rivals, nodes and the order of faults.
    pub seed: u64,
    /// The `consigner` to test.
    pub binary: PathBuf,
    /// The minimum number of decisions that clients receive.
    pub decisions: u64,
    /// How the nodes connect to the database.
    pub way: ConnectionMode,
    /// The database faults to inject.
    pub troubles: Vec<DatabaseFault>,
    /// The number of additional leader kills.
    pub leader_kills: usize,
    /// Committees of eight validators.
    pub committees: usize,
    /// Between two slots of a committee.
    pub pause: Duration,
}

/// Why a run could not start or finish.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The cluster did not start, or did not recover.
    #[error(transparent)]
    Fleet(#[from] FleetError),
    /// Certificates of the cluster.
    #[error("the cluster's certificates cannot be used")]
    Tls(#[from] TlsError),
    /// An I/O error.
    #[error("could not create a directory or start a process")]
    System(#[from] std::io::Error),
    /// A step failed.
    #[error("{what}: {why}")]
    Broken {
        /// The step.
        what: &'static str,
        /// The reason.
        why: String,
    },
    /// A wait timed out.
    #[error("timed out waiting for {what}; last seen: {seen}")]
    Late {
        /// The awaited condition.
        what: &'static str,
        /// The last state seen.
        seen: String,
    },
}

impl ArchiveOptions {
    /// The command that reproduces the run.
    #[must_use]
    pub fn command(&self) -> String {
        let way = match self.way {
            ConnectionMode::Direct => "direct",
            ConnectionMode::Pgbouncer => "pgbouncer",
        };
        let Self {
            seed,
            decisions,
            leader_kills,
            committees,
            ..
        } = self;
        format!(
            "consigner-chaos archive --seed {seed} --decisions {decisions} --way {way} --kills {leader_kills} \
             --committees {committees}"
        )
    }
}

/// Runs the test. If Postgres or `PgBouncer` is missing, returns `None`.
pub async fn run(options: &ArchiveOptions) -> Result<Option<ArchiveReport>, ArchiveError> {
    let started_at = Instant::now();
    let mode = options.way;
    let started = tokio::task::spawn_blocking(move || Database::start(mode)).await;
    let Some(database) = started.map_err(std::io::Error::other)?? else {
        return Ok(None);
    };

    migrate(options, &database).await?;
    let validators = options.committees * COMMITTEE;
    let setup = Setup::new(3, validators as u64).with_settings(&database.overlay());
    let mut fleet = Fleet::running(&options.binary, setup).await?;

    let played = played(options, &database, &fleet, started_at).await;
    let stopped = fleet.stop().await;
    match played {
        Ok(report) if report.is_good() => {
            stopped?;
            Ok(Some(report))
        }
        Ok(report) => {
            keep(&mut fleet);
            Ok(Some(report))
        }
        Err(error) => {
            keep(&mut fleet);
            Err(error)
        }
    }
}

#[expect(
    clippy::print_stderr,
    reason = "where the files of a run that failed are must be seen"
)]
fn keep(fleet: &mut Fleet) {
    eprintln!(
        "the cluster's files are kept in {}\n{}",
        fleet.keep_files().display(),
        fleet.log_tails()
    );
}

async fn migrate(options: &ArchiveOptions, database: &Database) -> Result<(), ArchiveError> {
    let cli = Cli::new(&options.binary, std::path::Path::new("."));
    let flags = database.migrating();
    let mut arguments = vec!["archive", "migrate"];
    arguments.extend(flags.iter().map(String::as_str));
    must("consigner archive migrate", cli.plainly(&arguments).await?).map(|_output| ())
}

fn must(what: &'static str, output: CommandOutput) -> Result<CommandOutput, ArchiveError> {
    if output.code == Some(0) {
        return Ok(output);
    }

    let CommandOutput {
        code,
        stdout,
        stderr,
    } = output;
    Err(ArchiveError::Broken {
        what,
        why: format!("exit {code:?}: {stdout}{stderr}"),
    })
}

async fn played(
    options: &ArchiveOptions,
    database: &Database,
    fleet: &Fleet,
    started_at: Instant,
) -> Result<ArchiveReport, ArchiveError> {
    let chain = fleet.chain();
    let recorder = fleet.recorder();

    let keys = keys(options.committees);
    let pace = Pace {
        seed: options.seed,
        pause: options.pause,
    };
    let load = Load::start(recorder, chain, &keys, &pace);

    let stage = Stage {
        fleet,
        recorder,
        database,
        load: &load,
    };
    let steps = steps(options.seed, &options.troubles, options.leader_kills);
    let outages = stage.play(&steps, options.decisions).await?;
    let (signed, refused) = load.stop().await;

    // The clients are gone, so the archive backlog no longer grows.
    let idle = Load::start(recorder, chain, &[], &pace);
    let stage = Stage {
        fleet,
        recorder,
        database,
        load: &idle,
    };
    let evidence = ArchiveEvidence {
        outages,
        ..settled(options, &stage).await?
    };

    let views = stage.until_archived().await?;
    let verify = verified(options, database, fleet).await?;
    let mut violations = judge(&evidence);
    violations.extend(of_answers(&evidence));
    violations.extend(fleet.keyholder_alarms());
    if verify.0 != Some(0) {
        violations.push(Violation {
            invariant: VERIFY,
            what: verify.1.clone(),
            evidence: vec![format!("{views:?}")],
        });
    }

    Ok(ArchiveReport {
        command: options.command(),
        way: options.way,
        seconds: started_at.elapsed().as_secs_f64(),
        requests: evidence.exchanges.len(),
        signed,
        refused,
        signed_rows: evidence.signed.len(),
        refused_rows: evidence.refused.len(),
        untold_rows: untold(&evidence),
        batches: database
            .batches()
            .await
            .map_err(|why| ArchiveError::Broken {
                what: "the batches",
                why,
            })?,
        leader_kills: steps.iter().filter(|step| is_kill(**step)).count(),
        outages: evidence.outages,
        verify,
        violations,
    })
}

fn is_kill(step: Step) -> bool {
    match step {
        Step::KillLeader => true,
        Step::DatabaseFault(fault) => fault == DatabaseFault::KillWithLeader,
    }
}

fn keys(committees: usize) -> Vec<PublicKey> {
    (0..committees * COMMITTEE)
        .map(|number| interop_secret(number as u64).public_key())
        .collect()
}

/// Checks that the released signatures are genuine and that no two conflict.
fn of_answers(archive: &ArchiveEvidence) -> Vec<Violation> {
    let releases = releases(&archive.exchanges);
    let evidence = Evidence {
        releases,
        ..Evidence::default()
    };
    let mut violations = crate::invariants::genuine::check(&evidence);
    violations.extend(s1::check(&evidence));
    violations
}

async fn verified(
    options: &ArchiveOptions,
    database: &Database,
    fleet: &Fleet,
) -> Result<(Option<i32>, String), ArchiveError> {
    let flags = database.reading();
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let output = Cli::new(&options.binary, fleet.dir())
        .run(&["archive", "verify"], &flags)
        .await?;
    Ok((output.code, format!("{}{}", output.stdout, output.stderr)))
}

/// Reads rows, watermarks and exports from one consistent state: everything is archived both before
/// and after the read, and no rows arrive in between.
async fn settled(
    options: &ArchiveOptions,
    stage: &Stage<'_>,
) -> Result<ArchiveEvidence, ArchiveError> {
    for _ in 0..SETTLED_TRIES {
        stage.until_archived().await?;
        let evidence = proof(options, stage).await?;
        stage.until_archived().await?;

        let rows_after = stage
            .database
            .rows()
            .await
            .map_err(|why| ArchiveError::Broken {
                what: "the rows",
                why,
            })?;
        if (&evidence.signed, &evidence.refused) == (&rows_after.0, &rows_after.1) {
            return Ok(evidence);
        }
    }
    Err(ArchiveError::Broken {
        what: "an archive at rest",
        why: "rows were still being added after all clients had stopped".to_owned(),
    })
}

async fn proof(
    options: &ArchiveOptions,
    stage: &Stage<'_>,
) -> Result<ArchiveEvidence, ArchiveError> {
    let Stage {
        fleet,
        recorder,
        database,
        ..
    } = stage;
    let broken = |what| move |why| ArchiveError::Broken { what, why };
    let (signed, refused) = database.rows().await.map_err(broken("the rows"))?;

    let mut live = BTreeMap::new();
    for address in recorder.nodes() {
        let answer = recorder
            .look(&address.url, "/admin/v1/history/export")
            .await;
        let answer = answer.map_err(|error| broken("an export")(error.to_string()))?;
        live.insert(
            address.node,
            marks(&answer.body).map_err(broken("an export"))?,
        );
    }

    let cli = Cli::new(&options.binary, fleet.dir());
    let complete = must(
        "history export --complete",
        cli.run(&["history", "export", "--complete"], &[]).await?,
    )?;
    let exported = rows::records(&complete.stdout).map_err(broken("the complete export"))?;

    let exchanges = recorder.history().exchanges();
    Ok(ArchiveEvidence {
        exchanges,
        signed,
        refused,
        exported,
        live,
        outages: Vec::new(),
    })
}
