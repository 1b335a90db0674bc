//! Results of applying commands: outcomes for the proposer, changes for the archive and the
//! metrics.

use super::{AuditAnchor, ClusterIdentity, Floor, HighWatermark, HistoryImport, Verdict};
use crate::policy::BadToken;
use crate::primitives::{ClusterId, Epoch, PublicKey, Root};
use crate::slashing::{ActiveFloor, AgreedDuty};
use serde::{Deserialize, Serialize};

/// The result of one command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The cluster's identity was set.
    Initialised,
    /// The verdict on a sign intent.
    Judged(Verdict),
    /// The data key was added or was already present.
    DataKeyHeld,
    /// The key is held and enabled.
    KeyImported {
        public_key: PublicKey,
        /// Whether the cluster already held the key. The history was merged either way.
        duplicate: bool,
    },
    /// History was merged.
    HistoryMerged {
        public_key: PublicKey,
        /// Whether any watermark rose, or the newest signed message can no longer be signed again.
        raised: bool,
    },
    /// The global high watermark was set or cleared.
    HighWatermarkSet,
    /// The new policy version.
    PolicyRenewed(u64),
    /// The key was deleted or was already absent; its history is kept.
    KeyDeleted {
        public_key: PublicKey,
        /// What the deletion found.
        status: KeyDeletion,
    },
    /// Keys were resealed.
    Resealed {
        /// Number of keys resealed.
        replaced: u64,
        /// Number of keys skipped because they are absent or not under the expected data key.
        skipped: u64,
    },
    /// The data key was removed or was already absent.
    DataKeyRemoved {
        /// Whether it was held before.
        was_held: bool,
    },
    /// The token was added or was already present.
    TokenHeld,
    /// The token was revoked or was already absent.
    TokenRevoked {
        /// Whether it was held before.
        was_held: bool,
        /// The resulting policy version.
        version: u64,
    },
    /// The anchor was stored.
    AuditAnchored,
    /// The command changed nothing.
    Rejected(Rejection),
    /// The new rules version.
    RulesRaised(u32),
    /// The join token was added or was already present.
    JoinTokenHeld,
    /// The join token was revoked or was already absent.
    JoinTokenRevoked {
        /// Whether it was held before.
        was_held: bool,
    },
    /// The node may become a member. Also returned if it was already admitted.
    NodeAdmitted,
    /// The node's id is retired and cannot be reused.
    NodeRetired,
    /// The stored positions are now at least the given ones.
    PositionsNoted,
    /// The keys may sign.
    Resumed {
        /// Number of validators whose history was below the floor.
        raised: u64,
    },
    /// The archive cursor moved to the requested position or was already there.
    ArchiveAdvanced,
    /// The timeline has taken the command into account.
    TimelineUpdated,
    /// The finding about a key source is recorded.
    KeySourceNoted,
    /// The holds have taken the command into account.
    HoldsChanged,
    /// The keys have the requested tag.
    KeysTagged,
}

/// Result of a key deletion; matches the statuses of the key manager API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyDeletion {
    /// The key was deleted.
    Deleted,
    /// The key was absent, but it has history.
    NotActive,
    /// Neither key nor history.
    NotFound,
}

