//! `consigner-chaos partition`: real nodes in network namespaces, under seeded faults.
//!
//! A run is a series of episodes. Each combines up to three faults; then the faults are removed,
//! and an operator repairs the remaining damage. Every change is a step in a journal that says
//! which nodes must sign from then on, and the oracle checks against it.

mod clients;
mod directory;
mod disasters;
mod faults;
mod gaps;
mod holders;
mod host;
mod machine;
mod operator;
mod plan;
mod quorum;
mod site;

pub use host::check_host;
pub use plan::{Episode, Kind};

use crate::fleet::FleetError;
use crate::host_load::HostLoad;
use crate::invariants::{Violation, judge, l1, s8};
use crate::namespaces;
use crate::oracle::{Evidence, Fault, Step, Watch};
use crate::report::{Report, RunFacts};
use crate::rng::Rng;
use crate::scenario::{self, probe};
use crate::storm::Chain;
use clients::Clients;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use site::Site;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The polling interval.
const POLL: Duration = Duration::from_millis(50);

/// The pause between two exports of a node.
const WATCH_PAUSE: Duration = Duration::from_millis(1500);

/// The longest run whose requests the history holds.
pub const MINUTES_MAX: u64 = 60;

/// What to play.
#[derive(Debug, Clone)]
pub struct Options {
    /// Chooses the faults and their victims.
    pub seed: u64,
    /// Voters of the cluster.
    pub nodes: u64,
    /// No episode begins after this.
    pub minutes: u64,
    /// Episodes to play in place of drawn ones.
    pub faults: Vec<Episode>,
    /// Whether each node keeps its keys in a keyholder process.
    pub uses_keyholder: bool,
    /// Whether the keyholders have shares in place of whole keys.
    pub uses_threshold: bool,
    /// The `consigner` under test, as an absolute path.
    pub binary: PathBuf,
}

/// Why a run or a fault ended early.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// This machine cannot play the run.
    #[error("SKIPPED: {0}")]
    Skipped(String),
    /// The options cannot be played on any machine.
    #[error("cannot be played: {0}")]
    Refused(String),
    /// Earlier faults prevent this one.
    #[error("{0}")]
    NoRoom(&'static str),
    /// An operator's command failed.
    #[error("{0}")]
    Command(String),
    /// A wait for the cluster timed out.
    #[error("{0}")]
    Stuck(String),
    /// A file, a process or a tool.
    #[error(transparent)]
    System(#[from] std::io::Error),
    /// Certificates or keys.
    #[error(transparent)]
    Setup(#[from] FleetError),
}

impl Options {
    /// The command that reproduces the faults.
    #[must_use]
    pub fn command(&self) -> String {
        let Self {
            seed,
            nodes,
            minutes,
            faults,
            ..
        } = self;
        let what = if faults.is_empty() {
            format!("minutes {minutes}")
        } else {
            format!("faults {}", plan::join(faults, ","))
        };
        let keys = if self.uses_threshold {
            " --threshold"
        } else if self.uses_keyholder {
            " --keyholder"
        } else {
            ""
        };

        format!("consigner-chaos partition --seed {seed} --nodes {nodes} --{what}{keys}")
    }

    /// Checks that this cluster size and these faults can be played.
    pub fn check(&self) -> Result<(), Error> {
        if self.uses_threshold && ![4, 5].contains(&self.nodes) {
            return Err(Error::Refused(
                "--nodes must be 4 or 5 with --threshold".to_owned(),
            ));
        }
        if !self.uses_threshold && ![3, 5].contains(&self.nodes) {
            return Err(Error::Refused(
                "--nodes must be 3 or 5; the faults `add` and `remove` make other sizes".to_owned(),
            ));
        }

        let obstacle = self
            .faults
            .iter()
            .flat_map(|episode| &episode.0)
            .find_map(|kind| kind.obstacle(self));
        obstacle.map_or(Ok(()), |reason| Err(Error::Refused(reason.to_owned())))
    }
}

/// Plays a run inside the namespaces that [`namespaces::enter`] made.
pub async fn run(options: &Options, dir: &Path) -> Result<Report, Error> {
    namespaces::check_inside().map_err(Error::Refused)?;

    // Each request to a frozen node holds a connection open.
    let files = getrlimit(Resource::Nofile);
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: files.maximum,
            ..files
        },
    )
    .map_err(std::io::Error::from)?;

    let chain = Arc::new(
        clients::chain().ok_or_else(|| Error::Refused("the chain is not valid".to_owned()))?,
    );
    let mut site = Site::new(options, dir).await?;
    let recorder = site.recorder.clone();
    let clients = Clients {
        recorder: recorder.clone(),
        chain: chain.clone(),
        targets: site.targets.clone(),
        justification: site.justification.clone(),
    }
    .start();

    site.form().await?;
    site.check_mode(options.uses_keyholder).await?;
    site.repair().await?;

    let host_load = HostLoad::observe();
    let watch = Watch::over(recorder.clone(), WATCH_PAUSE, |node| {
        (1..site.stray()).contains(&node)
    })
    .with_elections();

    let mut faults = Vec::new();
    let mut skipped = Vec::new();
    let mut outcome = play(options, &mut site, &mut faults, &mut skipped).await;

    drop(clients);
    site.steps.push(Step {
        at: site.now(),
        what: "the clients stop".to_owned(),
        quorum: None,
    });
    if outcome.is_ok() {
        outcome = final_probe(&mut site, &watch, &chain).await;
    }

    let not_healed = outcome.as_ref().err().map(ToString::to_string);
    let stalls = host_load.stalls(recorder.history().clock());
    let seen = watch.stop().await;
    let whole = Evidence::new(
        site.members().into_iter().collect::<Vec<_>>(),
        recorder.history(),
        seen.exports,
        seen.statuses,
        faults,
    );
    let mut evidence = Evidence {
        not_healed,
        stalls,
        steps: site.steps,
        elections: seen.elections,
        ..whole
    };

    gaps::correct_sources(&mut evidence.exports, &site.chain_stalls);
    let violations = judge_clusters(&mut evidence, &site.rebuilds);

    // A run that broke off through no fault of the cluster has a report only if it found a breach
    // of safety.
    let has_findings = violations
        .iter()
        .any(|violation| violation.invariant != l1::NAME);
    if !has_findings && !matches!(outcome, Err(Error::Stuck(_) | Error::Command(_))) {
        outcome?;
    }

    let (seconds, problems) = (
        recorder.history().clock().now().as_secs_f64(),
        [site.problems, seen.problems].concat(),
    );
    let facts = RunFacts {
        command: options.command(),
        shed: 0,
        seconds,
        problems,
        skipped,
        kept: None,
    };

    let mut report = Report::new(facts, &evidence, violations);
    if !report.is_good() {
        scenario::write_history(dir, &evidence)?;
        report.kept = Some(dir.to_owned());
    }
    Ok(report)
}

