//! Passes every change of the replicated keys and data keys on to the keyring. Called by `apply`,
//! in log order; never waits.

use consigner_keys::KeyLoader;
use consigner_raft::KeyringUpdate;
use std::sync::Arc;

/// Applies one change.
pub fn feed(key_loader: &Arc<KeyLoader>, update: KeyringUpdate<'_>) {
    match update {
        KeyringUpdate::Added { sealed, data_key } => key_loader.add(sealed, data_key),
        KeyringUpdate::Removed(public_key) => key_loader.remove(public_key),
        KeyringUpdate::DataKeyAdded(data_key) => key_loader.add_data_key(data_key),
        KeyringUpdate::DataKeyRemoved(id) => key_loader.remove_data_key(id),
        KeyringUpdate::Replaced(state) => {
            key_loader.replace(
                state.data_keys().cloned().collect(),
                state.keys().cloned().collect(),
            );
        }
    }
}
