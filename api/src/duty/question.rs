//! Which duty is to be explained, and which stretch of the records is searched for it.

use consigner_rules::network::Fork;
use consigner_rules::{AgreedDuty, Epoch, Network, PublicKey, Slot};
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

/// The longest that one source is searched.
pub(super) const SEARCH_TIME_MAX: Duration = Duration::from_secs(15);

/// How long the search continues past the time at which a request could still have been useful.
/// Later records are searched at all because tests and development clusters sign any epoch at any
/// time.
const LATE_SEARCH_TIME_MAX: Duration = Duration::from_secs(2);

/// How far back the search goes for a duty whose time is unknown or yet to come.
const RECENT_MS: u64 = 24 * 3_600_000;

/// The slot or epoch that the caller names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum When {
    Slot(Slot),
    Epoch(Epoch),
    /// The last one that has ended.
    LastEpoch,
}

/// A half-open time interval in Unix milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Period {
    pub from_ms: u64,
    pub to_ms: u64,
}

impl Period {
    pub const fn contains(self, time_ms: u64) -> bool {
        self.from_ms <= time_ms && time_ms < self.to_ms
    }

    pub const fn length_ms(self) -> u64 {
        self.to_ms.saturating_sub(self.from_ms)
    }

    pub fn overlap(self, other: Self) -> Option<Self> {
        let overlap = Self {
            from_ms: self.from_ms.max(other.from_ms),
            to_ms: self.to_ms.min(other.to_ms),
        };
        (overlap.from_ms < overlap.to_ms).then_some(overlap)
    }
}

/// Sent to the other members as JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Question {
    pub pubkey: PublicKey,
    pub epoch: Epoch,
    pub first_slot: Slot,
    pub last_slot: Slot,
    pub is_one_slot: bool,
    /// Whether a block's payload is signed apart from it, as from Gloas on.
    #[serde(default)]
    pub has_payloads: bool,
    /// The time of the slot or epoch, if the genesis time is known.
    pub due: Option<Period>,
    /// The time of its whole epoch, in any slot of which the validator may have to attest.
    pub epoch_time: Option<Period>,
    /// The period in which a request for the duty could have arrived.
    pub searched: Period,
    pub now_ms: u64,
}

impl Question {
    /// `clock` is the network if its genesis time applies to this cluster, and otherwise `None`.
    pub fn new(
        network: &Network,
        clock: Option<&Network>,
        pubkey: PublicKey,
        when: When,
        now_ms: u64,
    ) -> Result<Self, String> {
        let (epoch, slot) = match when {
            When::Slot(slot) => (network.epoch_at_slot(slot), Some(slot)),
            When::Epoch(epoch) => (epoch, None),
            When::LastEpoch => {
                let current_epoch = clock.and_then(|clock| clock.epoch_at_time(now_ms));
                let current_epoch = current_epoch
                    .ok_or("specify a slot or an epoch, because the genesis time is not known")?;
                (current_epoch.saturating_sub(1), None)
            }
        };

        let epoch_start_slot = epoch.saturating_mul(network.slots_per_epoch());
        let first_slot = slot.unwrap_or(epoch_start_slot);
        let last_slot =
            slot.unwrap_or(epoch_start_slot.saturating_add(network.slots_per_epoch() - 1));

        let epoch_start_ms = clock.and_then(|clock| clock.epoch_start_ms(epoch));
        let due = epoch_start_ms.map(|start_ms| {
            let time_after_slots =
                |slots: u64| start_ms.saturating_add(slots * network.slot_duration_ms());
            Period {
                from_ms: time_after_slots(first_slot - epoch_start_slot),
                to_ms: time_after_slots(last_slot - epoch_start_slot + 1),
            }
        });

        let epoch_ms = network.epoch_duration_ms();
        let epoch_time = epoch_start_ms.map(|from_ms| Period {
            from_ms,
            to_ms: from_ms.saturating_add(epoch_ms),
        });

        // Some messages are signed an epoch ahead, and an attestation can be included until the end
        // of the next epoch.
        let searched = match epoch_start_ms.filter(|start_ms| *start_ms <= now_ms) {
            Some(start_ms) => Period {
                from_ms: start_ms.saturating_sub(epoch_ms),
                to_ms: start_ms + 2 * epoch_ms,
            },
            None => Period {
                from_ms: now_ms.saturating_sub(RECENT_MS),
                to_ms: u64::MAX,
            },
        };

        Ok(Self {
            pubkey,
            epoch,
            first_slot,
            last_slot,
            is_one_slot: slot.is_some(),
            has_payloads: network.fork_at_epoch(epoch) >= Fork::Gloas,
            due,
            epoch_time,
            searched,
            now_ms,
        })
    }

    pub const fn slots(&self) -> RangeInclusive<Slot> {
        self.first_slot..=self.last_slot
    }

    pub fn is_about(&self, duty: AgreedDuty) -> bool {
        match duty {
            AgreedDuty::Block { slot } => self.slots().contains(&slot),
            AgreedDuty::Attestation { target_epoch, .. } => target_epoch == self.epoch,
            AgreedDuty::VoluntaryExit { .. } => false,
        }
    }

    pub fn is_due_at(&self, time_ms: u64) -> bool {
        self.due.is_some_and(|due| due.contains(time_ms))
    }

    pub fn is_in_epoch(&self, time_ms: u64) -> bool {
        self.epoch_time.is_some_and(|epoch| epoch.contains(time_ms))
    }

    /// Whether a search that began at `started` and has reached the records of `reached_ms` must
    /// end.
    pub fn is_out_of_time(&self, started: Instant, reached_ms: u64) -> bool {
        let is_late = reached_ms >= self.searched.to_ms;
        let time_limit = if is_late {
            LATE_SEARCH_TIME_MAX
        } else {
            SEARCH_TIME_MAX
        };
        started.elapsed() > time_limit
    }
}
