//! The constants in which the devnet's chains differ.

use consigner_rules::{Epoch, Slot};
use std::time::Duration;

#[derive(Debug, Clone, Copy)]
pub(super) struct Chain {
    pub slot: Duration,
    pub slots_per_epoch: u64,
    pub sync_committee_seats: usize,
    /// The fork that brings the sync committee.
    pub altair_epoch: Epoch,
    /// They have the interop keys.
    pub validators: u64,
    /// Usually enough to start everything before the chain does. A later start only delays the
    /// first fault.
    pub genesis_delay: Duration,
}

impl Chain {
    pub const fn first_slot(&self, epoch: Epoch) -> Slot {
        epoch * self.slots_per_epoch
    }

    pub const fn epoch_of(&self, slot: Slot) -> Epoch {
        slot / self.slots_per_epoch
    }

    pub const fn length_of(&self, slots: u64) -> Duration {
        Duration::from_secs(slots * self.slot.as_secs())
    }
}
