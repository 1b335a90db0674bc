//! Passes every change of the replicated keys and data keys on to the keyring. Called by `apply`, in log order; never waits.

use consigner_keys::Custody;
use consigner_raft::KeyFeed;
use std::sync::Arc;

/// Takes one change.
pub fn feed(custody: &Arc<Custody>, feed: KeyFeed<'_>) {
    match feed {
        KeyFeed::Added { sealed, data_key } => custody.add(sealed, data_key),
        KeyFeed::Removed(public_key) => custody.remove(public_key),
        KeyFeed::DataKeyAdded(data_key) => custody.add_data_key(data_key),
        KeyFeed::DataKeyRemoved(id) => custody.remove_data_key(id),
        KeyFeed::Replaced(state) => {
            custody.replace(state.data_keys().cloned().collect(), state.keys().cloned().collect());
        }
    }
}
