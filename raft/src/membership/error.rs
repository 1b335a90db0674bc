//! Why the membership was not changed. A refusal changed nothing; after other errors the outcome
//! may be unknown.

use super::VOTERS_MAX;
use serde::{Deserialize, Serialize};

/// Why a membership change failed, or why its outcome is unknown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MembershipError {
    /// The change is not allowed; nothing was changed.
    #[error(transparent)]
    Refused(#[from] MembershipRefusal),
    /// The node is not the leader; the call continues at the leader.
    #[error("node {node} is not the leader")]
    NotLeader {
        /// The node that was asked.
        node: u64,
    },
    /// One change at a time.
    #[error(
        "another membership change is in progress; wait until it ends (`consigner cluster status`)"
    )]
    Busy,
    /// The node that should join gives no answer.
    #[error("node {node} does not answer at {address}: {why}")]
    Silent {
        node: u64,
        /// Where it was asked.
        address: String,
        /// The cause.
        why: String,
    },
    /// The node did not catch up. It is not a member, unless it was a learner before.
    #[error(
        "node {node} did not catch up within {seconds} s: it has applied {applied} of {committed} entries{why}; {then}"
    )]
    NotLevel {
        node: u64,
        /// How long the leader waited.
        seconds: u64,
        /// Its last applied index.
        applied: u64,
        /// The cluster's commit index then.
        committed: u64,
        /// Why the node's status could not be fetched; empty if it could.
        why: String,
        /// What happened to the node afterwards.
        then: String,
    },
    /// The leadership did not move.
    #[error("leadership could not be transferred: {0}")]
    HandOver(String),
    /// No leader, no quorum, or no answer in time. Whether the change was made is not known.
    #[error("{0}; `consigner cluster status` shows whether the membership changed")]
    Unavailable(String),
}

/// Why a membership change is refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MembershipRefusal {
    /// Ids begin at 1.
    #[error("node ids begin at 1")]
    IdZero,
    /// The node is already a member.
    #[error("node {node} is already a member ({role}); {way_out}")]
    IsMember {
        node: u64,
        /// `voter` or `learner`.
        role: String,
        /// The remedy.
        way_out: String,
    },
    /// Ids are used once.
    #[error(
        "the id {node} belonged to an earlier node, and ids are never reused: choose a new one"
    )]
    IdUsed { node: u64 },
    /// Two members must not be mistaken for each other.
    #[error(
        "node {member} already has the {what} {value}: give the new node its own. To replace \
         node {member} instead, stop that node and use `consigner cluster replace --id {member} \
         --with NEW_ID`"
    )]
    Taken {
        /// The member that has the value.
        member: u64,
        /// `name`, `peer address` or `API URL`.
        what: String,
        value: String,
    },
    /// The cluster already has the maximum number of voters.
    #[error("a cluster has at most {VOTERS_MAX} voters")]
    TooManyVoters,
    /// A different node answers at the address.
    #[error("the node at {address} is not the expected node {node}: {why}")]
    OtherIdentity {
        /// The expected node.
        node: u64,
        address: String,
        /// How the answering node differs.
        why: String,
    },
    /// The node's configuration differs from the request.
    #[error(
        "node {node} is configured with the {what} {configured}, not {asked}: correct either the \
         node's configuration or the command"
    )]
    Configured {
        node: u64,
        /// `peer.advertise` or `api.advertise-url`.
        what: String,
        /// The configured value.
        configured: String,
        /// The requested value.
        asked: String,
    },
    /// Its data directory is not empty.
    #[error("node {node} already has Raft data: give it an empty data directory and an unused id")]
    NotFresh { node: u64 },
    /// The node's binary is too old for the cluster's rules.
    #[error(
        "node {node} runs {version}, which supports rules version {knows} at most, but the \
         cluster uses version {needed}; upgrade the node"
    )]
    RulesTooOld {
        node: u64,
        /// Its binary.
        version: String,
        /// The newest rules version that it knows.
        knows: u32,
        /// The cluster's rules version.
        needed: u32,
    },
    /// The node has no join token.
    #[error(
        "node {node} has no join token: create one with `consigner cluster join-token --id \
         {node}` and set the node's cluster.join-token-file to the token's file. If that file \
         already exists, the node cannot use it: see the node's log and `consigner config check` \
         for the reason"
    )]
    NoToken { node: u64 },
    /// The cluster does not hold the node's join token.
    #[error(
        "the join token of node {node} is unknown: it was used, revoked or created in another cluster; create another \
         with `consigner cluster join-token --id {node}`"
    )]
    TokenUnknown { node: u64 },
    /// The join token has expired.
    #[error(
        "the join token of node {node} has expired; create another with `consigner cluster join-token --id {node}`"
    )]
    TokenExpired { node: u64 },
    /// The join token belongs to another node.
    #[error("node {node} presents the join token of node {owner}: every node needs its own token")]
    TokenOfOther {
        node: u64,
        /// The node that the token was made for.
        owner: u64,
    },
    /// A lifetime out of bounds.
    #[error("the lifetime of a join token must be {min} to {max} seconds, not {asked}")]
    TokenLifetime {
        /// Minimum, in seconds.
        min: u64,
        /// Maximum, in seconds.
        max: u64,
        /// Requested, in seconds.
        asked: u64,
    },
    /// There is no such member.
    #[error("node {node} is not a member; members are {members}")]
    NotMember {
        node: u64,
        /// The current members.
        members: String,
    },
    /// The node is a learner.
    #[error("node {node} is a learner; promote it first: `consigner cluster promote --id {node}`")]
    NotVoter { node: u64 },
    /// The last voter cannot be removed.
    #[error("node {node} is the only voter; add another node first, or shut the cluster down")]
    LastVoter { node: u64 },
    /// Too few of the resulting voters are up.
    #[error(
        "this change would leave no quorum: {needed} of the resulting voters ({voters}) must be \
         up, but {down}. First start, remove or replace the nodes that are down"
    )]
    QuorumLost {
        /// The voters afterwards.
        voters: String,
        /// The size of their quorum.
        needed: usize,
        /// The voters that are down, with reasons.
        down: String,
    },
    /// The state machine rejected the command.
    #[error("{0}")]
    Rejected(String),
    /// The only node is a stand-in for Web3Signer.
    #[error(
        "a stand-in for Web3Signer cannot get more nodes: once its volume is removed, it would form \
         a second cluster and sign beside them. Install a cluster with `consigner init` and \
         `consigner apply`, and move the keys there (docs/getting-started/try.md#end-the-trial)"
    )]
    StandIn,
}
