//! Signature domains and signing roots (consensus specification, phase 0: `compute_domain`,
//! `compute_signing_root`).
//!
//! The signing type alone selects the domain type, so a request of one type can never yield the
//! signing root of another. `fork_info` is not checked against the network's schedule, because
//! Lodestar sends the signing epoch as `fork.epoch`.

use super::cursor::Cursor;
use super::error::ParseError;
use super::merkle::{CHUNK_BYTES, Chunk, hash_pair};
use crate::network::{Network, Version};
use crate::primitives::{Epoch, Root};

/// Consensus specification `DomainType`.
#[derive(Clone, Copy)]
pub(super) struct DomainType(pub(super) [u8; 4]);

/// The body's `fork_info`.
pub(super) struct ForkInfo {
    previous_version: Version,
    current_version: Version,
    epoch: Epoch,
    /// The chain that the request claims.
    pub(super) genesis_validators_root: Root,
}

impl ForkInfo {
    /// Reads the required `fork_info` field.
    pub(super) fn read(body: &Cursor<'_, '_>) -> Result<Self, ParseError> {
        let info = body.field("fork_info")?;
        let fork = info.field("fork")?;
        Ok(Self {
            previous_version: Version(fork.field("previous_version")?.bytes()?),
            current_version: Version(fork.field("current_version")?.bytes()?),
            epoch: fork.field("epoch")?.uint64()?,
            genesis_validators_root: Root(info.field("genesis_validators_root")?.bytes()?),
        })
    }

    /// Consensus specification `get_domain`: a message of an epoch before the fork has the version
    /// before the fork.
    pub(super) fn version_at(&self, epoch: Epoch) -> Version {
        if epoch < self.epoch {
            self.previous_version
        } else {
            self.current_version
        }
    }

    /// The version of the chain's head, as the client sees it.
    pub(super) const fn current_version(&self) -> Version {
        self.current_version
    }
}

/// Rejects a fork version that the network does not have. A request for another chain passes this
/// check, so that it is rejected later for its genesis validators root, which is the more useful
/// error.
pub(super) fn check_fork_is_known(
    version: Version,
    requested_chain: Root,
    network: &Network,
) -> Result<(), ParseError> {
    let is_other_chain = network
        .genesis_validators_root()
        .is_some_and(|network_root| network_root != requested_chain);
    if is_other_chain || network.fork_of_version(version).is_some() {
        return Ok(());
    }

    Err(ParseError::UnknownFork {
        network: network.name().to_owned(),
        version,
    })
}

/// Consensus specification `compute_domain`.
pub(super) fn compute_domain(
    domain_type: DomainType,
    version: Version,
    genesis_validators_root: &Root,
) -> Chunk {
    let mut padded_version = [0_u8; CHUNK_BYTES];
    padded_version[..4].copy_from_slice(&version.0);
    let fork_data_root = hash_pair(&padded_version, &genesis_validators_root.0);

    let mut domain = [0_u8; CHUNK_BYTES];
    domain[..4].copy_from_slice(&domain_type.0);
    domain[4..].copy_from_slice(&fork_data_root[..28]);
    domain
}

/// Consensus specification `compute_signing_root`.
pub(super) fn compute_signing_root(object_root: &Chunk, domain: &Chunk) -> Root {
    Root(hash_pair(object_root, domain))
}
