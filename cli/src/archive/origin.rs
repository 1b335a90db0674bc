//! Finds validators whose history from before a restore is not in the rows of a database.

use consigner_node::archive::list_first_keys;
use consigner_rules::primitives::ClusterId;
use consigner_rules::{Change, PublicKey};
use std::collections::BTreeSet;

/// Tracks the rows of successive clusters. A restored cluster got its histories from a backup, not
/// from rows, so the rows of its predecessor are needed too.
#[derive(Debug, Default)]
pub(super) struct Origins {
    /// Whether a cluster that started from scratch was seen.
    has_first_cluster: bool,
    seen: BTreeSet<PublicKey>,
    /// Validators that signed, or were added without a history, before any row held their history.
    unknown: BTreeSet<PublicKey>,
}

impl Origins {
    pub(super) fn add(&mut self, change: &Change) {
        self.has_first_cluster |= matches!(change, Change::ClusterInitialised(_));
        let (key, has_history) = if let Some(signed) = change.signed() {
            (signed.public_key, false)
        } else if let Change::KeyAdded(key) = change {
            // In a restored cluster, the key may have an earlier history that these rows do not
            // show.
            (*key, self.has_first_cluster)
        } else if let Change::HistoryMerged(history) = change {
            (history.public_key, true)
        } else if let Change::FloorSet {
            public_key: Some(key),
            ..
        } = change
        {
            (*key, true)
        } else {
            return;
        };

        if self.seen.insert(key) && !has_history {
            self.unknown.insert(key);
        }
    }

    /// Describes the histories that are missing, listing only validators that pass `is_wanted`.
    /// Call it after adding the last row of `cluster`.
    pub(super) fn describe_missing(
        &self,
        cluster: &ClusterId,
        is_wanted: impl Fn(&PublicKey) -> bool,
    ) -> Option<String> {
        let unknown: Vec<&PublicKey> = self.unknown.iter().filter(|&key| is_wanted(key)).collect();
        if self.has_first_cluster && unknown.is_empty() {
            return None;
        }

        let listed = match unknown.len() {
            0 => String::new(),
            count => format!(
                ", and for some validators with rows: {count} ({})",
                list_first_keys(unknown)
            ),
        };

        Some(format!(
            "the export is incomplete, because cluster {cluster} was restored, or has written \
             nothing yet. Earlier signatures are missing for every validator that has no row in \
             its archive{listed}. Also export its predecessor cluster: run without --lineage, or \
             read the predecessor's database or a node's disk. If you cannot, raise the watermarks \
             on the signer that imports this file"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_rules::command::{ClusterIdentity, HistoryImport};
    use consigner_rules::{AgreedDuty, Root};

    const CLUSTER: ClusterId = ClusterId([7; 16]);

    fn initialised() -> Change {
        Change::ClusterInitialised(ClusterIdentity {
            cluster_id: CLUSTER,
            network: "mainnet".to_owned(),
            genesis_validators_root: Root([9; 32]),
        })
    }

    fn added(key: u8) -> Change {
        Change::KeyAdded(PublicKey([key; 48]))
    }

    fn signed(key: u8) -> Change {
        Change::SignedVia {
            public_key: PublicKey([key; 48]),
            duty: AgreedDuty::Block { slot: 77 },
            signing_root: Root([1; 32]),
            peer: "vc".to_owned(),
            node: 1,
        }
    }

    fn missing(rows: &[Change]) -> Option<String> {
        let mut origins = Origins::default();
        rows.iter().for_each(|change| origins.add(change));
        origins.describe_missing(&CLUSTER, |key| *key != PublicKey([8; 48]))
    }

    #[test]
    fn rows_that_begin_with_a_cluster_lack_nothing() {
        assert_eq!(
            missing(&[initialised(), added(1), signed(1), added(2)]),
            None
        );
        // The second cluster continues with the keys of the first, and adds one.
        assert_eq!(
            missing(&[
                initialised(),
                added(1),
                signed(1),
                signed(1),
                added(4),
                signed(4)
            ]),
            None
        );
    }

    #[test]
    fn a_restored_cluster_without_the_one_before_it_lacks_histories() {
        let history = HistoryImport {
            public_key: PublicKey([3; 48]),
            block: None,
            attestation: None,
        };
        let alone = missing(&[
            signed(1),
            added(2),
            Change::HistoryMerged(history),
            added(3),
            signed(8),
        ])
        .unwrap();

        assert!(
            alone.contains("with rows: 2 (0x0101") && alone.contains(", 0x0202"),
            "{alone}"
        );
        assert!(
            !alone.contains("0x0303") && !alone.contains("0x0808"),
            "told, or not asked for: {alone}"
        );
        assert!(
            missing(&[])
                .unwrap()
                .contains("no row in its archive. Also export")
        );

        // The preceding rows belong to an unrelated cluster.
        let unrelated = missing(&[initialised(), added(1), signed(1), signed(5)]).unwrap();
        assert!(unrelated.contains("with rows: 1 (0x0505"), "{unrelated}");
    }
}
