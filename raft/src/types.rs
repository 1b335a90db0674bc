//! Plain values that this crate shares with its callers.

use consigner_base::error::Error;
use consigner_rules::State;
use consigner_safety::clock::SlotClock;
use consigner_safety::timeline::TimeRules;
use consigner_status::{Description, Member};
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// Answers a search of this node's audit log. Question and answer are opaque to this crate.
pub type OnAuditSearch =
    Box<dyn Fn(Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, Error>> + Send + Sync>;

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

/// See [`crate::ClusterOptions::describe`].
pub type Describe = Arc<dyn Fn() -> Description + Send + Sync>;

/// See [`crate::ClusterOptions::join_token`].
pub type JoinTokenHash = Arc<dyn Fn() -> Option<[u8; 32]> + Send + Sync>;
