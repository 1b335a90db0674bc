//! The result of a run, as text and as JSON.

use super::chain::Chain;
use super::contest::StandbyTally;
use super::faults::{Fault, Period};
use super::judge::{Observations, Tally};
use super::prometheus::Alert;
use super::resources::Sample;
use crate::invariants::Violation;
use consigner_rules::Epoch;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

/// How many violations a report keeps; one bug can show in hundreds of pairs.
const VIOLATIONS_MAX: usize = 50;

pub(super) const COLUMNS: [&str; 8] = [
    "fault",
    "times",
    "epochs",
    "attestations due / signed / missed",
    "blocks due / signed / missed",
    "sync messages due / missed",
    "requests / not signed",
    "slowest answer",
];

/// The result of a run.
#[derive(Debug, Serialize)]
pub struct Report {
    pub(super) command: String,
    #[serde(skip)]
    pub(super) chain: Chain,
    pub(super) periods: Vec<Period>,
    pub(super) faults: BTreeMap<Fault, Tally>,
    pub(super) epochs: BTreeMap<Epoch, Tally>,
    standby: BTreeMap<Fault, StandbyTally>,
    /// The most that one validator lost in each fault that imports.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    lost_epochs: BTreeMap<Fault, usize>,
    alerts: Vec<Alert>,
    /// How often the host kept this program from running.
    stalls: usize,
    pub(super) resources: Vec<Sample>,
    finalized_epoch: Epoch,
    archived_signatures: usize,
    pub(super) violations: Vec<Violation>,
    /// The directory with the logs, if the run has failed.
    kept: Option<PathBuf>,
}

impl Report {
    pub(super) fn new(
        command: String,
        observations: &Observations,
        resources: Vec<Sample>,
        dir: &Path,
    ) -> Self {
        let tallies = observations.tallies();
        let total_of = |fault| {
            tallies
                .values()
                .filter(|(other, _)| *other == fault)
                .map(|(_, tally)| *tally)
                .sum()
        };

        let mut violations = observations.violations();
        violations.truncate(VIOLATIONS_MAX);

        Self {
            command,
            chain: observations.calendar.chain,
            periods: observations.periods.clone(),
            faults: observations
                .periods
                .iter()
                .map(|period| (period.fault, total_of(period.fault)))
                .collect(),
            epochs: tallies
                .iter()
                .map(|(epoch, (_, tally))| (*epoch, *tally))
                .collect(),
            standby: observations.standby_tallies(),
            lost_epochs: observations.lost_epochs(),
            alerts: observations.alerts.clone(),
            stalls: observations.stalls.len(),
            resources,
            finalized_epoch: observations.chain.finalized,
            archived_signatures: observations.archived.len(),
            kept: (!violations.is_empty()).then(|| dir.to_owned()),
            violations,
        }
    }

    /// Whether every check has passed.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.violations.is_empty()
    }

    /// The cells under [`COLUMNS`], for each fault.
    pub(super) fn rows(&self) -> impl Iterator<Item = [String; COLUMNS.len()]> {
        self.faults.iter().map(|(fault, tally)| {
            let Tally {
                attestations,
                blocks,
                sync_messages,
                ..
            } = tally;
            [
                fault.to_string(),
                self.periods
                    .iter()
                    .filter(|period| period.fault == *fault)
                    .count()
                    .to_string(),
                tally.epochs.to_string(),
                format!(
                    "{} / {} / {}",
                    attestations.due,
                    tally.signed_attestations,
                    attestations.missed()
                ),
                format!(
                    "{} / {} / {}",
                    blocks.due,
                    tally.signed_blocks,
                    blocks.missed()
                ),
                format!("{} / {}", sync_messages.due, sync_messages.missed()),
                format!("{} / {}", tally.requests, tally.unsigned),
                format!("{} ms", tally.slowest_ms),
            ]
        })
    }

    /// What the standby did in each fault, what the imports cost, and the alerts.
    pub(super) fn notes(&self) -> Vec<String> {
        let standby = self.standby.iter().map(|(fault, tally)| {
            format!(
                "standby in {fault}: sent {} rivals, {} of them first, and won {}; performed {} duties alone",
                tally.rivals, tally.sent_first, tally.won, tally.covered
            )
        });
        let imports = self
            .lost_epochs
            .iter()
            .map(|(fault, lost)| format!("most epochs that a validator lost in {fault}: {lost}"));
        let alerts = self.alerts.iter().map(|alert| format!("alert: {alert}"));
        let stalls = (self.stalls > 0).then(|| {
            format!(
                "The machine stalled {} times, which excuses the duties that it met.",
                self.stalls
            )
        });
        standby.chain(imports).chain(alerts).chain(stalls).collect()
    }

    pub(super) fn summary(&self) -> String {
        format!(
            "The chain has finalized epoch {}, and the archive holds {} signatures. A duty is missed if the chain does \
             not include it.",
            self.finalized_epoch, self.archived_signatures
        )
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for [fault, cells @ ..] in [COLUMNS.map(str::to_owned)].into_iter().chain(self.rows()) {
            write!(f, "{fault:14}")?;
            for (cell, column) in cells.iter().zip(&COLUMNS[1..]) {
                write!(f, "  {cell:>0$}", column.len())?;
            }
            writeln!(f)?;
        }
        writeln!(f, "\n{}", self.summary())?;
        for note in self.notes() {
            writeln!(f, "{note}")?;
        }

        for violation in &self.violations {
            writeln!(f, "VIOLATED {violation}")?;
        }
        match &self.kept {
            Some(dir) => write!(f, "files kept in {}", dir.display()),
            None => write!(f, "Every promise held."),
        }
    }
}
