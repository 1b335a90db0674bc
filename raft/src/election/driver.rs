//! Decides when to stand for election: a state machine without clocks or sockets.
//!
//! Votes and terms are openraft's job, but [`Driver::answer_poll`] matters to safety. A peer takes
//! its agreement to mean that this node follows no working leader, and decides from that whether it
//! may still vouch for a disk (`rejoin::completeness`).
//!
//! ```text
//! Calm --leader silent or gone--> asking, again and again --a quorum agrees, its leases are over--> Standing
//!   ^                                |  a better candidate agrees, too: Deferring, once                |
//!   '------- a leader is heard ------'------------------- no leader in time: Resting <-----------------'
//! ```
//! A peer grants a pre-vote only if it hears no leader either. So a follower that was frozen, or
//! that a firewall cuts off from the leader, does not depose it. A waiting duty shortens the silence that
//! this takes, but never for [`Driver::answer_poll`].

mod campaign;
mod hurry;

pub use hurry::{PING_INTERVAL, REPORT_INTERVAL, REST, doubt_time};

use super::messages::{Action, Input, Now, PreVote, RaftView, Settings};
use crate::consensus::runtime::CALL_TIMEOUT_MAX;
use crate::types::{IDLE_RENEWALS_PER_LEASE, RENEWALS_PER_LEASE};
use consigner_safety::quorum::is_quorum;
use hurry::Hurry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A poll that comes this much later than [`Driver::poll_interval`] shows that the process was
/// frozen or starved. Silence during that time says nothing about the leader.
const LATE_BY: Duration = Duration::from_millis(50);

/// Poll interval while the leader is missing or in doubt; short compared with the voters' lease.
pub const POLL_URGENT: Duration = Duration::from_millis(10);

/// Poll interval while no timeout is near. These polls only show that this node is running.
pub const POLL_IDLE: Duration = Duration::from_millis(50);

/// The longest poll interval in a stable cluster. These polls also detect that it is no longer
/// stable.
const POLL_STABLE_MAX: Duration = Duration::from_millis(500);

/// How many late polls in a row may excuse the leader's silence. A machine that is always late must
/// still elect a leader; the peers' pre-votes prevent a hasty election.
const EXCUSES_MAX: u32 = 3;

/// How long a leader that has just come back may be silent, in voters' leases. This allows for one
/// missed heartbeat.
const PROBATION_LEASES: u32 = 2;

/// How long to wait for the result of a vote, or for a leader after a start. This and the times
/// of a campaign assume nearby nodes; [`RaftView::pace`] is added for distant ones.
const LEADERLESS_TIMEOUT: Duration = Duration::from_millis(250);

/// Added to openraft's lease, which expires only strictly after its end, and whose remainder is
/// rounded to microseconds in a pre-vote.
const LEASE_MARGIN: Duration = Duration::from_millis(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Calm,
    Deferring { until: Now },
    Standing { until: Now },
    Resting { until: Now },
}

/// The election state machine of one node.
#[derive(Debug)]
pub struct Driver {
    settings: Settings,
    view: RaftView,
    /// When term or leader last changed.
    view_changed_at: Now,
    /// Last sign of life of the leader.
    leader_heard_at: Now,
    /// When any leader last called, even one that this node does not follow.
    any_leader_called_at: Option<Now>,
    /// When openraft last accepted an append from the leader.
    append_accepted_at: Now,
    /// When the leader was heard again after this node had given up on it.
    leader_returned_at: Option<Now>,
    /// Nodes whose ports are closed, and since when that is known.
    gone_since: BTreeMap<u64, Now>,
    /// A node that closed its connection, and when.
    dropped_connection: Option<(u64, Now)>,
    last_poll: Option<Now>,
    excused_late_polls: u32,
    /// [`LEADERLESS_TIMEOUT`] with jitter.
    leaderless_timeout: Duration,
    hurry: Hurry,
    phase: Phase,
    /// Since when this node suspects the leader.
    suspected_since: Option<Now>,
    pre_vote_rounds: u32,
    pre_votes_sent_at: Option<Now>,
    answers: BTreeMap<u64, Answered>,
    /// The highest term in which a peer had given up on finding a leader when this node last stood.
    abandoned_term: Option<u64>,
    failed_elections: u32,
    is_retired: bool,
    sends_heartbeats: bool,
    next_wake: Option<Now>,
    jitter: u64,
}

/// A peer's last answer.
#[derive(Debug, Clone, Copy)]
struct Answered {
    asked: Now,
    /// The peer's lease is counted from here, so it never ends earlier than the peer thinks.
    received: Now,
    answer: PreVote,
}

