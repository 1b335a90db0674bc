//! Inputs and results shared by the readers of all signing types.

use super::cursor::Cursor;
use super::domain::{self, DomainType, ForkInfo};
use super::error::ParseError;
use super::merkle::Chunk;
use super::particulars::{Moment, Particulars};
use super::schema::{Schema, hash_tree_root};
use super::signing_type::UnslashableType;
use crate::network::{Network, Version};
use crate::primitives::{Address, Epoch, Root, Slot};
use crate::slashing::AgreedDuty;

/// The two ways to obtain a permit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SignPath {
    /// Through the log: blocks, attestations, exits.
    Agreed(AgreedDuty),
    /// Locally, under the serving lease.
    Local(UnslashableType),
}

/// The input of every reader besides the body.
pub(super) struct Context<'n> {
    /// Fork schedule and preset.
    pub(super) network: &'n Network,
}

impl Context<'_> {
    /// The hash tree root of an object.
    pub(super) fn hash(&self, schema: &Schema, at: &Cursor<'_, '_>) -> Result<Chunk, ParseError> {
        hash_tree_root(schema, at, self.network.preset())
    }

    /// The body's `fork_info`.
    pub(super) fn fork_info(&self, body: &Cursor<'_, '_>) -> Result<ForkInfo, ParseError> {
        ForkInfo::read(body)
    }
}

/// A parsed message.
pub(super) struct Message {
    pub(super) object_root: Chunk,
    pub(super) domain: Chunk,
    /// The version from `fork_info` that the signing root depends on.
    pub(super) fork_version: Option<Version>,
    pub(super) genesis_validators_root: Option<Root>,
    pub(super) path: SignPath,
    pub(super) particulars: Particulars,
}

/// A parsed message without its [`SignPath`] yet.
pub(super) struct Pathless {
    object_root: Chunk,
    domain: Chunk,
    /// The version from `fork_info` that the signing root depends on.
    fork_version: Option<Version>,
    genesis_validators_root: Option<Root>,
    particulars: Particulars,
}

impl Message {
    /// A message of an epoch on the chain of `fork_info`.
    pub(super) fn on_chain(object_root: Chunk, kind: DomainType, epoch: Epoch, fork_info: &ForkInfo) -> Pathless {
        Self::with_version(object_root, kind, fork_info.version_at(epoch), fork_info)
    }

    /// A message on the chain of `fork_info`, under a given fork version.
    pub(super) fn with_version(
        object_root: Chunk,
        kind: DomainType,
        version: Version,
        fork_info: &ForkInfo,
    ) -> Pathless {
        let root = fork_info.genesis_validators_root;
        Pathless {
            object_root,
            domain: domain::domain(kind, version, &root),
            fork_version: Some(version),
            genesis_validators_root: Some(root),
            particulars: Particulars::default(),
        }
    }

    /// A message that belongs to no chain.
    pub(super) fn without_chain(object_root: Chunk, kind: DomainType, genesis_fork_version: Version) -> Pathless {
        let domain = domain::domain_without_chain(kind, genesis_fork_version);
        Pathless {
            object_root,
            domain,
            fork_version: None,
            genesis_validators_root: None,
            particulars: Particulars::default(),
        }
    }
}

impl Pathless {
    /// Sets the message's slot.
    pub(super) const fn for_slot(mut self, slot: Slot) -> Self {
        self.particulars.moment = Some(Moment::Slot(slot));
        self
    }

    /// Sets the message's epoch.
    pub(super) const fn for_epoch(mut self, epoch: Epoch, network: &Network) -> Self {
        let first_slot = epoch.saturating_mul(network.slots_per_epoch());
        self.particulars.moment = Some(Moment::Epoch { epoch, first_slot });
        self
    }

    /// Records the fork version that selected the domain.
    pub(super) const fn depending_on(mut self, version: Version) -> Self {
        self.fork_version = Some(version);
        self
    }

    /// Sets the proposer's fee recipient.
    pub(super) const fn paying_to(mut self, fee_recipient: Address) -> Self {
        self.particulars.fee_recipient = Some(fee_recipient);
        self
    }

    /// Routes the message through the log.
    pub(super) fn agreed(self, duty: AgreedDuty) -> Message {
        self.finish(SignPath::Agreed(duty))
    }

    /// Lets one node sign the message on its own.
    pub(super) fn local(self, kind: UnslashableType) -> Message {
        self.finish(SignPath::Local(kind))
    }

    fn finish(self, path: SignPath) -> Message {
        let Self { object_root, domain, fork_version, genesis_validators_root, particulars } = self;
        Message { object_root, domain, fork_version, genesis_validators_root, path, particulars }
    }
}
