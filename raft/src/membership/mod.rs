//! Who belongs to the cluster, changed while it signs (DESIGN 9).
//!
//! ```text
//! any node --change()--> leader --one at a time--> add:     identify, AdmitNode, learner, level, voter
//!                                                  remove:  hand over (if it leads), quorum, voters, RetireNode
//!                                                  replace: as add, then both in one joint step
//!                                                  move:    identify, another address or name
//! ```
//! In: what an operator wants. Out: the membership afterwards with what is odd about it, or a refusal that names the way
//! out. Deliberately absent: elections ([`crate::lifecycle::start`]), and what a node is told when it must not come back
//! (`entry_gate`). openraft's own joint consensus makes each step safe; this module keeps it from steps that would leave
//! the cluster without a quorum, and from nodes that are not who they should be.

mod add;
mod catch_up;
mod change;
mod error;
mod finish;
mod founders;
mod gossip;
mod identify;
mod join_token;
mod quorum;
mod remove;
mod request;
#[cfg(test)]
mod tests;
mod transfer;
mod view;

pub use error::{MembershipError, MembershipRefusal};
pub(crate) use finish::finish_joint_changes;
pub use founders::InitialiseError;
pub use join_token::{NewJoinToken, join_token_hash};
pub use request::{AddMember, Change, MembershipChange};

/// Most voters: above seven every signature waits for five disks (DESIGN 1).
pub const VOTERS_MAX: usize = 7;
