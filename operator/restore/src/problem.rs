//! The problems, warnings and notices that a restore reports to the operator.
//!
//! They are values, not sentences: the command line words each one, and names its remedy.

use consigner_base::error::Error;
use consigner_hosts::findings::Remark;
use consigner_hosts::plan::Step;
use consigner_keys::secret_file::SecretVariant;
use consigner_rules::PublicKey;
use consigner_rules::primitives::ClusterId;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

pub(crate) type Result<T, E = Problem> = std::result::Result<T, E>;

/// Something that only the operator can settle. It stops the restore, or keeps it from being finished.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Problem {
    /// A file, a host or the cluster has failed.
    Failed(Error),

    // The request.
    /// `--ignore-disk` names a host that is not among the known `hosts`.
    UnknownIgnoredHost {
        hosts: Vec<String>,
    },
    /// This host is said to be off, but the old cluster did not have it, or the new one has it.
    UnknownSwitchedOffHost(String),
    /// The host has a revocation list or a master key that the directory lacks.
    OutdatedDirectory {
        host: String,
        file: String,
    },

    // Other restores of the same keys.
    UnknownCluster {
        cluster: ClusterId,
        trace: Trace,
    },
    /// This cluster has had a first node, which is gone.
    RestoredBefore,
    RestoredByAnotherCopy,

    // The hosts of the new cluster.
    NewHostUnreachable {
        node: u64,
        host: String,
        error: Error,
    },
    HostOfTwoNodes(String),
    HostHasAnotherNewNode(String),
    NeedsPackage(String),

    // The hosts of the old cluster.
    /// An old node cannot be stopped. If `error` is `None`, the host answers, but the node is not found there.
    OldNodeNotStopped {
        host: String,
        error: Option<Error>,
    },
    /// The host is said to be off, but a node runs there.
    SwitchedOffHostRuns(String),
    /// The host is said to be off, but it answers, and its disk may record deletions.
    SwitchedOffHostAnswers(String),
    OldNodeRuns(String),
    /// The old cluster has a quorum on these hosts, and the operator has not allowed replacing a running cluster.
    OldClusterRuns(Vec<String>),
    /// The old nodes at these addresses may return, and one of the clusters has no doppelganger protection.
    UnprotectedFromLostNodes(Vec<String>),

    // The sources.
    NoSource,
    /// The operator has given no keystores, and for this reason the hosts' shares do not make the keys.
    KeysNotGathered(Error),
    KeystoresDoNotOpen(Error),
    /// The sources list these keys, but the keyholders on these hosts have deleted them.
    DeletedAtOldHolders(BTreeMap<PublicKey, Vec<String>>),
    /// The old keyholders have these keys, but the restore does not, and the operator has not named them as deleted.
    OnlyAtOldHolders(BTreeSet<PublicKey>),
    UnusableDisk {
        host: String,
        path: String,
        error: Error,
    },
    /// The backup is of another cluster than the source that has run last.
    BackupOfAnotherCluster {
        cluster: ClusterId,
        source: String,
    },
    /// The sources or the policy differ from those of the first node.
    SourcesAreFixed,
    SilentHostNotCompared {
        host: String,
        error: Error,
    },
    DamagedDiskNotCompared {
        host: String,
        error: Error,
    },
    /// The new cluster does not list its keys, so no disk was compared with them.
    KeysNotListed,

    // The new cluster.
    FirstNodeLostData,
    NewClusterSilent(Error),
    /// A refused run has found a record of this key's deletion, and has saved it for later runs.
    DeletionLearnt(PublicKey),
    /// The operator has named these keys as deleted after the first node was restored with them.
    HasDeletedKeys {
        keys: BTreeSet<PublicKey>,
        is_resumed: bool,
    },
    /// A source that has turned up since the first node was restored records the deletion of a key that signs.
    SignsWithDeletedKey {
        key: PublicKey,
        origin: Origin,
    },
    /// Something remains to be done on the machine of a sidecar, HAProxy or the backup timer.
    Client(Remark),
    ClientStepFailed(Box<Step>, Error),

    // Going back.
    TooLateToGoBack,
    /// The host may have a node of the new cluster. If `error` is `None`, the host answers, but its disk cannot
    /// be read.
    NewNodeNotChecked {
        host: String,
        error: Option<Error>,
    },
    /// The host is said to be off, but it answers, and may have a node of the new cluster.
    SwitchedOffHostMayHaveNewNode(String),
    TakenOver {
        host: String,
        cluster: ClusterId,
    },
}

impl<E: Into<Error>> From<E> for Problem {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

/// Where the id of a cluster was found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Trace {
    /// This host runs a node of the cluster, or the host's node was stopped by that cluster's restore.
    Node(String),
    Disk(String),
    Sidecar(String),
    Backup,
}

/// Where a source is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    Disk(String),
    Backup,
}

/// What the operator should know before agreeing to a plan. It holds up nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Warning {
    OtherVersion {
        host: String,
        version: String,
    },
    /// Only deletions are taken from `source`, because it is not of `cluster`, which has run later and is restored.
    OnlyDeletionsTaken {
        source: String,
        cluster: ClusterId,
    },
    /// A source of another old cluster has this key, and the cluster that is restored does not.
    ChosenClusterLacks(PublicKey),
    NewClusterLacks {
        key: PublicKey,
        origin: Origin,
    },
    DisksForQuorum,
    RunningQuorum,
    SilentHostLeftAsItIs(String),
    /// The old node on this host had been disabled, so going back does not start it.
    StaysDisabled(String),
}

/// The callback for notices. It gets each one at once, because the job may fail before it returns a result.
pub type Notify<'a> = &'a dyn Fn(Notice);

/// A remark on the files that a restore reads.
#[derive(Debug)]
pub enum Notice {
    /// The backup opens only with this spelling of the passphrase.
    PassphraseVariant {
        file: PathBuf,
        variant: SecretVariant,
    },
    /// This file among the histories is a client's own database, which is not read.
    SkippedDatabase(PathBuf),
    /// No source holds this key, which is named as deleted.
    UnknownDeletedKey(PublicKey),
    Policy(consigner_operator_cluster::Notice),
}
