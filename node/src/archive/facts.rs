//! Where the replicated mark and the head of the database stand to each other, and what follows.
//!
//! In: both, and what this node's outbox still has. Out: a [`Course`]. Deliberately absent: doing it ([`super::plan`]).

use super::trouble::Trouble;
use consigner_rules::archive::ArchiveMark;

/// What one look found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Facts {
    /// Where every archive of this lineage begins.
    pub(super) begin: ArchiveMark,
    /// The replicated mark; `None` before anything was archived.
    pub(super) mark: Option<ArchiveMark>,
    /// The database's; `None`: nothing was written.
    pub(super) head: Option<ArchiveMark>,
    /// The last log index that this node has applied.
    pub(super) applied: u64,
    /// What this node's outbox misses.
    pub(super) holes: Holes,
}

/// What an outbox misses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Holes {
    /// After this log index nothing is missing.
    pub(super) since: u64,
    /// Each as (after, up to and with), oldest first, as they were seen last.
    pub(super) known: Vec<(u64, u64)>,
    /// Whether every member answered that it has nothing of what is missing.
    pub(super) is_hopeless: bool,
}

impl Holes {
    /// The first hole that begins before `upto` and ends behind `after`. A hole that was not listed yet reaches from
    /// `after` to where nothing is missing any more.
    pub(super) fn first(&self, after: u64) -> Option<(u64, u64)> {
        if self.since <= after {
            return None;
        }
        let listed = self.known.iter().copied().find(|(_, upto)| *upto > after);
        Some(listed.unwrap_or((after, self.since)))
    }
}

/// What follows from a look.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Course {
    /// Mark and head are one: write what comes behind, up to and with this log index.
    Export { from: ArchiveMark, upto: u64 },
    /// They differ, or rows behind the mark are lost for good: see [`super::backfill`].
    Backfill,
    /// Not as things are.
    Stop(Trouble),
}

impl Facts {
    /// The mark, or the begin.
    pub(super) fn mark(&self) -> ArchiveMark {
        self.mark.unwrap_or(self.begin)
    }

    /// The head, or the begin.
    pub(super) fn head(&self) -> ArchiveMark {
        self.head.unwrap_or(self.begin)
    }

    pub(super) fn course(&self) -> Course {
        let mark = self.mark();
        if self.head() != mark || self.lost_behind_mark().is_some() {
            return Course::Backfill;
        }
        match self.holes.first(mark.index) {
            None => Course::Export { from: mark, upto: u64::MAX },
            // What lies before the hole is not kept waiting.
            Some((after, _)) if after > mark.index => Course::Export { from: mark, upto: after },
            Some((_, upto)) => {
                let reason = format!(
                    "the records of the log indexes after {} up to {upto} are missing on this node; the other members \
                     are asked for them, and all must answer before a gap is written",
                    mark.index
                );
                Course::Stop(Trouble::new("hole", reason))
            }
        }
    }

    /// Up to where the rows right behind the mark are on no member.
    pub(super) fn lost_behind_mark(&self) -> Option<u64> {
        let mark = self.mark().index;
        let (after, upto) = self.holes.first(mark)?;
        (after <= mark && self.holes.is_hopeless).then_some(upto)
    }
}
