//! Messages below `/admin/v1/cluster`, and audit anchors.

pub use consigner_status::MembershipChange;

use super::history::Number;
use consigner_status::Ahead;
pub use consigner_status::Wait;
use consigner_status::{HoldsStatus, NodeStatus, Role};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fmt::Display;

/// Forms a cluster from configured nodes.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InitCluster {
    /// Must include the node that receives the request.
    pub members: Vec<InitMember>,
}

/// A member of a new cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InitMember {
    pub id: u64,
    /// Common name of its peer certificate.
    pub name: String,
    /// `host:port` of its peer listener.
    pub peer_addr: String,
    /// `https://host:port`, or empty if no client should be redirected to this member.
    #[serde(default)]
    pub api_url: String,
}

/// The response to [`InitCluster`].
#[derive(Debug, Serialize, Deserialize)]
pub struct ClusterInitialised {
    /// From the configuration of the node that was asked.
    pub cluster_id: String,
    pub members: Vec<u64>,
}

/// The status of all members, collected by one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterStatus {
    /// The node that was asked.
    pub node: u64,
    /// Sorted by id.
    pub nodes: Vec<MemberStatus>,
}

impl ClusterStatus {
    /// Builds the status from the responses that `node` collected, by member id.
    pub fn new(node: u64, responses: BTreeMap<u64, Result<NodeStatus, impl Display>>) -> Self {
        let member = |(id, response): (u64, Result<NodeStatus, _>)| match response {
            Ok(status) => MemberStatus {
                id,
                status: Some(status),
                error: None,
            },
            Err(reason) => MemberStatus {
                id,
                status: None,
                error: Some(ToString::to_string(&reason)),
            },
        };

        Self {
            node,
            nodes: responses.into_iter().map(member).collect(),
        }
    }

    /// The reports of the members that answered.
    pub fn reports(&self) -> impl Iterator<Item = &NodeStatus> {
        self.nodes.iter().filter_map(|node| node.status.as_ref())
    }

    /// The member that claims to lead in the greatest term.
    pub fn leader(&self) -> Option<u64> {
        self.reports()
            .filter(|status| status.role == Role::Leader && status.leader == Some(status.id))
            .max_by_key(|status| status.term)
            .map(|status| status.id)
    }
}

/// What one member reports, or why it could not be asked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    pub id: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<NodeStatus>,
    /// Why `status` is missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A node to add to the cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewMember {
    pub id: u64,
    /// `host:port` of its peer listener. A replacement may leave it out to take over the old
    /// node's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer_addr: Option<String>,
    /// `https://host:port`, or empty to use the URL that the node advertises.
    #[serde(default)]
    pub api_url: String,
    /// Whether the node becomes a voter once it has caught up.
    #[serde(default = "default_promote")]
    pub promote: bool,
    /// How many seconds the node may take to catch up.
    #[serde(default = "default_catch_up_s")]
    pub catch_up_s: u64,
}

const fn default_promote() -> bool {
    true
}

const fn default_catch_up_s() -> u64 {
    120
}

/// Promotes learners to voters.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PromoteMembers {
    /// The learners.
    pub id: MemberIds,
    /// How many seconds the learners may take to catch up.
    #[serde(default = "default_catch_up_s")]
    pub catch_up_s: u64,
}

/// One node id or several.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum MemberIds {
    /// Every version understands this form.
    One(u64),
    /// Promoted in one step.
    Many(BTreeSet<u64>),
}

/// A request about one member.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberId {
    pub id: u64,
}

/// Adds a node in place of another.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReplaceMember {
    /// The node that leaves.
    pub id: u64,
    /// The node that joins.
    pub with: NewMember,
}

/// Changes the address of a member.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MoveMember {
    pub id: u64,
    /// The new `host:port` of its peer listener.
    pub peer_addr: String,
}

/// Transfers leadership.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TransferLeader {
    /// The new leader; by default the voter with the most complete log.
    pub to: Option<u64>,
}

/// The response to `accept-restart`: the node rejoins although too few peers have confirmed that
/// its disk was not rolled back.
#[derive(Debug, Serialize, Deserialize)]
pub struct RestartAccepted {
    pub id: u64,
    /// Always true: a refusal is an error.
    pub accepted: bool,
    /// The members whose confirmation is missing.
    pub missing: BTreeSet<u64>,
    /// The peer whose newer membership the node adopts.
    pub follows: Option<FollowedPeer>,
}

/// A peer that knows a newer membership.
#[derive(Debug, Serialize, Deserialize)]
pub struct FollowedPeer {
    /// The name in its certificate.
    pub certificate: String,
    pub id: u64,
    /// The names of the members, according to this peer.
    pub members: Vec<String>,
}

