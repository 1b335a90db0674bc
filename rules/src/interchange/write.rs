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

/// Adjusts a validator's history so that other signers can import it.
///
/// The signer that the validator originally came from still holds the imported records, with their
/// roots. Web3Signer cannot store a second record for the same slot or target, and then imports
/// nothing for that validator. Nimbus rejects a file whose greatest source equals its greatest
/// target.
///
/// To avoid both problems, a newest block or attestation whose root is unknown is moved one slot or
/// epoch later. This applies only if this cluster has signed something for the validator or raised
/// its watermarks; otherwise the history is returned unchanged.
#[must_use]
pub fn adjust_for_other_signers(mut history: HistoryImport) -> HistoryImport {
    let has_block_root = history
        .block
        .is_some_and(|block| block.signing_root.is_some());
    // A known root indicates a signature made here; a source that has reached the target indicates
    // watermarks that were raised here.
    let has_attested_or_raised_here = history.attestation.is_some_and(|maxima| {
        maxima.at_max_target.is_some() || maxima.max_source_epoch >= maxima.max_target_epoch
    });
    if !has_block_root && !has_attested_or_raised_here {
        return history;
    }

    if !has_block_root && let Some(block) = history.block.as_mut() {
        block.slot = block.slot.saturating_add(1);
    }

    if let Some(maxima) = history.attestation.as_mut()
        && covering_attestation(maxima).signing_root.is_none()
    {
        maxima.max_target_epoch = maxima
            .max_target_epoch
            .max(maxima.max_source_epoch)
            .saturating_add(1);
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
