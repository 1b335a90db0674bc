//! Checks that the positions of a node's log, snapshot and state are consistent.
//!
//! A missing or empty log ([`crate::DataDir`]) and damage inside it ([`crate::Wal`]) are refused earlier.

use thiserror::Error;

use crate::log::LogPosition;

/// The positions found on disk, after each part was opened and checked by itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StartFacts {
    /// The oldest entry in the log ([`crate::Wal::first`]).
    pub log_first: Option<LogPosition>,
    /// The newest entry, or the purged position ([`crate::Wal::last`]).
    pub log_last: Option<LogPosition>,
    /// The last purged position.
    pub purged: Option<LogPosition>,
    /// The committed position stored in the log.
    pub committed: Option<LogPosition>,
    /// The position of the newest good snapshot; `None` if there is none, or it covers nothing.
    pub snapshot: Option<LogPosition>,
    /// The last applied position; `None` if the state is empty or must be rebuilt.
    pub state: Option<LogPosition>,
}

/// Why a node must not start. In every case it has to be replaced.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum StartRefusal {
    /// Entries are missing at the front of the log.
    #[error("the log begins at index {first} although it was purged up to {purged:?}: entries are missing")]
    GapAfterPurge {
        /// Index of the first entry.
        first: u64,
        /// Index up to which it was purged.
        purged: Option<u64>,
    },
    /// Purged entries are covered by neither snapshot nor state.
    #[error("the log was purged up to {purged}, but snapshot ({snapshot:?}) and state ({state:?}) end before that")]
    PurgedBeyondSnapshot {
        /// Index up to which it was purged.
        purged: u64,
        /// Index the snapshot covers.
        snapshot: Option<u64>,
        /// Index the state has applied.
        state: Option<u64>,
    },
    /// The state is ahead of the log, and no snapshot covers the difference.
    #[error(
        "the state has applied {state}, the log ends at {log:?} and the snapshot at {snapshot:?}: the log lost its end"
    )]
    StateAheadOfLog {
        /// Index the state has applied.
        state: u64,
        /// Index of the newest entry.
        log: Option<u64>,
        /// Index the snapshot covers.
        snapshot: Option<u64>,
    },
    /// The committed position is beyond the entries that the log holds.
    #[error(
        "index {committed} was committed, the log ends at {log:?} and the snapshot at {snapshot:?}: the log lost its end"
    )]
    CommittedAheadOfLog {
        /// The committed index.
        committed: u64,
        /// Index of the newest entry.
        log: Option<u64>,
        /// Index the snapshot covers.
        snapshot: Option<u64>,
    },
    /// Two parts hold different entries for one index.
    #[error("{what} and another part disagree on index {index}: these are not parts of one node's history")]
    Diverged {
        /// The name of the part.
        what: &'static str,
        /// The index.
        index: u64,
    },
}

/// Checks that the parts are consistent; returns the first violation.
pub fn check_start(facts: &StartFacts) -> Result<(), StartRefusal> {
    let index = |position: Option<LogPosition>| position.map(|position| position.index);
    let (purged, snapshot, state, log) =
        (index(facts.purged), index(facts.snapshot), index(facts.state), index(facts.log_last));
    if let Some(first) = index(facts.log_first)
        && purged.map_or(Some(0), |purged| purged.checked_add(1)) != Some(first)
    {
        return Err(StartRefusal::GapAfterPurge { first, purged });
    }
    if let Some(purged) = purged
        && snapshot.max(state).is_none_or(|covered| covered < purged)
    {
        return Err(StartRefusal::PurgedBeyondSnapshot { purged, snapshot, state });
    }
    let held = log.max(snapshot);
    if let Some(state) = state.filter(|state| Some(*state) > held) {
        return Err(StartRefusal::StateAheadOfLog { state, log, snapshot });
    }
    if let Some(committed) = index(facts.committed).filter(|committed| Some(*committed) > held) {
        return Err(StartRefusal::CommittedAheadOfLog { committed, log, snapshot });
    }
    agree("the state", facts.state, facts)?;
    agree("the snapshot", facts.snapshot, facts)?;
    agree("the committed position", facts.committed, facts)
}

/// Committed positions with the same index must be equal. The end of the log is exempt: after a snapshot is installed,
/// the log may hold a superseded entry until the purge.
fn agree(what: &'static str, part: Option<LogPosition>, facts: &StartFacts) -> Result<(), StartRefusal> {
    let Some(part) = part else { return Ok(()) };
    let known = [facts.purged, facts.snapshot, facts.state, facts.committed];
    let other = known.iter().flatten().find(|known| known.index == part.index && **known != part);
    other.map_or(Ok(()), |_| Err(StartRefusal::Diverged { what, index: part.index }))
}
