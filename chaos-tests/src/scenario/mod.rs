//! The named scenarios: a storm of requests, faults during it, a final probe, and the checks.
//!
//! ```text
//! start cluster -> storm + watch -> { calm, fault, recovery } ... -> storm ends -> all converge -> exports
//!               -> probes -> exports -> evidence -> invariants -> report
//! ```
//!
//! A cluster that does not recover ends the run early and violates L1.

pub mod probe;

use crate::faults::deletion::{Disturbance, SNAPSHOT_EVERY};
use crate::faults::{FaultContext, FaultError, Kind};
use crate::fleet::{Fleet, FleetError, KEY_MANAGER, REDIRECTS, Setup};
use crate::invariants::judge;
use crate::oracle::message::MessageError;
use crate::oracle::{Evidence, RequestRecorder, Watch};
use crate::report::{Report, RunFacts};
use crate::rng::Rng;
use crate::storm::{Generator, Plan, Sent, Storm};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Acknowledged requests between two faults, so that the cluster is back under full load.
const CALM_SUCCESSES: u64 = 400;

/// The same for deletion scenarios, where a rush sends most requests. The storm is light there, and
/// only shows that other keys keep signing.
const CALM_BESIDE_A_RUSH: u64 = 60;

/// A slow machine goes on to the next fault after this time.
const CALM_MAX: Duration = Duration::from_secs(240);

/// The polling interval.
const POLL: Duration = Duration::from_millis(50);

/// Every request and answer of a run that violated something, one line each.
const HISTORY_FILE: &str = "chaos-history.txt";

/// The scenarios.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Scenario {
    /// Conflicting and identical requests to all nodes, nothing broken.
    Conflicts,
    /// The leader is killed five times.
    LeaderKills,
    /// The leader is frozen for five seconds, twice.
    PauseLeader,
    /// All nodes are killed at once, twice.
    RestartAll,
    /// Everything, in an order that the seed chooses.
    Mixed,
    /// A key is deleted while 50 clients ask for its signature.
    Delete,
    /// The same while a follower is frozen in the middle of signing.
    DeleteFrozen,
    /// The same while a follower is frozen for less than a lease.
    DeleteHiccup,
    /// The same while a follower is down.
    DeleteKilled,
    /// The same while a follower is frozen and learns of the deletion from a snapshot.
    DeleteSnapshot,
}

/// What to run.
#[derive(Debug, Clone)]
pub struct Options {
    /// Chooses the messages and, for [`Scenario::Mixed`], the order of faults.
    pub seed: u64,
    /// Which run.
    pub scenario: Scenario,
    /// The `consigner` to test.
    pub binary: PathBuf,
    /// Interop validators; the last one measures gaps.
    pub validators: u64,
    /// Rounds of rival requests per second.
    pub rounds_per_second: u32,
}

/// Why a run could not take place. Nothing is known about the invariants then.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The cluster did not start.
    #[error(transparent)]
    Fleet(#[from] FleetError),
    /// Requests cannot be made.
    #[error("bug in consigner-chaos: a generated request does not have the intended content")]
    Message(#[from] MessageError),
}

impl Scenario {
    /// Name on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Conflicts => "conflicts",
            Self::LeaderKills => "leader-kills",
            Self::PauseLeader => "pause-leader",
            Self::RestartAll => "restart-all",
            Self::Mixed => "mixed",
            Self::Delete => "delete",
            Self::DeleteFrozen => "delete-frozen",
            Self::DeleteHiccup => "delete-hiccup",
            Self::DeleteKilled => "delete-killed",
            Self::DeleteSnapshot => "delete-snapshot",
        }
    }

    /// The scenario's faults, in order.
    #[must_use]
    pub fn faults(self, seed: u64) -> Vec<Kind> {
        match self {
            Self::Conflicts => Vec::new(),
            Self::LeaderKills => vec![Kind::KillLeader; 5],
            Self::PauseLeader => vec![Kind::PauseLeader; 2],
            Self::RestartAll => vec![Kind::RestartAll; 2],
            Self::Mixed => {
                let mut faults = vec![
                    Kind::KillLeader,
                    Kind::PauseLeader,
                    Kind::RestartAll,
                    Kind::KillLeader,
                    Kind::PauseLeader,
                ];
                Rng::new(seed).shuffle(&mut faults);
                faults
            }
            Self::Delete => vec![Kind::Delete(Disturbance::None)],
            Self::DeleteFrozen => vec![Kind::Delete(Disturbance::Frozen)],
            Self::DeleteHiccup => vec![Kind::Delete(Disturbance::Hiccup)],
            Self::DeleteKilled => vec![Kind::Delete(Disturbance::Killed)],
            Self::DeleteSnapshot => vec![Kind::Delete(Disturbance::Snapshot)],
        }
    }

    /// Whether a key is deleted in it, under a rush of its own.
    #[must_use]
    pub fn is_deletion(self) -> bool {
        self.faults(0)
            .iter()
            .any(|fault| matches!(fault, Kind::Delete(_)))
    }

    /// The settings beyond those of `consigner init`.
    #[must_use]
    pub fn settings(self) -> String {
        match self {
            Self::Conflicts
            | Self::LeaderKills
            | Self::PauseLeader
            | Self::RestartAll
            | Self::Mixed => REDIRECTS.to_owned(),
            Self::Delete | Self::DeleteFrozen | Self::DeleteHiccup | Self::DeleteKilled => {
                format!("{REDIRECTS}{KEY_MANAGER}")
            }
            Self::DeleteSnapshot => {
                format!("{REDIRECTS}{KEY_MANAGER}raft: {{snapshot-every: {SNAPSHOT_EVERY}}}\n")
            }
        }
    }
}

