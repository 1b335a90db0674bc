//! Inputs and actions of the election driver, and the pre-vote.

use consigner_storage::LogPosition;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// Time since the driver started, on a clock that counts suspend.
pub type Now = Duration;

/// Settings that are fixed for the life of the process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// This node.
    pub me: u64,
    /// After this much silence, a follower suspects its leader, and a leader that no quorum
    /// acknowledges stops its heartbeats.
    pub silence: Duration,
    /// How long after a leader's last append openraft's voters refuse other candidates.
    pub lease: Duration,
    /// Seed of the jitter.
    pub seed: u64,
}

/// openraft's current state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RaftView {
    /// Term of the stored vote.
    pub term: u64,
    /// The node that the stored vote is for.
    pub voted_for: u64,
    /// The same node, once a quorum has elected it.
    pub leader: Option<u64>,
    /// Whether this node leads.
    pub leads: bool,
    /// Voters; two sets while the membership changes.
    pub voters: Vec<BTreeSet<u64>>,
    /// End of this node's log.
    pub last: Option<LogPosition>,
    /// Whether this node may campaign and vote at all: its peers have confirmed that its disk was
    /// not rolled back or replaced.
    pub may_vote: bool,
    /// Whether its log must catch up first. If so, it votes only for nodes that have the entries,
    /// and does not stand.
    pub lags: bool,
    /// Time since a quorum acknowledged an append, if this node leads.
    pub quorum_silence: Option<Duration>,
    /// How long the nearest quorum takes to answer, writes to the disk included.
    pub pace: Duration,
    /// How long an answer of the leader may take, if it needs no write.
    pub leader_round_trip: Duration,
    /// Whether the cluster is [stable](crate::Cluster::is_stable).
    pub is_stable: bool,
}

/// An event for the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// openraft's state, polled at short intervals and whenever it changes.
    Look(RaftView),
    /// An append or a part of a snapshot came in.
    Heard {
        leader: u64,
        /// Its term.
        term: u64,
        /// When it arrived; it may have waited for the disk since.
        arrived: Now,
        /// Whether openraft has accepted it: its lease runs from now on.
        accepted: bool,
    },
    /// The given node closed its connection. It may have died; finding out takes a round trip.
    Dropped(u64),
    /// The node whose connection dropped answers on a new one, and still leads.
    Reconnected,
    /// The given node is down: its connection dropped and a new one is refused, or it announced
    /// that it is stopping.
    Gone(u64),
    /// A peer answered a pre-vote.
    Answered {
        node: u64,
        /// When the pre-vote was sent.
        asked: Now,
        answer: PreVote,
    },
    /// A peer sent a pre-vote that includes its own answer, which saves this node half a round
    /// trip.
    Asked {
        node: u64,
        /// The answer that it would give to a pre-vote.
        answer: PreVote,
    },
    /// A duty waits for the log at this node, or at a peer whose pre-vote says so.
    DutyWaits(u64),
    /// The given node answered an [`Action::Ping`].
    Ponged(u64),
    /// The leader asks this node to take over.
    Stand,
    /// This node is stopping, or has no disk space to lead. It still votes, but no longer stands.
    Retire,
    /// This node may stand again.
    Return,
}

/// An action that the driver requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Send a pre-vote to these nodes, asking whether they have lost the leader too.
    Ask {
        /// When the pre-votes were sent; to be passed back in [`Input::Answered`].
        asked: Now,
        /// The other voters.
        to: Vec<u64>,
        /// Whether to tell them that a duty waits here.
        has_duty: bool,
    },
    /// Ask this leader for a sign of life.
    Ping(u64),
    /// Stand for election.
    Elect,
    /// Let openraft send heartbeats, or stop them.
    Heartbeats(bool),
}

/// The answer to a pre-vote: would you vote if I stood?
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreVote {
    /// Whether this node hears no leader either.
    pub agrees: bool,
    /// Its term.
    pub term: u64,
    /// End of its log.
    pub last: Option<LogPosition>,
    /// Microseconds until openraft grants a vote here.
    pub lease_left_us: u64,
}