/// Why a command changed nothing. Decided by the state machine, so identical on all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    /// The cluster has an identity already.
    #[error("the cluster is already initialised, as {0}")]
    AlreadyInitialised(ClusterId),
    /// Nothing can happen before `Initialise`.
    #[error("the cluster is not initialised yet")]
    NotInitialised,
    /// A sealed key names a data key that the cluster does not hold.
    #[error("the sealed key refers to a data key that the cluster does not hold")]
    UnknownDataKey,
    /// A different data key with the same id exists.
    #[error("the cluster already has another data key with this id")]
    DataKeyConflict,
    /// The history belongs to another validator than the key.
    #[error("key {key} and history {history} belong to different validators")]
    ForeignHistory {
        /// Public key of the sealed key.
        key: PublicKey,
        /// Public key of the history.
        history: PublicKey,
    },
    /// The high watermark would be at or below something already signed.
    #[error("the high watermark must be above the slots and epochs signed by {0}")]
    HighWatermarkBelowHistory(PublicKey),
    /// The key was deleted after the command was built.
    #[error(
        "the key was deleted while this request was in progress (total deletions: {deletions}); \
         if you still want to import or delete it, repeat the request"
    )]
    DeletedMeanwhile {
        /// How often the key has been deleted.
        deletions: u64,
    },
    /// Keys are still sealed under the data key that was to be removed.
    #[error("{keys} validator keys are still sealed under the data key")]
    DataKeyInUse { keys: u64 },
    /// The policy changed after the command was built.
    #[error(
        "the policy changed meanwhile and is now at version {version}; review it and try again"
    )]
    PolicyChangedMeanwhile {
        /// The current version.
        version: u64,
    },
    /// The policy would not fit into a record.
    #[error(
        "the policy is {bytes} bytes, more than the limit of {}",
        crate::policy::POLICY_BYTES_MAX
    )]
    PolicyTooLarge {
        /// Encoded size.
        bytes: u64,
    },
    /// A token names a role that the policy does not have.
    #[error("the policy has no role \"{0}\"")]
    UnknownRole(String),
    /// A different token with the same id exists.
    #[error("the cluster already has another token with this id")]
    TokenConflict,
    /// The token limit is reached.
    #[error(
        "the cluster already holds {} tokens; revoke some",
        crate::policy::TOKENS_MAX
    )]
    TooManyTokens,
    /// The token record is invalid.
    #[error("{0}")]
    BadToken(BadToken),
    /// The audit log is already anchored at a later line, or at the same line with another hash.
    #[error(
        "this audit log is already anchored at line {sequence}; the new anchor is older or \
         conflicts with the existing anchor"
    )]
    AuditWentBack {
        /// The anchored line.
        sequence: u64,
    },
    /// The key that signs the audit log belongs to another node's log.
    #[error("the audit key belongs to the log of node {node}")]
    AuditKeyOfAnother { node: u64 },
    /// The anchor limit is reached.
    #[error("the cluster already holds {} audit anchors", super::AUDIT_ANCHORS_MAX)]
    TooManyAudits,
    /// The command needs a newer rules version than the cluster's.
    #[error(
        "the command needs rules version {needed}; the cluster switches to that version once \
         every member is upgraded"
    )]
    NeedsRules {
        /// The version that it needs.
        needed: u32,
    },
    /// Rules are never lowered.
    #[error("the cluster already uses rules version {current}")]
    RulesWentBack {
        /// The current version.
        current: u32,
    },
    /// No such join token, or it was used.
    #[error("unknown join token: it was used, revoked, or created by another cluster")]
    JoinTokenUnknown,
    /// The join token is for another node.
    #[error("the join token was made for node {node}")]
    JoinTokenOfOtherNode {
        /// The node that it was made for.
        node: u64,
    },
    /// The join token limit is reached.
    #[error(
        "the cluster already holds {} join tokens; revoke some",
        super::JOIN_TOKENS_MAX
    )]
    TooManyJoinTokens,
    /// Node ids are used once.
    #[error("the id {node} was used by a node before; choose an unused id")]
    NodeIdUsed { node: u64 },
    /// The limit on nodes, present and past, is reached.
    #[error("the cluster has reached its limit of {} node ids", super::NODES_MAX)]
    TooManyNodes,
    /// The cluster was not restored, or was resumed already.
    #[error("the cluster is not waiting for a floor: it is already signing")]
    NotAwaitingFloor,
    /// The archive cursor is not where the proposer expected, or would not advance.
    #[error(
        "the archive is at log index {index}, but the proposed cursor does not advance from that \
         index"
    )]
    ArchiveMoved {
        /// The cursor's log index; 0 if nothing is archived.
        index: u64,
    },
    /// The operator's floor correction reached the log too late.
    #[error(
        "the request was delayed, or the clock of the node that received it is wrong; check the \
         clocks and retry"
    )]
    CorrectionOutdated,
    /// An import would change the tag of a key that the cluster holds.
    #[error(
        "the cluster has this key already, but not with this tag. `consigner keys tag` changes its tag"
    )]
    HeldWithOtherTag,
    /// No policy could name this tag.
    #[error("a tag has up to 64 letters, digits and ._-@/")]
    InvalidTag,
}

