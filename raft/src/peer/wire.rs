//! Paths, headers and messages between nodes. Bodies are in the form of [`consigner_rules::codec`].
//!
//! | protocol | spoken by |
//! |---|---|
//! | 1 | 0.1 before boots had counters; no longer read |
//! | 2 | 0.1 and 0.2 |

use crate::clock::Instant;
use crate::consensus::raft_types::{AppendRequest, Vote};
use crate::peer::raft_messages::{self, deserialize_as, serialize_as};
use crate::types::Logged;
use consigner_rules::{Command, Outcome, SignIntent, Verdict};
use consigner_status::Member;
use consigner_storage::LogPosition;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Version of this protocol; a peer of another version is refused with both versions named.
pub const PROTOCOL: &str = "2";
/// Header: [`PROTOCOL`].
pub const HEADER_PROTOCOL: &str = "x-consigner-protocol";
/// Header: the sender's cluster, hexadecimal.
pub const HEADER_CLUSTER: &str = "x-consigner-cluster";
/// Header, of calls and of answers: the sender's node id.
pub const HEADER_FROM: &str = "x-consigner-from";
/// Header: the node id that the sender means to reach.
pub const HEADER_TO: &str = "x-consigner-to";
/// Header, of calls and of answers: the incarnation of the sender's data directory, 32 hexadecimal
/// digits.
pub const HEADER_INCARNATION: &str = "x-consigner-incarnation";
/// Header, of calls and of answers: counter and nonce of the sender's boot
/// ([`consigner_storage::Boot::tag`]).
pub const HEADER_BOOT: &str = "x-consigner-boot";
/// Header: the incarnation of the node that the sender means to reach; absent when the sender does
/// not know it.
pub const HEADER_TO_INCARNATION: &str = "x-consigner-to-incarnation";
/// Header, of calls and of answers: number of the sender's newest call, rising within one process.
pub const HEADER_SEQUENCE: &str = "x-consigner-sequence";
/// The caller's serving lease in milliseconds.
pub const HEADER_LEASE: &str = "x-consigner-lease";
/// Header, of calls and of answers: the boot and sequence number of the newest call that the sender
/// has received from the recipient, as `<tag>/<number>`. A recipient that remembers making fewer
/// calls was rolled back.
pub const HEADER_SEEN: &str = "x-consigner-seen";
/// Header, of calls and of answers: `<clock>/<running since>/<quiet since>/<term of the last
/// entry>`, the times in milliseconds since the Unix epoch.
pub const HEADER_TIME: &str = "x-consigner-time";

/// Header of calls and refusals to another cluster: a [`consigner_safety::succession::Notice`] with
/// named fields, hexadecimal.
pub const HEADER_SUCCESSOR: &str = "x-consigner-successor";

/// Header of a refusal to another cluster: `true` if the sender's cluster is signing, `held` if it
/// will once a hold ends, else `false`. 0.5.0 does not send it.
pub const HEADER_SIGNS: &str = "x-consigner-signs";

/// Header of a CONNECT call: the id of the tunnel's destination node. The receiver relays the bytes
/// to that node. If the id is the sender's own, the receiver keeps the tunnel for calling the
/// sender.
pub const HEADER_TUNNEL: &str = "x-consigner-tunnel";

/// Header of a relayed CONNECT call: its original address, which the destination checks against its
/// address rules too.
pub const HEADER_TUNNEL_FROM: &str = "x-consigner-tunnel-from";

/// Header of [`AUTHORIZE`]: `<position>=<traceparent>` for each intent that is traced, separated by
/// commas.
pub const HEADER_TRACES: &str = "x-consigner-traces";

/// Header of [`PRE_VOTE`]: a duty waits at the sender. 0.5.0 ignores it.
pub const HEADER_DUTY_WAITS: &str = "x-consigner-duty-waits";

