//! What a node needs to take part in a cluster.

use crate::archive::OutboxOptions;
use crate::disk::guard::DiskOptions;
use crate::due_floor::FloorAt;
use crate::keyring::OnSettle;
use crate::keyring::updates::OnKeys;
use crate::status::description::{Describe, JoinTokenHash};
use crate::types::{Member, OnFatal, OnPolicy, Timing};
use consigner_net::tls::ClientConfig;
use consigner_rules::network::NetworkSpec;
use consigner_rules::primitives::ClusterId;
use std::path::PathBuf;
use std::sync::Arc;

/// What a node needs to take part.
pub struct ClusterOptions {
    /// This node's id; never reused.
    pub node_id: u64,
    /// The cluster this node belongs to.
    pub cluster_id: ClusterId,
    /// The network that it signs for; with `None` it neither tells nor compares one, as earlier versions do.
    pub network: Option<NetworkSpec>,
    /// How this node advertises itself.
    pub member: Member,
    /// Where log, state and snapshots lie.
    pub data_dir: PathBuf,
    /// Identity and trust towards the other nodes (ALPN h2).
    pub peer_tls: Arc<ClientConfig>,
    /// Timers.
    pub timing: Timing,
    /// Entries between snapshots.
    pub snapshot_every: u64,
    /// Marks of the disk, and bytes between snapshots.
    pub disk: DiskOptions,
    /// Where the outbox goes, and what it may take.
    pub outbox: OutboxOptions,
    /// Told of keys, synchronously, before the index that brought them is reported as applied.
    pub on_keys: OnKeys,
    /// Resolves when this node's keyring holds what its applied state asks for and every signing call of removed keys
    /// has ended. Called as often as somebody waits; dropped unfinished when that wait ends.
    pub on_settle: OnSettle,
    /// Told of the policy and the tokens: once at the start, and whenever they changed before the index that changed
    /// them is reported as applied. Called under the lock of the state: it must be short and not read it again.
    pub on_policy: OnPolicy,
    /// Tells what the process around the cluster knows about itself. Asked for every status: it must be short.
    pub describe: Describe,
    /// The SHA-256 of the join token that this node has now ([`crate::join_token_hash`]), if it has one. Asked when a
    /// leader asks who this node is; it may read a file.
    pub join_token: JoinTokenHash,
    /// The newest rules to which this node lets the cluster rise; [`consigner_rules::RULES_VERSION`] unless an operator
    /// holds them.
    pub rules_max: u32,
    /// The operator's word that the state here is right up to this log index, although a proposer's digest differs.
    pub accept_digest: Option<u64>,
    /// The floor by a time; see [`FloorAt`].
    pub floor_at: FloorAt,
    /// Called when the node must stop. It should end the process; nothing is acknowledged afterwards in any case.
    pub on_fatal: OnFatal,
}
