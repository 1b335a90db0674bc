//! Request details that are checked on admission. The slashing rule does not use them.

use crate::primitives::{Address, Epoch, Slot};

/// Details checked on admission, besides the request's type and key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RequestDetails {
    /// The fee recipient, for types in which a proposer names one.
    pub fee_recipient: Option<Address>,
    /// The message's slot or epoch, for types that have one.
    pub moment: Option<Moment>,
}

/// The slot or epoch of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    Slot(Slot),
    /// An epoch; of several, the latest that the message names.
    Epoch {
        epoch: Epoch,
        /// Its first slot.
        first_slot: Slot,
    },
}

impl Moment {
    /// The slot, or the first slot of the epoch.
    #[must_use]
    pub const fn slot(self) -> Slot {
        match self {
            Self::Slot(slot) => slot,
            Self::Epoch { first_slot, .. } => first_slot,
        }
    }
}
