//! The goal: the services and files that the directory prescribes for each machine. `apply` and `restore`
//! compare it with what the machines have, and plan their steps from the difference.

use crate::checksum;
use crate::revisions::Revisions;
use crate::settings::protection;
use consigner_safety::hosts::Formation;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use zeroize::Zeroizing;

/// The machine that runs the command. It is reached without SSH.
pub const LOCALHOST: &str = "localhost";

pub const NODE_SETTINGS: &str = "consigner.yaml";
pub const BALANCER_SETTINGS: &str = "haproxy.cfg";
pub const MASTER_KEY: &str = "sealing.key";
pub const BACKUP_PASSPHRASE: &str = "backup.pass";
/// The encrypted keys of the batch that a repair without keystores is at, or was interrupted in.
pub const REPAIR_BATCH: &str = "repair-batch";

pub const NODE_FOLDER: &str = "/etc/consigner";
/// The folder in which the operator puts the master key for a keyholder that has its own systemd unit.
pub const KEYHOLDER_FOLDER: &str = "/etc/consigner-keyholder";
pub const KEYHOLDER_KEY: &str = "/etc/consigner-keyholder/sealing.key";

/// Marks the folder of a node that has left the cluster. A restore looks for all other nodes.
pub const NO_MEMBER: &str = "no-member";

pub const PROFILE: &str = "profile.yaml";

/// The file on a sidecar's machine that holds the first line of the profile with which the sidecar was started.
pub const STARTED_FOR: &str = "started-for";

#[derive(Clone)]
pub struct Goal {
    pub dir: PathBuf,
    pub cluster: String,
    /// The clusters whose place this one has taken by a restore.
    pub former_clusters: Vec<String>,
    pub is_restore_unfinished: bool,
    pub formation: Formation,
    pub revisions: Revisions,
    /// The checksum of the directory's content, from which its last revision was made.
    pub content: String,
    /// The directory, and those of its folders that have a copy of the revisions.
    pub revision_folders: Vec<PathBuf>,
    pub data_dir: String,
    pub nodes: Vec<Node>,
    /// The nodes that the operator has replaced or removed, each with its host for as long as it may
    /// still run there.
    pub dismissed: BTreeMap<u64, Option<String>>,
    /// The ids in `dismissed` that this run has stopped, or has tried to stop.
    pub stopped: BTreeSet<u64>,
    pub protection: Protection,
    /// The master keys of which the directory has a file, the one in use first.
    pub master_keys: Vec<MasterKey>,
    pub targets: BTreeMap<Service, Target>,
}

/// What the nodes' settings say of doppelganger protection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protection {
    On,
    Off,
    /// The network is public, and the settings have neither beacon nodes nor the opt-out.
    Unchosen,
}

#[derive(Clone)]
pub struct MasterKey {
    /// The path of the key's file, which is the same within the directory and within a node's folder.
    pub name: String,
    pub content: Zeroizing<Vec<u8>>,
}

#[derive(Debug, Clone)]
pub struct Node {
    pub id: u64,
    pub url: String,
    pub peer_addr: String,
    /// The address from which the node calls the other nodes, if that is known.
    pub source_ip: Option<IpAddr>,
    /// Whether the node joins an existing cluster instead of being one of the first members.
    pub joins: bool,
    /// The nodes that this one replaces, the oldest first.
    pub replaces: Vec<u64>,
}

/// A service that is installed on a machine with files from the directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Service {
    Node(u64),
    /// The sidecar of this client.
    Sidecar(String),
    Balancer,
    /// The backup timer that uses the certificate of this administrator.
    BackupTimer(String),
}

/// The machine of a service, and its files by their paths within [`Service::folder`].
#[derive(Clone)]
pub struct Target {
    pub host: String,
    pub files: BTreeMap<String, File>,
    /// Set if the directory does not say that the service runs on `host`. Such a service is never
    /// installed, and is updated only if it is found there and belongs to this cluster.
    pub is_optional: bool,
}

#[derive(Clone)]
pub struct File {
    pub content: Zeroizing<Vec<u8>>,
    pub kind: FileKind,
}

/// How a change of a file takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileKind {
    /// The service reloads the file while it runs.
    Reloaded,
    /// The service reads the file only when it starts.
    ReadAtStart,
    /// The file is written only at installation. The operator may later renew a token or move a key elsewhere.
    InstalledOnce,
    /// The file is written where it is missing, and never replaced, because older data may need it.
    Irreplaceable,
}

impl Goal {
    pub fn host_of(&self, id: u64) -> &str {
        &self.targets[&Service::Node(id)].host
    }

    /// A node's configuration. If `predates_protection`, the host's program is too old for doppelganger
    /// protection and would refuse its settings, so they are left out.
    pub fn settings_for_program(&self, id: u64, predates_protection: bool) -> Zeroizing<Vec<u8>> {
        let target = &self.targets[&Service::Node(id)];
        protection::left_out(&target.text(NODE_SETTINGS))
            .filter(|_| predates_protection)
            .unwrap_or_else(|| target.files[NODE_SETTINGS].content.clone())
    }

    /// The backup timer that is to be installed. Optional timers are only updated where they are found.
    pub fn backup_timer(&self) -> Option<(&Service, &Target)> {
        self.targets.iter().find(|(service, target)| {
            matches!(service, Service::BackupTimer(_)) && !target.is_optional
        })
    }

    pub fn node(&self, id: u64) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == id)
    }

    pub fn has_node_on(&self, host: &str) -> bool {
        self.nodes.iter().any(|node| self.host_of(node.id) == host)
    }

    /// The master key whose file has this checksum.
    pub fn master_key(&self, sum: &str) -> Option<&MasterKey> {
        let mut keys = self.master_keys.iter();
        keys.find(|key| checksum(&key.content) == sum)
    }
}

impl Service {
    /// The name of the service's systemd unit, and of the user that it runs as.
    pub const fn unit(&self) -> &'static str {
        match self {
            Self::Node(_) => "consigner",
            Self::Sidecar(_) => "consigner-connect",
            Self::Balancer => "haproxy",
            Self::BackupTimer(_) => "consigner-backup",
        }
    }

    pub fn folder(&self) -> String {
        format!("/etc/{}", self.unit())
    }

    /// The path of a certificate, a key or the revisions within [`Self::folder`].
    pub fn own_file(&self, name: &str) -> String {
        match self {
            Self::Balancer => format!("consigner/{name}"),
            Self::Node(_) | Self::Sidecar(_) | Self::BackupTimer(_) => name.to_owned(),
        }
    }
}

impl fmt::Display for Service {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(id) => write!(formatter, "node {id}"),
            Self::Sidecar(client) => write!(formatter, "the sidecar of {client}"),
            Self::Balancer => formatter.write_str("HAProxy"),
            Self::BackupTimer(_) => formatter.write_str("the backup timer"),
        }
    }
}

impl Target {
    /// The text of the file `name`. Empty if the file is missing, or is not text.
    pub fn text(&self, name: &str) -> Zeroizing<String> {
        text_of(self.files.get(name).map_or(&[], |file| &file.content))
    }
}

/// Decodes a file as a node would. Empty if it is no text.
pub fn text_of(bytes: &[u8]) -> Zeroizing<String> {
    let text = consigner_base::text::decode(bytes).map(|text| text.to_string());
    Zeroizing::new(text.unwrap_or_default())
}
