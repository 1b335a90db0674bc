//! Changes the membership while the cluster signs.
//!
//! ```text
//! any node --change()--> leader --one at a time--> add:     identify, AdmitNode, learner, catch up, voter
//!                                                  remove:  step down (if it leads), quorum, voters, RetireNode
//!                                                  replace: as add, then both in one joint step
//!                                                  move:    identify, another address or name
//! ```
//! openraft's joint consensus makes each step safe. This module refuses steps that would leave the
//! cluster without a quorum, and nodes that are not who they should be.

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

/// The maximum number of voters. Above seven, every signature waits for five disks.
pub const VOTERS_MAX: usize = 7;
