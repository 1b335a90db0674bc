//! The changes of the membership that can be asked for, and their result.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// A node that should become a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddMember {
    /// Its id, which no node ever had.
    pub node: u64,
    /// Where the other nodes reach it, `host:port`. In a replacement, empty means the address of the node that goes.
    pub peer_addr: String,
    /// Where clients reach it; empty: as it advertises itself.
    pub api_url: String,
    /// How long it may take to catch up.
    pub catch_up: Duration,
    /// Whether it votes once it has; else it stays a learner.
    pub promote: bool,
}

/// A change of the membership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Takes a node in.
    Add(AddMember),
    /// Gives a learner a vote, once it has caught up.
    Promote {
        /// The learner.
        node: u64,
        /// How long it may take to catch up.
        catch_up: Duration,
    },
    /// Gives several learners a vote in one step: there is no moment with an even number of voters.
    PromoteTogether {
        /// The learners.
        nodes: BTreeSet<u64>,
        /// How long each may take to catch up.
        catch_up: Duration,
    },
    /// A member is reached elsewhere, or has another name.
    Move {
        /// The member.
        node: u64,
        /// Where it answers, `host:port`.
        peer_addr: String,
    },
    /// Lets a node go.
    Remove {
        /// The member.
        node: u64,
    },
    /// Takes a node in and lets another go, in one step.
    Replace {
        /// Who goes.
        old: u64,
        /// Who comes.
        new: AddMember,
    },
    /// Another node shall lead.
    Transfer {
        /// Which; `None`: the most advanced.
        to: Option<u64>,
    },
}

/// The membership after a change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipChange {
    /// Who votes.
    pub voters: Vec<u64>,
    /// Who receives the log without a vote.
    pub learners: Vec<u64>,
    /// Who leads; 0: nobody yet.
    pub leader: u64,
    /// What the operator should know about it.
    pub warnings: Vec<String>,
}