async fn play(
    options: &Options,
    site: &mut Site,
    faults: &mut Vec<Fault>,
    skipped: &mut Vec<String>,
) -> Result<(), Error> {
    let end = site.now() + Duration::from_secs(60 * options.minutes);
    let has_criu = host::has_criu().await;
    let (clock, is_drawn) = (*site.recorder.history().clock(), options.faults.is_empty());
    let drawn = plan::draw(options).take_while(|_| is_drawn && clock.now() < end);
    let mut seeds = Rng::new(!options.seed);

    site.hold().await;
    for episode in options.faults.iter().cloned().chain(drawn) {
        let at = site.now();
        let mut played = Episode(Vec::new());
        site.victims.clear();
        let outcome = async {
            for kind in episode.0 {
                // Reseeding gives this fault the same random numbers however the earlier ones went.
                site.rng = Rng::new(seeds.next());
                let can_play = kind != Kind::Revert || has_criu;
                match if can_play {
                    site.play(kind).await
                } else {
                    Err(Error::NoRoom(host::NO_CRIU))
                } {
                    Err(Error::NoRoom(reason)) if is_drawn => {
                        skipped.push(format!("{kind} at {:.0?}: {reason}", site.now()))
                    }
                    Err(Error::NoRoom(reason)) => {
                        return Err(Error::Refused(format!("{kind} after {played}: {reason}")));
                    }
                    outcome => {
                        played.0.push(kind);
                        outcome?;
                    }
                }
            }

            site.heal().await?;
            site.repair().await
        }
        .await;

        let name = played.to_string();
        let nodes: Vec<_> = site.victims.clone().into_iter().collect();
        let now = site.now();
        faults.push(Fault {
            name,
            nodes,
            pids: Vec::new(),
            at,
            quorum_at: now,
            healed_at: outcome.is_ok().then_some(now),
        });
        outcome?;
        site.settle().await;
    }

    // Every validator signs once more, above any floor.
    site.hold().await;
    site.hold().await;
    Ok(())
}

/// The final probe: every node must have the same state, repeat each validator's newest message and
/// refuse a rival.
async fn final_probe(site: &mut Site, watch: &Watch, chain: &Chain) -> Result<(), Error> {
    site.until("requests are still unanswered", async |site| {
        site.recorder.history().is_answered()
    })
    .await?;

    if let Some(export) = watch.newest_export().await {
        probe::run(
            &site.recorder,
            &site.members().into_iter().collect::<Vec<_>>(),
            chain,
            &export,
        )
        .await
        .map_err(std::io::Error::other)?;
    }

    let before = watch.seen().statuses.len();
    let are_level = async |site: &Site| {
        watch.look_once().await;
        s8::were_level(&watch.seen().statuses[before..], site.members().len())
    };
    site.until(
        "the nodes have not reached the same applied index",
        are_level,
    )
    .await
}

/// Signatures and exports are checked across all clusters of the run, log indexes within each.
fn judge_clusters(evidence: &mut Evidence, rebuilds: &[Range<Duration>]) -> Vec<Violation> {
    let mut violations = Vec::new();
    // A watermark without a root is a floor here, and an export may report it one too high.
    for marks in evidence
        .exports
        .iter_mut()
        .flat_map(|export| export.marks.values_mut())
    {
        for (number, root) in [&mut marks.block, &mut marks.target].into_iter().flatten() {
            *number = number.saturating_sub(root.is_none().into());
        }
    }

    for rebuild in rebuilds {
        // A cluster that is being formed has no histories yet.
        evidence
            .exports
            .retain(|export| export.answered_at < rebuild.start || export.asked_at > rebuild.end);
        let before: Vec<_> = evidence
            .statuses
            .extract_if(.., |status| status.at < rebuild.start)
            .collect();
        evidence.statuses.retain(|status| status.at > rebuild.end);
        violations.extend(s8::differences(&before));
    }

    violations.extend(judge(evidence));
    violations
}

#[expect(
    clippy::print_stderr,
    reason = "a run takes minutes, and shows where it is"
)]
fn progress(step: &Step) {
    eprintln!("{step}");
}
