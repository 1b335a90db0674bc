//! Tells the keyring what `apply` did to the keys.
//!
//! The calls are synchronous and come before the index is reported as applied: a node never claims
//! to have applied a deletion while its keyring still signs with the key.

use consigner_rules::command::DataKey;
use consigner_rules::state::TouchedKeys;
use consigner_rules::{PublicKey, SealedKey, State};
use std::sync::Arc;

/// See [`crate::ClusterOptions::on_keys`].
pub type OnKeys = Arc<dyn Fn(KeyringUpdate<'_>) + Send + Sync>;

/// How the set of keys changed.
pub enum KeyringUpdate<'a> {
    /// One key was added or resealed.
    Added {
        sealed: &'a SealedKey,
        /// The data key that encrypts it.
        data_key: &'a DataKey,
    },
    /// One key was removed: nothing may be signed with it from this call on.
    Removed(&'a PublicKey),
    /// A data key was added. There may be no key sealed under it yet.
    DataKeyAdded(&'a DataKey),
    /// A data key was removed; no key is sealed under it any more.
    DataKeyRemoved(&'a [u8; 16]),
    /// The whole state was replaced, at startup or by a snapshot. The keyring must be rebuilt from
    /// it, dropping any key that the new state does not hold.
    Replaced(&'a State),
}

/// Reports each key that a batch touched, once, according to the state after the batch.
///
/// A data key is added before the keys sealed under it, and removed after them.
pub fn notify_keyring(on_keys: &dyn Fn(KeyringUpdate<'_>), state: &State, touched: &TouchedKeys) {
    for data_key in touched.data_keys.iter().filter_map(|id| state.data_key(id)) {
        on_keys(KeyringUpdate::DataKeyAdded(data_key));
    }

    for public_key in &touched.keys {
        let sealed = state
            .validator(public_key)
            .and_then(|validator| validator.key.as_deref());
        let data_key = sealed.and_then(|sealed| state.data_key(&sealed.data_key));
        match sealed.zip(data_key) {
            Some((sealed, data_key)) => on_keys(KeyringUpdate::Added { sealed, data_key }),
            None => on_keys(KeyringUpdate::Removed(public_key)),
        }
    }

    for id in touched
        .data_keys
        .iter()
        .filter(|id| state.data_key(id).is_none())
    {
        on_keys(KeyringUpdate::DataKeyRemoved(id));
    }
}

#[cfg(test)]
mod tests;
