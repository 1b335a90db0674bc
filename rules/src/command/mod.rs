//! The commands in the Raft log and their results.
//!
//! A [`CommandBatch`] is the payload of one entry. Applying it yields one [`Outcome`] per command,
//! and [`Change`]s for the archive and the metrics.

mod answer;
mod lifecycle;
pub mod proposal;
mod recorded;
#[cfg(test)]
mod tests;

pub use crate::codec::COMMAND_BYTES_MAX;
use crate::hold::HoldChange;
use crate::key_sources::{Finding, Source};
use crate::policy::{Policy, TokenRecord};
pub use crate::primitives::ClusterIdentity;
use crate::primitives::{InstanceId, PublicKey, RequestId, Root};
use crate::slashing::AgreedDuty;
pub use crate::slashing::{
    Floor, HighWatermark, HistoryImport, ImportedAttestation, ImportedBlock, Verdict,
};
use crate::timeline::{Correction, TimeNote};
pub use answer::{Change, KeyDeletion, Outcome, Rejection};
pub use lifecycle::{
    AUDIT_ANCHORS_MAX, ArchiveCursor, JOIN_TOKENS_MAX, JoinToken, NODES_MAX, NodePosition,
    RULES_WITH_BACKUP_RIGHT, RULES_WITH_HOLDS, RULES_WITH_KEY_SOURCES, RULES_WITH_SHARED_KEYS,
    RULES_WITH_SPLIT, RULES_WITH_TAGS, RULES_WITH_TIMELINE,
};
pub use proposal::Proposal;
pub use recorded::{RefusedRecord, SignedRecord};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The payload of one Raft entry: commands that arrived together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandBatch {
    /// The proposer's clock in milliseconds since the Unix epoch. It is 0 in a batch that is not
    /// part of a log.
    pub proposed_at_ms: u64,
    /// The proposer's state digest at an index that it had applied; a node that disagrees must stop
    /// (invariant S8).
    pub checkpoint: Option<Checkpoint>,
    /// The commands, in the order in which they are applied.
    pub commands: Vec<Command>,
}

/// A state digest at a log index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The last log index covered by the digest.
    pub index: u64,
    /// [`crate::State::digest`] at that index.
    pub digest: Root,
}

/// One change that a node proposes to the replicated state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Gives the cluster its identity. The first command of every cluster; rejected afterwards.
    Initialise(ClusterIdentity),
    /// Asks whether a slashable message (or an exit) may be signed, and records it if so.
    Sign(SignIntent),
    /// Adds a wrapped data key for sealing validator keys.
    AddDataKey(DataKey),
    /// Adds one validator key together with its history, history first.
    ImportKey {
        /// The sealed key.
        sealed: SealedKey,
        /// What the key signed elsewhere, if known.
        history: Option<HistoryImport>,
        /// The key's deletion count when the command was built ([`crate::State::deletions`]). Keeps
        /// a duplicated or delayed proposal from restoring a key that was deleted since. A source
        /// that is unaware of deletions passes 0, so it cannot restore one either.
        deletions_seen: u64,
    },
    /// Merges history of one validator; never lowers a watermark.
    ImportHistory(HistoryImport),
    /// Sets or clears the global high watermark, at or above which nothing is signed.
    SetHighWatermark(Option<HighWatermark>),
    /// Raises the policy version, so that requests admitted under an older version are treated as
    /// stale.
    RenewPolicy,
    /// Removes one validator's sealed key. Its history is kept forever.
    DeleteKey {
        public_key: PublicKey,
        /// As in [`Command::ImportKey`]: a key that was deleted and reimported since is not deleted
        /// again.
        deletions_seen: u64,
    },
    /// Replaces sealed keys with resealed copies, e.g. under another data key.
    Reseal(Vec<ResealedKey>),
    /// Removes a data key under which no key is sealed any more.
    RemoveDataKey(#[serde(with = "serde_bytes")] [u8; 16]),
    /// Replaces the access policy. Requests admitted under the previous policy become stale.
    SetPolicy {
        /// The new policy.
        policy: Box<Policy>,
        /// The policy version that this change is based on. Of two concurrent changes, the later is
        /// rejected.
        replaces: u64,
    },
    /// Adds a bearer token.
    AddToken {
        token: TokenRecord,
        /// The policy version when the token was created. Every revocation raises the version, so a
        /// duplicated or delayed proposal cannot restore a revoked token.
        policy_version: u64,
    },
    /// Removes a bearer token. Requests admitted before the revocation become stale.
    RevokeToken {
        #[serde(with = "serde_bytes")]
        id: [u8; 8],
    },
    /// Records the head of a node's audit log, so that truncation or rewriting is detected.
    AnchorAudit(AuditAnchor),
    /// Raises the rules version. Proposed once every member supports it.
    RaiseRules { version: u32 },
    /// Lets one node join, once.
    AddJoinToken(JoinToken),
    /// Revokes a join token.
    RevokeJoinToken {
        #[serde(with = "serde_bytes")]
        id: [u8; 8],
    },
    /// Admits a node that presented a join token. Neither the token nor the node id can be used
    /// again.
    AdmitNode {
        node: u64,
        /// Name in its certificate.
        name: String,
        /// Distinguishes this disk from any other, past or future, with the same node id.
        #[serde(with = "serde_bytes")]
        incarnation: [u8; 16],
        /// The token that it presented.
        #[serde(with = "serde_bytes")]
        token: [u8; 8],
    },
    /// Records that a node left: its id cannot be reused, and its position is dropped.
    RetireNode { node: u64 },
    /// Records the nodes' log positions, to detect a node that restarts with a shorter log than it
    /// once had. Positions never decrease.
    NotePositions(BTreeMap<u64, NodePosition>),
    /// Ends the wait after a restore, under rules 2 to 4: raises all histories to a floor and lets
    /// the keys sign.
    Resume(Floor),
    /// Advances the archive cursor, so that all nodes may purge their outboxes up to it.
    AdvanceArchive {
        /// Log index of the cursor that the proposer saw; 0 if there was none.
        after: u64,
        /// The new cursor.
        mark: ArchiveCursor,
    },
    /// Sets the cluster's random instance id. Only the first such command has an effect.
    SetInstance(InstanceId),
    /// Says how the entry's timestamp is to be treated. It has an effect only as the entry's first
    /// command.
    NoteTime(TimeNote),
    /// Raises the cluster's floor after a restart that may have lost records.
    RaiseFloor(Floor),
    /// Ends the wait after a restore or a long gap, and corrects all floors.
    CorrectFloors(Correction),
    /// See [`crate::timeline::Timeline::voters_returned`].
    VotersReturned { gap: u64 },
    /// [`Command::ImportKey`] for a key whose history may be incomplete. A key that is already held
    /// gets no floor, unless it is shared.
    ImportKeyWithFloor {
        /// The sealed key.
        sealed: SealedKey,
        /// What the key is known to have signed.
        history: Option<HistoryImport>,
        /// As in [`Command::ImportKey`].
        deletions_seen: u64,
        /// The floor that covers whatever else the key may have signed.
        floor: Floor,
    },
    /// Records what a node has found in one of its key sources. That may withhold these keys.
    NoteKeySource {
        source: Source,
        finding: Finding,
        keys: Vec<PublicKey>,
    },
    /// Turns doppelganger protection on or off.
    SetProtection(bool),
    /// Begins, ends or blocks holds.
    ChangeHolds(HoldChange),
    /// Stops a restored cluster until its operator resumes it, because its predecessor still signs.
    Pause,
    /// [`Command::ImportKeyWithFloor`] for a key that gets this tag as it arrives. Rejected if the cluster
    /// holds the key with another tag or with none, so that no import takes a key from its pool.
    ImportKeyWithTag {
        sealed: SealedKey,
        history: Option<HistoryImport>,
        /// As in [`Command::ImportKey`].
        deletions_seen: u64,
        floor: Option<Floor>,
        tag: String,
    },
    /// Sets or removes the tag of those of these keys that the cluster holds or has deleted.
    TagKeys {
        tag: Option<String>,
        keys: Vec<PublicKey>,
    },
}

