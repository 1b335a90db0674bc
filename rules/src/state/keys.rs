//! State changes for validator keys and the data keys that they are sealed under.
//!
//! History is only merged, never removed, so a deleted and reimported key keeps its watermarks.

use super::State;
use super::apply::BatchApplier;
use super::records;
use crate::command::{
    Change, DataKey, Floor, HistoryImport, KeyDeletion, Outcome, RULES_WITH_SPLIT, Rejection,
    ResealedKey, SealedKey,
};
use crate::hold::HoldCause;
use crate::key_sources::KeySources;
use crate::primitives::PublicKey;
use crate::slashing::History;
use std::collections::BTreeMap;
use std::sync::Arc;

impl State {
    /// How many keys may sign.
    #[must_use]
    pub fn key_count(&self) -> u64 {
        self.key_counts.values().sum()
    }

    /// How many of them are threshold keys, which have no data key.
    #[must_use]
    pub fn shared_key_count(&self) -> u64 {
        self.keys_under(&[0; 16])
    }

    /// Whether the cluster holds this key as shares.
    #[must_use]
    pub fn holds_shared(&self, public_key: &PublicKey) -> bool {
        let key = self
            .validator(public_key)
            .and_then(|validator| validator.key.as_ref());
        key.is_some_and(|key| key.is_shared())
    }

    /// Whether the cluster holds this key, and not as shares.
    #[must_use]
    pub fn holds_whole(&self, public_key: &PublicKey) -> bool {
        self.holds(public_key) && !self.holds_shared(public_key)
    }

    /// The keys whose secrets are in the state.
    pub fn whole_keys(&self) -> impl Iterator<Item = &Arc<SealedKey>> {
        self.keys().filter(|key| !key.is_shared())
    }

    /// How many validator keys are sealed under a data key.
    #[must_use]
    pub fn keys_under(&self, data_key: &[u8; 16]) -> u64 {
        self.key_counts.get(data_key).copied().unwrap_or_default()
    }

    /// How many validator keys are sealed under each data key, by id; zero for those without.
    #[must_use]
    pub fn keys_by_data_key(&self) -> BTreeMap<[u8; 16], u64> {
        self.data_keys()
            .map(|data_key| (data_key.id, self.keys_under(&data_key.id)))
            .collect()
    }

    /// Counts the keys from scratch.
    pub(super) fn count_keys(&self) -> BTreeMap<[u8; 16], u64> {
        let mut counts = BTreeMap::new();
        for sealed in self.keys() {
            *counts.entry(sealed.data_key).or_default() += 1;
        }
        counts
    }

    fn adjust_key_count(&mut self, sealed: &SealedKey, delta: i64) {
        let count = self.key_counts.entry(sealed.data_key).or_default();
        *count = count.saturating_add_signed(delta);
    }
}

