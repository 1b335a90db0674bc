//! The refusals and remarks that a run reports to the operator.
//!
//! They are values, not sentences: the command line words each one, and names its remedy.

use consigner_base::error::Error;
use consigner_directory::goal::Service;
use std::net::{IpAddr, SocketAddr};

pub use consigner_safety::hosts::Shortfall;

/// Why the planner refuses to take any step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    // The directory does not fit these machines.
    AnotherCluster,
    /// No machine could be surveyed. Lists each host with its error.
    NoMachine(Vec<(String, Error)>),
    OutdatedDirectory {
        service: Service,
        evidence: Evidence,
    },
    /// The node's host has a node of another cluster, whose id may be unknown.
    ForeignNode {
        node: u64,
        cluster: Option<String>,
    },
    /// The node's host has the `other` node of this cluster, which the directory does not dismiss.
    UnreplacedNode {
        node: u64,
        other: u64,
    },
    /// The node's host has another master key, which may exist nowhere else.
    OtherMasterKey(u64),
    /// The machine has such a service of another cluster.
    ForeignClient(Service),
    /// The machine has a `program` in `/usr/local`, which would run instead of the package's.
    HiddenProgram {
        service: Service,
        program: String,
    },
    OtherArchitecture {
        service: Service,
        machine: String,
        package: String,
    },
    /// The package is older than the machine's, and the operator has not allowed that.
    Downgrade {
        service: Service,
        from: String,
        to: String,
    },
    /// A repair is due, and for this reason the operator's keystores are of no use.
    KeystoresDoNotOpen(Error),
    /// An upgrade needs beacon nodes, or the opt-out of doppelganger protection.
    ProtectionUnchosen,

    // Forming a cluster, and installing a node.
    NotFormed {
        /// The nodes whose hosts are unfit, with an error if the host does not answer, and without one if it is
        /// occupied.
        unfit: Vec<(u64, Option<Error>)>,
        reason: NotFormed,
    },
    HostUnreachable {
        node: u64,
        error: Error,
    },
    HostNotFree(u64),
    NeedsPackage(u64),
    /// Another program listens on this address of the node's host.
    PortTaken {
        node: u64,
        address: SocketAddr,
    },

    // Changing the members.
    /// A change of members has to wait, for the enclosed reason. A run that only hands out files is still possible.
    ChangeMustWait(Box<Self>),
    NoLeader(NoLeader),
    UnknownMember(u64),
    NodeHasLeft(u64),
    TooManyNodes,
    RestoreUnfinished,
    TooFewHostsAnswer,
    /// The cluster cannot spare `node`, which would have to stop or leave so that node `changed` can join or leave.
    NeededNode {
        node: u64,
        shortfall: Shortfall,
        changed: u64,
    },
    SilentLearner {
        node: u64,
        trouble: String,
    },
    /// The node must be restarted to admit a new one at this address.
    AllowlistNeedsRestart {
        node: u64,
        address: IpAddr,
        obstacle: RestartObstacle,
    },
    /// A repair needs every holder, and this one does not answer.
    SilentHolder(u64),
    /// New holders are due, and for this reason the hosts' shares do not make the keys.
    KeysNotGathered(Error),
}

/// Why no leader is known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoLeader {
    /// The error of a node that has not answered, if there is one.
    pub error: Option<String>,
    /// The nodes that run, if no node answers this machine. The state of the cluster is unknown then.
    pub unseen: Vec<u64>,
}

/// What shows that a machine has seen a newer copy of the directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Evidence {
    Revision(u64),
    NewerFile(String),
}

/// Why no cluster is formed, although no host reports one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NotFormed {
    /// The directory is that of a restore.
    Restored,
    /// All nodes of the directory are to join an existing cluster, whose present nodes are to leave.
    OnlyNewcomers,
    HasHadCluster,
    /// Nothing shows that the directory has never had a cluster.
    MayHaveHadCluster,
    UnfitHosts,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestartObstacle {
    /// Somebody has stopped the node.
    Stopped,
    NoMember,
    /// The node could not open its master key again.
    BrokenTpm,
    /// Another run might be at work on the hosts that do not answer.
    TooFewHostsAnswer,
    /// No node answers this machine, although some run.
    Unseen,
    Needed(Shortfall),
}

/// Something that a run cannot do now, or that is the operator's job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remark {
    Unreached {
        service: Service,
        error: Error,
    },
    /// The host's clock is this far ahead of this machine's.
    ClockDiffers {
        host: String,
        ahead_s: i64,
    },

    // The cluster.
    NoLeader(NoLeader),
    /// What the status says of a cluster that is not healthy, although no step is left.
    Unhealthy(String),
    /// What a node says of a beacon node that it cannot use.
    BeaconProblem(String),
    /// A repair is due, and for this reason the hosts' shares do not make the keys.
    RepairNeedsKeystores(Error),
    /// For this reason it is not known that every holder has its shares.
    SharesUnconfirmed(Error),

    // The directory's nodes.
    NodeMissing {
        node: u64,
        may_be_new: bool,
    },
    NodeStopped(u64),
    NodeNotReady {
        node: u64,
        trouble: String,
    },
    NotRestarted {
        node: u64,
        obstacle: RestartObstacle,
    },
    /// The node has new settings, and this run restarts none.
    AwaitsRestart(u64),
    TooOldForProtection(u64),
    /// The node's master key is sealed by a TPM that no longer works.
    BrokenTpm(u64),
    /// The node's host has a TPM that systemd cannot use, so the master key stays a plain file.
    UnusableTpm(u64),
    /// This file on the node's host may be a master key, but stays plain, because the run cannot tell that
    /// sealing it is safe.
    UnsealedKey {
        node: u64,
        path: String,
    },

    // Nodes that have left.
    NotStopped {
        node: u64,
        host: String,
    },
    /// The node's secrets are not erased yet, because the others cannot sign with every key. If `shortfall` is
    /// `None`, the reason is that some keys need a repair.
    KeepsSecrets {
        node: u64,
        host: String,
        shortfall: Option<Shortfall>,
    },
    NotErased {
        node: u64,
        host: String,
        error: Error,
    },
    /// These files were not erased, because they may exist nowhere else.
    OnlyCopies {
        node: u64,
        host: String,
        files: Vec<String>,
    },
    /// The node has left, and its access is to be revoked.
    Gone(u64),

    // The nodes' clients: sidecars, HAProxy and the backup timer.
    SidecarNeedsPackage(Service),
    SidecarStopped(Service),
    /// The node serves, but a call from the sidecar's machine has failed.
    ClosedPath {
        sidecar: Service,
        node: u64,
        error: Error,
    },
    /// The sidecar or balancer is not known to reach any node of its new list.
    KeepsItsNodes(Service),
    NoHaproxy,
    HaproxyStopped,
    NoBackups {
        timer: Service,
        obstacle: BackupObstacle,
    },
    /// The backups are taken by a timer that this directory has not set up.
    TimerByHand(Service),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupObstacle {
    NoPackage,
    /// Earlier backups may need the passphrase that the timer has now.
    OtherPassphrase,
    /// The timer's folder belongs to another cluster.
    ForeignFolder,
}