/// The recorded head of an audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditAnchor {
    /// The node that writes the log.
    pub node: u64,
    /// The Ed25519 key that signs the log's checkpoints.
    #[serde(with = "serde_bytes")]
    pub public_key: [u8; 32],
    /// Number of the last line that is covered.
    pub sequence: u64,
    /// The chain's hash after that line.
    #[serde(with = "serde_bytes")]
    pub hash: [u8; 32],
}

/// A sign request that needs consensus, as stored in the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignIntent {
    /// Matches the verdict to this request.
    pub request_id: RequestId,
    pub public_key: PublicKey,
    /// The parts of the message that the slashing rule needs.
    pub duty: AgreedDuty,
    /// What the BLS signature will cover.
    pub signing_root: Root,
    /// The authenticated client that asked.
    pub peer: String,
    /// The policy version under which the client was admitted.
    pub policy_version: u64,
}

/// A data key wrapped by a sealer (local key file, KMS, Vault). The plain data key is never stored.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataKey {
    /// Random id of the data key.
    #[serde(with = "serde_bytes")]
    pub id: [u8; 16],
    /// The sealer that wrapped it, e.g. `local`.
    pub sealer: String,
    /// The wrapped bytes, meaningful to the sealer only.
    #[serde(with = "serde_bytes")]
    pub wrapped: Vec<u8>,
}

/// A validator's secret key, encrypted under a data key (AES-256-GCM).
///
/// Associated data: format version, cluster id, public key, data-key id.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedKey {
    /// Layout of associated data and ciphertext: 1, or 0 in a [shared](Self::shared) key.
    pub format: u8,
    pub public_key: PublicKey,
    /// The data key that encrypts it.
    #[serde(with = "serde_bytes")]
    pub data_key: [u8; 16],
    /// AES-GCM nonce, random for every sealing.
    #[serde(with = "serde_bytes")]
    pub nonce: [u8; 12],
    /// Encrypted secret and authentication tag.
    #[serde(with = "serde_bytes")]
    pub ciphertext: Vec<u8>,
}

impl SealedKey {
    /// The record of a threshold key. Only its holders have anything secret.
    #[must_use]
    pub const fn shared(public_key: PublicKey) -> Self {
        Self {
            format: 0,
            public_key,
            data_key: [0; 16],
            nonce: [0; 12],
            ciphertext: Vec::new(),
        }
    }

    #[must_use]
    pub fn is_shared(&self) -> bool {
        *self == Self::shared(self.public_key)
    }
}

/// A resealed key. It replaces the stored key only if that is still sealed under `from`, so a key
/// that was deleted, reimported or moved in the meantime is left alone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResealedKey {
    /// The data key that the key was sealed under before.
    #[serde(with = "serde_bytes")]
    pub from: [u8; 16],
    /// The replacement.
    pub sealed: SealedKey,
}

impl fmt::Debug for DataKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "DataKey({}, {})",
            hex::encode(self.id),
            self.sealer
        )
    }
}

impl fmt::Debug for SealedKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "SealedKey({})", self.public_key)
    }
}
