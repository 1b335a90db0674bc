//! Models other signers' importers. After importing our export, each must refuse every message that
//! conflicts with one signed before.

use consigner_rules::command::{HistoryImport, ImportedAttestation, ImportedBlock};
use consigner_rules::interchange::adjust_for_other_signers;
use consigner_rules::interchange::{Interchange, Records, SignedAttestation};
use consigner_rules::{PublicKey, Root};
use std::collections::BTreeMap;

const CHAIN: Root = Root([9; 32]);
const KEY: PublicKey = PublicKey([1; 48]);
const ROOT: Root = Root([5; 32]);

/// A signer's stored history for one validator.
#[derive(Debug, Clone, Default)]
struct Known {
    /// Greatest slot, source and target: nothing at or below slot and target is signed, nothing
    /// below the source.
    slot: Option<u64>,
    source: Option<u64>,
    target: Option<u64>,
    /// Rows that Web3Signer holds, unique by slot and by target.
    blocks: BTreeMap<u64, Option<Root>>,
    votes: BTreeMap<u64, Option<Root>>,
}

type Importer = fn(&mut Known, &Records);

/// Lighthouse and Teku keep the greatest numbers, whatever the records are like.
fn maxima(known: &mut Known, records: &Records) {
    known.slot = known
        .slot
        .max(records.blocks.iter().map(|block| block.slot).max());
    known.source = known.source.max(
        records
            .attestations
            .iter()
            .map(|vote| vote.source_epoch)
            .max(),
    );
    known.target = known.target.max(
        records
            .attestations
            .iter()
            .map(|vote| vote.target_epoch)
            .max(),
    );
}

/// Nimbus combines the maxima into one vote, and skips it unless its source is before its target.
fn nimbus(known: &mut Known, records: &Records) {
    let source = records
        .attestations
        .iter()
        .map(|vote| vote.source_epoch)
        .max();
    let target = records
        .attestations
        .iter()
        .map(|vote| vote.target_epoch)
        .max();
    let votes = if source < target {
        records.attestations.clone()
    } else {
        Vec::new()
    };
    maxima(
        known,
        &Records {
            attestations: votes,
            ..records.clone()
        },
    );
}

/// Prysm and Lodestar skip votes whose source is after their target.
fn ordered(known: &mut Known, records: &Records) {
    let is_ordered = |vote: &&SignedAttestation| vote.source_epoch <= vote.target_epoch;
    let attestations = records
        .attestations
        .iter()
        .filter(is_ordered)
        .copied()
        .collect();
    maxima(
        known,
        &Records {
            attestations,
            ..records.clone()
        },
    );
}

/// Web3Signer inserts each record, with its root if any. One failed insert discards the validator's
/// whole import.
fn web3signer(known: &mut Known, records: &Records) {
    let mut after = known.clone();
    let blocks = records
        .blocks
        .iter()
        .map(|block| (block.slot, block.signing_root));
    let votes = records
        .attestations
        .iter()
        .map(|vote| (vote.target_epoch, vote.signing_root));

    if !blocks.into_iter().all(|row| insert(&mut after.blocks, row)) {
        return;
    }
    if !votes.into_iter().all(|row| insert(&mut after.votes, row)) {
        return;
    }

    maxima(&mut after, records);
    *known = after;
}

fn insert(rows: &mut BTreeMap<u64, Option<Root>>, (at, root): (u64, Option<Root>)) -> bool {
    match (rows.get(&at), root) {
        // A record without a root matches only rows without one; otherwise it violates the unique
        // index.
        (Some(Some(_)), None) => false,
        (Some(_), _) => true,
        (None, root) => {
            rows.insert(at, root);
            true
        }
    }
}

const IMPORTERS: [(&str, Importer); 4] = [
    ("maxima", maxima),
    ("nimbus", nimbus),
    ("ordered", ordered),
    ("web3signer", web3signer),
];

/// All histories that a cluster may have: signed here, imported, raised, floored.
fn histories() -> Vec<HistoryImport> {
    let blocks = [None, Some(None), Some(Some(ROOT))];
    let votes = [
        (3, 4, Some((3, ROOT))),
        (3, 4, None),
        (4, 4, None),
        (3, 9, Some((2, ROOT))),
        (0, 0, None),
    ];

    let mut all = Vec::new();
    for block in blocks {
        let block = block.map(|signing_root| ImportedBlock {
            slot: 70,
            signing_root,
        });
        all.push(HistoryImport {
            public_key: KEY,
            block,
            attestation: None,
        });
        for (max_source_epoch, max_target_epoch, at_max_target) in votes {
            let attestation = Some(ImportedAttestation {
                max_source_epoch,
                max_target_epoch,
                at_max_target,
            });
            all.push(HistoryImport {
                public_key: KEY,
                block,
                attestation,
            });
        }
    }
    all
}

/// The history of the validator's previous signer: everything that was not signed or raised here.
fn before(history: &HistoryImport) -> Known {
    let mut known = Known::default();
    if let Some(block) = history.block {
        let slot = if block.signing_root.is_none() {
            block.slot
        } else {
            block.slot - 9
        };
        known.slot = Some(slot);
        known.blocks.insert(slot, Some(ROOT));
    }

    if let Some(votes) = history.attestation {
        let ImportedAttestation {
            max_source_epoch: source,
            max_target_epoch: target,
            at_max_target,
        } = votes;
        let is_theirs = at_max_target.is_none() && source < target;
        let target = if is_theirs {
            target
        } else {
            target.saturating_sub(2)
        };
        known.source = Some(source.min(target));
        known.target = Some(target);
        known.votes.insert(target, Some(ROOT));
    }
    known
}

#[test]
fn every_importer_knows_afterwards_what_was_signed() {
    for history in histories() {
        let file = Interchange::minimal(CHAIN, [adjust_for_other_signers(history.clone())]);
        let read = Interchange::parse(file.to_json()).unwrap();
        let Some(records) = read.validators().get(&KEY) else {
            assert_eq!((history.block, history.attestation), (None, None));
            continue;
        };

        for (name, import) in IMPORTERS {
            // The validator may return to its previous signer.
            for mut known in [Known::default(), before(&history)] {
                import(&mut known, records);
                let what = format!("{name}: {history:?} as {records:?}: {known:?}");
                assert!(
                    known.slot >= history.block.map(|block| block.slot),
                    "{what}"
                );
                let votes = history.attestation;
                assert!(
                    known.source >= votes.map(|votes| votes.max_source_epoch),
                    "{what}"
                );
                assert!(
                    known.target >= votes.map(|votes| votes.max_target_epoch),
                    "{what}"
                );
            }
        }
    }
}

#[test]
fn what_only_passed_through_leaves_as_it_came() {
    for history in histories() {
        let is_known = history
            .block
            .is_some_and(|block| block.signing_root.is_some())
            || history.attestation.is_some_and(|votes| {
                votes.at_max_target.is_some() || votes.max_source_epoch >= votes.max_target_epoch
            });
        assert!(
            is_known || adjust_for_other_signers(history.clone()) == history,
            "{history:?}"
        );
    }
}
