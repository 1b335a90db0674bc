//! Tests that a complete file holds every record once.

#![allow(clippy::unwrap_used, reason = "tests")]

use super::*;
use crate::command::ClusterIdentity;
use crate::command::{ImportedAttestation, ImportedBlock};
use crate::primitives::{ClusterId, Root};
use crate::slashing::Violation;

const KEY: PublicKey = PublicKey([1; 48]);
const OTHER: PublicKey = PublicKey([2; 48]);
const GENESIS: Root = Root([9; 32]);
const A: Root = Root([0xaa; 32]);

fn signed(public_key: PublicKey, duty: AgreedDuty) -> Change {
    Change::Signed {
        public_key,
        duty,
        signing_root: A,
        peer: "vc".to_owned(),
    }
}

fn signed_via(public_key: PublicKey, duty: AgreedDuty) -> Change {
    Change::SignedVia {
        public_key,
        duty,
        signing_root: A,
        peer: "vc".to_owned(),
        node: 3,
    }
}

const fn block(slot: u64) -> AgreedDuty {
    AgreedDuty::Block { slot }
}

const fn vote(source_epoch: u64, target_epoch: u64) -> AgreedDuty {
    AgreedDuty::Attestation {
        source_epoch,
        target_epoch,
    }
}

fn blocks(file: &Interchange, public_key: PublicKey) -> Vec<(u64, Option<Root>)> {
    file.validators()[&public_key]
        .blocks
        .iter()
        .map(|block| (block.slot, block.signing_root))
        .collect()
}

fn votes(file: &Interchange, public_key: PublicKey) -> Vec<(u64, u64, Option<Root>)> {
    let votes = file.validators()[&public_key].attestations.iter();
    votes
        .map(|vote| (vote.source_epoch, vote.target_epoch, vote.signing_root))
        .collect()
}

#[test]
fn every_record_is_there_in_either_form() {
    let mut file = Interchange::new(GENESIS);
    let changes = [
        signed(KEY, block(5)),
        signed_via(KEY, block(6)),
        signed(KEY, vote(1, 2)),
        signed_via(KEY, vote(2, 3)),
    ];

    assert_eq!(
        changes
            .iter()
            .map(|change| add_change(&mut file, change))
            .sum::<usize>(),
        4
    );

    assert_eq!(blocks(&file, KEY), [(5, Some(A)), (6, Some(A))]);
    assert_eq!(votes(&file, KEY), [(1, 2, Some(A)), (2, 3, Some(A))]);
    assert_eq!(file.genesis_validators_root(), &GENESIS);
}

#[test]
fn what_is_no_signature_is_no_record() {
    let identity = ClusterIdentity {
        cluster_id: ClusterId([7; 16]),
        network: "net".to_owned(),
        genesis_validators_root: GENESIS,
    };
    let (duty, violation) = (block(5), Violation::DoubleBlock { slot: 5 });
    let (public_key, signing_root, peer) = (KEY, A, "vc".to_owned());
    let exit = AgreedDuty::VoluntaryExit {
        epoch: 1,
        validator_index: 2,
    };
    let changes = [
        Change::ClusterInitialised(identity),
        Change::Refused {
            public_key,
            duty,
            signing_root,
            peer: peer.clone(),
            violation,
        },
        Change::RefusedVia {
            public_key,
            duty,
            signing_root,
            peer,
            violation,
            node: 3,
        },
        Change::KeyAdded(KEY),
        Change::KeyRemoved(KEY),
        Change::PolicyRenewed(2),
        signed(KEY, exit),
        signed_via(KEY, exit),
    ];

    let mut file = Interchange::new(GENESIS);
    assert_eq!(
        changes
            .iter()
            .map(|change| add_change(&mut file, change))
            .sum::<usize>(),
        0
    );
    assert!(file.validators().is_empty());
}

#[test]
fn imports_and_baselines_are_their_maxima() {
    let block = Some(ImportedBlock {
        slot: 9,
        signing_root: Some(A),
    });
    let import = HistoryImport {
        public_key: KEY,
        block,
        attestation: None,
    };
    let maxima = ImportedAttestation {
        max_source_epoch: 3,
        max_target_epoch: 4,
        at_max_target: None,
    };
    let baseline = HistoryImport {
        public_key: OTHER,
        block: None,
        attestation: Some(maxima),
    };

    let mut file = Interchange::new(GENESIS);
    assert_eq!(
        (
            add_change(&mut file, &Change::HistoryMerged(import)),
            add_history(&mut file, &baseline)
        ),
        (1, 1)
    );

    assert_eq!(
        (blocks(&file, KEY), votes(&file, OTHER)),
        (vec![(9, Some(A))], vec![(3, 4, None)])
    );
}
