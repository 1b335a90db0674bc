//! What is suspicious in an interchange file, in words for the operator.

use super::SignedAttestation;
use crate::primitives::{Epoch, Slot};
use std::fmt;

/// A suspicious record, or pair of records, within one file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Warning {
    /// Two blocks at one slot that differ, or may differ because a root is missing.
    DoubleBlock {
        /// Their slot.
        slot: Slot,
    },
    /// Two attestations with one target that differ, or may differ because a root is missing.
    DoubleVote {
        /// Their target epoch.
        target_epoch: Epoch,
    },
    /// One attestation surrounds another.
    Surround {
        /// The surrounding one.
        outer: SignedAttestation,
        /// The surrounded one.
        inner: SignedAttestation,
    },
    /// An attestation whose source lies after its target.
    SourceAfterTarget(SignedAttestation),
    /// Signing roots that are not 32 bytes long and count as unknown.
    UnusableRoots { count: usize },
}

impl fmt::Display for Warning {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DoubleBlock { slot } => {
                write!(
                    formatter,
                    "slot {slot}: two different blocks, or blocks that may differ because a \
                     signing root is missing"
                )
            }
            Self::DoubleVote { target_epoch } => {
                let problem = "two different attestations, or attestations that may differ because a \
                     signing root is missing";
                write!(formatter, "target epoch {target_epoch}: {problem}")
            }
            Self::Surround { outer, inner } => {
                write!(formatter, "attestation {outer} surrounds {inner}")
            }
            Self::SourceAfterTarget(vote) => {
                write!(formatter, "attestation {vote}: source after target")
            }
            Self::UnusableRoots { count } => {
                write!(
                    formatter,
                    "{count} signing roots are not 32 bytes long and count as unknown"
                )
            }
        }
    }
}