/// Largest body between nodes: one snapshot chunk or one full append, with room for framing.
pub const BODY_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Raft AppendEntries.
pub const APPEND: &str = "/raft/append";
/// Raft RequestVote.
pub const VOTE: &str = "/raft/vote";
/// Raft InstallSnapshot, one chunk.
pub const SNAPSHOT: &str = "/raft/snapshot";
/// Asks a follower to stand for election (leader transfer), and says whether an operator chose it.
pub const ELECT: &str = "/raft/elect";
/// Asks for the newest vote. A node answers from memory, also while appends wait for its disk.
pub const VOTED: &str = "/raft/voted";
/// Asks whether a node, too, hears no leader.
pub const PRE_VOTE: &str = "/raft/pre-vote";
/// Asks whether a voter's disk takes a write quickly. Unknown to 0.5.0.
pub const TEST_DISK: &str = "/cluster/test-disk";
/// Stands for a CONNECT call, which has no path.
pub const TUNNEL: &str = "/cluster/tunnel";
/// A node announces that it is stopping.
pub const GOODBYE: &str = "/cluster/goodbye";
/// Forwarded intents.
pub const AUTHORIZE: &str = "/cluster/authorize";
/// Forwarded commands.
pub const PROPOSE: &str = "/cluster/propose";
/// The leader's commit index, confirmed by a quorum.
pub const BARRIER: &str = "/cluster/barrier";
/// Waits briefly until a node has applied an index and its keyring has caught up with it.
pub const SETTLE: &str = "/cluster/settle";
/// Renews a follower's serving lease.
pub const PING: &str = "/cluster/ping";
/// A node's own status. The question is [`STATUS_FORM`]; the answer names its fields, so that every
/// version reads it.
pub const STATUS: &str = "/cluster/status";
/// Identifies a node before it becomes a member.
pub const IDENTIFY: &str = "/cluster/identify";
/// A change of the membership, for the leader.
pub const MEMBERSHIP: &str = "/cluster/membership";
/// A node that has started asks to be admitted.
pub const HELLO: &str = "/cluster/hello";
/// The sender's view of the members and their addresses.
pub const MEMBERS: &str = "/cluster/members";
/// Asks which boot of a node serves at its address. The answer is in the headers; the body is
/// empty.
pub const SERVING_BOOT: &str = "/cluster/who";
/// Asks what a node's disk holds, after a boot.
pub const LOG_STATUS: &str = "/cluster/holdings";
/// The record of the restore that created the cluster, with named fields.
pub const RESTORED: &str = "/cluster/restored";
/// Rows of a member's outbox, for a member that lacks some.
pub const OUTBOX_ROWS: &str = "/cluster/recorded";
/// A question of one keyholder to another.
pub const KEYHOLDER: &str = "/cluster/keyholder";
/// Questions to a holder of threshold keys.
pub const HOLDER: &str = "/cluster/holder";
/// A search of a member's audit log.
pub const AUDIT_SEARCH: &str = "/cluster/audit-search";

/// An append together with what its follower needs to notice a leader that lost its disk.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Append {
    /// The last position in the leader's own log when it sent this.
    pub leader_last: Option<LogPosition>,
    /// openraft's request.
    #[serde(
        serialize_with = "serialize_as::<raft_messages::AppendRequest, _, _>",
        deserialize_with = "deserialize_as::<raft_messages::AppendRequest, _, _>"
    )]
    pub request: AppendRequest,
}

/// The body of a request for a plain status, without the node's activity.
pub const STATUS_FORM: u32 = 2;

/// The body of a request for a status with the node's activity.
pub const STATUS_FORM_ACTIVITY: u32 = 3;

/// Whether a path requires an admitted boot on both ends.
pub fn requires_admitted_boot(path: &str) -> bool {
    !matches!(
        path,
        HELLO | LOG_STATUS | MEMBERS | SERVING_BOOT | STATUS | IDENTIFY | TUNNEL
    )
}

/// Whether a call is part of Raft. None may reach openraft unless the rejoin guard has admitted
/// this node.
pub fn is_raft(path: &str) -> bool {
    path.starts_with("/raft/")
}

/// A starting node's description of its disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The newest position that its log or a snapshot holds.
    pub last: Option<LogPosition>,
    /// The term of its stored vote; 0 without one.
    pub term: u64,
    /// Whether to store this boot. The first round only asks, so that a copy that one member
    /// refuses has not replaced the original at another.
    pub register: bool,
}

/// The answer to [`Hello`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RejoinResponse {
    /// It may take part, as far as this node knows.
    Welcome(Welcome),
    /// Its disk does not hold what it acknowledged.
    Behind {
        /// The newest position that this node knows it to have acknowledged; its log must reach
        /// this.
        #[serde(rename = "floor")]
        min_position: Option<LogPosition>,
        /// The term that its vote must have.
        term: u64,
        /// The same as text, with the remedy.
        reason: String,
    },
}

/// See [`RejoinResponse::Welcome`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// The newest boots that this node has admitted, by node id: incarnation and tag.
    pub boots: Vec<(u64, String, String)>,
    /// The members as this node knows them.
    pub members: BTreeMap<u64, Member>,
}

/// A node's report of what its disk holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogStatusReply {
    /// The end of its log.
    pub last: Option<LogPosition>,
    /// Whether it has run without a break and holds every record that was committed.
    pub is_complete: bool,
    /// Whether its disk is marked as one that may lack records.
    pub is_doubted: bool,
    /// Its clock, in milliseconds since the Unix epoch.
    pub clock_ms: u64,
}

/// The answer to [`VOTED`].
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Voted {
    /// The node's newest vote.
    #[serde(
        serialize_with = "serialize_as::<raft_messages::Vote, _, _>",
        deserialize_with = "deserialize_as::<raft_messages::Vote, _, _>"
    )]
    pub vote: Vote,
    /// The end of its log.
    pub last: Option<LogPosition>,
}

