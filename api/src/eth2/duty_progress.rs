//! Whether the cluster has signed a validator's block or vote, for whichever client.

use consigner_rules::slashing::AgreedDuty;
use consigner_rules::{PublicKey, State};
use std::cmp::Ordering;

/// Where a duty stands in its validator's history. A validator has one block for a slot and one
/// vote for a target epoch, whatever their content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DutyProgress {
    /// Nothing is recorded for it.
    Open,
    Signed,
    /// The history has reached or passed it, and does not say whether it was signed.
    Past,
}

impl DutyProgress {
    /// `None` for an exit, and for a key that the cluster does not hold.
    pub(super) fn of(state: &State, key: &PublicKey, duty: AgreedDuty) -> Option<Self> {
        let history = state.validator(key).filter(|_| state.holds(key))?.history;
        let (asked, newest) = match duty {
            AgreedDuty::Block { slot } => {
                let mark = history.block;
                (
                    slot,
                    mark.map(|mark| (mark.max_slot, mark.signed_root.is_some())),
                )
            }
            AgreedDuty::Attestation { target_epoch, .. } => {
                let mark = history.attestation;
                (
                    target_epoch,
                    mark.map(|mark| (mark.max_target, mark.newest.is_some())),
                )
            }
            AgreedDuty::VoluntaryExit { .. } => return None,
        };

        let Some((reached, is_signed_here)) = newest else {
            return Some(Self::Open);
        };
        Some(match reached.cmp(&asked) {
            Ordering::Less => Self::Open,
            Ordering::Equal if is_signed_here => Self::Signed,
            Ordering::Equal | Ordering::Greater => Self::Past,
        })
    }
}

/// Whether the two are for one slot or one target epoch, so that only one of them can be signed.
pub(super) fn is_same_duty(one: AgreedDuty, other: AgreedDuty) -> bool {
    match (one, other) {
        (
            AgreedDuty::Attestation {
                target_epoch: one, ..
            },
            AgreedDuty::Attestation {
                target_epoch: other,
                ..
            },
        ) => one == other,
        _ => one == other,
    }
}
