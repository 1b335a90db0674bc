//! A message in the form that the keyholder checks: the object and domain from which the signing
//! root is computed, never a bare signing root.
//!
//! Blocks, attestations and exits carry their fields, so the signing root proves their slot or
//! epochs and the keyholder need not trust the caller.

use super::domain::{DomainType, compute_domain, compute_signing_root};
use super::merkle::{Chunk, Tree, hash_pair, uint64_chunk};
use crate::network::Version;
use crate::primitives::{Address, Epoch, PublicKey, Root, Slot};
use crate::slashing::AgreedDuty;
use crate::threshold::limits::Purpose;
use serde::{Deserialize, Serialize};

pub(super) const DOMAIN_BEACON_PROPOSER: DomainType = DomainType([0x00, 0, 0, 0]);
pub(super) const DOMAIN_BEACON_ATTESTER: DomainType = DomainType([0x01, 0, 0, 0]);
pub(super) const DOMAIN_VOLUNTARY_EXIT: DomainType = DomainType([0x04, 0, 0, 0]);
pub(super) const DOMAIN_APPLICATION_BUILDER: DomainType = DomainType([0x00, 0, 0, 0x01]);
pub(super) const DOMAIN_COMMIT_BOOST: DomainType = DomainType([0x6D, 0x6D, 0x6F, 0x43]);

/// An object and the domain that it is signed in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signable {
    /// What is signed.
    pub object: SignedObject,
    /// Consensus specification `Domain`: its type, and the digest of fork and chain.
    pub domain: Root,
}

/// What is signed. The fields are those of the consensus specification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SignedObject {
    /// `BeaconBlockHeader`, which has the root of its block.
    Block {
        slot: Slot,
        proposer_index: u64,
        parent_root: Root,
        state_root: Root,
        body_root: Root,
    },
    /// `AttestationData`; a checkpoint is an epoch and a root.
    Attestation {
        slot: Slot,
        index: u64,
        beacon_block_root: Root,
        source: (Epoch, Root),
        target: (Epoch, Root),
    },
    /// `VoluntaryExit`.
    Exit { epoch: Epoch, validator_index: u64 },
    /// The root of a message that is signed without going through the log.
    Other(Root),
    /// `ValidatorRegistrationV1` of the builder specification.
    Registration {
        fee_recipient: Address,
        gas_limit: u64,
        timestamp: u64,
        pubkey: PublicKey,
    },
}

impl Signable {
    /// A voluntary exit in the domain of this fork version and genesis validators root.
    #[must_use]
    pub fn exit(epoch: Epoch, validator_index: u64, version: Version, chain: &Root) -> Self {
        Self {
            object: SignedObject::Exit {
                epoch,
                validator_index,
            },
            domain: Root(compute_domain(DOMAIN_VOLUNTARY_EXIT, version, chain)),
        }
    }

    /// Consensus specification `compute_signing_root`.
    #[must_use]
    pub fn signing_root(&self) -> Root {
        compute_signing_root(&self.object.root(), &self.domain.0)
    }

    /// Whether the object matches its domain. A block, an attestation or an exit cannot pass as
    /// anything else.
    #[must_use]
    pub fn fits_domain(&self) -> bool {
        let has_domain_type = |kind: &DomainType| self.domain.0.starts_with(&kind.0);
        match self.object {
            SignedObject::Block { .. } => has_domain_type(&DOMAIN_BEACON_PROPOSER),
            SignedObject::Attestation { .. } => has_domain_type(&DOMAIN_BEACON_ATTESTER),
            SignedObject::Exit { .. } => has_domain_type(&DOMAIN_VOLUNTARY_EXIT),
            SignedObject::Registration { .. } => has_domain_type(&DOMAIN_APPLICATION_BUILDER),
            SignedObject::Other(_) => ![
                DOMAIN_BEACON_PROPOSER,
                DOMAIN_BEACON_ATTESTER,
                DOMAIN_VOLUNTARY_EXIT,
            ]
            .iter()
            .any(has_domain_type),
        }
    }

