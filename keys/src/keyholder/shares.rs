//! What a holder of shares is asked and ordered, and what it answers. No answer holds a share.

use super::{Parcel, Recipient};
use crate::bls::threshold::PartialSignature;
use crate::sign_queue::SignPriority;
use consigner_rules::clock::SlotClock;
use consigner_rules::command::DataKey;
use consigner_rules::primitives::{ClusterId, HolderId};
use consigner_rules::slashing::History;
use consigner_rules::threshold::holder::{Holder, OrderRefusal, Record, Waivers};
use consigner_rules::threshold::limits::Forbidden;
use consigner_rules::threshold::resume::Bounds;
use consigner_rules::threshold::{ShareId, Stop};
use consigner_rules::{Epoch, HistoryImport, PublicKey, Signable, Violation};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;

/// The most questions in one call. Their answers take 30 kB.
pub const QUESTIONS_MAX: usize = 128;

/// The most validators in one order.
pub const ORDER_KEYS_MAX: usize = 200;

/// The most validators in one page of a holder's list.
pub const LISTED_KEYS_MAX: usize = 1_000;

/// What a node tells its keyholder about their host. None of it comes from the log.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Host {
    pub node: u64,
    /// Identifies the node's data directory. It is part of the holder's id, so that a replaced node
    /// is a new holder even if the keyholder's file remains.
    pub incarnation: [u8; 16],
    /// See [`Holder::clock`].
    pub clock: Option<SlotClock>,
}

/// A request about shares.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum ShareRequest {
    Sign(Questions),
    Order(Box<Order>),
    Status,
    /// Unseal the shares under this key, which the node has just opened as a data key.
    Unseal([u8; 16]),
    /// Seal all open shares, and future ones, under this key, which was passed to `Unseal`.
    SealUnder(OwnKey),
    /// Name the next validators after this one for which it has ever had an order.
    List(Option<PublicKey>),
}

/// Messages for which a node wants partial signatures.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Questions {
    pub priority: SignPriority,
    pub messages: Vec<(PublicKey, Signable)>,
}

/// One answer for each of the [`Questions`], in order.
pub type Partials = Vec<Result<Partial, Declined>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partial {
    pub share: ShareId,
    pub signature: PartialSignature,
}

/// Why a holder does not sign a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Declined {
    #[error("it has no share of this key; run `consigner keys repair`")]
    NoShare,
    #[error("it has not unsealed its share; see `consigner cluster status`")]
    Sealed,
    #[error(transparent)]
    Slashable(#[from] Violation),
    #[error(transparent)]
    Forbidden(#[from] Forbidden),
}

/// An administrator's direct request to one holder.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Order {
    /// Report on these validators.
    Inspect {
        keys: Vec<PublicKey>,
        /// First get a key of its own under the current master key, and seal the shares under that.
        /// A holder can accept shares only afterwards.
        rewrap: bool,
    },
    /// See [`Record::stop`].
    Stop {
        stop: Stop,
        keys: Vec<(PublicKey, Waivers)>,
    },
    /// See [`Record::accept`].
    Accept {
        stop: Stop,
        justified: Option<Epoch>,
        /// Each validator's merged watermarks, and its share, encrypted to the keyholder.
        shares: Vec<(HistoryImport, Parcel)>,
        /// The validators whose floor this holder may keep. Empty unless [`OrderAnswer::can_keep_floors`].
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        kept_floors: BTreeSet<PublicKey>,
    },
    /// See [`Record::correct_floor`]. Applies to all validators.
    CorrectFloors {
        at_ms: u64,
        justified: Option<Epoch>,
    },
    /// Merge these histories into the watermarks, with or without a share.
    Raise { histories: Vec<HistoryImport> },
    /// See [`Bounds::apply`].
    BoundFloor(Bounds),
}

impl Order {
    /// The validators that the answer reports on.
    #[must_use]
    pub fn keys(&self) -> Vec<PublicKey> {
        match self {
            Self::Inspect { keys, .. } => keys.clone(),
            Self::Stop { keys, .. } => keys.iter().map(|(key, _)| *key).collect(),
            Self::Accept { shares, .. } => shares
                .iter()
                .map(|(history, _)| history.public_key)
                .collect(),
            Self::Raise { histories } => {
                histories.iter().map(|history| history.public_key).collect()
            }
            Self::CorrectFloors { .. } | Self::BoundFloor(_) => Vec::new(),
        }
    }
}

/// The secret from which a holder's id is derived. Other holders learn only the id, so none can
/// claim another's and count twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdProof(pub [u8; 16]);

impl IdProof {
    #[must_use]
    pub fn id(&self) -> HolderId {
        let hash = Sha256::digest(self.0);
        HolderId(std::array::from_fn(|byte| hash[byte]))
    }
}

/// A holder's state after an [`Order`], once that is on disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderAnswer {
    /// The id of its node.
    pub node: u64,
    pub holder: Holder,
    pub id_proof: IdProof,
    /// The key to which its shares are to be encrypted.
    pub recipient: Recipient,
    pub counts: ShareCounts,
    /// One for each of [`Order::keys`].
    pub keys: Vec<Result<KeyReport, OrderRefusal>>,
    /// `false` from a holder of 0.5.0, which would refuse an order with `kept_floors`.
    #[serde(default)]
    pub can_keep_floors: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyReport {
    /// A share that is not unsealed is left out, so that an import replaces it.
    pub record: Record,
    pub watermarks: History,
    /// After [`Order::Accept`], the public key of the share.
    pub share_key: Option<PublicKey>,
}

/// How many validators a holder has in each state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareCounts {
    /// It signs for these.
    pub open: u64,
    /// It has their shares, but has not unsealed them.
    pub sealed: u64,
    /// An import has stopped these, and has not brought their shares.
    pub awaited: u64,
    /// The most holders among which an open share was dealt.
    pub holders: u8,
    /// A checksum of the dealings of its open shares.
    pub dealings: u32,
}

/// A key under which a holder seals its shares. The master key wraps it like a data key, but only
/// the holder's file has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnKey {
    pub cluster_id: ClusterId,
    pub wrapped: DataKey,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareStatus {
    pub counts: ShareCounts,
    pub open_keys: Vec<OwnKey>,
    /// The keys that shares are waiting for.
    pub closed_keys: Vec<OwnKey>,
}
