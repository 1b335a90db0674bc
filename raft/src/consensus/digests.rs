//! Keeps the digests of recent states, to compare them with the digest that a proposer wrote into
//! an entry (invariant S8).

use consigner_rules::Root;
use consigner_rules::command::{Checkpoint, CommandBatch};
use std::collections::VecDeque;

/// Far more than the number of entries in flight.
const DIGESTS_KEPT: usize = 4_096;

/// The point at which a log and the state that it produces diverge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("after index {index} the state has digest {here}, but the leader recorded digest {there}")]
pub struct Divergence {
    pub index: u64,
    /// The digest that the entries produce.
    pub here: Root,
    /// The digest that an entry carries.
    pub there: Root,
}

/// The newest digests, in ascending order of index.
#[derive(Default)]
pub struct RecentDigests(VecDeque<Checkpoint>);

impl RecentDigests {
    pub fn push(&mut self, index: u64, digest: Root) {
        if self.0.len() == DIGESTS_KEPT {
            self.0.pop_front();
        }
        self.0.push_back(Checkpoint { index, digest });
    }

    pub fn newest(&self) -> Option<Checkpoint> {
        self.0.back().copied()
    }

    /// `None` if the batch's checkpoint matches, or is not among the recent ones.
    pub fn divergence(&self, batch: &CommandBatch) -> Option<Divergence> {
        let Checkpoint {
            index,
            digest: there,
        } = batch.checkpoint?;

        let offset = self
            .0
            .binary_search_by_key(&index, |known| known.index)
            .ok()?;
        let here = self.0.get(offset)?.digest;

        (here != there).then_some(Divergence { index, here, there })
    }
}
