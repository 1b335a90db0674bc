//! Requests for membership changes, and their result.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// A node that should become a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddMember {
    /// Its id, which must never have been used before.
    pub node: u64,
    /// Where the other nodes reach it, `host:port`. In a replacement, empty means the address of
    /// the node being replaced.
    pub peer_addr: String,
    /// Where clients reach it. If empty, the URL that the node advertises is used.
    pub api_url: String,
    /// How long it may take to catch up.
    pub catch_up: Duration,
    /// Whether it becomes a voter once it has caught up. Otherwise it stays a learner.
    pub promote: bool,
}

/// A change of the membership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Adds a node.
    Add(AddMember),
    /// Gives a learner a vote, once it has caught up.
    Promote {
        node: u64,
        /// How long it may take to catch up.
        catch_up: Duration,
    },
    /// Gives several learners a vote in one step: there is no moment with an even number of voters.
    PromoteTogether {
        nodes: BTreeSet<u64>,
        /// How long each may take to catch up.
        catch_up: Duration,
    },
    /// Records a member's new address or name.
    Move {
        node: u64,
        /// Where it answers, `host:port`.
        peer_addr: String,
    },
    /// Removes a node.
    Remove { node: u64 },
    /// Adds a node and removes another, in one step.
    Replace {
        /// The member to remove.
        old: u64,
        /// The node to add.
        new: AddMember,
    },
    /// Transfers leadership.
    Transfer {
        /// The new leader; `None` for the most advanced voter.
        to: Option<u64>,
    },
}
