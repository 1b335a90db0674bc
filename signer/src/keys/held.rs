//! Which keys the cluster holds, and which it has deleted.

use consigner_raft::Cluster;
use consigner_rules::{PublicKey, State};
use std::collections::{BTreeMap, BTreeSet};

/// Those of `keys` that the cluster holds.
pub(crate) fn held_keys(cluster: &Cluster, keys: &[PublicKey]) -> BTreeSet<PublicKey> {
    select(cluster, keys, State::holds)
}

/// Those of `keys` whose import would be a duplicate.
pub(crate) fn signing_keys(cluster: &Cluster, keys: &[PublicKey]) -> BTreeSet<PublicKey> {
    select(cluster, keys, State::signs_with)
}

fn select(
    cluster: &Cluster,
    keys: &[PublicKey],
    is_wanted: fn(&State, &PublicKey) -> bool,
) -> BTreeSet<PublicKey> {
    cluster.read(|state| {
        keys.iter()
            .filter(|key| is_wanted(state, key))
            .copied()
            .collect()
    })
}

/// A snapshot of how often each key has been deleted.
pub(crate) struct Deletions(BTreeMap<PublicKey, u64>);

impl Deletions {
    /// The counts in this node's state. Take them after a barrier at the start of a call.
    pub(crate) fn seen(cluster: &Cluster) -> Self {
        cluster.read(|state| {
            let all = state
                .validators()
                .map(|(key, validator)| (*key, validator.deletions));
            Self(all.filter(|(_, deletions)| *deletions > 0).collect())
        })
    }

    pub(crate) fn of(&self, key: &PublicKey) -> u64 {
        self.0.get(key).copied().unwrap_or_default()
    }
}