impl Voted {
    /// Whether this voter knows of no newer vote or entry than `leader`. The logs are compared too,
    /// because a leader that was rolled back still has its voters' votes, but lacks entries.
    pub fn backs(&self, leader: &Self) -> bool {
        self.vote.leader_id() <= leader.vote.leader_id() && self.last <= leader.last
    }
}

/// A batch of intents that a follower forwards to the leader.
pub type Authorize = Vec<SignIntent>;
/// One answer per intent, in order.
pub type Authorized = Vec<Result<Logged<Verdict>, Failure>>;

/// Commands for the leader.
pub type Propose = Vec<Command>;
/// One answer per command, in order.
pub type Proposed = Vec<Result<Logged<Outcome>, Failure>>;

/// Why the leader has no outcome. The same intent may be sent again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Failure {
    /// The node asked does not lead (any more).
    #[error("node {node} is not the leader")]
    NotLeader {
        /// The node that was asked.
        node: u64,
    },
    /// The outcome is unknown: leadership changed or the deadline passed on the way.
    #[error("no quorum committed the request in time")]
    Unknown,
    /// Too much is waiting.
    #[error("too many requests are waiting")]
    Overloaded,
    /// The node stops.
    #[error("the node is stopping")]
    Stopping,
    /// The command can never fit in an entry.
    #[error("the command is too large")]
    TooLarge,
    /// The leader could not be reached, or cannot take proposals at present.
    #[error("the leader is unavailable: {0}")]
    Unreachable(String),
    /// The cluster, or the leader's binary, does not know the rules that the command needs.
    #[error("the command needs rules version {needed}, but the leader applies version {current}")]
    NeedsRules {
        /// The version that the command needs.
        needed: u32,
        /// The version of the leader's state.
        current: u32,
    },
}

/// Asks whether a node has applied an index and its keyring has caught up with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settle {
    pub index: Option<u64>,
    /// How long the node may wait before it answers, in milliseconds; it has a bound of its own.
    pub turn_ms: u64,
}

/// The answer to [`Settle`]. The text completes "node 2 ..".
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Settling {
    /// The index is applied, and the keyring has caught up.
    #[error("has settled")]
    Done,
    /// The index is not applied yet.
    #[error("has not applied the newest commands yet")]
    Applying,
    /// The index is applied, but the keyring has not caught up yet.
    #[error("has not decrypted all keys yet, or is still signing with removed keys")]
    Keys,
    /// Too many callers are already waiting at that node.
    #[error("has too many callers waiting")]
    Busy,
}

/// The leader's answer to a ping, encoded with field names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pong {
    /// Whether it leads with a quorum acknowledgement that is fresh enough to extend a lease. It
    /// follows from `overdue`, but nodes of 0.5.0 require and read it.
    pub leads: bool,
    /// Its term.
    pub term: u64,
    /// Its commit index.
    pub commit_index: Option<u64>,
    /// If the node leads: by how much its last quorum acknowledgement is too old for `leads` to be
    /// true. With a distant quorum it is nearly always too old.
    #[serde(default)]
    pub overdue: Option<Duration>,
    /// Whether it cannot sign with all keys, so that no client should be redirected to it.
    #[serde(default)]
    pub lacks_keys: bool,
}

impl Pong {
    /// `overdue` is `None` for a node that does not lead.
    pub fn new(term: u64, commit_index: Option<u64>, overdue: Option<Duration>) -> Self {
        Self {
            leads: overdue == Some(Duration::ZERO),
            term,
            commit_index,
            overdue,
            lacks_keys: false,
        }
    }

    /// The start of the follower's lease, if any. It is moved back by the time that the leader is
    /// overdue.
    pub fn renews_from(&self, ping_sent_at: Instant) -> Option<Instant> {
        if self.leads {
            Some(ping_sent_at)
        } else {
            self.overdue.map(|overdue| ping_sent_at.before(overdue))
        }
    }
}

/// Asks for rows of the outbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskRows {
    /// Exclusive lower bound of the log index.
    pub after: u64,
    /// Inclusive upper bound of the log index.
    pub upto: u64,
    /// How many at most; the answer has bounds of its own.
    pub max: u32,
}

/// The answer to [`AskRows`]. Rows up to `since` and after `upto` may be missing. The responder may
/// still have rows between its own gaps; the next request starts there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rows {
    /// The requested index, if the responder has all rows right after it. Otherwise the index after
    /// which its next complete range starts, and the answer has no rows; `u64::MAX` if there is no
    /// such range.
    pub since: u64,
    /// The last index that it had applied.
    pub applied: u64,
    /// The last index that this answer covers: the requested one, unless that is not applied yet or
    /// more rows remain.
    pub upto: u64,
    /// In log order; entries that changed nothing have none.
    pub rows: Vec<Row>,
}

/// One entry's changes, as stored in the outbox.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// Log index of the entry.
    pub index: u64,
    /// Encoded time of the proposal and changes.
    #[serde(with = "serde_bytes")]
    pub content: Vec<u8>,
}

#[cfg(test)]
mod tests;