/// An event for the archive, the audit log, the keyrings and the metrics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// The cluster got its identity.
    ClusterInitialised(ClusterIdentity),
    /// A message was recorded and its signature may be released.
    Signed {
        public_key: PublicKey,
        /// What was recorded.
        duty: AgreedDuty,
        /// What the signature covers.
        signing_root: Root,
        /// The client that asked.
        peer: String,
    },
    /// A message was permanently refused.
    Refused {
        public_key: PublicKey,
        /// The duty that was requested.
        duty: AgreedDuty,
        /// What the signature would have covered.
        signing_root: Root,
        /// The client that asked.
        peer: String,
        violation: crate::slashing::Violation,
    },
    /// A data key was added.
    DataKeyAdded([u8; 16]),
    /// A key was added and enabled.
    KeyAdded(PublicKey),
    /// Imported history was merged.
    HistoryMerged(HistoryImport),
    /// The global high watermark changed.
    HighWatermarkSet(Option<HighWatermark>),
    /// The policy version rose to this.
    PolicyRenewed(u64),
    /// A key was removed.
    KeyRemoved(PublicKey),
    /// Keys were resealed under this data key.
    KeysResealed {
        /// The data key.
        #[serde(with = "serde_bytes")]
        data_key: [u8; 16],
        /// How many keys.
        keys: u64,
    },
    /// A data key was removed.
    DataKeyRemoved(#[serde(with = "serde_bytes")] [u8; 16]),
    /// A token was added.
    TokenAdded {
        /// Its public part.
        #[serde(with = "serde_bytes")]
        id: [u8; 8],
        /// The token's name.
        name: String,
    },
    /// A token was removed.
    TokenRevoked {
        /// Its public part.
        #[serde(with = "serde_bytes")]
        id: [u8; 8],
        /// The token's name.
        name: String,
    },
    /// A node's audit log was anchored.
    AuditAnchored(AuditAnchor),
    /// The rules version was raised to this.
    RulesRaised(u32),
    /// A node may join.
    JoinTokenAdded {
        /// The token's public part.
        #[serde(with = "serde_bytes")]
        id: [u8; 8],
        node: u64,
    },
    /// A join token was revoked.
    JoinTokenRevoked {
        /// The token's public part.
        #[serde(with = "serde_bytes")]
        id: [u8; 8],
        node: u64,
    },
    /// A node was admitted and its join token used up.
    NodeAdmitted {
        node: u64,
        /// Name in its certificate.
        name: String,
        /// Distinguishes the node's disk from any other.
        #[serde(with = "serde_bytes")]
        incarnation: [u8; 16],
    },
    /// A node left permanently.
    NodeRetired { node: u64 },
    /// After a restore, all histories were raised to this floor and signing resumed.
    Resumed(Floor),
    /// [`Change::Signed`] since rules version 3.
    SignedVia {
        public_key: PublicKey,
        /// What was recorded.
        duty: AgreedDuty,
        /// What the signature covers.
        signing_root: Root,
        /// The client that asked.
        peer: String,
        /// The node that received the request ([`crate::primitives::RequestId::node`]).
        node: u64,
    },
    /// [`Change::Refused`] since rules version 3.
    RefusedVia {
        public_key: PublicKey,
        /// The duty that was requested.
        duty: AgreedDuty,
        /// What the signature would have covered.
        signing_root: Root,
        /// The client that asked.
        peer: String,
        violation: crate::slashing::Violation,
        /// The node that received the request ([`crate::primitives::RequestId::node`]).
        node: u64,
    },
    /// A floor was set to a new value, which replaces the previous one.
    FloorSet {
        /// The validator; `None` for the cluster-wide floor.
        public_key: Option<PublicKey>,
        floor: ActiveFloor,
    },
    /// [`ActiveFloor::corrected`] was applied to the floor of every single key.
    KeyFloorsCorrected {
        limit: Floor,
        /// The justified epoch, if the operator named it.
        justified: Option<Epoch>,
    },
    /// A key's own tag was set or removed.
    KeyTagged {
        public_key: PublicKey,
        tag: Option<String>,
    },
}
