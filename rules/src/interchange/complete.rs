//! The records and floors that a cluster's changes contribute to a complete export.
//!
//! The changes may span several successive cluster ids. Imported history appears only as its
//! maxima, which is all that the cluster keeps. Exits are omitted: they are not slashable and the
//! format has no field for them.

use super::{Interchange, SignedAttestation, SignedBlock};
use crate::command::{Change, Floor, HistoryImport, SignedRecord};
use crate::primitives::PublicKey;
use crate::slashing::{ActiveFloor, AgreedDuty};
use std::collections::BTreeMap;

/// Adds the records of one change and returns their number.
///
/// Floors are ignored here, because they can be corrected later or apply to all validators. A
/// caller that has all of a cluster's changes must track the floors with [`Floors`] and add them
/// last. A caller that has only some changes must add the minimal export of the live state, which
/// includes the floor.
pub fn add_change(file: &mut Interchange, change: &Change) -> usize {
    if let Some(record) = change.signed() {
        return add_signed(file, &record);
    }

    if let Change::HistoryMerged(import) = change {
        add_history(file, import)
    } else {
        0
    }
}

fn add_signed(file: &mut Interchange, record: &SignedRecord<'_>) -> usize {
    let public_key = record.public_key;
    let signing_root = Some(record.signing_root);

    match record.duty {
        AgreedDuty::Block { slot } => file
            .records_mut(public_key)
            .blocks
            .push(SignedBlock { slot, signing_root }),
        AgreedDuty::Attestation {
            source_epoch,
            target_epoch,
        } => {
            let vote = SignedAttestation {
                source_epoch,
                target_epoch,
                signing_root,
            };
            file.records_mut(public_key).attestations.push(vote);
        }
        AgreedDuty::VoluntaryExit { .. } => return 0,
    }

    1
}

/// Adds a history known only by its maxima and returns the number of records.
pub fn add_history(file: &mut Interchange, history: &HistoryImport) -> usize {
    let minimal = Interchange::minimal(*file.genesis_validators_root(), [history.clone()]);

    let mut added = 0;
    for (public_key, records) in minimal.validators() {
        let existing = file.records_mut(*public_key);
        existing.blocks.extend(&records.blocks);
        existing.attestations.extend(&records.attestations);
        added += records.blocks.len() + records.attestations.len();
    }

    added
}

/// The floors in force after some changes, which must be added in log order.
#[derive(Debug, Clone, Default)]
pub struct Floors(BTreeMap<Option<PublicKey>, ActiveFloor>);

impl Floors {
    /// Ignores changes that are not about a floor.
    pub fn add(&mut self, change: &Change) {
        if let Change::FloorSet { public_key, floor } = change {
            self.0.insert(*public_key, *floor);
        }

        if let Change::KeyFloorsCorrected { limit, justified } = change {
            let key_floors = self
                .0
                .iter_mut()
                .filter(|(public_key, _)| public_key.is_some());
            for (_, floor) in key_floors {
                *floor = floor.corrected(*limit, *justified);
            }
        }
    }

    /// The higher of the cluster's floor and the validator's own, in the form of a history.
    #[must_use]
    pub fn of(&self, public_key: PublicKey) -> Option<HistoryImport> {
        let floors = [None, Some(public_key)]
            .into_iter()
            .filter_map(|owner| Some(self.0.get(&owner)?.marks));
        let highest = floors.reduce(Floor::max)?;
        Some(highest.as_import(public_key))
    }
}

#[cfg(test)]
mod tests;
