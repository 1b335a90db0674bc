//! What a node reports of itself to its peers and to the operator.
//!
//! These are plain values. They stand apart from `raft`, which fills them in, so that a client can read
//! them without depending on consensus or storage.

pub mod activity;
mod description;
mod floor;
mod holds;
mod node;
mod outbox;
mod proposals;
mod resume;

pub use description::{
    CertificateEnd, DataKeyHealth, Description, DiskUse, HolderStatus, OtherSigner, Prober, Probes,
    SealerHealth, Sealing, TimeStatus,
};
pub use floor::FloorStatus;
pub use holds::{BeaconNodeStatus, BeaconStatus, GroupState, GroupStatus, HoldsStatus};
pub use node::{Member, MembershipChange, NodeStatus, Role};
pub use outbox::{MemberRows, OutboxLevel, OutboxStatus, RepairStatus};
pub use proposals::RecentProposals;
pub use resume::{Ahead, ResumeAt, Wait};
