//! Floors: what a validator may have signed without a record. A floor is an assumption, so it is
//! kept apart from the history and can be corrected.

use super::{AgreedDuty, HistoryImport, ImportedAttestation, ImportedBlock};
use crate::clock::{CLOCKS_APART_MAX_MS, SlotClock};
use crate::primitives::{Epoch, PublicKey, Slot};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The highest slot, source and target that may have been signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Floor {
    /// No block at or below this slot may be signed.
    pub slot: Slot,
    /// No attestation with a source below this epoch may be signed.
    pub source: Epoch,
    /// No attestation with a target at or below this epoch may be signed.
    pub target: Epoch,
}

impl Floor {
    /// The highest slot and epochs that may be signed at this time. An epoch cannot be justified
    /// before it ends, so the source is one lower.
    pub fn ceiling(clock: SlotClock, now_ms: u64) -> Self {
        let ahead_ms = now_ms.saturating_add(clock.margin_ms());
        let target = clock.epoch_at(ahead_ms);
        Self {
            slot: clock.slot_at(ahead_ms),
            source: target.saturating_sub(1),
            target,
        }
    }

    /// A floor that covers every ceiling up to this time. It adds twice the tolerated clock skew:
    /// an earlier leader's clock may have been ahead of a voter's, and this node's clock behind
    /// that voter's.
    pub fn covering(clock: SlotClock, now_ms: u64) -> Self {
        Self::ceiling(clock, now_ms.saturating_add(2 * CLOCKS_APART_MAX_MS))
    }

    /// Whether the duty's slot or epochs are all at or below this floor.
    pub const fn covers(&self, duty: &AgreedDuty) -> bool {
        match *duty {
            AgreedDuty::Block { slot } => slot <= self.slot,
            AgreedDuty::Attestation {
                source_epoch,
                target_epoch,
            } => source_epoch <= self.source && target_epoch <= self.target,
            AgreedDuty::VoluntaryExit { .. } => true,
        }
    }

    /// Whether slot and target are at least the other's. The source is left out because an operator
    /// may lower it.
    pub const fn reaches(&self, other: &Self) -> bool {
        self.slot >= other.slot && self.target >= other.target
    }

    /// The field-wise maximum.
    pub fn max(self, other: Self) -> Self {
        Self {
            slot: self.slot.max(other.slot),
            source: self.source.max(other.source),
            target: self.target.max(other.target),
        }
    }

    /// The floor as one validator's history. It has no roots, so nothing at the floor can be
    /// repeated.
    pub const fn as_import(&self, public_key: PublicKey) -> HistoryImport {
        HistoryImport {
            public_key,
            block: Some(ImportedBlock {
                slot: self.slot,
                signing_root: None,
            }),
            attestation: Some(ImportedAttestation {
                max_source_epoch: self.source,
                max_target_epoch: self.target,
                at_max_target: None,
            }),
        }
    }
}

/// Why a floor was set. The text completes "the floor was set", and is stored in the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum FloorCause {
    /// The log does not account for some time.
    Gap,
    /// Nodes went on without a voter that may have had more records.
    Restart,
    /// A key came without a recent history.
    Import,
    /// The operator resumed the cluster.
    Resume,
}

impl fmt::Display for FloorCause {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Gap => "after an outage or a jump of the clocks",
            Self::Restart => "after a restart that may have lost records",
            Self::Import => "when the key was imported without a recent history",
            Self::Resume => "when the cluster was resumed",
        })
    }
}

/// The floor of the cluster or of one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ActiveFloor {
    pub marks: Floor,
    pub cause: FloorCause,
    /// When it was set, in milliseconds since the Unix epoch.
    pub set_at_ms: u64,
}

impl ActiveFloor {
    /// Covers both floors, with the cause and time of the one that lasts longer.
    pub fn max(self, other: Option<Self>) -> Self {
        let Some(other) = other else { return self };
        let longer = if self.marks.reaches(&other.marks) {
            self
        } else {
            other
        };

        Self {
            marks: self.marks.max(other.marks),
            ..longer
        }
    }

    /// Whether the floor was set by a clock that was ahead of this node's. A future floor that the
    /// operator chose on purpose with `cluster resume` does not count.
    pub fn is_ahead(&self, clock: SlotClock, now_ms: u64) -> bool {
        let latest_plausible_ms = now_ms.saturating_add(clock.margin_ms());
        let is_chosen_by_operator =
            self.cause == FloorCause::Resume && self.set_at_ms <= latest_plausible_ms;
        !is_chosen_by_operator
            && self.marks.target > Floor::covering(clock, now_ms).target.saturating_add(1)
    }

    /// Lowers the floor to `limit`. If `justified` is given, it becomes the source, because no
    /// attestation can have had a higher one.
    pub fn corrected(self, limit: Floor, justified: Option<Epoch>) -> Self {
        let target = self.marks.target.min(limit.target);
        let source = justified.unwrap_or(self.marks.source).min(target);

        Self {
            marks: Floor {
                slot: self.marks.slot.min(limit.slot),
                source,
                target,
            },
            ..self
        }
    }
}
