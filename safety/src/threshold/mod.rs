//! Threshold keys: each *holder* has one share of a validator's key, and signs by its own records.
//!
//! The aim is that one compromised host cannot get a validator slashed. So nothing here trusts a
//! single holder, or the Raft log, to which any member can propose anything. An administrator's
//! *command*, such as `keys import`, sends its *orders* to each holder directly, and compares their
//! reports.
//!
//! To *deal* a key is to split it into new shares, and a *set* is the holders among which it is
//! split. The *listed* holders are those that the command calls. The letters (a) to (n) are the
//! rules of docs/internals/threshold.md.

pub mod agreement;
pub mod census;
pub mod command;
pub mod holder;
pub mod limits;
pub mod protection;
pub mod resume;
#[cfg(test)]
mod tests;
pub mod view;
pub mod waits;

use crate::primitives::{HolderId, OrderId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// How many holders a key may have.
pub const HOLDERS: RangeInclusive<usize> = 3..=7;

/// How many of this many holders must sign: two thirds. From four holders on, any two such groups
/// have two holders in common. One of the two is honest, and does not sign conflicting messages.
pub const fn threshold(holders: usize) -> usize {
    (2 * holders).div_ceil(3)
}

/// The holders among which a key is split.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "Vec<HolderId>")]
pub struct HolderSet(BTreeSet<HolderId>);

/// Why a list of holders is not a [`HolderSet`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadSet {
    #[error("a key is split among 3 to 7 holders, not {0}")]
    Size(usize),
    #[error("two holders have the id {0}")]
    Twice(HolderId),
}

impl TryFrom<Vec<HolderId>> for HolderSet {
    type Error = BadSet;

    fn try_from(ids: Vec<HolderId>) -> Result<Self, BadSet> {
        if !HOLDERS.contains(&ids.len()) {
            return Err(BadSet::Size(ids.len()));
        }

        let mut set = BTreeSet::new();
        match ids.into_iter().find(|id| !set.insert(*id)) {
            Some(id) => Err(BadSet::Twice(id)),
            None => Ok(Self(set)),
        }
    }
}

impl HolderSet {
    pub const fn ids(&self) -> &BTreeSet<HolderId> {
        &self.0
    }
}

/// An administrator's order to stop signing with a key. It begins every import and every deletion.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Stop {
    /// The order's id. It also names the *dealing* that follows: the shares that come from one
    /// polynomial.
    pub id: OrderId,
    /// When the order was given, by the clock of the administrator's machine.
    pub at_ms: u64,
    /// The holders of that dealing; `None` for a deletion.
    pub next: Option<HolderSet>,
}

impl Stop {
    /// The order that tells a new holder of a past deletion. It is dated before any other order, so
    /// a holder that already has a record of the key does not follow it.
    pub const EARLIER_DELETION: Self = Self {
        id: OrderId([0; OrderId::LENGTH]),
        at_ms: 0,
        next: None,
    };

    /// This import's stop as an order that only tells a new holder to expect a share. The key may not be at hand, so
    /// it must erase no share, whatever the reports have said and however late it arrives. So it too is dated before
    /// any other order.
    #[must_use]
    pub fn into_announcement(self) -> Self {
        Self { at_ms: 0, ..self }
    }

    /// The share that this holder is to get.
    pub fn share_of(&self, holder: HolderId) -> Option<ShareId> {
        let ids = self.next.as_ref()?.ids();
        let (position, _) = (1..).zip(ids).find(|(_, id)| **id == holder)?;
        Some(ShareId {
            dealing: self.id,
            holders: u8::try_from(ids.len()).ok()?,
            position,
        })
    }
}

/// What is public about a share. Only shares of one dealing combine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ShareId {
    pub dealing: OrderId,
    pub holders: u8,
    /// From 1 to `holders`.
    pub position: u8,
}
