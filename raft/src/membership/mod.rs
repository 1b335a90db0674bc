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
pub mod founders;
pub mod gossip;
pub mod identify;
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
pub use request::{AddMember, Change};

/// The maximum number of voters. Above seven, every signature waits for five disks.
pub const VOTERS_MAX: usize = 7;

/// Makes membership changes, and manages join tokens. Its methods are in the submodules.
#[derive(Clone)]
pub struct MembershipChanger {
    pub local: Arc<LocalNode>,
    pub consensus: Consensus,
    pub proposals: Arc<Proposals>,
    pub peers: Arc<Peers>,
    pub liveness: Arc<Liveness>,
    pub rejoin: Arc<Rejoin>,
    pub barriers: Barriers,
    pub reporter: StatusReporter,
    pub proposer: Proposer,
    pub handover: Handover,
    pub identifier: Identifier,
    pub gossip: Gossip,
}

use crate::consensus::Consensus;
use crate::election::transfer::Handover;
use crate::liveness::Liveness;
use crate::local::LocalNode;
use crate::membership::gossip::Gossip;
use crate::membership::identify::Identifier;
use crate::peer::Peers;
use crate::proposals::Proposals;
use crate::proposals::barrier::Barriers;
use crate::proposals::propose::Proposer;
use crate::rejoin::Rejoin;
use crate::status::StatusReporter;
use std::sync::Arc;
