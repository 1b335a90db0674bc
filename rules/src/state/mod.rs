//! The replicated state. Applying a committed [`crate::CommandBatch`] yields [`Applied`]: outcomes
//! and changes.
//!
//! This is the only place where slashing verdicts are reached. It uses no I/O, clocks, randomness
//! or logging, so the same state and batch give the same result on every node.

mod access;
mod apply;
mod archive;
mod digest;
mod floor;
mod holds;
mod key_sources;
mod keys;
mod nodes;
mod outlook;
mod records;
mod rules;
mod tags;
#[cfg(test)]
mod tests;
mod time;

use crate::archive::ArchiveCursor;
pub use crate::command::{AUDIT_ANCHORS_MAX, JOIN_TOKENS_MAX, NODES_MAX};
use crate::command::{
    AuditAnchor, Change, ClusterIdentity, DataKey, Floor, HighWatermark, HistoryImport, JoinToken,
    NodePosition, Outcome, SealedKey,
};
use crate::hold::Hold;
use crate::hold::KeyKind;
use crate::hold::outage::{EarlyVotes, Outage};
use crate::key_sources::KeySources;
use crate::policy::{KeyTags, Policy, TokenRecord};
use crate::primitives::{InstanceId, PublicKey, Root};
use crate::slashing::{ActiveFloor, History};
use crate::timeline::Timeline;
use digest::Digest;
pub use digest::digest_of;
pub use floor::RestoreInput;
pub use holds::HeldKeys;
pub use nodes::NodeRecord;
pub use outlook::FloorInForce;
pub use records::CorruptRecord;
use rules::INITIAL_RULES_VERSION;
pub use rules::{RULES_VERSION, TooNew, simulate_next_release, supported_rules};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Everything that the cluster agrees on.
#[derive(Debug, Clone, Default)]
pub struct State {
    cluster: Cluster,
    data_keys: BTreeMap<[u8; 16], DataKey>,
    validators: BTreeMap<PublicKey, Validator>,
    key_sources: BTreeMap<PublicKey, KeySources>,
    /// Shared with the calls that filter many keys outside the state's lock.
    key_tags: Arc<KeyTags>,
    /// How many keys are sealed under each data key. Derived from the records and kept up to date,
    /// so that health probes need not iterate over all validators.
    key_counts: BTreeMap<[u8; 16], u64>,
    /// No key's own floor has a later target. It spares the status a search of all validators, and
    /// may differ between nodes, because only a start lowers it.
    key_floor_target_max: u64,
    is_protected: bool,
    has_met_predecessor: bool,
    outages: BTreeMap<KeyKind, Outage>,
    early_votes: EarlyVotes,
    /// Derived from the validators, like `key_counts`.
    held_keys: HeldKeys,
    policy: Option<StoredPolicy>,
    tokens: BTreeMap<[u8; 8], Arc<TokenRecord>>,
    audit_anchors: BTreeMap<[u8; 32], AuditAnchor>,
    join_tokens: BTreeMap<[u8; 8], JoinToken>,
    nodes: BTreeMap<u64, NodeRecord>,
    positions: BTreeMap<u64, NodePosition>,
    floor: Option<RestoreFloor>,
    timeline: Timeline,
    archive_cursor: Option<ArchiveCursor>,
    instance: Option<InstanceId>,
    digest: Digest,
}

/// The part of the state that is not about one validator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// Identity, once initialised.
    pub identity: Option<ClusterIdentity>,
    /// The rules version that `apply` uses; raised only by a command.
    pub rules_version: u32,
    /// Version of the access policy. Requests that were admitted under another version are stale.
    pub policy_version: u64,
    /// The operator's global limit, if set.
    pub high_watermark: Option<HighWatermark>,
}

impl Default for Cluster {
    fn default() -> Self {
        Self {
            identity: None,
            rules_version: INITIAL_RULES_VERSION,
            policy_version: 1,
            high_watermark: None,
        }
    }
}

/// One validator: its key, if held, and what it signed. History outlives the key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Validator {
    /// The sealed key, shared with snapshots and keyrings.
    pub key: Option<Arc<SealedKey>>,
    /// What the validator has signed, here or elsewhere.
    pub history: History,
    /// Covers what the validator may have signed before its import. The cluster's floor applies
    /// too: see [`State::floor_of`].
    pub floor: Option<ActiveFloor>,
    /// Set while doppelganger protection keeps the key from signing.
    pub hold: Option<Hold>,
    /// How often its key was deleted.
    pub deletions: u64,
}

