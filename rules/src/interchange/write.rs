//! Exports watermarks as an interchange file that any signer can import.

use super::{FORMAT_VERSION, Interchange, Records, SignedAttestation, SignedBlock};
use crate::command::{HistoryImport, ImportedAttestation, ImportedBlock};
use crate::primitives::{PublicKey, Root};
use serde::Serialize;

impl Interchange {
    /// The minimal interchange: at most one block and one attestation per validator, which cover
    /// everything signed.
    ///
    /// A validator that signed nothing is omitted, as Web3Signer does: every signer treats it as
    /// unknown either way.
    #[must_use]
    pub fn minimal(
        genesis_validators_root: Root,
        histories: impl IntoIterator<Item = HistoryImport>,
    ) -> Self {
        let mut interchange = Self::new(genesis_validators_root);
        for history in histories {
            if history.block.is_none() && history.attestation.is_none() {
                continue;
            }

            let records = interchange.records_mut(history.public_key);
            records
                .blocks
                .extend(history.block.as_ref().map(newest_block));
            records
                .attestations
                .extend(history.attestation.as_ref().map(covering_attestation));
        }

        interchange
    }

    /// Serializes the file: indented JSON, validators by public key, records in stored order,
    /// numbers as decimal strings, absent roots omitted. Equal interchanges give equal bytes.
    #[must_use]
    #[expect(
        clippy::expect_used,
        reason = "writing texts and lists to memory cannot fail"
    )]
    pub fn to_json(&self) -> String {
        let file = File {
            metadata: Metadata {
                interchange_format_version: FORMAT_VERSION,
                genesis_validators_root: self.genesis_validators_root,
            },
            data: self
                .validators
                .iter()
                .map(|(public_key, records)| Validator::new(public_key, records))
                .collect(),
        };

        let mut text = serde_json::to_string_pretty(&file).expect("texts and lists are JSON");
        text.push('\n');
        text
    }
}

/// Adapts the file to other signers' importers. For a validator with anything signed or raised
/// here, a newest block or vote whose root is unknown moves one slot or epoch later.
///
/// The original signer holds those records with their roots. Web3Signer cannot store a second
/// record for the same slot or target, and then imports nothing for the validator. Nimbus rejects a
/// file whose greatest source equals its greatest target.
#[must_use]
pub fn for_other_signers(mut history: HistoryImport) -> HistoryImport {
    let is_from_here = |votes: ImportedAttestation| {
        votes.at_max_target.is_some() || votes.max_source_epoch >= votes.max_target_epoch
    };
    let has_block = history
        .block
        .is_some_and(|block| block.signing_root.is_some());
    if !has_block && !history.attestation.is_some_and(is_from_here) {
        return history;
    }

    if let Some(block) = history.block.as_mut().filter(|_| !has_block) {
        block.slot = block.slot.saturating_add(1);
    }

    let is_unknown =
        |votes: &&mut ImportedAttestation| covering_attestation(votes).signing_root.is_none();
    if let Some(votes) = history.attestation.as_mut().filter(is_unknown) {
        votes.max_target_epoch = votes
            .max_target_epoch
            .max(votes.max_source_epoch)
            .saturating_add(1);
        votes.at_max_target = None;
    }

    history
}

const fn newest_block(block: &ImportedBlock) -> SignedBlock {
    SignedBlock {
        slot: block.slot,
        signing_root: block.signing_root,
    }
}

/// One attestation that covers both maxima, which may come from different attestations.
///
/// It has a root only if it is exactly the newest signed one, because an importer might allow a
/// repeat of it. If an import left the source above the target, the target is raised to match: some
/// signers reject a source after its target, and only a vote with equal epochs could be signed in
/// between.
fn covering_attestation(maxima: &ImportedAttestation) -> SignedAttestation {
    let source_epoch = maxima.max_source_epoch;
    let target_epoch = maxima.max_target_epoch.max(source_epoch);
    let signing_root = maxima
        .at_max_target
        .filter(|(source, _)| *source == source_epoch && target_epoch == maxima.max_target_epoch)
        .map(|(_, root)| root);

    SignedAttestation {
        source_epoch,
        target_epoch,
        signing_root,
    }
}

#[derive(Serialize)]
struct File {
    metadata: Metadata,
    data: Vec<Validator>,
}

#[derive(Serialize)]
struct Metadata {
    interchange_format_version: &'static str,
    genesis_validators_root: Root,
}

#[derive(Serialize)]
struct Validator {
    pubkey: PublicKey,
    signed_blocks: Vec<Block>,
    signed_attestations: Vec<Attestation>,
}

#[derive(Serialize)]
struct Block {
    slot: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    signing_root: Option<Root>,
}

#[derive(Serialize)]
struct Attestation {
    source_epoch: String,
    target_epoch: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    signing_root: Option<Root>,
}

impl Validator {
    fn new(public_key: &PublicKey, records: &Records) -> Self {
        let blocks = records.blocks.iter();
        let attestations = records.attestations.iter();
        Self {
            pubkey: *public_key,
            signed_blocks: blocks
                .map(|block| Block {
                    slot: block.slot.to_string(),
                    signing_root: block.signing_root,
                })
                .collect(),
            signed_attestations: attestations
                .map(|vote| Attestation {
                    source_epoch: vote.source_epoch.to_string(),
                    target_epoch: vote.target_epoch.to_string(),
                    signing_root: vote.signing_root,
                })
                .collect(),
        }
    }
}
