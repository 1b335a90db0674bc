//! The result of parsing a body as one signing type.

use super::cursor::Cursor;
use super::domain::{DomainType, ForkInfo, compute_domain};
use super::error::ParseError;
use super::particulars::{Moment, RequestDetails};
use super::signable::{Signable, SignedObject};
use crate::network::{Network, Version};
use crate::primitives::{Address, Epoch, Root, Slot};

/// A parsed message.
pub(super) struct Message {
    pub(super) signable: Signable,
    /// The version from `fork_info` that the signing root depends on.
    pub(super) fork_version: Option<Version>,
    pub(super) genesis_validators_root: Option<Root>,
    pub(super) particulars: RequestDetails,
}

impl Message {
    /// A message for `slot`, signed under the fork version that the body's `fork_info` gives for
    /// that slot.
    pub(super) fn at_slot(
        object: impl Into<SignedObject>,
        domain_type: DomainType,
        slot: Slot,
        body: &Cursor<'_, '_>,
        network: &Network,
    ) -> Result<Self, ParseError> {
        let fork_info = ForkInfo::read(body)?;
        let version = fork_info.version_at(network.epoch_at_slot(slot));
        Ok(Self::with_chain_domain(object, domain_type, version, &fork_info).with_slot(slot))
    }

    /// A message on the chain of `fork_info`, under a given fork version.
    pub(super) fn with_chain_domain(
        object: impl Into<SignedObject>,
        domain_type: DomainType,
        version: Version,
        fork_info: &ForkInfo,
    ) -> Self {
        let domain = Root(compute_domain(
            domain_type,
            version,
            &fork_info.genesis_validators_root,
        ));
        Self {
            signable: Signable {
                object: object.into(),
                domain,
            },
            fork_version: Some(version),
            genesis_validators_root: Some(fork_info.genesis_validators_root),
            particulars: RequestDetails::default(),
        }
    }

    /// A message that is valid before genesis: its domain has a zero genesis validators root.
    pub(super) fn with_genesis_domain(
        object: impl Into<SignedObject>,
        domain_type: DomainType,
        genesis_fork_version: Version,
    ) -> Self {
        let domain = Root(compute_domain(
            domain_type,
            genesis_fork_version,
            &Root([0; 32]),
        ));
        Self {
            signable: Signable {
                object: object.into(),
                domain,
            },
            fork_version: None,
            genesis_validators_root: None,
            particulars: RequestDetails::default(),
        }
    }

    /// Sets the message's slot.
    pub(super) const fn with_slot(mut self, slot: Slot) -> Self {
        self.particulars.moment = Some(Moment::Slot(slot));
        self
    }

    /// Sets the message's epoch.
    pub(super) const fn with_epoch(mut self, epoch: Epoch, network: &Network) -> Self {
        let first_slot = epoch.saturating_mul(network.slots_per_epoch());
        self.particulars.moment = Some(Moment::Epoch { epoch, first_slot });
        self
    }

    /// Sets the registration's date.
    pub(super) const fn with_timestamp(mut self, timestamp: u64) -> Self {
        self.particulars.timestamp = Some(timestamp);
        self
    }

    pub(super) const fn with_withdrawal_credentials(mut self, credentials: Root) -> Self {
        self.particulars.withdrawal_credentials = Some(credentials);
        self
    }

    /// Sets the proposer's fee recipient.
    pub(super) const fn with_fee_recipient(mut self, fee_recipient: Address) -> Self {
        self.particulars.fee_recipient = Some(fee_recipient);
        self
    }
}
