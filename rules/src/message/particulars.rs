//! Request details that are checked on admission. The slashing rule does not use them.

use crate::clock::is_dated_ahead;
use crate::network::Fork;
use crate::primitives::{Address, Epoch, Root, Slot};

/// Details checked on admission, besides the request's type and key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RequestDetails {
    /// The fee recipient, for types in which a proposer names one.
    pub fee_recipient: Option<Address>,
    /// Where a deposit's stake can be withdrawn to.
    pub withdrawal_credentials: Option<Root>,
    /// The message's slot or epoch, for types that have one.
    pub moment: Option<Moment>,
    /// The date of a registration, in seconds since the Unix epoch.
    pub timestamp: Option<u64>,
    /// The fork under which the message is signed, if it has one that the network knows.
    pub fork: Option<Fork>,
}

impl RequestDetails {
    /// Refuses a registration that is dated further ahead than clocks may differ. Builders keep the
    /// newest one, so it would outlast the access of the client that asked for it.
    pub fn check_timestamp(&self, now_ms: u64) -> Result<(), String> {
        match self.timestamp {
            Some(timestamp) if is_dated_ahead(timestamp, now_ms) => Err(format!(
                "the registration's timestamp is {} s in the future, and would override every \
                 registration until then; check the clocks of the client and the nodes",
                timestamp - now_ms / 1000
            )),
            Some(_) | None => Ok(()),
        }
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registration_may_be_as_far_ahead_as_clocks_may_differ() {
        let is_allowed = |timestamp| {
            let details = RequestDetails {
                timestamp: Some(timestamp),
                ..RequestDetails::default()
            };
            details.check_timestamp(100_999).is_ok()
        };

        assert!(is_allowed(104));
        assert!(!is_allowed(105));
    }
}
