//! Builds a complete [`Interchange`], with every record, from changes in log order.
//!
//! The changes may span several successive cluster ids. Imported history appears only as its
//! maxima, which is all that the cluster keeps. Exits are omitted: they are not slashable and the
//! format has no field for them.

use super::{Interchange, SignedAttestation, SignedBlock};
use crate::command::{Change, Floor, HistoryImport, SignedRecord};
use crate::primitives::{PublicKey, Root};
use crate::slashing::{ActiveFloor, AgreedDuty};
use std::collections::{BTreeMap, BTreeSet};

/// Adds the records of one change and returns their number.
///
/// Floors are ignored here, because they can be corrected later or apply to all validators. A
/// caller that has all of a cluster's changes should use [`Complete`], which handles floors. A
/// caller that has only some changes should add the minimal export of the live state, which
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

/// Builds a complete interchange from all of a cluster's changes, without the live state.
///
/// A restored cluster's changes lack the histories that came from the backup. Unless the old
/// cluster's changes are added too, the caller must add the baseline with
/// [`Complete::add_history`].
#[derive(Debug, Clone)]
pub struct Complete {
    file: Interchange,
    /// Validators that a floor applies to even if they have no records.
    keys: BTreeSet<PublicKey>,
    /// The maxima of the floors that were merged into all histories.
    floor: Option<Floor>,
    floors: Floors,
}

impl Complete {
    /// An empty builder.
    #[must_use]
    pub const fn new(genesis_validators_root: Root) -> Self {
        Self {
            file: Interchange::new(genesis_validators_root),
            keys: BTreeSet::new(),
            floor: None,
            floors: Floors(BTreeMap::new()),
        }
    }

    /// Adds a change and returns the number of validator records in it.
    pub fn add(&mut self, change: &Change) -> usize {
        if let Change::KeyAdded(public_key) = change {
            self.keys.insert(*public_key);
        }
        if let Change::Resumed(floor) = change {
            self.floor = Some(floor.max(self.floor.unwrap_or(*floor)));
        }

        self.floors.add(change);
        add_change(&mut self.file, change)
    }

    /// Adds a history from a gap's baseline: the watermarks that were stored in place of the lost
    /// changes.
    pub fn add_history(&mut self, history: &HistoryImport) -> usize {
        add_history(&mut self.file, history)
    }

    /// Returns the file for the validators in `only`, or for all. As in the cluster, a floor
    /// applies to every validator, whether added before or after it.
    #[must_use]
    pub fn finish(mut self, only: Option<&BTreeSet<PublicKey>>) -> Interchange {
        let public_keys: BTreeSet<PublicKey> = self
            .file
            .validators
            .keys()
            .copied()
            .chain(self.keys)
            .collect();

        for public_key in public_keys {
            let merged = self.floor.map(|floor| floor.as_import(public_key));
            for floor in merged.into_iter().chain(self.floors.of(public_key)) {
                add_history(&mut self.file, &floor);
            }
        }

        if let Some(only) = only {
            self.file
                .validators
                .retain(|public_key, _| only.contains(public_key));
        }

        self.file
    }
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
            for (_, floor) in self
                .0
                .iter_mut()
                .filter(|(public_key, _)| public_key.is_some())
            {
                *floor = floor.corrected(*limit, *justified);
            }
        }
    }

    /// A validator's floor in the form of a history.
    #[must_use]
    pub fn of(&self, public_key: PublicKey) -> Option<HistoryImport> {
        let floors = [None, Some(public_key)]
            .into_iter()
            .filter_map(|owner| Some(self.0.get(&owner)?.marks));
        Some(floors.reduce(Floor::max)?.as_import(public_key))
    }
}

#[cfg(test)]
mod tests;
