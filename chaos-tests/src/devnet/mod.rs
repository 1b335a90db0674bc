//! `consigner-chaos devnet`: a real validator client on a real chain, with all of its keys in a
//! cluster.
//!
//! ```text
//! beacon node <- validator client -> tap -> sidecar -> HAProxy -> three nodes -> Postgres
//! ```
//!
//! A standby adds a second line up to HAProxy. Prometheus scrapes the nodes and the sidecars.
//!
//! The chain shows which duties were performed. It sees only what is published and has no slasher,
//! so the tap records every request as well.

mod beacon;
mod calendar;
mod chain;
mod cluster;
mod contest;
pub mod doppelganger;
mod faults;
mod holders;
mod import_relay;
mod judge;
mod liveness_relay;
mod lodestar;
mod machines;
mod page;
mod prometheus;
mod prysm;
mod report;
mod resources;
mod role;
mod site;
mod software;
mod tap;
mod validator_client;

pub use faults::Fault;
pub use report::Report;
pub use software::Client;

use crate::fleet;
use crate::host_load::HostLoad;
use crate::namespaces;
use faults::Period;
use judge::Observations;
use prometheus::NAMED_ALERTS;
use role::Role;
use site::Site;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The longest run whose requests the history holds.
pub const MINUTES_MAX: u64 = 120;

/// What to play.
#[derive(Debug, Clone)]
pub struct Options {
    /// The `consigner` under test, as an absolute path.
    pub binary: PathBuf,
    /// The `consigner` that the nodes run until the first upgrade, as an absolute path.
    pub upgrade_from: PathBuf,
    /// Whose beacon node and validator client run.
    pub client: Client,
    /// The faults of one round, in order.
    pub faults: Vec<Fault>,
    /// Rounds are repeated for this long.
    pub minutes: u64,
    /// Whether the sidecar calls HAProxy rather than the nodes.
    pub uses_balancer: bool,
    /// Whether each node keeps its keys in a keyholder process.
    pub uses_keyholder: bool,
    /// Whether four nodes have shares, in place of three with whole keys.
    pub uses_threshold: bool,
    /// Whether a second validator client runs throughout.
    pub has_standby: bool,
    /// Whether the nodes prefer the first client to the standby.
    pub uses_preference: bool,
}

/// Why a run ended early.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// This machine cannot play the run.
    #[error("SKIPPED: {0}")]
    Skipped(String),
    /// The cluster or the chain did not do what was expected.
    #[error("{0}")]
    Failed(String),
    /// A file, a process or a tool.
    #[error(transparent)]
    System(#[from] std::io::Error),
}

impl Options {
    /// Checks that these faults can be played.
    pub fn check(&self) -> Result<(), Error> {
        if self
            .faults
            .iter()
            .filter(|fault| **fault == Fault::Exit)
            .count()
            > 1
        {
            return Err(Error::Failed(
                "only one validator exits in a run; list the fault `exit` only once".to_owned(),
            ));
        }

        for fault in &self.faults {
            if let Some(need) = self.unmet_need(*fault) {
                return Err(Error::Failed(format!("the fault `{fault}` needs {need}")));
            }
        }

        let pair = [Fault::Grow, Fault::Shrink];
        let mut resizes = self.faults.clone();
        resizes.retain(|fault| pair.contains(fault));
        if resizes.chunks(2).any(|chunk| chunk != pair) {
            return Err(Error::Failed(
                "list the faults `grow` and `shrink` in pairs, and `grow` first".to_owned(),
            ));
        }
        Ok(())
    }

    /// The faults of a round, if none are named.
    #[must_use]
    pub fn default_faults(&self) -> Vec<Fault> {
        let mut faults = Fault::all();
        if self.uses_threshold {
            faults.retain(|fault| fault.imports());
        } else {
            faults.retain(|fault| self.unmet_need(*fault).is_none());
        }
        faults
    }

    fn unmet_need(&self, fault: Fault) -> Option<&'static str> {
        if fault.imports() && !self.uses_threshold {
            return Some("--threshold");
        }
        if fault.imports() && self.client == Client::Lodestar {
            return Some(
                "--client prysm, whose epochs are long enough for an import and its floor",
            );
        }
        if fault == Fault::KillKeyholder && !self.uses_keyholder {
            return Some("a keyholder; leave out --no-keyholder");
        }
        if matches!(fault, Fault::Split | Fault::KillPreferred) && !self.has_standby {
            return Some("--standby");
        }
        (fault == Fault::Split && !self.client.can_split()).then_some("--client prysm")
    }

    const fn roles(&self) -> &'static [Role] {
        if self.has_standby {
            &[Role::Primary, Role::Standby]
        } else {
            &[Role::Primary]
        }
    }

    /// The command that repeats the run, without the binaries.
    #[must_use]
    pub fn command(&self) -> String {
        let faults: Vec<String> = self.faults.iter().map(Fault::to_string).collect();
        let flags = [
            (!self.uses_balancer, " --no-balancer"),
            (!self.uses_keyholder, " --no-keyholder"),
            (self.uses_threshold, " --threshold"),
            (self.has_standby, " --standby"),
            (!self.uses_preference, " --no-preference"),
        ];
        let flags: String = flags
            .into_iter()
            .filter_map(|(is_set, flag)| is_set.then_some(flag))
            .collect();

        format!(
            "consigner-chaos devnet --client {} --faults {} --minutes {}{flags}",
            self.client,
            faults.join(","),
            self.minutes
        )
    }
}

