//! The slashing-protection interchange of EIP-3076, format version 5: parsing, reduction to
//! [`HistoryImport`]s, reporting and export.
//!
//! One error rejects the whole file, because silently missing history amounts to permission to
//! sign.

mod complete;
mod condense;
mod parse;
mod raw;
mod reduce;
mod report;
mod warning;
mod write;

#[cfg(test)]
mod tests;

use crate::command::HistoryImport;
use crate::network::Network;
use crate::primitives::{Epoch, PublicKey, Root, Slot};
pub use complete::{Floors, add_change, add_history};
pub use condense::{Omitted, RecordBudget};
pub use report::ValidatorReport;
use std::collections::BTreeMap;
use std::fmt;
pub use warning::Warning;
pub use write::adjust_for_other_signers;

/// The only supported format version. In version 4 and older the same fields had other meanings.
pub const FORMAT_VERSION: &str = "5";

/// The limit on text that is held in memory whole: a file that is not read as a stream, or one string of a stream.
pub const TEXT_BYTES_MAX: usize = 512 * 1024 * 1024;

/// The limit on the validators of streamed files. Their newest records still fit into one request to a node.
pub const VALIDATORS_MAX: usize = 500_000;

/// A validated interchange file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interchange {
    genesis_validators_root: Root,
    validators: BTreeMap<PublicKey, Records>,
}

/// The records of one validator; several entries of one public key are merged.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Records {
    /// Signed blocks, in the order of the file.
    pub blocks: Vec<SignedBlock>,
    /// Signed attestations, in the order of the file.
    pub attestations: Vec<SignedAttestation>,
    /// Roots that were hexadecimal but not 32 bytes long; their records count as records without a
    /// root.
    pub unusable_roots: usize,
    /// What is known of the older records that [`Self::condense`] has dropped.
    pub omitted: Omitted,
}

impl Records {
    fn append(&mut self, other: Self) {
        self.blocks.extend(other.blocks);
        self.attestations.extend(other.attestations);
        self.unusable_roots += other.unusable_roots;
        self.omitted.add(other.omitted);
    }
}

/// A block that was signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SignedBlock {
    /// The block's slot.
    pub slot: Slot,
    /// The signing root, if the file has one.
    pub signing_root: Option<Root>,
}

/// An attestation that was signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SignedAttestation {
    /// The vote's source epoch.
    pub source_epoch: Epoch,
    /// The vote's target epoch.
    pub target_epoch: Epoch,
    /// The signing root, if the file has one.
    pub signing_root: Option<Root>,
}

/// Why a file is refused. Nothing of a refused file is used.
#[derive(Debug, thiserror::Error)]
pub enum InterchangeError {
    /// Not JSON, or a field occurs twice in one object.
    #[error("the interchange file {0}")]
    Json(String),
    /// The file is too large, has another version, or violates EIP-3076.
    #[error("{0}")]
    Invalid(String),
    /// The stream has failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The file is about another chain.
    #[error(
        "the history belongs to the chain {}, but this cluster signs for {}. Export the history \
         of the cluster's network instead",
        Network::describe_root(found),
        Network::describe_root(expected)
    )]
    OtherChain {
        /// Genesis validators root of the file.
        found: Root,
        /// Genesis validators root of the cluster.
        expected: Root,
    },
}

impl Interchange {
    /// An interchange without validators.
    #[must_use]
    pub const fn new(genesis_validators_root: Root) -> Self {
        Self {
            genesis_validators_root,
            validators: BTreeMap::new(),
        }
    }

    /// The chain whose messages the file lists.
    #[must_use]
    pub const fn genesis_validators_root(&self) -> &Root {
        &self.genesis_validators_root
    }

    /// The records, by public key; every validator of the file is here, even one without records.
    #[must_use]
    pub const fn validators(&self) -> &BTreeMap<PublicKey, Records> {
        &self.validators
    }

    /// The records of one validator, created empty if it is new.
    pub fn records_mut(&mut self, public_key: PublicKey) -> &mut Records {
        self.validators.entry(public_key).or_default()
    }

    /// Adds the records of another file. Fails without adding anything if that file is for another
    /// chain.
    pub fn merge(&mut self, other: Self) -> Result<(), InterchangeError> {
        other.check_genesis(&self.genesis_validators_root)?;

        for (public_key, records) in other.validators {
            self.records_mut(public_key).append(records);
        }

        Ok(())
    }

    /// Checks that the file belongs to the given chain.
    pub fn check_genesis(&self, expected: &Root) -> Result<(), InterchangeError> {
        // Another chain's history gives no protection here, and would block slots that were never
        // signed.
        if self.genesis_validators_root == *expected {
            return Ok(());
        }

        Err(InterchangeError::OtherChain {
            found: self.genesis_validators_root,
            expected: *expected,
        })
    }

    /// The maxima of every validator that has records, ordered by public key.
    #[must_use]
    pub fn reduce(&self) -> Vec<HistoryImport> {
        self.validators
            .iter()
            .filter_map(|(public_key, records)| reduce::reduce(*public_key, records))
            .collect()
    }

    /// Counts and warnings per validator, ordered by public key. Warnings do not block an import.
    #[must_use]
    pub fn report(&self) -> Vec<ValidatorReport> {
        self.validators
            .iter()
            .map(|(public_key, records)| report::report(*public_key, records))
            .collect()
    }
}

impl fmt::Display for SignedAttestation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}->{}", self.source_epoch, self.target_epoch)
    }
}