impl Driver {
    /// A node that has not heard from a leader yet. Its timeouts start at `now`, so an existing
    /// leader has time to call.
    pub fn new(settings: Settings, now: Now) -> Self {
        let jitter = settings.seed | 1;
        Self {
            hurry: Hurry::new(settings.me, settings.silence),
            settings,
            view: RaftView::default(),
            view_changed_at: now,
            leader_heard_at: now,
            any_leader_called_at: None,
            append_accepted_at: now,
            leader_returned_at: None,
            gone_since: BTreeMap::new(),
            dropped_connection: None,
            last_poll: None,
            excused_late_polls: 0,
            leaderless_timeout: LEADERLESS_TIMEOUT,
            phase: Phase::Calm,
            suspected_since: None,
            pre_vote_rounds: 0,
            pre_votes_sent_at: None,
            answers: BTreeMap::new(),
            abandoned_term: None,
            failed_elections: 0,
            is_retired: false,
            sends_heartbeats: true,
            next_wake: None,
            jitter,
        }
    }

    /// Takes one step. Inputs that only report a message cause no action before the next poll.
    pub fn step(&mut self, now: Now, input: Input) -> Vec<Action> {
        match input {
            Input::Look(view) => return self.poll(now, view),
            Input::Answered {
                node,
                asked,
                answer,
            } => {
                self.answers.insert(
                    node,
                    Answered {
                        asked,
                        received: now,
                        answer,
                    },
                );
                return self.decide_actions(now);
            }
            // Just after the leader's connection dropped, real answers cannot have arrived yet, so
            // count a peer's own pre-vote as its answer. Do not do so later: receiving a pre-vote
            // does not prove that this node can reach its sender.
            Input::Asked { node, answer }
                if self
                    .dropped_connection
                    .is_some_and(|(_, dropped_at)| now <= dropped_at + self.view.pace) =>
            {
                // No need to wait for the peer's lease: a peer that has given up on the leader
                // delays a vote request until its lease ends, instead of refusing it.
                let answer = PreVote {
                    lease_left_us: 0,
                    ..answer
                };
                self.answers.insert(
                    node,
                    Answered {
                        asked: now,
                        received: now,
                        answer,
                    },
                );
            }
            Input::Stand if self.may_stand() && !self.view.leads => {
                return self.start_election(now);
            }
            Input::Ponged(node) if self.view.leader == Some(node) => self.hurry.forget_pings(),
            Input::Asked { .. } | Input::Stand | Input::Ponged(_) => {}
            Input::DutyWaits(node) => self.hurry.record_duty(node, now),
            Input::Heard {
                leader,
                term,
                arrived,
                accepted,
            } => self.record_leader_call(now, (leader, term), arrived, accepted),
            Input::Dropped(node) => self.dropped_connection = Some((node, now)),
            Input::Reconnected => self.dropped_connection = None,
            Input::Gone(node) => drop(self.gone_since.insert(node, now)),
            Input::Retire => self.is_retired = true,
            Input::Return => self.is_retired = false,
        }

        Vec::new()
    }

    /// The longest pause between two polls. In a stable cluster, polls coincide with the lease
    /// renewals of an idle node.
    pub fn poll_interval(&self) -> Duration {
        if self.view.is_stable {
            (self.settings.silence / IDLE_RENEWALS_PER_LEASE).clamp(POLL_IDLE, POLL_STABLE_MAX)
        } else {
            POLL_IDLE
        }
    }

    /// Whether no timeout can expire within [`Driver::poll_interval`], so that only an input calls
    /// for an earlier poll.
    pub fn is_idle(&self, now: Now) -> bool {
        let later = now + self.poll_interval();
        match self.view.quorum_silence {
            Some(silence) => {
                self.sends_heartbeats && silence + self.poll_interval() < self.settings.silence
            }
            None => {
                self.view.leader.is_some()
                    && !self.suspects_leader(later)
                    && !self.has_relapsed(later)
                    && !self.leader_disconnected()
                    && !self.hurry.is_on(now)
            }
        }
    }

    /// Whether openraft considers this node the leader although no quorum has acknowledged it for a
    /// whole lease.
    pub const fn lacks_quorum(&self) -> bool {
        !self.sends_heartbeats
    }

    /// Whether any leader has called lately, even one whose appends this node has no room for.
    pub fn hears_leader(&self, now: Now) -> bool {
        self.any_leader_called_at
            .is_some_and(|called_at| now <= called_at + self.settings.silence)
    }

    /// Answers a peer's pre-vote.
    pub fn answer(&self, now: Now) -> PreVote {
        let misses_leader = self.suspects_leader(now)
            || self.leader_disconnected()
            || self.has_relapsed(now)
            || self.hurry.doubts_leader(now);
        self.answer_with(now, misses_leader)
    }