    /// What a signature over this message can be used for.
    #[must_use]
    pub fn purpose(&self) -> Purpose {
        match self.object {
            _ if !self.fits_domain() => Purpose::Other,
            SignedObject::Block { .. } | SignedObject::Attestation { .. } => Purpose::Duty,
            SignedObject::Exit { .. } => Purpose::Exit,
            SignedObject::Registration { timestamp, .. } => Purpose::Registration { timestamp },
            SignedObject::Other(_) => match self.domain.0 {
                // RANDAO; selections, aggregates and sync committees; the duties of Gloas; inclusion
                // lists; a request to a builder.
                [0x02 | 0x05..=0x09 | 0x0B..=0x0D | 0x10, 0, 0, 0, ..] | [0x0B, 0, 0, 1, ..] => {
                    Purpose::Duty
                }
                domain if domain.starts_with(&DOMAIN_COMMIT_BOOST.0) => Purpose::Commitment,
                _ => Purpose::Other,
            },
        }
    }
}

impl From<Chunk> for SignedObject {
    fn from(root: Chunk) -> Self {
        Self::Other(Root(root))
    }
}

impl SignedObject {
    /// The part of the message that the slashing rule checks; `None` for a message that is signed
    /// without going through the log.
    #[must_use]
    pub const fn duty(&self) -> Option<AgreedDuty> {
        match *self {
            Self::Block { slot, .. } => Some(AgreedDuty::Block { slot }),
            Self::Attestation { source, target, .. } => Some(AgreedDuty::Attestation {
                source_epoch: source.0,
                target_epoch: target.0,
            }),
            Self::Exit {
                epoch,
                validator_index,
            } => Some(AgreedDuty::VoluntaryExit {
                epoch,
                validator_index,
            }),
            Self::Other(_) | Self::Registration { .. } => None,
        }
    }

    fn root(&self) -> Chunk {
        let checkpoint = |(epoch, root): (Epoch, Root)| hash_pair(&uint64_chunk(epoch), &root.0);
        match *self {
            Self::Block {
                slot,
                proposer_index,
                parent_root,
                state_root,
                body_root,
            } => container_root(&[
                uint64_chunk(slot),
                uint64_chunk(proposer_index),
                parent_root.0,
                state_root.0,
                body_root.0,
            ]),
            Self::Attestation {
                slot,
                index,
                beacon_block_root,
                source,
                target,
            } => container_root(&[
                uint64_chunk(slot),
                uint64_chunk(index),
                beacon_block_root.0,
                checkpoint(source),
                checkpoint(target),
            ]),
            Self::Exit {
                epoch,
                validator_index,
            } => container_root(&[uint64_chunk(epoch), uint64_chunk(validator_index)]),
            Self::Other(root) => root.0,
            Self::Registration {
                fee_recipient,
                gas_limit,
                timestamp,
                pubkey,
            } => container_root(&[
                padded(&fee_recipient.0),
                uint64_chunk(gas_limit),
                uint64_chunk(timestamp),
                hash_pair(&padded(&pubkey.0[..32]), &padded(&pubkey.0[32..])),
            ]),
        }
    }
}

fn padded(bytes: &[u8]) -> Chunk {
    let mut chunk = Chunk::default();
    chunk[..bytes.len()].copy_from_slice(bytes);
    chunk
}

fn container_root(fields: &[Chunk]) -> Chunk {
    let mut tree = Tree::bounded(fields.len() as u64);
    fields.iter().for_each(|field| tree.push(*field));
    tree.root()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_guarded_domain_takes_its_own_object_and_no_other() {
        let root = Root([7; 32]);
        let objects = [
            SignedObject::Block {
                slot: 1,
                proposer_index: 2,
                parent_root: root,
                state_root: root,
                body_root: root,
            },
            SignedObject::Attestation {
                slot: 1,
                index: 0,
                beacon_block_root: root,
                source: (0, root),
                target: (1, root),
            },
            SignedObject::Exit {
                epoch: 1,
                validator_index: 2,
            },
            SignedObject::Other(root),
        ];
        // The builder's domain differs from the proposer's in its last byte only.
        let kinds = [
            ([0, 0, 0, 0], 0),
            ([1, 0, 0, 0], 1),
            ([4, 0, 0, 0], 2),
            ([2, 0, 0, 0], 3),
            ([0, 0, 0, 1], 3),
        ];

        for (kind, fitting) in kinds {
            let mut domain = root;
            domain.0[..4].copy_from_slice(&kind);
            let fits = |index: &usize| {
                Signable {
                    object: objects[*index],
                    domain,
                }
                .fits_domain()
            };

            assert_eq!(
                (0..objects.len()).filter(fits).collect::<Vec<_>>(),
                [fitting],
                "{kind:?}"
            );
        }
    }
}