impl BatchApplier<'_> {
    pub(super) fn add_data_key(&mut self, data_key: &DataKey) -> Outcome {
        match self.state.data_keys.get(&data_key.id) {
            Some(existing) if existing == data_key => Outcome::DataKeyHeld,
            Some(_) => Outcome::Rejected(Rejection::DataKeyConflict),
            None => {
                self.state
                    .digest
                    .replace(None, records::data_key_record(data_key));
                self.state.data_keys.insert(data_key.id, data_key.clone());
                self.touched.data_keys.insert(data_key.id);
                self.changes.push(Change::DataKeyAdded(data_key.id));
                Outcome::DataKeyHeld
            }
        }
    }

    /// Removes a data key. Rejected while the data key is in use, because the keys sealed under it
    /// could never be decrypted again.
    pub(super) fn remove_data_key(&mut self, id: &[u8; 16]) -> Outcome {
        let keys = self.state.keys_under(id);
        if keys > 0 {
            return Outcome::Rejected(Rejection::DataKeyInUse { keys });
        }

        self.state.key_counts.remove(id);
        let removed = self.state.data_keys.remove(id);
        if let Some(data_key) = &removed {
            self.state
                .digest
                .remove(&records::data_key_record(data_key));
            self.touched.data_keys.insert(*id);
            self.changes.push(Change::DataKeyRemoved(*id));
        }

        Outcome::DataKeyRemoved {
            was_held: removed.is_some(),
        }
    }

    /// Merges the history and then enables the key in one step, so that the key is never enabled
    /// without its history.
    pub(super) fn import_key(
        &mut self,
        sealed: &SealedKey,
        history: Option<&HistoryImport>,
        floor: Option<Floor>,
        deletions_seen: u64,
    ) -> Outcome {
        if let Some(history) = history.filter(|history| history.public_key != sealed.public_key) {
            let key = sealed.public_key;
            let history = history.public_key;
            return Outcome::Rejected(Rejection::ForeignHistory { key, history });
        }

        if !sealed.is_shared() && !self.state.data_keys.contains_key(&sealed.data_key) {
            return Outcome::Rejected(Rejection::UnknownDataKey);
        }

        let public_key = sealed.public_key;
        let deletions = self.state.deletions(&public_key);
        if deletions > deletions_seen {
            return Outcome::Rejected(Rejection::DeletedMeanwhile { deletions });
        }

        if let Some(history) = history {
            self.merge_history(history);
        }

        // A split or a repair neither starts a hold nor ends one.
        let was_signing = self.state.signs_with(&public_key);
        let earlier_hold = self.state.hold_of(&public_key);

        // A withheld key may sign elsewhere, so a split must not start it.
        let may_split =
            self.state.rules_version() >= RULES_WITH_SPLIT && !self.state.withholds(&public_key);
        if sealed.is_shared() && may_split {
            self.drop_whole_key(&public_key);
        }

        // A withheld key keeps its sealed secret, and is new in every other respect.
        let returns = self.state.withholds(&public_key) && !sealed.is_shared();
        let duplicate = self.state.holds(&public_key) && !returns;
        if !duplicate {
            self.raise_to_restore_floor(&public_key);
            if let Some(floor) = floor {
                self.set_key_floor(public_key, floor);
            }
            self.state
                .update_key_sources(&public_key, KeySources::imported);
        }

        if !self.state.holds(&public_key) {
            self.state.digest.replace(None, records::key_record(sealed));
            self.state.validators.entry(public_key).or_default().key =
                Some(Arc::new(sealed.clone()));
            self.state.adjust_key_count(sealed, 1);
            self.touched.keys.insert(public_key);
            self.changes.push(Change::KeyAdded(public_key));
        } else if let Some(floor) = floor.filter(|_| sealed.is_shared()) {
            // The holders have just set this floor, and the status should explain it.
            self.set_key_floor(public_key, floor);
        }

        // Only a take-over from a signer that was just stopped brings no floor.
        if was_signing {
            self.state.set_hold(&public_key, earlier_hold);
        } else if floor.is_some() {
            self.hold(&[public_key], HoldCause::Import, floor);
        }

        Outcome::KeyImported {
            public_key,
            duplicate,
        }
    }

    /// Makes room for the threshold key. This is no deletion: the key never leaves the cluster, so a
    /// restore must not leave it out.
    fn drop_whole_key(&mut self, public_key: &PublicKey) {
        let validator = self.state.validators.get_mut(public_key);
        if let Some(whole) =
            validator.and_then(|validator| validator.key.take_if(|key| !key.is_shared()))
        {
            self.state.digest.remove(&records::key_record(&whole));
            self.state.adjust_key_count(&whole, -1);
        }
    }

    /// Removes the key. Its history and deletion count are kept forever.
    pub(super) fn delete_key(&mut self, public_key: &PublicKey, deletions_seen: u64) -> Outcome {
        let public_key = *public_key;
        let Some(validator) = self.state.validators.get_mut(&public_key) else {
            return Outcome::KeyDeleted {
                public_key,
                status: KeyDeletion::NotFound,
            };
        };

        let deletions = validator.deletions;
        let has_floor = self.state.timeline.floor_with(validator.floor).is_some();
        let has_nothing_to_export = validator.history == History::default() && !has_floor;
        let status = match (&validator.key, has_nothing_to_export) {
            (Some(_), _) if deletions > deletions_seen => {
                return Outcome::Rejected(Rejection::DeletedMeanwhile { deletions });
            }
            (Some(_), _) => KeyDeletion::Deleted,
            (None, false) => KeyDeletion::NotActive,
            (None, true) => KeyDeletion::NotFound,
        };

        if let Some(sealed) = validator.key.take() {
            validator.deletions = deletions.saturating_add(1);

            let old_record =
                (deletions > 0).then(|| records::deletions_record(&public_key, deletions));
            let new_record = records::deletions_record(&public_key, validator.deletions);
            self.state.digest.replace(old_record, new_record);
            self.state.digest.remove(&records::key_record(&sealed));

            self.state.adjust_key_count(&sealed, -1);
            self.state
                .update_key_sources(&public_key, |sources| *sources = KeySources::default());
            self.touched.keys.insert(public_key);
            self.changes.push(Change::KeyRemoved(public_key));
        }

        Outcome::KeyDeleted { public_key, status }
    }

    pub(super) fn reseal(&mut self, resealed: &[ResealedKey]) -> Outcome {
        let mut counts_by_data_key: BTreeMap<[u8; 16], u64> = BTreeMap::new();
        for ResealedKey { from, sealed } in resealed {
            if self.replace_sealed_key(from, sealed) {
                *counts_by_data_key.entry(sealed.data_key).or_default() += 1;
            }
        }

        let replaced: u64 = counts_by_data_key.values().sum();
        self.changes.extend(
            counts_by_data_key
                .into_iter()
                .map(|(data_key, keys)| Change::KeysResealed { data_key, keys }),
        );

        Outcome::Resealed {
            replaced,
            skipped: resealed.len() as u64 - replaced,
        }
    }

    /// Replaces a stored key with `sealed`, if it is still sealed under `expected_data_key` and the
    /// cluster holds the new data key. Returns whether the key was replaced.
    fn replace_sealed_key(&mut self, expected_data_key: &[u8; 16], sealed: &SealedKey) -> bool {
        if !self.state.data_keys.contains_key(&sealed.data_key) {
            return false;
        }
        let Some(validator) = self.state.validators.get_mut(&sealed.public_key) else {
            return false;
        };
        let Some(existing) = validator
            .key
            .as_mut()
            .filter(|existing| existing.data_key == *expected_data_key)
        else {
            return false;
        };

        let old_key = std::mem::replace(existing, Arc::new(sealed.clone()));
        self.state.adjust_key_count(&old_key, -1);
        self.state.adjust_key_count(sealed, 1);
        self.touched.keys.insert(sealed.public_key);
        self.state.digest.replace(
            Some(records::key_record(&old_key)),
            records::key_record(sealed),
        );

        true
    }
}