/// The current policy.
#[derive(Debug, Clone, PartialEq, Eq)]
struct StoredPolicy {
    /// The version at which it was applied. Later revocations raise the version without changing
    /// the document.
    since: u64,
    policy: Arc<Policy>,
}

/// Whether a restored cluster still waits for its floor or, under rules 2 to 4, which floor ended
/// the wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum RestoreFloor {
    /// No floor has been set yet, so nothing is signed.
    Awaited,
    /// All histories were raised to this floor. The history of a key that is imported later is
    /// raised too, because that key may have signed in the old cluster after the backup.
    Raised(Floor),
}

/// One record of the state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// One byte for the kind of record, followed by the id of the item, if the kind has one.
    pub key: Vec<u8>,
    /// Encoded content.
    pub value: Vec<u8>,
}

/// The result of applying one batch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Applied {
    /// One per command, in order.
    pub outcomes: Vec<Outcome>,
    /// What happened, in order; empty when nothing was recorded.
    pub changes: Vec<Change>,
    /// The keys that were added, resealed or removed, for updating the keyrings.
    pub touched: TouchedKeys,
    /// Whether the policy, its version or the tokens changed, so that admission must be updated.
    pub admission_changed: bool,
}

/// The keys that a batch added, replaced or removed. Their new values are in the state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TouchedKeys {
    /// Validators whose sealed key changed.
    pub keys: BTreeSet<PublicKey>,
    /// Data keys that changed.
    pub data_keys: BTreeSet<[u8; 16]>,
}

impl State {
    /// The part of the state that is not about one validator.
    #[must_use]
    pub const fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The cluster's identity, once initialised.
    #[must_use]
    pub const fn identity(&self) -> Option<&ClusterIdentity> {
        self.cluster.identity.as_ref()
    }

    /// One validator, whether or not its key is held.
    #[must_use]
    pub fn validator(&self, public_key: &PublicKey) -> Option<&Validator> {
        self.validators.get(public_key)
    }

    /// Whether the cluster holds this validator's key.
    #[must_use]
    pub fn holds(&self, public_key: &PublicKey) -> bool {
        self.validators
            .get(public_key)
            .is_some_and(|validator| validator.key.is_some())
    }

    /// A key's deletion count. An import or deletion must carry it to take effect.
    #[must_use]
    pub fn deletions(&self, public_key: &PublicKey) -> u64 {
        self.validators
            .get(public_key)
            .map_or(0, |validator| validator.deletions)
    }

    /// All validators with a history or a key, or that had a key, by public key.
    pub fn validators(&self) -> impl ExactSizeIterator<Item = (&PublicKey, &Validator)> {
        self.validators.iter()
    }

    /// The keys that may sign, by public key.
    pub fn keys(&self) -> impl Iterator<Item = &Arc<SealedKey>> {
        self.validators
            .values()
            .filter_map(|validator| validator.key.as_ref())
    }

    /// A data key by its id.
    #[must_use]
    pub fn data_key(&self, id: &[u8; 16]) -> Option<&DataKey> {
        self.data_keys.get(id)
    }

    /// All data keys, by id.
    pub fn data_keys(&self) -> impl Iterator<Item = &DataKey> {
        self.data_keys.values()
    }

    /// A digest of all records, equal on all nodes at equal applied index (invariant S8).
    ///
    /// Maintained incrementally; [`State::recomputed_digest`] computes it from scratch.
    #[must_use]
    pub fn digest(&self) -> Root {
        self.digest.value()
    }

    /// The digest computed from scratch, to verify the incremental one.
    #[must_use]
    pub fn recomputed_digest(&self) -> Root {
        digest_of(self.records())
    }

    /// History of every validator as an import of maxima, without floors.
    pub fn histories(&self) -> impl Iterator<Item = HistoryImport> {
        self.validators
            .iter()
            .map(|(public_key, validator)| validator.history.as_import(*public_key))
    }

    /// Every history raised to its floor: what another signer must import to be safe.
    pub fn covered_histories(&self) -> impl Iterator<Item = HistoryImport> {
        self.validators.iter().map(|(public_key, validator)| {
            self.history_with_floor(validator).as_import(*public_key)
        })
    }

    /// As [`State::covered_histories`], of the chosen validators only, whether or not their keys
    /// are (still) held.
    pub fn histories_of(
        &self,
        chosen: &BTreeSet<PublicKey>,
    ) -> impl Iterator<Item = HistoryImport> {
        chosen.iter().filter_map(|public_key| {
            self.validators
                .get(public_key)
                .map(|validator| self.history_with_floor(validator).as_import(*public_key))
        })
    }
}