/// Creates a token with which one node may join, once.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreateJoinToken {
    /// The node that may join with the token.
    pub node: u64,
    /// The token's lifetime in seconds.
    #[serde(default = "default_join_token_lifetime_s")]
    pub expires_in_s: u64,
}

const fn default_join_token_lifetime_s() -> u64 {
    3_600
}

/// The response to [`CreateJoinToken`].
#[derive(Debug, Serialize, Deserialize)]
pub struct NewJoinToken {
    /// The public part of the token.
    pub id: String,
    /// The node that may join with the token.
    pub node: u64,
    /// The token itself, which is never shown again.
    pub token: TokenText,
    /// Unix time in milliseconds.
    pub expires_ms: u64,
}

/// The text of a token: erased when dropped, and hidden from `Debug`.
#[derive(Serialize, Deserialize)]
pub struct TokenText(pub String);

impl Drop for TokenText {
    fn drop(&mut self) {
        zeroize::Zeroize::zeroize(&mut self.0);
    }
}

impl fmt::Debug for TokenText {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("TokenText(..)")
    }
}

/// A join token of the cluster, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinTokenEntry {
    /// The public part of the token.
    pub id: String,
    /// The node that may join with the token.
    pub node: u64,
    /// Unix time in milliseconds.
    pub created_ms: u64,
    /// Unix time in milliseconds.
    pub expires_ms: u64,
    /// Judged by the clock of the responding node.
    pub expired: bool,
}

/// Lets a restored or paused cluster sign again, corrects its floors, or changes its holds.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Resume {
    /// The first epoch to sign for, or `now`. If absent, only the source epoch of the floors
    /// changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Number>,
    /// Confirms that the clock is right, although most validators have records in its future.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_future: bool,
    /// The highest epoch that any beacon node in use has justified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub justified_epoch: Option<u64>,
    /// Accept a `justified_epoch` below the source of an attestation that the cluster has signed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_lower_source: bool,
    /// Starts the held keys that are not blocked. Without it, blocked keys are watched anew.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_other_signer: bool,
}

/// The response to [`Resume`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Resumed {
    /// The first epoch for which the cluster signs.
    pub epoch: u64,
    /// What counts as signed by every validator.
    pub floor: ResumeFloor,
    /// How many validators have a history below their floor.
    pub raised: u64,
    /// The time until `epoch` begins.
    pub wait: Option<Wait>,
    /// Validators whose records lie above the floor.
    #[serde(default)]
    pub ahead: Vec<Ahead>,
    /// The keys that are held afterwards, and may start later than `epoch`.
    #[serde(default)]
    pub holds: HoldsStatus,
}

/// The low watermarks that [`Resume`] gives every validator.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ResumeFloor {
    /// Block slot.
    pub slot: u64,
    /// Source epoch.
    pub source_epoch: u64,
    /// Target epoch.
    pub target_epoch: u64,
}

/// The newest line of a node's audit log whose hash the cluster has recorded.
#[derive(Debug, Serialize, Deserialize)]
pub struct AnchorEntry {
    /// The node that writes the log.
    pub node: u64,
    /// The key that signs the log's checkpoints, hexadecimal.
    pub public_key: String,
    /// The line's number.
    pub sequence: u64,
    /// The chain's hash after that line, hexadecimal.
    pub hash: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_hides_a_token() {
        assert_eq!(
            format!("{:?}", TokenText("secret".to_owned())),
            "TokenText(..)"
        );
    }

    #[test]
    fn the_leader_is_the_one_of_the_greatest_term() {
        let node = |id: u64, role: &str, term: u64, leader: u64| {
            serde_json::json!({"id": id, "status": {
            "id": id, "member": {"name": "n", "peer_addr": "a:1", "api_url": ""}, "role": role, "term": term,
            "leader": leader, "last_log_index": null, "commit_index": null, "applied_index": null,
            "snapshot_index": null, "digest": "0x", "keys": 0, "ready": true, "not_ready": null, "version": "0",
            "voters": [1, 2, 3]}})
        };
        let status = |nodes: Vec<serde_json::Value>| -> ClusterStatus {
            serde_json::from_value(serde_json::json!({"node": 1, "nodes": nodes})).unwrap()
        };

        // A deposed leader that was frozen still claims its old term.
        let two = status(vec![
            node(1, "leader", 4, 1),
            node(2, "leader", 5, 2),
            serde_json::json!({"id": 3, "error": "x"}),
        ]);
        assert_eq!(two.leader(), Some(2));
        assert_eq!(status(vec![node(1, "follower", 4, 2)]).leader(), None);
    }
}