    /// Answers a peer that polls whether entries can be committed without it. Unlike
    /// [`Self::answer`], this ignores a relapse of the leader and unanswered pings, because those
    /// silences are too short to prove anything.
    pub fn answer_poll(&self, now: Now) -> PreVote {
        self.answer_with(now, self.suspects_leader(now) || self.leader_disconnected())
    }

    fn answer_with(&self, now: Now, misses_leader: bool) -> PreVote {
        let lease_left = self.lease_end().saturating_sub(now).as_micros();
        PreVote {
            agrees: self.view.may_vote && !self.is_late(now) && misses_leader,
            term: self.view.term,
            last: self.view.last,
            lease_left_us: u64::try_from(lease_left).unwrap_or(u64::MAX),
        }
    }

    fn is_late(&self, now: Now) -> bool {
        self.last_poll
            .is_none_or(|polled_at| now.saturating_sub(polled_at) > self.poll_interval() + LATE_BY)
    }

    /// The time from which openraft on this node grants its vote to another candidate.
    fn lease_end(&self) -> Now {
        match self.view.leader {
            Some(_) if !self.view.leads => {
                self.append_accepted_at + self.settings.lease + LEASE_MARGIN
            }
            // This node leads. Its lease for itself runs from its election and is never extended.
            // With no leader (below), there is no lease.
            Some(_) => self.view_changed_at + self.settings.lease + LEASE_MARGIN,
            None => Now::ZERO,
        }
    }

    fn poll(&mut self, now: Now, view: RaftView) -> Vec<Action> {
        let since_last_poll = now.saturating_sub(self.last_poll.unwrap_or(now));
        let is_late = self.last_poll.is_some() && self.is_late(now);
        self.last_poll = Some(now);

        if is_late {
            self.hurry.forget_pings();
        }
        if is_late && self.excused_late_polls < EXCUSES_MAX {
            // Discount only the time since the last poll, when this process was not running.
            // Silence that it did observe still counts.
            self.excused_late_polls += 1;
            self.leader_heard_at = now.min(self.leader_heard_at + since_last_poll);
            self.view_changed_at = now.min(self.view_changed_at + since_last_poll);
        }

        // A leader that has stopped its heartbeats must resume them only when a quorum answers.
        // Comparing with the time limit below is not enough, because timeouts raise the measured
        // latency, and the limit grows with it.
        let may_lead = self.sends_heartbeats || view.quorum_silence < self.view.quorum_silence;
        self.update_view(now, view);

        // With slow disks or links a quorum answers late: one round is in flight, and the next
        // waits for it.
        let time_limit = self.settings.silence + (self.view.pace * 2).min(CALL_TIMEOUT_MAX);
        let wants_heartbeats = self
            .view
            .quorum_silence
            .is_none_or(|silence| may_lead && silence <= time_limit);

        let other_leader = self.view.leader.filter(|_| !self.view.leads);
        let pinged =
            other_leader.filter(|_| self.hurry.take_ping(now, self.view.leader_round_trip));

        let mut actions = self.decide_actions(now);
        actions.extend(pinged.map(Action::Ping));
        if wants_heartbeats != self.sends_heartbeats {
            self.sends_heartbeats = wants_heartbeats;
            actions.push(Action::Heartbeats(wants_heartbeats));
        }
        actions
    }

    fn update_view(&mut self, now: Now, view: RaftView) {
        let previous_view = std::mem::replace(&mut self.view, view);
        let term = self.view.term;
        let leader = self.view.leader;
        let voted_for = self.view.voted_for;
        if (
            previous_view.term,
            previous_view.leader,
            previous_view.voted_for,
        ) == (term, leader, voted_for)
        {
            return;
        }

        self.view_changed_at = now;
        self.leader_heard_at = now;
        self.append_accepted_at = now;
        self.leader_returned_at = None;
        self.hurry.record_election(now);
        self.leaderless_timeout =
            LEADERLESS_TIMEOUT + self.jitter(LEADERLESS_TIMEOUT / 3) + self.view.pace * 2;

        match leader {
            Some(leader) => {
                self.gone_since.remove(&leader);
                self.failed_elections = 0;
                self.phase = Phase::Calm;
            }
            // This node voted for itself.
            None if voted_for == self.settings.me => {}
            None => {
                // This node may have missed an election that failed, and learned its term only from
                // a refused vote request. That election will have no result, so do not wait for
                // one.
                if Some(term) <= self.abandoned_term {
                    self.leaderless_timeout = Duration::ZERO;
                }
                self.phase = Phase::Calm;
            }
        }
    }

