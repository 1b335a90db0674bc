//! Plain values that this crate shares with its callers.

use crate::status::activity::Activity;
use crate::status::description::Description;
use consigner_base::error::Error;
use consigner_rules::State;
use consigner_safety::clock::SlotClock;
use consigner_safety::hold::outage::KeyReport;
use consigner_safety::timeline::TimeRules;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// Answers a search of this node's audit log. Question and answer are opaque to this crate.
pub type OnAuditSearch =
    Box<dyn Fn(Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, Error>> + Send + Sync>;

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

/// Followers redirect clients only within half a lease of the last renewal. At this rate, one
/// renewal can be lost without interrupting redirects.
pub(crate) const RENEWALS_PER_LEASE: u32 = 5;

/// The fewest renewals that keep the last one within half a lease. None can be lost, so this rate
/// is only for a stable cluster whose log hardly grows.
pub(crate) const IDLE_RENEWALS_PER_LEASE: u32 = 3;

/// Raft timers and what follows from them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timing {
    /// Heartbeat interval of the leader while the cluster is not
    /// [stable](crate::Cluster::is_stable).
    pub heartbeat: Duration,
    /// How long a node may release signatures after it last heard of a leader with a quorum.
    pub lease: Duration,
    /// How long a request waits for a leader before it is answered "unavailable" (Nimbus gives up
    /// at 3 s).
    pub leader_wait: Duration,
    /// How long a forwarded intent waits before it is sent again, if its connection is dead.
    pub forward_try: Duration,
}

impl Timing {
    /// How often the lease is renewed between nearby nodes.
    #[must_use]
    pub fn renewal_interval(&self) -> Duration {
        self.lease / RENEWALS_PER_LEASE
    }

    /// How often the lease is renewed in a stable cluster that has nothing to sign.
    #[must_use]
    pub fn idle_renewal_interval(&self) -> Duration {
        self.lease / IDLE_RENEWALS_PER_LEASE
    }

    /// How long after a leader's last append a voter refuses other candidates: openraft's lease,
    /// its upper election timeout.
    #[must_use]
    pub fn voter_lease(&self) -> Duration {
        // Just longer than openraft's tick (1.5 heartbeats), because it bounds every failover.
        self.heartbeat * 8 / 5
    }

    /// openraft's lower election timeout, which serves only as the deadline of a vote.
    #[must_use]
    pub fn vote_deadline(&self) -> Duration {
        self.heartbeat * 6 / 5
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(50),
            lease: Duration::from_millis(750),
            leader_wait: Duration::from_millis(2_000),
            forward_try: Duration::from_millis(150),
        }
    }
}

/// A node's settings for the ceiling and the gap rule. The leader's settings become part of the
/// replicated state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TimeSettings {
    /// Off in development clusters, and on test networks that opt out.
    pub is_enabled: bool,
    /// The chain's clock, if its genesis time is known.
    pub clock: Option<SlotClock>,
    /// [`TimeRules::pauses`], if the operator has chosen.
    pub pauses: Option<bool>,
    /// Whether this node stands in for Web3Signer. While it is the only member, and the operator has
    /// not chosen, it pauses only after a day.
    pub is_stand_in: bool,
}

impl TimeSettings {
    /// The time rules that this node proposes when it leads. If it does not know the genesis time,
    /// it keeps the cluster's slot clock.
    pub(crate) fn rules(&self, state: &State) -> Option<TimeRules> {
        let timeline = state.timeline();
        let clock = self.clock.or(timeline.rules().map(|rules| rules.clock))?;
        let pauses = self.pauses.unwrap_or(timeline.pauses_by_default());
        (self.is_enabled && state.has_timeline()).then_some(TimeRules { clock, pauses })
    }

    /// Whether this node works only with peers whose clocks agree with its own.
    pub(crate) fn needs_agreed_time(&self, state: &State) -> bool {
        self.is_enabled && state.timeline().rules().is_some()
    }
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

/// Who leads, as far as this node knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Leadership {
    /// This node leads and has applied an entry of its own term.
    This,
    /// Another node leads.
    Other {
        /// Its node id.
        id: u64,
        /// How it is reached.
        member: Member,
    },
    /// No leader is known, or this node leads but has not applied an entry of its term yet.
    Unknown,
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
    /// Only in the answers of [`crate::Cluster::cluster_activity`], and not from earlier versions.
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

/// An answer of the replicated state, with the log index of the entry that produced it. The index
/// is only recorded; no decision may depend on it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Logged<T> {
    /// Log index.
    pub index: u64,
    /// The answer.
    pub answer: T,
}

/// See [`crate::ClusterOptions::on_fatal`].
pub type OnFatal = Arc<dyn Fn(&str) + Send + Sync>;

/// See [`crate::Cluster::watch_intents`].
pub type OnIntent = Box<dyn Fn(&consigner_rules::SignIntent) + Send + Sync>;

/// See [`crate::ClusterOptions::on_policy`].
pub type OnPolicy = Arc<dyn Fn(&State) + Send + Sync>;

/// The cluster could not complete the request within the deadline.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{reason}")]
pub struct Unavailable {
    /// What is missing.
    pub reason: String,
}

impl Unavailable {
    pub(crate) fn because(reason: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
        }
    }
}
