//! A hash chain and its verifier, whether the records are audit lines, segments, or batches in a
//! database.

use std::cmp::Ordering;
use std::ops::RangeBounds;

use consigner_rules::Root;
use consigner_rules::archive::ArchiveCursor;

use super::finding::FINDINGS_MAX;

/// The end of a hash chain.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ChainHead<H = [u8; 32]> {
    /// The last line number or log index that it covers.
    pub seq: u64,
    pub hash: H,
}

/// For the archive, the hash is paired with the number of rows.
impl From<ArchiveCursor> for ChainHead<(u64, Root)> {
    fn from(cursor: ArchiveCursor) -> Self {
        Self {
            seq: cursor.index,
            hash: (cursor.rows, cursor.chain),
        }
    }
}

/// What a record says about its position in the chain.
pub struct Link<H = [u8; 32]> {
    /// The first line number or log index that it covers.
    pub first: u64,
    /// The hash that it continues; `None` if that is unreadable.
    pub prev: Option<H>,
    pub end: ChainHead<H>,
}

impl Link<(u64, Root)> {
    /// The link of a segment or a batch.
    pub fn between(before: ArchiveCursor, end: ArchiveCursor) -> Self {
        Self {
            first: before.index.saturating_add(1),
            prev: Some((before.rows, before.chain)),
            end: end.into(),
        }
    }
}

/// How a record fails to continue the chain.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Break {
    /// Records in between are missing.
    Skips,
    /// It starts before the end of the chain.
    Overlaps,
    /// It starts at the right position, but continues another chain.
    Forks,
}

/// A position and hash of the chain that is known from an independent source.
#[derive(Clone, Copy)]
pub struct Witness<H = [u8; 32]> {
    /// The name of that source, for messages.
    pub name: &'static str,
    pub head: ChainHead<H>,
}

/// Walks a chain link by link, compares it with witnesses, and collects findings of type `F`.
pub struct Verifier<F, H = [u8; 32]> {
    /// The end of the last link; while it is `None`, any link may start the chain.
    pub head: Option<ChainHead<H>>,
    /// The witnesses that have not been compared yet.
    pub witnesses: Vec<Witness<H>>,
    /// The first [`FINDINGS_MAX`] findings, and how many more there are.
    pub findings: Vec<F>,
    pub more_findings: u64,
}

impl<F, H: Copy + PartialEq> Verifier<F, H> {
    pub fn new(
        head: Option<ChainHead<H>>,
        witnesses: impl IntoIterator<Item = Witness<H>>,
    ) -> Self {
        Self {
            head,
            witnesses: witnesses.into_iter().collect(),
            findings: Vec::new(),
            more_findings: 0,
        }
    }

    /// Moves to the end of `link` even if it breaks the chain, so that one bad record does not hide
    /// the next.
    pub fn follow(&mut self, link: &Link<H>) -> Option<Break> {
        let head = self.head.replace(link.end)?;
        match link.first.cmp(&head.seq.saturating_add(1)) {
            Ordering::Greater => Some(Break::Skips),
            Ordering::Less => Some(Break::Overlaps),
            Ordering::Equal => (link.prev != Some(head.hash)).then_some(Break::Forks),
        }
    }

    /// Compares the witnesses within `positions` with `hash`, removing each one that it compares.
    /// Returns the first that disagrees.
    pub fn compare(&mut self, positions: impl RangeBounds<u64>, hash: H) -> Option<Witness<H>> {
        let mut in_range = self
            .witnesses
            .extract_if(.., |witness| positions.contains(&witness.head.seq));
        in_range.find(|witness| witness.head.hash != hash)
    }

    pub fn report(&mut self, finding: F) {
        if self.findings.len() < FINDINGS_MAX {
            self.findings.push(finding);
        } else {
            self.more_findings = self.more_findings.saturating_add(1);
        }
    }
}