    fn record_leader_call(
        &mut self,
        now: Now,
        (leader, term): (u64, u64),
        arrived: Now,
        accepted: bool,
    ) {
        self.any_leader_called_at = Some(now);

        let is_current_leader = self.view.leader == Some(leader) && self.view.term == term;
        // openraft may know a newer leader than the last poll showed.
        let is_newer = accepted && term >= self.view.term;
        if !is_current_leader && !is_newer {
            return;
        }

        let was_silent = arrived.saturating_sub(self.leader_heard_at) > self.settings.silence
            && !self.is_late(now);
        if is_current_leader && (was_silent || self.gone_since.contains_key(&leader)) {
            self.leader_returned_at = Some(arrived);
        }

        self.leader_heard_at = self.leader_heard_at.max(arrived);
        self.hurry.forget_pings();
        self.excused_late_polls = 0;
        if accepted {
            self.append_accepted_at = now;
        }

        if self
            .gone_since
            .get(&leader)
            .is_some_and(|gone_at| *gone_at < arrived)
        {
            self.gone_since.remove(&leader);
        }
    }

    /// Whether this node considers the leader lost, or has waited long enough for one.
    fn suspects_leader(&self, now: Now) -> bool {
        match self.view.leader {
            Some(_) if self.view.leads => self.lacks_quorum(),
            Some(leader) => {
                let time_limit = if self.leader_disconnected() {
                    self.append_gap_max()
                } else {
                    self.settings.silence
                };
                self.gone_since.contains_key(&leader)
                    || now.saturating_sub(self.leader_heard_at) > time_limit
            }
            None => {
                now.saturating_sub(self.view_changed_at) > self.leaderless_timeout
                    || self.is_sole_voter()
            }
        }
    }

    /// The longest pause between two appends of a busy leader. A nearby leader may be in stable
    /// mode, in which it sends only lease renewals. Waiting for those does not delay a failover: if
    /// its process has died, a refused connection shows that sooner. An idle leader may pause longer,
    /// but a needless election then delays few signatures, if any.
    fn append_gap_max(&self) -> Duration {
        let is_near = self.view.pace <= self.settings.lease;
        if is_near {
            self.settings.silence / RENEWALS_PER_LEASE + self.settings.lease
        } else {
            self.settings.lease
        }
    }

    /// Whether a leader that this node had given up on came back, and fell silent again. Queued
    /// appends can arrive even after their sender has lost its quorum, so a returning leader is on
    /// probation: it gets the full timeout only after it has been heard for that long.
    fn has_relapsed(&self, now: Now) -> bool {
        let is_on_probation = self
            .leader_returned_at
            .is_some_and(|returned_at| self.leader_heard_at < returned_at + self.settings.silence);
        is_on_probation
            && now.saturating_sub(self.leader_heard_at) > self.settings.lease * PROBATION_LEASES
    }

    /// Whether the leader has closed its connection and sent nothing since. If a quorum sees that,
    /// the election need not wait a round trip for a refused connection to prove that the leader is
    /// dead.
    fn leader_disconnected(&self) -> bool {
        // Its last appends travel on another connection, and may arrive a little later.
        let is_leaders_last_sign = |(node, dropped_at)| {
            self.view.leader == Some(node)
                && dropped_at + self.view.pace / 4 >= self.leader_heard_at
        };
        !self.view.leads && self.dropped_connection.is_some_and(is_leaders_last_sign)
    }

    fn is_sole_voter(&self) -> bool {
        is_quorum(&self.view.voters, &BTreeSet::from([self.settings.me]))
    }

    fn may_stand(&self) -> bool {
        self.view.may_vote
            && !self.view.lags
            && !self.is_retired
            && self
                .view
                .voters
                .iter()
                .any(|set| set.contains(&self.settings.me))
    }

    fn decide_actions(&mut self, now: Now) -> Vec<Action> {
        self.next_wake = None;
        if self.view.leads || !self.may_stand() {
            self.reset_campaign();
            return Vec::new();
        }

        match self.phase {
            Phase::Standing { until } | Phase::Resting { until } if now < until => {
                self.next_wake = Some(until);
                return Vec::new();
            }
            Phase::Standing { .. } => {
                let until = now + self.next_election_backoff();
                self.phase = Phase::Resting { until };
                self.next_wake = Some(until);
                return Vec::new();
            }
            Phase::Resting { .. } => self.reset_campaign(),
            Phase::Calm | Phase::Deferring { .. } => {}
        }

        if self.suspects_leader(now) || self.has_relapsed(now) || self.hurry.has_lost_leader(now) {
            return self.campaign(now);
        }
        if self.leader_disconnected() || self.hurry.doubts_leader(now) {
            self.suspected_since.get_or_insert(now);
            return self.send_pre_votes(now);
        }
        self.reset_campaign();
        Vec::new()
    }
}

#[cfg(test)]
mod tests;
