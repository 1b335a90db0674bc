//! What the process around the cluster reports for `cluster status`. It is sent to other nodes and
//! holds no secret.

use crate::floor::FloorStatus;
use crate::holds::{BeaconStatus, HoldsStatus};
use consigner_rules::network::NetworkSpec;
use consigner_rules::primitives::{ClusterId, UNKNOWN_NODE};
use consigner_rules::slashing::Floor;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// Facts about a node from outside this crate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    /// Why the process does not serve although its cluster does: it is importing keys, has not
    /// decrypted them yet, or is stopping.
    #[serde(default)]
    pub not_ready: Option<String>,
    /// The sealers that are set up.
    #[serde(default)]
    pub sealers: Vec<SealerHealth>,
    /// How many of the cluster's keys this node has decrypted; none while its keyholder does not respond.
    #[serde(default)]
    pub keys_open: u64,
    /// How many of the cluster's keys this node has not decrypted yet.
    #[serde(default)]
    pub keys_waiting: u64,
    /// The certificate that expires first.
    #[serde(default)]
    pub certificate: Option<CertificateEnd>,
    /// The file system of the data directory.
    #[serde(default)]
    pub disk: Option<DiskUse>,
    /// Its use in percent, as `df` prints it: blocks that are reserved for root count as neither
    /// used nor free.
    #[serde(default)]
    pub disk_used_percent: Option<u8>,
    /// Microseconds that a write to the disk takes.
    #[serde(default)]
    pub disk_write_us: Option<u64>,
    /// Microseconds to each other member and back, by node id; lossy links are left out.
    #[serde(default)]
    pub round_trips_us: BTreeMap<u64, u64>,
    /// Whether it is a preferred leader.
    #[serde(default)]
    pub prefers_to_lead: bool,
    /// Microseconds of its serving lease.
    #[serde(default)]
    pub lease_us: Option<u64>,
    /// The timeout for an append or a vote request to each other member, in microseconds, by node
    /// id.
    #[serde(default)]
    pub timeouts_us: BTreeMap<u64, u64>,
    /// Warnings about slow or lossy links and a slow disk, with the measured values, and about
    /// requests that the node's own settings have refused.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The network that it signs for.
    #[serde(default)]
    pub network: Option<NetworkSpec>,
    /// Its master key and data keys. The signer fills this in, so a bare Raft node has none.
    #[serde(default)]
    pub sealing: Option<Sealing>,
    /// The state of the ceiling and the gap rule.
    #[serde(default)]
    pub time: Option<TimeStatus>,
    /// Whether it has kept up with a leader within its lease.
    #[serde(default)]
    pub is_in_contact: Option<bool>,
    /// Set if it holds shares of threshold keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<HolderStatus>,
    /// The nodes of other clusters with the same keys that it has met within a day.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_signers: Vec<OtherSigner>,
    /// The held keys; 0.5.0 does not report them.
    #[serde(default)]
    pub holds: HoldsStatus,
    /// Its beacon nodes; 0.5.0 has none.
    #[serde(default)]
    pub beacon: Option<BeaconStatus>,
    /// The sidecars and balancers that reach it. `None` if it cannot tell, as 0.5.0 cannot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probes: Option<Probes>,
    /// When it has last handed out a backup since its start, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup_ms: Option<u64>,
}

/// The health checks that a node has lately had from sidecars and balancers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probes {
    /// Whether the node has run for so short a time that some may not have found it yet.
    pub is_early: bool,
    pub probers: Vec<Prober>,
}

/// A sidecar or a balancer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prober {
    /// What it calls itself towards every node. Its address may differ from node to node.
    pub id: String,
    /// The name in its certificate and its address, unless the caller may not see clients.
    pub name: Option<String>,
    /// The time since its last health check.
    pub age_ms: u64,
}

/// A node of another cluster that has this cluster's keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtherSigner {
    pub cluster: ClusterId,
    pub node: u64,
    pub host: String,
    /// Whether it has called or answered in the last seconds.
    pub is_running: bool,
}

impl OtherSigner {
    #[must_use]
    pub const fn is_unidentified(&self) -> bool {
        self.node == UNKNOWN_NODE
    }
}

impl fmt::Display for OtherSigner {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_unidentified() {
            return write!(
                formatter,
                "an unidentified listener at an old member's address on {}",
                self.host
            );
        }
        write!(
            formatter,
            "node {} of cluster {} on {}",
            self.node, self.cluster, self.host
        )
    }
}

