//! Brings all nodes to one order of commands, and mints permits from what was committed.
//!
//! This crate alone knows openraft. A file either defines a part of [`Cluster`] or adds methods to it, never both.
//!
//! | module | job |
//! |---|---|
//! | `cluster` | the handle that the rest of the node uses; the one place where permits are minted |
//! | `consensus` | openraft with our log, state machine and snapshots |
//! | `proposals` | sign requests and commands on their way into the log; read barriers |
//! | `peer` | calls between nodes |
//! | `election`, `liveness` | when to stand for election, leadership transfer, the serving lease |
//! | `rejoin` | whether a node that has restarted may vote again |
//! | `due_floor` | raises all histories before anything is signed, if records may be lost |
//! | `same_network` | a node signs only for the network of its cluster |
//! | `membership` | adding, removing and moving members |
//! | `keyring` | keeps keyrings in step with the state |
//! | `disk` | recovery at a start, and a disk that fills up |
//! | `archive`, `outbox` | recorded changes, kept until the archive has them |
//! | [`restore`] | backups, and a new cluster from what is left of a lost one |
//! | `lifecycle`, `status` | start and stop; readiness, status, metrics and warnings |

mod archive;
mod clock;
mod cluster;
mod consensus;
mod disk;
mod due_floor;
mod election;
mod keyring;
mod lifecycle;
mod liveness;
mod membership;
mod outbox;
mod peer;
mod proposals;
mod quorum;
mod rejoin;
pub mod restore;
mod same_network;
mod status;
#[cfg(test)]
mod tests;
mod types;

pub use archive::{
    AdvanceError, Healing, MemberRows, OutboxLevel, OutboxMode, OutboxOptions, OutboxStatus, Retention, Salvaged,
    SpillLimits, Unheard,
};
pub use cluster::{Cluster, ClusterOptions, OnFatal, OnPolicy, Release, Unavailable};
pub use disk::guard::{DiskLevel, DiskOptions, DiskStatus};
pub use disk::recover::OpenError;
pub use due_floor::FloorAt;
pub use election::transfer::HandOverError;
pub use keyring::updates::{KeyFeed, OnKeys};
pub use keyring::wait::{OnSettle, Settlement};
pub use membership::{
    AddMember, Change, MembershipChange, MembershipError, MembershipRefusal, NewJoinToken, join_token_hash,
};
pub use outbox::{Recorded, RecordedError};
pub use peer::service::PeerService;
pub use proposals::authorize::{Admit, AuthorizeError, Routing};
pub use proposals::propose::{InitialiseError, ProposeError};
pub use rejoin::{AcceptRestartError, Claim};
pub use restore::backup::{BackupError, BackupMember, BackupSummary, Maxima, ReadBackupError, read_backup};
pub use restore::old_members::{NotYet, ask_old_members};
pub use same_network::{WrongNetwork, check_noted_network};
pub use status::description::{
    CertificateEnd, DataKeyHealth, Describe, Description, DiskUse, JoinTokenHash, SealerHealth, Sealing,
};
pub use types::{Election, Leadership, Logged, Member, NodeStatus, Role, Timing};

/// Runs a task without which the node must not live on: a panic in it stops the node.
fn supervise(name: &'static str, on_fatal: &OnFatal, task: impl Future<Output = ()> + Send + 'static) {
    let on_fatal = OnFatal::clone(on_fatal);
    tokio::spawn(async move {
        if let Err(ended) = tokio::spawn(task).await
            && ended.is_panic()
        {
            on_fatal(&format!("the task \"{name}\" panicked"));
        }
    });
}
