//! The counts of a soak, and what it has found.

use super::levels::Peaks;
use crate::duties::Keys;
use crate::invariants::Violation;
use serde::Serialize;
use std::fmt;

#[derive(Debug, Serialize)]
pub(in crate::duties) struct Summary {
    pub(super) keys: Keys,
    pub(super) seed: u64,
    pub(super) minutes: usize,
    pub(super) validators: usize,
    pub(super) duties: usize,
    pub(super) lost: usize,
    /// The answers 412. Unless a duty is lost, all are for rivals.
    pub(super) refusals: usize,
    pub(super) archived_signatures: usize,
    pub(super) archive_growth_bytes: u64,
    pub(super) peaks: Vec<Peaks>,
    pub violations: Vec<Violation>,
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
