//! The check that every verifier makes between two neighbours: audit lines, segments, or batches in the database.

use std::cmp::Ordering;

/// The end of a hash chain.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct ChainHead<H = [u8; 32]> {
    /// The last line number or log index that it covers.
    pub(crate) seq: u64,
    pub(crate) hash: H,
}

/// How a record relates to the chain before it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Link {
    Follows,
    /// Records in between are missing.
    Skips,
    /// It starts before the end of the chain.
    Overlaps,
    /// It starts at the right position, but continues another chain.
    Forks,
}

impl<H: PartialEq> ChainHead<H> {
    /// Classifies a record that claims to follow position `seq`, where the chain was `hash`.
    pub(crate) fn link(&self, seq: u64, hash: &H) -> Link {
        match seq.cmp(&self.seq) {
            Ordering::Greater => Link::Skips,
            Ordering::Less => Link::Overlaps,
            Ordering::Equal if *hash == self.hash => Link::Follows,
            Ordering::Equal => Link::Forks,
        }
    }
}
