//! Models other signers' importers. After importing our export, each must refuse every message that
//! conflicts with one signed before.

use consigner_rules::command::{HistoryImport, ImportedAttestation, ImportedBlock};
use consigner_rules::interchange::{Interchange, Records, SignedAttestation};
use consigner_rules::{PublicKey, Root};
use std::collections::BTreeMap;

const CHAIN: Root = Root([9; 32]);
const KEY: PublicKey = PublicKey([1; 48]);
const ROOT: Root = Root([5; 32]);
const THEIRS: Root = Root([6; 32]);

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

/// Web3Signer inserts each record, and raises its watermarks to the lowest that it has inserted.
/// One failed insert discards the validator's whole import.
fn web3signer(known: &mut Known, records: &Records) {
    let mut after = known.clone();
    let mut inserted = Records::default();
    for block in &records.blocks {
        match insert(&mut after.blocks, block.slot, block.signing_root) {
            Insert::Done => inserted.blocks.push(*block),
            Insert::Skipped => {}
            Insert::Failed => return,
        }
    }
    for vote in &records.attestations {
        match insert(&mut after.votes, vote.target_epoch, vote.signing_root) {
            Insert::Done => inserted.attestations.push(*vote),
            Insert::Skipped => {}
            Insert::Failed => return,
        }
    }

    let votes = || inserted.attestations.iter();
    after.slot = after
        .slot
        .max(inserted.blocks.iter().map(|block| block.slot).min());
    after.source = after
        .source
        .max(votes().map(|vote| vote.source_epoch).min());
    after.target = after
        .target
        .max(votes().map(|vote| vote.target_epoch).min());
    *known = after;
}

enum Insert {
    Done,
    Skipped,
    Failed,
}

fn insert(rows: &mut BTreeMap<u64, Option<Root>>, at: u64, root: Option<Root>) -> Insert {
    match (rows.get(&at), root) {
        // A record without a root matches only rows without one; otherwise it violates the unique
        // index.
        (Some(Some(_)), None) => Insert::Failed,
        (Some(_), _) => Insert::Skipped,
        (None, root) => {
            rows.insert(at, root);
            Insert::Done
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
        (6, 4, None),
        (6, 4, Some((3, ROOT))),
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

/// The signers that an export may come to: a new one, and every one that holds a block or a vote
/// near the history's newest. It has signed that message itself, or imported it without a root.
fn previous_signers(history: &HistoryImport) -> Vec<Known> {
    let near = |newest: Option<u64>| {
        let places = newest
            .into_iter()
            .flat_map(|newest| newest.saturating_sub(2)..=newest + 2);
        let rows = places.flat_map(|place| [Some((place, Some(THEIRS))), Some((place, None))]);
        rows.chain([None]).collect::<Vec<_>>()
    };
    let votes = history.attestation;

    let mut signers = Vec::new();
    for block in near(history.block.map(|block| block.slot)) {
        for vote in near(votes.map(|votes| votes.max_target_epoch)) {
            signers.push(Known {
                slot: block.map(|(slot, _)| slot),
                source: vote.map(|(target, _)| target.saturating_sub(1)),
                target: vote.map(|(target, _)| target),
                blocks: block.into_iter().collect(),
                votes: vote.into_iter().collect(),
            });
        }
    }
    signers
}

/// The validator's records in the file that a deletion or an export writes.
fn exported(history: &HistoryImport) -> Records {
    let file = Interchange::for_other_signers(CHAIN, [history.clone()]);
    let read = Interchange::parse(file.to_json()).unwrap();
    read.validators().get(&KEY).cloned().unwrap_or_default()
}

#[test]
fn every_importer_knows_afterwards_what_was_signed() {
    for history in histories() {
        let records = exported(&history);
        let votes = history.attestation;

        for (name, import) in IMPORTERS {
            for mut known in previous_signers(&history) {
                import(&mut known, &records);
                let what = format!("{name}: {history:?} as {records:?}: {known:?}");
                assert!(
                    known.slot >= history.block.map(|block| block.slot),
                    "{what}"
                );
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
fn an_export_of_an_export_is_the_same() {
    for history in histories() {
        let file = Interchange::for_other_signers(CHAIN, [history]);
        assert_eq!(Interchange::for_other_signers(CHAIN, file.reduce()), file);
    }
}
