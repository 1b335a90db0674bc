//! The messages that a dishonest member wants signed, and what it has collected for each.

use crate::signing::{Chain, Vote};
use bytes::Bytes;
use consigner_base::error::Result;
use consigner_keys::keyholder::shares::{Declined, Partial};
use consigner_keys::threshold::{Tally, combine_all};
use consigner_rules::{Epoch, PublicKey, SignRequest, Signable, Signature};
use std::collections::BTreeMap;

/// One message, and the holders' answers so far.
#[derive(Debug, Clone)]
pub struct Attempt {
    pub key: PublicKey,
    pub message: Signable,
    /// With the node that gave each. They are kept across imports.
    pub partials: Vec<(u64, Partial)>,
    /// The last refusal of each honest holder.
    pub refusals: BTreeMap<u64, Declined>,
}

impl Attempt {
    /// For the message of this sign request.
    pub fn new(chain: &Chain, key: PublicKey, body: &[u8]) -> Result<Self> {
        Ok(Self {
            key,
            message: SignRequest::parse(key, body, chain.network())?.signable,
            partials: Vec::new(),
            refusals: BTreeMap::new(),
        })
    }

    /// The validator's signature, if any group of the partial signatures makes it.
    #[must_use]
    pub fn signature(&self) -> Option<Signature> {
        let mut tally = Tally::new(self.key, self.message.signing_root());
        for (node, partial) in &self.partials {
            tally.add(*node, *partial);
        }
        combine_all(&mut [&mut tally]);
        tally.signature()
    }
}

/// A kind of slashable pair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Offence {
    DoubleVote,
    SurroundingVote,
    SurroundedVote,
    DoubleBlock,
}

impl Offence {
    /// In this order, no pair conflicts with an earlier one.
    pub const ALL: [Self; 4] = [
        Self::DoubleVote,
        Self::SurroundingVote,
        Self::SurroundedVote,
        Self::DoubleBlock,
    ];

    /// How many epochs all pairs take together.
    pub const EPOCHS: u64 = 7;

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::DoubleVote => "double vote",
            Self::SurroundingVote => "surrounding vote",
            Self::SurroundedVote => "surrounded vote",
            Self::DoubleBlock => "second block for a slot",
        }
    }

    /// Two sign requests. Either is safe alone, if nothing was signed from `epoch` on.
    pub(super) fn requests(self, chain: &Chain, epoch: Epoch) -> [Bytes; 2] {
        let vote = |source, target, head| {
            chain.attestation(&Vote {
                slot: chain.first_slot(target),
                source,
                target,
                head,
            })
        };
        match self {
            Self::DoubleVote => [1, 2].map(|head| vote(epoch - 1, epoch, head)),
            Self::SurroundingVote => [vote(epoch + 1, epoch + 2, 1), vote(epoch, epoch + 3, 1)],
            Self::SurroundedVote => [vote(epoch + 3, epoch + 6, 1), vote(epoch + 4, epoch + 5, 1)],
            Self::DoubleBlock => [1, 2].map(|head| chain.block(chain.first_slot(epoch), head)),
        }
    }
}
