//! Measures how long signing pauses when the leader dies, stops or freezes.
//!
//! ```text
//! cluster -> client duties, sent to the ready nodes
//!         -> round { fault, recovery } ... -> oracle: pauses between signatures, failed requests, terms -> report
//! ```
//! Timings depend on the machine and its load, so no limit is enforced on them; only conflicting
//! signatures (S1) are violations.

mod balancer;
mod report;
mod round;

pub use report::{FailoverReport, Fault, FaultReport, Millis, Round};

use crate::faults::FaultError;
use crate::fleet::{Fleet, FleetError, Setup};
use crate::host_load::HostLoad;
use crate::invariants::{genuine, s1};
use crate::oracle::{Evidence, Watch};
use crate::storm::{Duties, Targets};
use balancer::Balancer;
use consigner_keys::development::interop_secret;
use consigner_rules::PublicKey;
use std::path::PathBuf;
use std::time::Duration;

/// A stopping node keeps serving this long while `/ready` returns 503: many health checks, even on
/// a starved machine. Leadership moves first, so this adds no measured pause.
const OVERLAY: &str = "api: {drain-delay: 3s}\n";

/// Signatures before the first fault.
const WARM_UP: usize = 60;

/// How long they may take on a loaded machine.
const WARM_UP_MAX: Duration = Duration::from_secs(300);

/// What to measure.
#[derive(Debug, Clone)]
pub struct FailoverOptions {
    /// The `consigner` to test.
    pub binary: PathBuf,
    /// Nodes of the cluster.
    pub nodes: u16,
    /// Rounds in which the leader is killed (SIGKILL).
    pub kills: usize,
    /// Rounds in which the leader is asked to stop (SIGTERM).
    pub terms: usize,
    /// Rounds in which the leader, and rounds in which a follower, is frozen (SIGSTOP, SIGCONT).
    pub stops: usize,
    /// How long it stays frozen.
    pub freeze: Duration,
    /// Interop validators, each with a client of its own.
    pub validators: u64,
    /// YAML laid over every node's configuration besides the drain delay.
    pub overlay: Option<String>,
}

/// Why nothing could be measured.
#[derive(Debug, thiserror::Error)]
pub enum FailoverError {
    /// The cluster did not start.
    #[error(transparent)]
    Fleet(#[from] FleetError),
    /// A fault could not be injected, or the cluster did not recover.
    #[error(transparent)]
    Fault(#[from] FaultError),
    /// The warm-up timed out.
    #[error("the cluster produced too few signatures before the first fault")]
    Cold,
}

/// Starts a cluster, injects the faults, and measures and checks the result.
pub async fn run(options: &FailoverOptions) -> Result<FailoverReport, FailoverError> {
    let overlay = format!(
        "{OVERLAY}{}",
        options.overlay.as_deref().unwrap_or_default()
    );
    let setup = Setup::new(options.nodes, options.validators).with_settings(&overlay);
    let fleet = Fleet::running(&options.binary, setup).await?;

    let recorder = fleet.recorder().clone();
    let watch = Watch::start(recorder.clone());

    let nodes = fleet.founders();
    let keys: Vec<PublicKey> = (0..options.validators)
        .map(|number| interop_secret(number).public_key())
        .collect();

    let targets = Targets::to(&nodes);
    let balancer = Balancer::start(recorder.clone(), targets.clone());
    let duties = Duties::start(&recorder, fleet.chain(), &keys, &targets);
    if !duties.more(WARM_UP, WARM_UP_MAX).await {
        return Err(FailoverError::Cold);
    }

    let load_before = load();
    let host_load = HostLoad::observe();
    let bench = round::Bench {
        fleet: &fleet,
        recorder: &recorder,
        watch: &watch,
        duties: &duties,
    };

    let mut rounds = Vec::new();
    for fault in plan(options) {
        rounds.push(bench.run(fault, options.freeze).await?);
    }

    let load_after = load();
    let starved = host_load.worst();
    let duties = duties.stop().await;
    drop(balancer);
    let seen = watch.stop().await;

    let history = recorder.history();
    let given_up = duties
        .iter()
        .filter(|duty| duty.signed.is_none())
        .map(ToString::to_string)
        .collect();
    let evidence = Evidence::new(nodes, history, seen.exports, seen.statuses, Vec::new());
    let violations = [
        genuine::check(&evidence),
        s1::check(&evidence),
        fleet.keyholder_alarms(),
    ]
    .concat();
    let report = FailoverReport::new(options, rounds, &evidence.exchanges, given_up, violations);

    // The measurement is valid however the cluster stops.
    let _stopped = fleet.stop().await;
    Ok(report.under_load(load_before, load_after, starved))
}

/// Groups the faults by kind, so that their recoveries do not mix.
fn plan(options: &FailoverOptions) -> impl Iterator<Item = Fault> {
    let times = |fault, count| std::iter::repeat_n(fault, count);
    times(Fault::Kill, options.kills)
        .chain(times(Fault::Stop, options.terms))
        .chain(times(Fault::FreezeLeader, options.stops))
        .chain(times(Fault::FreezeFollower, options.stops))
}

/// The machine's one-minute load average, if available.
fn load() -> Option<f64> {
    std::fs::read_to_string("/proc/loadavg")
        .ok()?
        .split(' ')
        .next()?
        .parse()
        .ok()
}
