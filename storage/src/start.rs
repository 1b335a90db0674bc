//! Checks that the positions of a node's log, snapshot and state are consistent.
//!
//! A missing or empty log ([`crate::DataDir`]) and a damaged log ([`crate::Wal`]) are rejected
//! before this check runs.

use consigner_base::bail;
use consigner_base::error::Error;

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

/// Checks that the parts are consistent. After a violation the node has to be replaced.
pub fn check_start(facts: &StartFacts) -> Result<(), Error> {
    let index = |position: Option<LogPosition>| position.map(|position| position.index);
    let purged = index(facts.purged);
    let snapshot = index(facts.snapshot);
    let state = index(facts.state);
    let log = index(facts.log_last);

    let summary = format!(
        "last indexes: purged {}, log {}, snapshot {}, state {}",
        format_index(purged),
        format_index(log),
        format_index(snapshot),
        format_index(state)
    );

    if let Some(first) = index(facts.log_first)
        && purged.map_or(Some(0), |purged| purged.checked_add(1)) != Some(first)
    {
        bail!("the log begins at index {first}, not right after the purged entries ({summary})");
    }
    if purged > snapshot.max(state) {
        bail!("neither snapshot nor state covers the purged entries ({summary})");
    }

    let durable_end = log.max(snapshot);
    if state > durable_end {
        bail!(
            "the log lost its end: the state store has applied entries that are no longer in the \
             log ({summary})"
        );
    }
    if let Some(committed) =
        index(facts.committed).filter(|committed| Some(*committed) > durable_end)
    {
        bail!(
            "the log lost its end: index {committed} was committed but is no longer in the log \
             ({summary})"
        );
    }

    check_agreement("the state", facts.state, facts)?;
    check_agreement("the snapshot", facts.snapshot, facts)?;
    check_agreement("the committed position", facts.committed, facts)
}

fn format_index(index: Option<u64>) -> String {
    index.map_or_else(|| "none".to_owned(), |index| index.to_string())
}

/// Committed positions with the same index must be equal. The end of the log is exempt: after a
/// snapshot is installed, the log may hold a superseded entry until the purge.
fn check_agreement(
    what: &'static str,
    position: Option<LogPosition>,
    facts: &StartFacts,
) -> Result<(), Error> {
    let Some(position) = position else {
        return Ok(());
    };

    let known = [facts.purged, facts.snapshot, facts.state, facts.committed];
    if known
        .iter()
        .flatten()
        .any(|known| known.index == position.index && *known != position)
    {
        bail!(
            "{what} and another part of the data directory disagree on index {}: they come from \
             different histories",
            position.index
        );
    }
    Ok(())
}
