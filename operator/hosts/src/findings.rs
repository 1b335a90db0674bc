//! What a run has to tell the operator. The command line words it, and names the way out.

use consigner_base::error::Error;
use consigner_directory::goal::Service;
use std::net::IpAddr;

pub use consigner_safety::hosts::Shortfall;

/// Why no step may be taken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    // The directory does not fit these machines.
    AnotherCluster,
    /// Each host, with the reason why it cannot be looked at.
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
    /// This program would run instead of the package's.
    HiddenProgram {
        service: Service,
        program: String,
    },
    /// An upgrade needs beacon nodes, or the opt-out of doppelganger protection.
    ProtectionUnchosen,

    // Forming a cluster, and installing a node.
    NotFormed {
        /// The nodes whose hosts do not answer, with the error, or have data, without one.
        unfit: Vec<(u64, Option<Error>)>,
        reason: NotFormed,
    },
    HostUnreachable {
        node: u64,
        error: Error,
    },
    HostNotFree(u64),
    NeedsPackage(u64),

    // Changing the members.
    /// For this reason a change of members has to wait. Files could be handed out all the same.
    ChangeMustWait(Box<Self>),
    /// With the reason, if a node has not answered.
    NoLeader(Option<String>),
    UnknownMember(u64),
    NodeHasLeft(u64),
    TooManyNodes,
    RestoreUnfinished,
    TooFewHostsAnswer,
    /// The cluster cannot spare this node. The change that needs it is that of the node `changed`.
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
    NoKeystores,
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
    /// All its nodes are to join, and the cluster's present ones are to leave.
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
    Needed(Shortfall),
}

/// Something that a run cannot do now, or that is the operator's job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remark {
    Unreached {
        service: Service,
        error: Error,
    },

    // The cluster.
    /// With the reason, if a node has not answered.
    NoLeader(Option<String>),
    /// What the status says of a cluster that is not healthy, although no step is left.
    Unhealthy(String),
    /// What a node says of a beacon node that it cannot use.
    BeaconProblem(String),
    RepairNeedsKeystores,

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
    /// This file on the node's host may be a master key, but is not known well enough to be sealed.
    UnsealedKey {
        node: u64,
        path: String,
    },

    // Nodes that have left.
    NotStopped {
        node: u64,
        host: String,
    },
    /// The node is not erased yet. Without a shortfall, that is because some keys need a repair.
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

    // What calls the nodes.
    SidecarNeedsPackage(Service),
    SidecarStopped(Service),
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
