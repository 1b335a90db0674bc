//! The result of an archive run, as text or JSON.

use super::database::ConnectionMode;
use super::judge::Outage;
use crate::invariants::Violation;
use serde::Serialize;
use std::fmt;

/// One run.
#[derive(Debug, Clone, Serialize)]
pub struct ArchiveReport {
    /// The command that reproduces the run.
    pub command: String,
    /// How the nodes connected to the database.
    pub way: ConnectionMode,
    /// Length, seconds.
    pub seconds: f64,
    /// Requests that were sent.
    pub requests: usize,
    /// Signatures that clients got.
    pub signed: u64,
    /// Refusals that clients got.
    pub refused: u64,
    /// Rows of signatures.
    pub signed_rows: usize,
    /// Rows of refusals.
    pub refused_rows: usize,
    /// Signature rows whose replies were lost.
    pub untold_rows: usize,
    /// Transactions of the exporters.
    pub batches: u64,
    /// How often the leader was killed.
    pub leader_kills: usize,
    /// What happened to the database, and how many signatures were made meanwhile.
    pub outages: Vec<Outage>,
    /// The exit code and output of `consigner archive verify`.
    pub verify: (Option<i32>, String),
    /// The violations found.
    pub violations: Vec<Violation>,
}

impl ArchiveReport {
    /// Whether everything held.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.violations.is_empty()
    }
}

impl fmt::Display for ArchiveReport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(formatter, "{} ({:.0} s)", self.command, self.seconds)?;
        writeln!(
            formatter,
            "clients: {} signatures, {} refusals, {} requests",
            self.signed, self.refused, self.requests
        )?;

        let rows = self.signed_rows;
        let refused = self.refused_rows;
        let untold = self.untold_rows;
        writeln!(
            formatter,
            "archive: {rows} signatures ({untold} with a lost reply), {refused} refusals, {} batches",
            self.batches
        )?;
        writeln!(
            formatter,
            "the leader was killed {} times",
            self.leader_kills
        )?;

        for Outage {
            what,
            signed,
            lasts,
        } in &self.outages
        {
            let length = if *lasts {
                "meanwhile"
            } else {
                "at that moment"
            };
            writeln!(formatter, "  {what}: {signed} signatures {length}")?;
        }

        writeln!(
            formatter,
            "archive verify: exit {:?}: {}",
            self.verify.0,
            self.verify.1.trim()
        )?;

        for violation in &self.violations {
            writeln!(formatter, "VIOLATED {violation}")?;
        }
        write!(
            formatter,
            "{}",
            if self.is_good() {
                "the archive is complete"
            } else {
                "FAILED: the archive did not pass all checks"
            }
        )
    }
}
