//! A holder's records in the slots of its file, beside the watermarks.
//!
//! A validator's [`Record`] takes one slot, so an order takes effect atomically. Whatever that slot
//! refers to must be synced before it is written: its sets, its sealed share and its watermarks. A
//! share that no record names is erased when the file is opened.

use crate::slot_file::SlotFile;
use consigner_keys::keyholder::shares::OwnKey;
use consigner_rules::primitives::{HolderId, OrderId};
use consigner_rules::slashing::ActiveFloor;
use consigner_rules::threshold::census::LastStop;
use consigner_rules::threshold::holder::Record;
use consigner_rules::threshold::resume::ALL_KEYS;
use consigner_rules::threshold::{HolderSet, ShareId, Stop};
use consigner_rules::{PublicKey, SealedKey, codec};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// A key that a service has wrapped does not fit one slot.
const KEY_PART_BYTES: usize = 192;

/// What a slot holds, if not watermarks.
#[derive(Serialize, Deserialize)]
pub(crate) enum Entry {
    Record(PublicKey, StoredRecord),
    Share(OrderId, SealedKey),
    Set(HolderSet),
    /// The id of an [`OwnKey`], and a numbered part of its encoding.
    KeyPart([u8; 16], usize, ByteBuf),
}

/// A [`Record`] that names each set by the index of its slot.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct StoredRecord {
    last_stop: Option<(OrderId, u64, Option<usize>)>,
    share: Option<ShareId>,
    accepted_as: Option<HolderId>,
    sets: Vec<usize>,
    floor: Option<ActiveFloor>,
}

impl StoredRecord {
    pub(crate) fn last_stop(&self) -> Option<LastStop> {
        let (_, at_ms, next) = self.last_stop?;
        let is_deletion = next.is_none();
        Some(LastStop { at_ms, is_deletion })
    }

    /// The fields that signing needs, which take no allocation.
    pub(crate) fn for_signing(&self) -> Record {
        Record {
            share: self.share,
            accepted_as: self.accepted_as,
            floor: self.floor,
            ..Record::default()
        }
    }

    pub(crate) const fn awaits_share(&self) -> bool {
        self.share.is_none() && matches!(self.last_stop, Some((_, _, Some(_))))
    }

    fn set_slots(&self) -> impl Iterator<Item = usize> {
        let next = self.last_stop.and_then(|(_, _, next)| next);
        self.sets.iter().copied().chain(next)
    }
}

/// The entries of the file, each with its slots.
#[derive(Default)]
pub(crate) struct ShareRecords {
    records: BTreeMap<PublicKey, (usize, StoredRecord)>,
    shares: BTreeMap<PublicKey, (usize, SealedKey)>,
    sets: BTreeMap<usize, HolderSet>,
    own_keys: BTreeMap<[u8; 16], (Vec<usize>, OwnKey)>,
    /// How often the records name each set, by its slot.
    set_uses: BTreeMap<usize, usize>,
    /// How many records have been written since the file was opened.
    revision: u64,
}

impl ShareRecords {
    /// Fails with the slot of a record that has lost a set or its watermarks.
    pub(crate) fn load(
        file: &SlotFile,
        entries: Vec<(usize, Entry)>,
        has_watermarks: impl Fn(&PublicKey) -> bool,
    ) -> Result<Self, usize> {
        let mut loaded = Self::default();
        let mut shares = Vec::new();
        let mut key_parts: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        for (slot, entry) in entries {
            match entry {
                Entry::Record(key, record) => drop(loaded.records.insert(key, (slot, record))),
                Entry::Share(dealing, sealed) => shares.push((slot, dealing, sealed)),
                Entry::Set(set) => drop(loaded.sets.insert(slot, set)),
                Entry::KeyPart(id, number, bytes) => {
                    key_parts
                        .entry(id)
                        .or_default()
                        .insert(number, (slot, bytes));
                }
            }
        }

        for (key, (slot, record)) in &loaded.records {
            let has_sets = record.set_slots().all(|set| loaded.sets.contains_key(&set));
            if !has_sets || (record.accepted_as.is_some() && !has_watermarks(key)) {
                return Err(*slot);
            }
            for set in record.set_slots() {
                *loaded.set_uses.entry(set).or_default() += 1;
            }
        }

        for (id, parts) in key_parts {
            let slots: Vec<_> = parts.values().map(|(slot, _)| *slot).collect();
            let bytes: Vec<_> = parts.into_values().flat_map(|(_, bytes)| bytes).collect();
            match codec::decode(&bytes) {
                Ok(key) => drop(loaded.own_keys.insert(id, (slots, key))),
                // A crash came while the key was written or erased.
                Err(_) => slots.into_iter().for_each(|slot| file.erase(slot)),
            }
        }

        for (slot, dealing, sealed) in shares {
            let accepted = loaded
                .stored(&sealed.public_key)
                .and_then(|record| record.share);
            if accepted.is_some_and(|share| share.dealing == dealing) {
                loaded.shares.insert(sealed.public_key, (slot, sealed));
            } else {
                file.erase(slot);
            }
        }
        Ok(loaded)
    }

