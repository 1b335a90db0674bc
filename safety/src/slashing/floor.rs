//! Floors: what a validator may have signed without a record.
//!
//! Records can be missing after an outage, a restore or an import. But nothing is signed above the
//! *ceiling*, which follows the clock, so it is safe to treat everything up to the ceiling of that
//! moment as signed. That bound is a *floor*. It is an assumption, so it is kept apart from the
//! history and can be corrected.

use super::{AgreedDuty, HistoryImport, ImportedAttestation, ImportedBlock, Violation};
use crate::clock::{CLOCKS_APART_MAX_MS, SlotClock};
use crate::primitives::{Epoch, PublicKey, Slot};
use serde::{Deserialize, Serialize};
use std::fmt;

/// How far apart the clocks of two leaders can be: one may have been ahead of a voter's clock, and
/// the other behind it.
pub(crate) const LEADERS_APART_MAX_MS: u64 = 2 * CLOCKS_APART_MAX_MS;

/// The highest slot, source and target that may have been signed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Floor {
    /// No block at or below this slot may be signed.
    pub slot: Slot,
    /// No attestation with a source below this epoch may be signed.
    pub source: Epoch,
    /// No attestation with a target at or below this epoch may be signed.
    pub target: Epoch,
}

impl Floor {
    /// The highest slot and epochs that a duty can have at this moment. Every floor and every
    /// ceiling is this formula for some moment. An epoch cannot be justified before it ends, so the
    /// source is one lower than the target.
    const fn until(clock: SlotClock, moment_ms: u64) -> Self {
        let target = clock.epoch_at(moment_ms);
        Self {
            slot: clock.slot_at(moment_ms),
            source: target.saturating_sub(1),
            target,
        }
    }

    /// The highest slot and epochs that may be signed at this time, once the chain has begun.
    pub fn ceiling(clock: SlotClock, now_ms: u64) -> Self {
        Self::until(clock, now_ms.saturating_add(clock.margin_ms()))
    }

    /// The floor that covers every ceiling that any leader can have used up to this time. There is
    /// none before genesis, when nothing is signed.
    pub fn covering(clock: SlotClock, now_ms: u64) -> Option<Self> {
        let latest_ms = now_ms.saturating_add(LEADERS_APART_MAX_MS);
        clock
            .has_begun(latest_ms)
            .then(|| Self::ceiling(clock, latest_ms))
    }

    /// The floor that covers all epochs before this one. There is none before epoch 0.
    pub fn before(clock: SlotClock, epoch: Epoch) -> Option<Self> {
        (epoch > 0).then(|| Self::until(clock, clock.epoch_start_ms(epoch).saturating_sub(1)))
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

    /// Takes `self` as the ceiling, and refuses a duty above it. A slashable duty is also refused
    /// before the chain has begun, because no floor would cover it.
    pub const fn check_below(self, duty: &AgreedDuty, has_begun: bool) -> Result<(), Violation> {
        let is_slashable = !matches!(duty, AgreedDuty::VoluntaryExit { .. });
        if !self.covers(duty) || (is_slashable && !has_begun) {
            return Err(Violation::AboveCeiling(self));
        }
        Ok(())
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
    /// The cluster may have lost records where no gap shows it: the gap rule was off, or the node
    /// started from a copied disk.
    Restart,
    /// A key was imported under rules version 5. At that time, only a key without a recent history got a floor.
    Import,
    /// The operator resumed the cluster.
    Resume,
    /// A key was imported.
    NewKey,
}

impl fmt::Display for FloorCause {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Gap => "after an outage or a jump of the clocks",
            Self::Restart => "after a restart that may have lost records",
            Self::Import => "when the key was imported without a recent history",
            Self::Resume => "when the cluster was resumed",
            Self::NewKey => "when the key was imported",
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
    /// Refuses a duty that could conflict with a message under this floor.
    pub const fn check_above(self, duty: &AgreedDuty) -> Result<(), Violation> {
        match *duty {
            AgreedDuty::Block { slot } if slot <= self.marks.slot => {
                Err(Violation::BelowFloor(self))
            }
            AgreedDuty::Attestation { target_epoch, .. } if target_epoch <= self.marks.target => {
                Err(Violation::BelowFloor(self))
            }
            AgreedDuty::Attestation { source_epoch, .. } if source_epoch < self.marks.source => {
                Err(Violation::SourceBelowFloor {
                    asked: source_epoch,
                    floor: self,
                })
            }
            AgreedDuty::Block { .. }
            | AgreedDuty::Attestation { .. }
            | AgreedDuty::VoluntaryExit { .. } => Ok(()),
        }
    }

    /// The floor of a key that is imported again. Slot and target only rise. The source is replaced
    /// even if it is lower, because the operator may have stated it and the earlier one may have
    /// been a guess.
    #[must_use]
    pub fn replacing(self, earlier: Option<Self>) -> Self {
        let highest = earlier.map_or(self.marks, |earlier| earlier.marks.max(self.marks));
        let marks = Floor {
            source: self.marks.source,
            ..highest
        };
        Self { marks, ..self }
    }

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
