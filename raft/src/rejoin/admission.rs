//! Whether a node that has started may vote again: the rule alone, without sockets and clocks.
//!
//! A disk that was put back to an earlier moment looks like one that was merely stopped then. Only others can tell, and
//! only some of them: a node that was itself away, or went back, knows no better.

use consigner_storage::LogPosition;
use std::collections::{BTreeMap, BTreeSet};

/// What a voter's disk holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Holdings {
    /// The end of its log.
    pub last: Option<LogPosition>,
    /// Whether it has run without a break and holds every record that was agreed: see [`super::completeness`].
    pub is_complete: bool,
    /// Whether records may be lost, and the histories are not raised yet.
    pub is_floor_due: bool,
    /// How far its clock is ahead of this node's.
    pub ahead_ms: i64,
}

/// What a starting node knows of the other voters.
#[derive(Debug, Default)]
pub struct Responses {
    /// Those who answer now and have nothing against this node.
    pub welcomed: BTreeSet<u64>,
    /// Whether somebody who answers does not let it in.
    pub is_refused: bool,
    /// What each voter said it holds, since this node started. Who is silent by now may be among them.
    pub holdings: BTreeMap<u64, Holdings>,
}

impl Responses {
    /// Whether somebody who answers says that it holds every agreed record. An older version does not say.
    pub fn is_nothing_lost(&self) -> bool {
        let holds_all =
            |(id, held): (&u64, &Holdings)| held.is_complete && held.last.is_some() && self.welcomed.contains(id);
        self.holdings.iter().any(holds_all)
    }
}

/// Whether a node that has started may take part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// Too few answer, or somebody objects.
    Wait,
    /// It may vote, but only for a log that reaches this, until its own does: its own may have lost what lies before.
    Enter { reach: Option<LogPosition> },
    /// A quorum answers, and nobody in it can know whether it holds every agreed record.
    Unknown,
}

/// Whether `others` and `me` are a majority of every set of voters.
pub fn is_quorum_with(configs: &[BTreeSet<u64>], me: u64, others: &BTreeSet<u64>) -> bool {
    configs.iter().all(|voters| voters.iter().filter(|id| **id == me || others.contains(id)).count() > voters.len() / 2)
}

/// Judges the start of node `me`. `configs` are the sets of voters that decide; more than one while they change.
pub fn judge(configs: &[BTreeSet<u64>], me: u64, heard: &Responses) -> Admission {
    if heard.is_refused || !is_quorum_with(configs, me, &heard.welcomed) {
        return Admission::Wait;
    }
    let voters = || configs.iter().flatten().filter(|id| **id != me);
    let said = || voters().filter_map(|id| Some((id, heard.holdings.get(id)?)));
    let complete = said().filter(|(id, said)| said.is_complete && heard.welcomed.contains(id));
    if let Some(reach) = complete.map(|(_, said)| said.last).max() {
        return Admission::Enter { reach };
    }
    // Every disk was seen: what none of them has, nobody can bring back.
    if voters().all(|id| heard.holdings.contains_key(id)) {
        return Admission::Enter { reach: said().map(|(_, said)| said.last).max().flatten() };
    }
    Admission::Unknown
}

#[cfg(test)]
#[path = "admission_tests.rs"]
mod tests;