    /// A number that changes whenever a record does.
    pub(crate) const fn revision(&self) -> u64 {
        self.revision
    }

    pub(crate) fn stored(&self, key: &PublicKey) -> Option<&StoredRecord> {
        self.records.get(key).map(|(_, record)| record)
    }

    pub(crate) fn resume_floor(&self) -> Option<ActiveFloor> {
        self.stored(&ALL_KEYS)?.floor
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (&PublicKey, &StoredRecord)> {
        self.records.iter().map(|(key, (_, record))| (key, record))
    }

    pub(crate) fn keys_after(&self, after: Option<PublicKey>) -> impl Iterator<Item = PublicKey> {
        // That is the lowest key, and no validator's.
        let start = Bound::Excluded(after.unwrap_or(ALL_KEYS));
        self.records
            .range((start, Bound::Unbounded))
            .map(|(key, _)| *key)
    }

    pub(crate) fn record(&self, key: &PublicKey) -> Record {
        let Some(stored) = self.stored(key) else {
            return Record::default();
        };

        let set = |slot: usize| self.sets[&slot].clone();
        Record {
            last_stop: stored.last_stop.map(|(id, at_ms, next)| Stop {
                id,
                at_ms,
                next: next.map(set),
            }),
            sets: stored.sets.iter().copied().map(set).collect(),
            ..stored.for_signing()
        }
    }

    /// Writes the record, and erases a share that it no longer has.
    pub(crate) fn put_record(&mut self, file: &SlotFile, key: PublicKey, record: Record) {
        let Record {
            last_stop,
            share,
            accepted_as,
            sets,
            floor,
        } = record;
        let mut slot_of = |set| self.put_set(file, &set);
        let stored = StoredRecord {
            last_stop: last_stop.map(|stop| (stop.id, stop.at_ms, stop.next.map(&mut slot_of))),
            share,
            accepted_as,
            sets: sets.into_iter().map(slot_of).collect(),
            floor,
        };

        let slot = self.records.get(&key).map(|(slot, _)| *slot);
        let slot = file.write(slot, &Entry::Record(key, stored.clone()));
        for set in stored.set_slots() {
            *self.set_uses.entry(set).or_default() += 1;
        }
        let former = self.records.insert(key, (slot, stored));
        for set in former.iter().flat_map(|(_, former)| former.set_slots()) {
            self.set_uses.entry(set).and_modify(|uses| *uses -= 1);
        }
        self.revision += 1;

        if share.is_none()
            && let Some((slot, _)) = self.shares.remove(&key)
        {
            file.erase(slot);
        }
    }

    /// Writes the set unless the file has it, and returns its slot.
    pub(crate) fn put_set(&mut self, file: &SlotFile, set: &HolderSet) -> usize {
        if let Some((slot, _)) = self.sets.iter().find(|(_, known)| *known == set) {
            return *slot;
        }
        let slot = file.write(None, &Entry::Set(set.clone()));
        self.sets.insert(slot, set.clone());
        slot
    }

    pub(crate) fn sealed_share(&self, key: &PublicKey) -> Option<&SealedKey> {
        self.shares.get(key).map(|(_, sealed)| sealed)
    }

    pub(crate) fn put_share(&mut self, file: &SlotFile, dealing: OrderId, sealed: SealedKey) {
        let slot = self.shares.get(&sealed.public_key).map(|(slot, _)| *slot);
        let slot = file.write(slot, &Entry::Share(dealing, sealed.clone()));
        self.shares.insert(sealed.public_key, (slot, sealed));
    }

    pub(crate) fn own_keys(&self) -> impl Iterator<Item = &OwnKey> {
        self.own_keys.values().map(|(_, key)| key)
    }

    pub(crate) fn put_own_key(&mut self, file: &SlotFile, key: OwnKey) {
        let id = key.wrapped.id;
        self.own_keys.entry(id).or_insert_with(|| {
            let write = |(number, part): (usize, &[u8])| {
                file.write(None, &Entry::KeyPart(id, number, ByteBuf::from(part)))
            };
            let bytes = codec::encode(&key);
            (
                bytes
                    .chunks(KEY_PART_BYTES)
                    .enumerate()
                    .map(write)
                    .collect(),
                key,
            )
        });
    }

    /// Erases the sets and keys that nothing refers to, except `key_in_use`. All records and shares
    /// must have been synced.
    pub(crate) fn erase_unused(&mut self, file: &SlotFile, key_in_use: Option<[u8; 16]>) {
        if self.sets.len() > 1 {
            self.set_uses.retain(|_, uses| *uses > 0);
            for (slot, _) in self
                .sets
                .extract_if(.., |slot, _| !self.set_uses.contains_key(slot))
            {
                file.erase(slot);
            }
        }

        // There are several keys only during a rewrap, so most orders need not look at every share.
        if self.own_keys.len() > 1 {
            let mut used: BTreeSet<_> = key_in_use.into_iter().collect();
            used.extend(self.shares.values().map(|(_, sealed)| sealed.data_key));
            for (_, (slots, _)) in self.own_keys.extract_if(.., |id, _| !used.contains(id)) {
                slots.into_iter().for_each(|slot| file.erase(slot));
            }
        }
    }
}
