//! The counts of a soak, and what it has found.

use super::Keys;
use crate::invariants::Violation;
use serde::Serialize;
use std::fmt;

#[derive(Debug, Serialize)]
pub(super) struct Summary {
    pub keys: Keys,
    pub seed: u64,
    pub minutes: usize,
    pub validators: usize,
    pub duties: usize,
    pub lost: usize,
    /// The answers 412. Unless a duty is lost, all are for rivals.
    pub refusals: usize,
    pub archived_signatures: usize,
    pub archive_growth_bytes: u64,
    pub peaks: Vec<Peaks>,
    pub violations: Vec<Violation>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Resource {
    MemoryKib,
    OpenFiles,
    DiskKib,
}

/// The highest use by any process of one kind, in each quarter of the run.
#[derive(Debug, Serialize)]
pub(super) struct Peaks {
    pub process: &'static str,
    pub resource: Resource,
    pub quarters: [u64; 4],
}

impl Peaks {
    pub fn label(&self) -> String {
        let resource = match self.resource {
            Resource::MemoryKib => "memory, KiB",
            Resource::OpenFiles => "open files",
            Resource::DiskKib => "disk, KiB",
        };
        format!("{}: {resource}", self.process)
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            seed,
            minutes,
            validators,
            duties,
            lost,
            refusals,
            archived_signatures,
            ..
        } = self;
        let keys = self.keys.label();
        let bytes = self.archive_growth_bytes / (*archived_signatures).max(1) as u64;
        writeln!(
            out,
            "{validators} validators ({keys}), {minutes} minutes, seed {seed}: {lost} of {duties} \
             duties lost, {refusals} requests refused as slashable. The archive holds \
             {archived_signatures} signatures, and grew by {bytes} bytes for each.\n"
        )?;

        writeln!(out, "| highest use in quarter | 1 | 2 | 3 | 4 |")?;
        writeln!(out, "|---|---:|---:|---:|---:|")?;
        for peaks in &self.peaks {
            let quarters = peaks.quarters.map(|peak| peak.to_string());
            writeln!(out, "| {} | {} |", peaks.label(), quarters.join(" | "))?;
        }

        let mut violations = self.violations.iter();
        violations.try_for_each(|violation| writeln!(out, "\nFAILED: {violation}"))
    }
}
