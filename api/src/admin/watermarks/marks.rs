//! The low watermarks of one validator.

use crate::wire;
use consigner_rules::slashing::History;

/// The low watermarks of one validator; `None` where it signed nothing of that kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Marks {
    pub(super) slot: Option<u64>,
    pub(super) source: Option<u64>,
    pub(super) target: Option<u64>,
}

impl Marks {
    pub(super) fn of(history: &History) -> Self {
        let vote = history.attestation.as_ref();
        Self {
            slot: history.block.map(|block| block.max_slot),
            source: vote.map(|vote| vote.max_source),
            target: vote.map(|vote| vote.max_target),
        }
    }

    pub(super) fn to_wire(self) -> wire::Marks {
        let text = |mark: Option<u64>| mark.map(|mark| mark.to_string());
        wire::Marks {
            slot: text(self.slot),
            source_epoch: text(self.source),
            target_epoch: text(self.target),
        }
    }

    /// The field-wise maximum of both sets of watermarks.
    pub(super) fn raised_to(self, other: Self) -> Self {
        Self {
            slot: self.slot.max(other.slot),
            source: self.source.max(other.source),
            target: self.target.max(other.target),
        }
    }
}