/// Fails if this machine cannot play a run.
pub async fn check_host(client: Client) -> Result<(), Error> {
    client.check_installed()?;
    namespaces::check_host(&[]).await.map_err(Error::Skipped)?;
    haproxy()?;
    prometheus::program().map(drop)
}

fn haproxy() -> Result<PathBuf, Error> {
    namespaces::process::find_haproxy().map_err(Error::Skipped)
}

/// Plays a run inside the namespaces that [`namespaces::enter`] made.
pub async fn run(options: &Options, dir: &Path) -> Result<Report, Error> {
    namespaces::check_inside().map_err(Error::Failed)?;

    // An error deletes the directory, so the logs are shown now.
    observe(options, dir)
        .await
        .inspect_err(|_| print_log_tails(dir))
}

async fn observe(options: &Options, dir: &Path) -> Result<Report, Error> {
    let mut site = Site::start(options, dir).await?;
    let prometheus = site.monitor().await?;
    let host_load = HostLoad::observe();
    let sampler =
        resources::Sampler::start(site.calendar, site.cluster.pids(), site.cluster.data_dirs());

    let mut periods = Vec::new();
    let failure = play(options, &mut site, &mut periods).await.err();

    // The last period runs to its end, and the chain needs another block to include its
    // attestations.
    let end = periods.last().map_or(0, |period| period.epochs.end);
    site.calendar
        .sleep_until_slot(site.calendar.chain.first_slot(end) + 2)
        .await;

    // Before the clients stop, which is a reason for alerts.
    let alerts = prometheus.alerts().await?;
    let watched = prometheus.check_watching(&NAMED_ALERTS).await;
    let stopped = site.stop_clients().await;
    let failure = failure.or(stopped.err()).or(watched.err());

    let stalls = host_load.stalls(site.calendar.clock());
    let exchanges = site.exchanges();
    let (archived, refusals) = site.archived_rows(&exchanges).await?;
    let observations = Observations {
        calendar: site.calendar,
        periods,
        failure: failure.map(|error| error.to_string()),
        // A block that has just been finalized is missing while the beacon node moves it.
        chain: site
            .retry("the chain", async || site.primary.beacon.read_chain().await)
            .await?,
        exchanges,
        contest: site.contest().unwrap_or_default(),
        imports: site.imports.clone(),
        alerts,
        archived,
        refusals,
        stalls,
    };
    Ok(Report::new(
        options.command(),
        &observations,
        sampler.stop(),
        dir,
    ))
}

async fn play(options: &Options, site: &mut Site, periods: &mut Vec<Period>) -> Result<(), Error> {
    let mut epoch = site.first_full_epoch().await?;
    let end = site.calendar.now() + Duration::from_secs(60 * options.minutes);

    let first_round = options.faults.iter();
    let later_rounds = options
        .faults
        .iter()
        .filter(|fault| fault.is_repeated())
        .cycle();
    let calendar = site.calendar;
    let later_rounds = later_rounds.take_while(|_| calendar.now() < end);

    // A last epoch without a fault shows that the cluster has recovered.
    for fault in first_round.chain(later_rounds).chain([&Fault::None]) {
        progress(&format!("epoch {epoch}: {fault}"));
        let outcome = site.play(*fault, epoch).await;

        // Finality after an import shows in an epoch's first slot, in time for the next fault.
        let last_slot = calendar.slot() - u64::from(fault.imports());
        let next_epoch = calendar.chain.epoch_of(last_slot) + 1;
        periods.push(Period {
            fault: *fault,
            epochs: epoch..next_epoch,
        });
        outcome?;
        epoch = next_epoch;
    }

    // The votes of the last epoch finalize the one before it.
    let last_epoch = epoch - 1;
    site.wait_for("finality at the end", async || {
        site.is_finalized(last_epoch - 1).await
    })
    .await
}

fn print_log_tails(dir: &Path) {
    let files = std::fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    for log in files.filter(|file| file.extension().is_some_and(|extension| extension == "log")) {
        progress(&fleet::tail(&log));
    }
}

#[expect(
    clippy::print_stderr,
    reason = "a run takes minutes, and shows where it is"
)]
fn progress(line: &str) {
    eprintln!("{line}");
}
