//! What a backup has of each validator, to decide whether another backup makes it needless.

use consigner_rules::command::ClusterIdentity;
use consigner_rules::{HistoryImport, PublicKey, State};
use std::collections::BTreeMap;

pub(super) struct Contents {
    identity: Option<ClusterIdentity>,
    validators: BTreeMap<PublicKey, Entry>,
}

struct Entry {
    key: Key,
    deletions: u64,
    /// The highest slot, source epoch and target epoch.
    signed: [Option<u64>; 3],
}

/// In the order of what a restore gets back.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Absent,
    Shared,
    Whole,
}

impl Contents {
    pub fn of(state: &State) -> Self {
        let entry = |history: HistoryImport| {
            let public_key = history.public_key;
            let key = if state.holds_whole(&public_key) {
                Key::Whole
            } else if state.holds(&public_key) {
                Key::Shared
            } else {
                Key::Absent
            };
            let entry = Entry {
                key,
                deletions: state.deletions(&public_key),
                signed: [
                    history.block.map(|block| block.slot),
                    history.attestation.map(|vote| vote.max_source_epoch),
                    history.attestation.map(|vote| vote.max_target_epoch),
                ],
            };
            (public_key, entry)
        };
        Self {
            identity: state.identity().cloned(),
            validators: state.histories().map(entry).collect(),
        }
    }

    /// The validators of which this backup has a key or a history that all `others` lack.
    pub fn only_here(&self, others: &[Self]) -> Vec<PublicKey> {
        let chain = |backup: &Self| {
            backup
                .identity
                .as_ref()
                .map(|identity| identity.genesis_validators_root)
        };
        let is_covered = |public_key: &PublicKey, entry: &Entry| {
            let others = others.iter().filter(|other| chain(other) == chain(self));
            let mut found = others.filter_map(|other| {
                let is_same_cluster = other.identity == self.identity;
                Some((other.validators.get(public_key)?, is_same_cluster))
            });
            entry.is_empty()
                || found.any(|(newer, is_same_cluster)| newer.covers(entry, is_same_cluster))
        };

        let validators = self.validators.iter();
        validators
            .filter(|(public_key, entry)| !is_covered(public_key, entry))
            .map(|(public_key, _)| *public_key)
            .collect()
    }
}

impl Entry {
    fn is_empty(&self) -> bool {
        self.key == Key::Absent && self.signed == [None; 3]
    }

    fn covers(&self, older: &Self, is_same_cluster: bool) -> bool {
        // Another cluster may have deleted the key because it has moved to this one.
        let is_deleted = is_same_cluster && self.deletions > older.deletions;
        let has_history = std::iter::zip(self.signed, older.signed).all(|(new, old)| new >= old);
        has_history && (self.key >= older.key || is_deleted)
    }
}

#[cfg(test)]
mod tests {
    use super::Key::{Absent, Shared, Whole};
    use super::*;
    use consigner_rules::Root;
    use consigner_rules::primitives::ClusterId;

    const KEY: PublicKey = PublicKey([7; 48]);

    /// A backup of this cluster and chain, with one validator.
    fn backup([cluster, chain]: [u8; 2], key: Key, deletions: u64, epoch: Option<u64>) -> Contents {
        let entry = Entry {
            key,
            deletions,
            signed: [None, epoch, epoch],
        };
        Contents {
            identity: Some(ClusterIdentity {
                cluster_id: ClusterId([cluster; 16]),
                network: String::new(),
                genesis_validators_root: Root([chain; 32]),
            }),
            validators: [(KEY, entry)].into(),
        }
    }

    #[test]
    fn a_backup_is_needless_only_if_another_has_its_key_or_deletion_and_its_history() {
        let [same, other_cluster, other_chain] = [[1, 1], [2, 1], [2, 2]];
        let old = backup(same, Whole, 1, Some(5));

        for (case, new, is_needless) in [
            ("unchanged", backup(same, Whole, 1, Some(5)), true),
            ("deleted", backup(same, Absent, 2, Some(6)), true),
            ("split", backup(same, Shared, 2, Some(6)), true),
            ("restored", backup(other_cluster, Whole, 0, Some(6)), true),
            ("rolled back", backup(same, Absent, 1, Some(5)), false),
            ("less history", backup(same, Whole, 1, Some(4)), false),
            ("no history", backup(other_cluster, Whole, 0, None), false),
            (
                "only history",
                backup(other_cluster, Absent, 0, Some(6)),
                false,
            ),
            (
                "only shares",
                backup(other_cluster, Shared, 0, Some(6)),
                false,
            ),
            (
                "moved here",
                backup(other_cluster, Absent, 2, Some(6)),
                false,
            ),
            ("other chain", backup(other_chain, Whole, 1, Some(6)), false),
        ] {
            assert_eq!(old.only_here(&[new]).is_empty(), is_needless, "{case}");
        }
    }

    #[test]
    fn the_history_of_a_deleted_key_counts_too() {
        assert_eq!(backup([1, 1], Absent, 1, Some(5)).only_here(&[]), [KEY]);
        assert_eq!(backup([1, 1], Absent, 1, None).only_here(&[]), []);
    }
}
