//! The invariant checkers, one per file.
//!
//! | file | what must hold |
//! |---|---|
//! | [`genuine`] | every received signature is the validator's, over the locally computed root |
//! | [`s1`] | no slashable pair among all signatures that left any node |
//! | [`s2`] | every export covers every record acknowledged before it |
//! | [`s3`] | no watermark ever goes down |
//! | [`s4`] | same root, same signature; same slot or target and another root, refused by every node |
//! | [`s6`] | after an acknowledged deletion no signature; the returned history covers all that left |
//! | [`imported`] | nothing at or below an imported history is signed |
//! | [`s8`] | equal applied index, equal digest |
//! | [`s9`] | after an acknowledged revocation no signature for that client; before it, no refusal |
//! | [`l1`] | once a quorum is back, signing resumes |
//!
//! [`life`] applies these to a succession of clusters. [`s9`] checks one client's history, for the
//! perimeter tests; the others check whole runs.
//!
//! A checker with nothing to check reports that as a violation, except S6 and `imported` in a run
//! without deletions and imports. Each has tests showing that it catches a violating history.

#[cfg(test)]
pub(crate) mod fixture;
pub mod genuine;
pub mod imported;
pub mod l1;
pub mod life;
pub mod s1;
pub mod s2;
pub mod s3;
pub mod s4;
pub mod s6;
pub mod s8;
pub mod s9;

use crate::oracle::Evidence;
use serde::Serialize;

/// A violation of an invariant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Violation {
    pub invariant: &'static str,
    /// What was seen.
    pub what: String,
    /// The records that show it.
    pub evidence: Vec<String>,
}

/// An invariant checker.
pub type Check = fn(&Evidence) -> Vec<Violation>;

/// All checks by the name of their invariant.
pub const CHECKS: [(&str, Check); 9] = [
    (genuine::NAME, genuine::check),
    (s1::NAME, s1::check),
    (s2::NAME, s2::check),
    (s3::NAME, s3::check),
    (s4::NAME, s4::check),
    (s6::NAME, s6::check),
    (imported::NAME, imported::check),
    (s8::NAME, s8::check),
    (l1::NAME, l1::check),
];

/// Runs all checks.
#[must_use]
pub fn judge(evidence: &Evidence) -> Vec<Violation> {
    CHECKS
        .iter()
        .flat_map(|(_, check)| check(evidence))
        .collect()
}

impl Violation {
    pub(crate) fn new(
        invariant: &'static str,
        what: impl Into<String>,
        evidence: Vec<String>,
    ) -> Self {
        Self {
            invariant,
            what: what.into(),
            evidence,
        }
    }
}

impl std::fmt::Display for Violation {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}: {}", self.invariant, self.what)?;
        self.evidence
            .iter()
            .try_for_each(|line| write!(formatter, "\n    {line}"))
    }
}
