//! What a node needs to take part in a cluster.

use crate::archive::OutboxOptions;
use crate::disk::guard::DiskOptions;
use crate::keyring::updates::OnKeys;
use crate::keyring::{OnKeyholderCall, OnSettle};
use crate::types::{Describe, JoinTokenHash, OnFatal, OnPolicy, TimeSettings, Timing};
use consigner_net::tls::{ClientConfig, OutgoingTls};
use consigner_rules::network::NetworkSpec;
use consigner_rules::primitives::ClusterId;
use consigner_status::Member;
use std::path::PathBuf;
use std::sync::Arc;

/// The settings and callbacks of a node.
pub struct ClusterOptions {
    /// This node's id; never reused.
    pub node_id: u64,
    /// The cluster this node belongs to.
    pub cluster_id: ClusterId,
    /// The network that this node signs for. With `None`, the node neither reports its network nor
    /// compares it with others'.
    pub network: Option<NetworkSpec>,
    /// The version of this program, as the status shows it.
    pub version: &'static str,
    /// How this node advertises itself.
    pub member: Member,
    /// The directory for log, state and snapshots.
    pub data_dir: PathBuf,
    /// The TLS configuration for connecting to the other nodes (ALPN h2).
    pub peer_tls: Arc<ClientConfig>,
    /// What that was made from. With it, a restored cluster also calls the old nodes that are revoked.
    pub peer_tls_settings: Option<OutgoingTls>,
    /// Timers.
    pub timing: Timing,
    /// Entries between snapshots.
    pub snapshot_every: u64,
    /// Disk thresholds, and bytes between snapshots.
    pub disk: DiskOptions,
    /// The outbox's destination and limits.
    pub outbox: OutboxOptions,
    /// Called synchronously with key changes, before their index is reported as applied.
    pub on_keys: OnKeys,
    /// Resolves once this node's keyring matches its applied state and every signing call with a
    /// removed key has ended. Called once per wait; the future is dropped unfinished if that wait
    /// ends first.
    pub on_settle: OnSettle,
    /// Answers [`crate::Maintenance::ask_keyholder`], if this node has a keyholder.
    pub on_keyholder_call: Option<OnKeyholderCall>,
    /// Called with the policy and the tokens at startup, and after each change before its index is
    /// reported as applied. Runs under the state lock: it must be short and must not take the lock
    /// again.
    pub on_policy: OnPolicy,
    /// Describes the surrounding process. Called for every status, so it must be quick.
    pub describe: Describe,
    /// Returns the SHA-256 of this node's current join token ([`crate::join_token_hash`]), if it
    /// has one. Called when a leader asks this node to identify itself; it may read a file.
    pub join_token: JoinTokenHash,
    /// The newest rules version to which this node lets the cluster upgrade;
    /// [`consigner_rules::RULES_VERSION`] unless an operator holds it back.
    pub rules_max: u32,
    /// The operator declares the local state correct up to this log index, although a proposer's
    /// digest differs.
    pub accept_digest: Option<u64>,
    /// The settings of the ceiling and the gap rule.
    pub time: TimeSettings,
    /// Called when the node must stop. It should end the process; nothing is acknowledged
    /// afterwards in any case.
    pub on_fatal: OnFatal,
}
