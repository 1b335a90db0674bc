//! Replicates commands in the same order to all nodes, and mints permits from the committed
//! verdicts.
//!
//! This crate alone knows openraft. It has three layers, and each uses only those below it:
//!
//! * The top layer is `cluster`, `lifecycle` and `peer::service`. It passes on the calls of this
//!   node and of its peers, and spawns the background tasks. No other code names [`Cluster`].
//! * *Parts*, such as `Authorizer`, do the work that needs several components. Each is a struct of
//!   the handles that it needs; `cluster::parts` builds them all. A single function takes its
//!   handles as arguments instead.
//! * *Components*, such as `Consensus` and `Liveness`, hold the state.
//!
//! | module | job |
//! |---|---|
//! | `cluster` | the handles that the rest of the node uses |
//! | `consensus` | openraft with our log, state machine and snapshots |
//! | `proposals` | sign requests and commands on their way into the log; permits; read barriers |
//! | `peer` | calls between nodes |
//! | `election`, `liveness` | when to stand for election, leadership transfer, the serving lease |
//! | `rejoin` | whether a node that has restarted may vote again |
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
mod election;
mod keyring;
mod lifecycle;
mod liveness;
mod local;
mod membership;
mod options;
mod outbox;
mod peer;
mod proposals;
mod rejoin;
pub mod restore;
mod same_network;
mod status;
mod tasks;
#[cfg(test)]
mod tests;
mod types;

pub use archive::{
    AdvanceError, OutboxMode, OutboxOptions, PeerAnswers, PeerRows, Retention, SpillLimits,
};
pub use cluster::Cluster;
pub use cluster::committer::Committer;
pub use cluster::maintenance::Maintenance;
pub use disk::guard::{DiskLevel, DiskOptions, DiskStatus};
pub use election::transfer::TransferError;
pub use keyring::updates::{KeyringUpdate, OnKeys};
pub use keyring::wait::Settlement;
pub use keyring::{OnKeyholderCall, OnSettle};
pub use membership::{
    AddMember, Change, InitialiseError, MembershipError, MembershipRefusal, NewJoinToken,
    VOTERS_MAX, join_token_hash,
};
pub use options::ClusterOptions;
pub use outbox::{Recorded, RecordedError};
pub use peer::service::PeerService;
pub use proposals::authorization::{Admit, AuthorizeError, Denied, Release, Routing};
pub use proposals::permit::SignPermit;
pub use proposals::propose::ProposeError;
pub use rejoin::guard::{AcceptRestartError, MembershipClaim};
pub use restore::backup::{BackupMember, BackupSummary, Maxima, read_backup};
pub use restore::old_members::{Listeners, ask_old_members};
pub use restore::take_backup::BackupError;
pub use same_network::{WrongNetwork, check_noted_network};
pub use status::activity;
pub use types::{Describe, JoinTokenHash};
pub use types::{
    Leadership, Logged, OnAuditSearch, OnFatal, OnIntent, OnPolicy, TimeSettings, Timing,
    Unavailable,
};
