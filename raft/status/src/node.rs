//! The status of one node, and of the membership.

use crate::activity::Activity;
use crate::description::Description;
use consigner_safety::hold::outage::KeyReport;
use serde::{Deserialize, Serialize};

/// A member of the cluster as it advertises itself to the others; part of the replicated
/// membership.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Name in the node's certificate (common name).
    pub name: String,
    /// Where the other nodes reach it, `host:port`.
    pub peer_addr: String,
    /// Where clients reach it, `https://host:port`, without a trailing slash; empty if it must not
    /// be redirected to.
    pub api_url: String,
    /// The admitted incarnation of its disk, 32 hexadecimal digits; empty in older memberships.
    /// Omitted from the encoding when empty, so that old entries keep their bytes.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub incarnation: String,
}

/// A node's current role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Orders commands.
    Leader,
    /// Follows a leader.
    Follower,
    /// Asks for votes.
    Candidate,
    /// Receives the log without a vote.
    Learner,
    /// Stopped or stopping.
    Stopped,
}

/// One node's own status, which `cluster status` prints for each member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    pub id: u64,
    /// How it advertises itself.
    pub member: Member,
    /// Its current role.
    pub role: Role,
    /// Raft term.
    pub term: u64,
    /// The leader it follows.
    pub leader: Option<u64>,
    /// Last log index on its disk.
    pub last_log_index: Option<u64>,
    /// Last index known to be committed.
    pub commit_index: Option<u64>,
    /// Last applied index.
    pub applied_index: Option<u64>,
    /// Last index that a durable snapshot covers.
    pub snapshot_index: Option<u64>,
    /// State digest after `applied_index`, `0x` hexadecimal (equal on all nodes at equal index).
    pub digest: String,
    /// Validators whose key is held.
    pub keys: u64,
    /// Whether it can serve.
    pub ready: bool,
    /// Why not, if not.
    pub not_ready: Option<String>,
    /// Version of the binary.
    pub version: String,
    /// Ids of the voting members as it knows them.
    pub voters: Vec<u64>,
    /// The rules version of its applied state.
    #[serde(default)]
    pub rules: u32,
    /// The newest rules version to which it lets the cluster upgrade: its binary's, unless an
    /// operator holds it back. 0 if the binary does not report one.
    #[serde(default)]
    pub rules_max: u32,
    /// How many times a node has booted from this data directory, including this boot.
    #[serde(default)]
    pub boot_counter: u64,
    /// Ids of the members without a vote as it knows them.
    #[serde(default)]
    pub learners: Vec<u64>,
    /// Rows that wait for the archive.
    #[serde(default)]
    pub outbox_rows: u64,
    /// Why the node cannot acknowledge entries although it answers: it is waiting to rejoin, or its
    /// disk is full.
    #[serde(default)]
    pub agrees_to_nothing: Option<String>,
    /// The surrounding process's description.
    #[serde(default)]
    pub description: Description,
    /// Only in the answers of a call for the status page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub activity: Option<Box<Activity>>,
}

impl NodeStatus {
    /// Why this node does not count towards a quorum while the cluster has a leader.
    #[must_use]
    pub fn why_not_running(&self) -> Option<&str> {
        let lacks_contact = self.description.is_in_contact == Some(false);
        let reason = lacks_contact.then_some("it has not kept up with the leader lately");
        self.agrees_to_nothing.as_deref().or(reason)
    }

    #[must_use]
    pub fn key_report(&self) -> KeyReport {
        let holder = self.description.holder.as_ref();
        let open_shares = holder.map_or(0, |holder| holder.open);
        let is_reachable = holder.is_some_and(|holder| !holder.waits_to_rejoin);
        KeyReport {
            serves: self.ready,
            now_ms: self.description.time.as_ref().and_then(|time| time.now_ms),
            whole_keys: self.description.keys_open.saturating_sub(open_shares),
            shares: if is_reachable { open_shares } else { 0 },
            refused_shares: holder.map_or(0, |holder| holder.refused),
        }
    }

    /// Whether leadership may move to this node: it is a voter that would sign.
    #[must_use]
    pub fn may_lead(&self) -> bool {
        let would_sign =
            self.ready && self.agrees_to_nothing.is_none() && self.description.not_ready.is_none();
        would_sign && self.voters.contains(&self.id)
    }
}

/// The membership after a change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipChange {
    pub voters: Vec<u64>,
    /// The members that receive the log without a vote.
    pub learners: Vec<u64>,
    /// The leader; 0 if there is none yet.
    pub leader: u64,
    /// Warnings for the operator.
    pub warnings: Vec<String>,
}