/// A node's shares of threshold keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolderStatus {
    /// How many threshold keys the log lists.
    pub keys: u64,
    /// How many shares it can sign with.
    pub open: u64,
    /// For how many keys it awaits the share of an unfinished import.
    pub awaited: u64,
    /// Among how many holders its shares were dealt; 0 without shares.
    pub holders: usize,
    /// A checksum that is equal where the shares come from the same imports.
    pub dealings: u32,
    /// The members that have lately given it wrong partial signatures.
    pub wrong_holders: Vec<u64>,
    /// For how many keys it has a share, but keeps refusing the votes.
    #[serde(default)]
    pub refused: u64,
    /// Whether its node passes on no question, because the others have not yet vouched for its disk.
    /// Unknown to 0.5.0.
    #[serde(default)]
    pub waits_to_rejoin: bool,
}

impl Description {
    /// See [`TimeStatus::floor_alert`].
    #[must_use]
    pub fn floor_alert(&self) -> Option<&str> {
        self.time.as_ref()?.floor_alert.as_deref()
    }

    /// See [`TimeStatus::floor`].
    #[must_use]
    pub fn floor(&self) -> Option<&FloorStatus> {
        self.time.as_ref()?.floor.as_ref()
    }
}

/// The ceiling and the gap rule on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeStatus {
    /// Whether the node's configuration enables the ceiling and the gap rule.
    pub is_enabled: bool,
    /// Whether the node knows the genesis time, and so can compute the current slot.
    pub has_genesis_time: bool,
    /// Whether the cluster enforces the ceiling and the gap rule.
    pub is_in_force: bool,
    /// Whether, under this node as leader, the cluster waits for its operator after a long gap.
    pub pauses: bool,
    /// Why a floor needs the operator, and the command to run.
    pub floor_alert: Option<String>,
    /// The floor in force, whether or not it needs the operator.
    #[serde(default)]
    pub floor: Option<FloorStatus>,
    /// Whether the cluster signs nothing until it is resumed.
    #[serde(default)]
    pub awaits_resume: bool,
    /// The cluster's last floor, even if it has passed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_floor: Option<Floor>,
    /// The node's clock, in Unix milliseconds; 0.5.0 does not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub now_ms: Option<u64>,
}

/// A sealer, and whether it can unwrap its data keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealerHealth {
    /// Its kind.
    pub kind: String,
    /// Why data keys that it wrapped are not decrypted, or could not be decrypted after a restart.
    pub error: Option<String>,
}

/// The master key with which a node wraps new data keys, and the status of each data key on that
/// node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sealing {
    /// Kind of the sealer in use.
    pub in_use: String,
    /// An identifier of its master key that is the same on all nodes that use this key; `None`
    /// while unknown.
    pub master: Option<String>,
    /// What is wrong with that sealer, apart from its data keys.
    pub error: Option<String>,
    /// The data keys of the cluster, by id in hexadecimal.
    pub data_keys: BTreeMap<String, DataKeyHealth>,
    /// Why its keyholder is not connected. Without the keyholder, the node cannot tell which data
    /// keys it can decrypt.
    #[serde(default)]
    pub keyholder_error: Option<String>,
}

/// A data key on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataKeyHealth {
    /// Whether the node has decrypted it.
    pub open: bool,
    /// Whether it is wrapped under the master key in use.
    pub current: bool,
    /// Why the last attempt to open it failed.
    pub error: Option<String>,
}

impl Sealing {
    /// If the nodes do not all use the same master key, a message that lists each node's.
    #[must_use]
    pub fn disagreement<'a>(nodes: impl IntoIterator<Item = (u64, &'a Self)>) -> Option<String> {
        let nodes: Vec<(u64, &Self)> = nodes.into_iter().collect();
        let differ = |one: &Self, other: &Self| {
            one.in_use != other.in_use
                || (one.master.is_some() && other.master.is_some() && one.master != other.master)
        };
        let disagree = nodes
            .iter()
            .any(|(_, one)| nodes.iter().any(|(_, other)| differ(one, other)));

        let descriptions = nodes.iter().map(|(id, node)| {
            format!(
                "node {id} has {} {}",
                node.in_use,
                node.master.as_deref().unwrap_or("(key not known yet)")
            )
        });
        disagree.then(|| {
            format!(
                "the members disagree on the master key: {}",
                descriptions.collect::<Vec<_>>().join(", ")
            )
        })
    }
}

/// The expiry of a certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateEnd {
    /// The listener and the file.
    pub what: String,
    /// Seconds since the Unix epoch.
    pub not_after: i64,
}

/// How full a file system is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskUse {
    /// Bytes that this process may still write.
    pub free_bytes: u64,
    /// All bytes.
    pub total_bytes: u64,
}