impl Options {
    /// The command that reproduces the requests and faults.
    #[must_use]
    pub fn command(&self) -> String {
        let Self {
            seed,
            scenario,
            validators,
            rounds_per_second,
            ..
        } = self;
        let name = scenario.name();
        format!(
            "consigner-chaos --seed {seed} --scenario {name} --validators {validators} --rate {rounds_per_second}"
        )
    }
}

/// Runs a scenario to its end.
pub async fn run(options: &Options) -> Result<Report, RunError> {
    let started_at = Instant::now();
    let setup = Setup::new(3, options.validators).with_settings(&options.scenario.settings());
    let mut fleet = Fleet::running(&options.binary, setup).await?;
    if options.scenario.is_deletion() {
        fleet.allow_exits().await?;
    }

    let recorder = fleet.recorder().clone();
    let nodes = fleet.founders();
    let chain = fleet.chain().clone();
    let generator = Generator::new(
        options.seed,
        chain.clone(),
        nodes.clone(),
        options.validators,
    )?;

    let watch = Watch::start(recorder.clone()).with_elections();
    let outcome = break_and_heal(options, &fleet, &recorder, &watch, generator).await;
    if outcome.not_healed.is_none()
        && let Some(export) = watch.newest_export().await
    {
        probe::run(&recorder, &nodes, &chain, &export).await?;
        watch.look_once().await;
    }

    let seen = watch.stop().await;
    let mut problems = seen.problems;
    problems.extend(fleet.keyholder_alarms().iter().map(ToString::to_string));

    let mut evidence = Evidence::new(
        nodes,
        recorder.history(),
        seen.exports,
        seen.statuses,
        outcome.faults,
    );
    evidence.not_healed = outcome.not_healed;
    evidence.elections = seen.elections;

    let violations = judge(&evidence);
    let kept = (!violations.is_empty()).then(|| keep(&mut fleet, &evidence));

    problems.extend(fleet.stop().await.err().map(|error| error.to_string()));

    let command = options.command();
    let seconds = started_at.elapsed().as_secs_f64();
    let facts = RunFacts {
        command,
        shed: outcome.sent.shed,
        seconds,
        problems,
        skipped: Vec::new(),
        kept,
    };
    Ok(Report::new(facts, &evidence, violations))
}

/// Keeps the cluster's files and, beside them, every request and every answer.
fn keep(fleet: &mut Fleet, evidence: &Evidence) -> (PathBuf, String) {
    let dir = fleet.keep_files();
    let hints = match write_history(&dir, evidence) {
        Ok(()) => fleet.log_tails(),
        Err(error) => format!("the history cannot be kept: {error}\n{}", fleet.log_tails()),
    };
    (dir, hints)
}

pub(crate) fn write_history(dir: &Path, evidence: &Evidence) -> std::io::Result<()> {
    let lines: Vec<String> = evidence.exchanges.iter().map(ToString::to_string).collect();
    std::fs::write(dir.join(HISTORY_FILE), lines.join("\n"))
}

/// The outcome of the storm and the faults.
struct Broken {
    sent: Sent,
    faults: Vec<crate::oracle::Fault>,
    not_healed: Option<String>,
}

async fn break_and_heal(
    options: &Options,
    fleet: &Fleet,
    recorder: &Arc<RequestRecorder>,
    watch: &Watch,
    generator: Generator,
) -> Broken {
    let seed = options.seed;
    let validators = options.validators;
    let rounds_per_second = options.rounds_per_second;
    let storm = Storm::start(
        recorder.clone(),
        generator,
        &Plan {
            seed,
            validators,
            rounds_per_second,
        },
    );

    let mut context = FaultContext {
        seed,
        fleet,
        recorder: recorder.clone(),
        watch,
        storm: storm.challenger(),
        faults: Vec::new(),
    };

    let faults = options.scenario.faults(seed);
    let outcome = async {
        let successes = if options.scenario.is_deletion() {
            CALM_BESIDE_A_RUSH
        } else {
            CALM_SUCCESSES
        };
        calm(
            recorder,
            if faults.is_empty() {
                3 * successes
            } else {
                successes
            },
        )
        .await;

        for fault in faults {
            fault.run(&mut context).await?;
            calm(recorder, successes).await;
        }
        Ok::<(), FaultError>(())
    }
    .await;

    let sent = storm.stop().await;
    let outcome = match outcome {
        Ok(()) => context.until_converged().await,
        Err(error) => Err(error),
    };

    Broken {
        sent,
        faults: context.faults,
        not_healed: outcome.err().map(|error| error.to_string()),
    }
}

/// Waits until this many more requests are acknowledged.
async fn calm(recorder: &RequestRecorder, successes: u64) {
    let threshold = recorder.history().successes() + successes;
    let deadline = Instant::now() + CALM_MAX;
    while recorder.history().successes() < threshold && Instant::now() < deadline {
        tokio::time::sleep(POLL).await;
    }
}
