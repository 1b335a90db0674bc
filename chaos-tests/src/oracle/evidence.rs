//! Everything that a run saw, as the invariants read it.

use super::history::{Exchange, History};
use super::key_events::{Deletion, Import};
use super::observation::{ExportSample, StatusSample};
use super::release::{Release, releases};
use consigner_rules::PublicKey;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

/// An injected fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    pub name: String,
    /// The affected nodes.
    pub nodes: Vec<u64>,
    /// The affected processes.
    pub pids: Vec<u32>,
    pub at: Duration,
    /// When a quorum was back; equal to `at` if it was never lost.
    pub quorum_at: Duration,
    /// When every node was ready again.
    pub healed_at: Option<Duration>,
}

/// A change to the cluster or its surroundings. It lasts until the next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    pub at: Duration,
    /// What was done.
    pub what: String,
    /// `None` while no quorum is connected.
    pub quorum: Option<Quorum>,
}

/// Healthy nodes that reach a quorum, and must therefore sign.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quorum {
    pub nodes: Vec<u64>,
    /// The longest time allowed without a signature from any of them.
    pub silence_max: Duration,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:7.2} s {}", self.at.as_secs_f64(), self.what)?;
        match &self.quorum {
            Some(Quorum { nodes, silence_max }) => {
                write!(f, " ({nodes:?} must sign within {silence_max:.1?})")
            }
            None => write!(f, " (no quorum)"),
        }
    }
}

/// A node became leader.
#[derive(Debug, Clone, Copy, PartialEq, serde::Serialize)]
pub struct Election {
    /// Seconds into the run.
    pub at: f64,
    /// The new leader.
    pub node: u64,
}

/// Everything that a run saw.
#[derive(Debug, Clone, Default)]
pub struct Evidence {
    /// Ids of the nodes.
    pub nodes: Vec<u64>,
    /// Every request and answer, in the order of sending.
    pub exchanges: Vec<Exchange>,
    /// Every signature in these responses.
    pub releases: Vec<Release>,
    /// Every export, in the order in which they were requested.
    pub exports: Vec<ExportSample>,
    /// Every reported node state.
    pub statuses: Vec<StatusSample>,
    /// Every key that was imported while the run went on.
    pub imports: Vec<Import>,
    /// Every deletion and its acknowledgement.
    pub deletions: Vec<Deletion>,
    /// The injected faults.
    pub faults: Vec<Fault>,
    /// The journal, if the run tracks which nodes must sign at each moment.
    pub steps: Vec<Step>,
    /// When the host kept this program from running.
    pub stalls: Vec<Range<Duration>>,
    /// For the report; no invariant relies on them.
    pub elections: Vec<Election>,
    /// Why the cluster did not come back after the last fault, if it did not.
    pub not_healed: Option<String>,
}

impl Evidence {
    /// Puts the parts together; verifies every signature, which takes about 1.3 ms each.
    #[must_use]
    pub fn new(
        nodes: Vec<u64>,
        history: &History,
        mut exports: Vec<ExportSample>,
        statuses: Vec<StatusSample>,
        faults: Vec<Fault>,
    ) -> Self {
        exports.sort_by_key(|export| export.asked_at);
        let exchanges = history.exchanges();
        let releases = releases(&exchanges);
        let imports = history.imports();
        let deletions = history.deletions();

        Self {
            nodes,
            exchanges,
            releases,
            exports,
            statuses,
            imports,
            deletions,
            faults,
            ..Self::default()
        }
    }

    /// Whether a deletion of the validator's key was attempted.
    #[must_use]
    pub fn was_to_be_deleted(&self, validator: &PublicKey) -> bool {
        self.deletions
            .iter()
            .any(|deletion| deletion.validator == *validator)
    }

    /// The signatures that verify.
    pub fn genuine(&self) -> impl Iterator<Item = &Release> {
        self.releases.iter().filter(|release| release.is_genuine)
    }
}
