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
                .extend(history.block.as_ref().map(block_record));
            records
                .attestations
                .extend(history.attestation.as_ref().map(covering_attestation));
        }

        interchange
    }

    /// Writes zeros for every root that is not known, as a file for another signer must.
    ///
    /// If Web3Signer holds a signed message and imports a record without a root for the same slot or
    /// target, it drops the validator's whole import and reports success. With any root, it skips
    /// only that record. No message has a root of zeros, so none can be signed as a repetition.
    pub fn fill_unknown_roots(&mut self) {
        for records in self.validators.values_mut() {
            let blocks = records.blocks.iter_mut();
            let attestations = records.attestations.iter_mut();
            let roots = blocks
                .map(|block| &mut block.signing_root)
                .chain(attestations.map(|vote| &mut vote.signing_root));
            for root in roots {
                root.get_or_insert(Root([0; 32]));
            }
        }
    }

    /// The minimal interchange in the form that every other signer imports.
    #[must_use]
    pub fn for_other_signers(
        genesis_validators_root: Root,
        histories: impl IntoIterator<Item = HistoryImport>,
    ) -> Self {
        let histories = histories.into_iter().map(adjust_for_other_signers);
        let mut interchange = Self::minimal(genesis_validators_root, histories);
        interchange.fill_unknown_roots();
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
            data: self.entries().collect(),
        };

        let mut text = serde_json::to_string_pretty(&file).expect("texts and lists are JSON");
        text.push('\n');
        text
    }

    /// The elements of the file's `data` array, for a caller that writes a file piece by piece.
    pub fn entries(&self) -> impl Iterator<Item = impl Serialize> {
        self.validators
            .iter()
            .map(|(public_key, records)| Validator::new(public_key, records))
    }
}

/// Raises the target of a history above its source, unless they are those of a signed attestation.
/// Nimbus skips a validator's attestations if the greatest source equals the greatest target, as it
/// does after a floor.
#[must_use]
pub fn adjust_for_other_signers(mut history: HistoryImport) -> HistoryImport {
    if let Some(maxima) = history.attestation.as_mut()
        && maxima.max_source_epoch >= maxima.max_target_epoch
        && covering_attestation(maxima).signing_root.is_none()
    {
        maxima.max_target_epoch = maxima.max_source_epoch.saturating_add(1);
        maxima.at_max_target = None;
    }

    history
}

const fn block_record(block: &ImportedBlock) -> SignedBlock {
    SignedBlock {
        slot: block.slot,
        signing_root: block.signing_root,
    }
}

/// Builds one attestation record that covers both the maximum source and the maximum target, which
/// may come from different attestations.
///
/// The record gets a signing root only if it is exactly the newest signed attestation, because an
/// importer may allow a message with that root to be signed again.
///
/// If an import left the source above the target, the target is raised to the source, because some
/// signers reject a source after its target. This costs little: it only rules out a vote whose
/// source equals its target.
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
struct File<Entry> {
    metadata: Metadata,
    data: Vec<Entry>,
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
