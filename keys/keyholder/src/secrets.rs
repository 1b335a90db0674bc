//! The master keys and data keys in a keyholder, and which of them may seal.

use crate::settings::Settings;
use consigner_keys::keyholder::{Parcel, Recipient, Refusal};
use consigner_keys::sealing::Fingerprint;
use consigner_keys::{MasterKey, PlainDataKey};
use consigner_rules::command::DataKey;
use consigner_rules::primitives::ClusterId;
use std::collections::BTreeMap;

/// A cluster has a current master key and a few previous ones.
const MASTER_KEYS_MAX: usize = 32;

/// A cluster has only a handful of data keys. Each takes a page of locked memory, hence the limit.
const DATA_KEYS_MAX: usize = 256;

/// A master key or data key. It may be used for sealing only if it is known solely to parties that
/// the [`Settings`] trust.
struct HeldKey<T> {
    key: T,
    may_seal: bool,
}

/// The master keys of the local sealer. Keys that may seal come first.
#[derive(Default)]
pub(crate) struct MasterKeys(Vec<HeldKey<MasterKey>>);

impl MasterKeys {
    pub(crate) fn add(&mut self, key: MasterKey, settings: &Settings) -> Result<(), Refusal> {
        let digest = key.digest();
        let is_known = self
            .0
            .iter()
            .any(|existing| existing.key.digest() == digest);
        if is_known {
            return Ok(());
        }

        if settings.key_file_digest == Some(digest) {
            self.0.insert(
                0,
                HeldKey {
                    key,
                    may_seal: true,
                },
            );
        } else if self.0.len() < MASTER_KEYS_MAX {
            self.0.push(HeldKey {
                key,
                may_seal: !settings.names_master_key(),
            });
        } else {
            return Err(Refusal::Overloaded);
        }
        Ok(())
    }

    pub(crate) fn fingerprints(&self) -> Vec<Fingerprint> {
        self.0
            .iter()
            .map(|master| master.key.fingerprint())
            .collect()
    }

    /// The fingerprint of the master key that wraps new data keys, unless the node asks for
    /// another.
    pub(crate) fn own_fingerprint(&self) -> Option<Fingerprint> {
        self.0
            .first()
            .filter(|master| master.may_seal)
            .map(|master| master.key.fingerprint())
    }

    pub(crate) fn new_data_key(
        &self,
        cluster_id: &ClusterId,
        requested_master: Option<Fingerprint>,
    ) -> Result<DataKey, Refusal> {
        let fingerprint = requested_master
            .or_else(|| self.own_fingerprint())
            .ok_or(Refusal::NoMasterKey)?;
        let master = self.master_key(fingerprint)?;
        if !master.may_seal {
            return Err(Refusal::ForeignMasterKey);
        }

        let (record, _plain) = master
            .key
            .new_data_key(cluster_id)
            .map_err(|_| Refusal::Failed)?;
        Ok(record)
    }

    /// Returns the data key, and whether it may seal.
    pub(crate) fn unwrap_data_key(
        &self,
        record: &DataKey,
        cluster_id: &ClusterId,
    ) -> Result<(PlainDataKey, bool), Refusal> {
        let fingerprint = MasterKey::fingerprint_in(record).map_err(|_| Refusal::Damaged)?;
        let master = self.master_key(fingerprint)?;

        let data_key = master
            .key
            .unwrap(record, cluster_id)
            .map_err(|_| Refusal::Damaged)?;
        Ok((data_key, master.may_seal))
    }

    pub(crate) fn to_parcels(&self, recipient: &Recipient) -> Result<Vec<Parcel>, Refusal> {
        self.0
            .iter()
            .map(|master| {
                Parcel::of_master_key(&master.key, recipient).map_err(|_| Refusal::Failed)
            })
            .collect()
    }

    fn master_key(&self, fingerprint: Fingerprint) -> Result<&HeldKey<MasterKey>, Refusal> {
        self.0
            .iter()
            .find(|master| master.key.fingerprint() == fingerprint)
            .ok_or(Refusal::NoMasterKey)
    }
}

/// The unwrapped data keys, by ID.
#[derive(Default)]
pub(crate) struct DataKeys(BTreeMap<[u8; 16], HeldKey<PlainDataKey>>);

impl DataKeys {
    /// Adds a data key. An existing key with the same ID is replaced only if the new one may seal
    /// and the old one may not. Permission to seal stays with the secret and is never transferred
    /// by ID, because the node chooses the ID.
    pub(crate) fn add(&mut self, key: PlainDataKey, may_seal: bool) -> Result<(), Refusal> {
        match self.0.get(key.id()) {
            Some(existing) if existing.may_seal || !may_seal => {}
            None if self.0.len() >= DATA_KEYS_MAX => return Err(Refusal::Overloaded),
            Some(_) | None => drop(self.0.insert(*key.id(), HeldKey { key, may_seal })),
        }
        Ok(())
    }

    pub(crate) fn retain_only(&mut self, ids: &[[u8; 16]]) {
        self.0.retain(|id, _| ids.contains(id));
    }

    /// Removes a key, and returns it with whether it may seal.
    pub(crate) fn take(&mut self, id: &[u8; 16]) -> Result<(PlainDataKey, bool), Refusal> {
        let held = self.0.remove(id).ok_or(Refusal::DataKeyClosed(*id))?;
        Ok((held.key, held.may_seal))
    }

    pub(crate) fn for_unsealing(&self, id: &[u8; 16]) -> Result<&PlainDataKey, Refusal> {
        Ok(&self.data_key(id)?.key)
    }

    pub(crate) fn for_sealing(&self, id: &[u8; 16]) -> Result<&PlainDataKey, Refusal> {
        let secret = self.data_key(id)?;
        if secret.may_seal {
            Ok(&secret.key)
        } else {
            Err(Refusal::ForeignMasterKey)
        }
    }

    pub(crate) fn to_parcels(
        &self,
        recipient: &Recipient,
    ) -> Result<Vec<([u8; 16], Parcel)>, Refusal> {
        let mut parcels = Vec::new();
        for (id, secret) in &self.0 {
            let parcel =
                Parcel::of_data_key(&secret.key, recipient).map_err(|_| Refusal::Failed)?;
            parcels.push((*id, parcel));
        }
        Ok(parcels)
    }

    fn data_key(&self, id: &[u8; 16]) -> Result<&HeldKey<PlainDataKey>, Refusal> {
        self.0.get(id).ok_or(Refusal::DataKeyClosed(*id))
    }
}
