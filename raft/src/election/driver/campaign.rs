//! The timing of a campaign: when a node that may stand asks for pre-votes, and when it stands.

use super::{Answered, Driver, Phase};
use crate::election::messages::{Action, Now};
use consigner_base::backoff::Backoff;
use consigner_safety::quorum::is_quorum;
use std::collections::BTreeSet;
use std::time::Duration;

/// Pauses between rounds of pre-votes. The first [`QUICK_ROUNDS`] do not grow: peers notice a dead
/// leader some milliseconds apart.
const PRE_VOTE_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(10), Duration::from_millis(160));
const QUICK_ROUNDS: u32 = 12;

/// Pauses after failed elections.
const ELECTION_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(50), Duration::from_millis(800));

/// Longest pause between rounds on slow links: a reconnected cluster finds its leader within a
/// second.
const ROUND_MAX: Duration = Duration::from_millis(200);

/// How long a node must have suspected the leader before it stands: two rounds of pre-votes, so
/// that a better candidate has time to notice the failure too.
const SUSPICION_MIN: Duration = Duration::from_millis(20);

/// Answers to older pre-votes are ignored.
const PRE_VOTE_AGE_MAX: Duration = Duration::from_millis(300);

/// The longest that distance can delay an answer: two links between continents, joined by a tunnel.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(600);

/// Head start for a better candidate: one round of pre-votes and an election.
pub(super) const HEAD_START: Duration = Duration::from_millis(120);

/// Election timeout: two fsyncs and two round trips on a busy machine.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(300);

/// Shortest pause: the runtime's timer counts milliseconds.
const WAKE_MIN: Duration = Duration::from_millis(1);

/// An election that this node could win, according to the pre-votes.
struct Candidacy {
    /// The earliest time to stand: when the leases of enough voters have expired.
    from: Now,
    /// Whether no agreeing peer would make a better leader.
    is_best: bool,
}

impl Driver {
    /// The time until the deadline of the next step, or `longest` if there is none before.
    pub fn until_wake(&self, now: Now, longest: Duration) -> Duration {
        self.next_wake
            .map_or(longest, |next_wake| {
                next_wake.saturating_sub(now).min(longest)
            })
            .max(WAKE_MIN)
    }

    /// How long an append of `node` must wait. Just after this node has given up on its leader, a
    /// late append would make it refuse the vote that its pre-vote has promised.
    pub fn append_delay(&self, now: Now, node: u64) -> Duration {
        let suspected_since = self
            .suspected_since
            .filter(|_| self.view.leader == Some(node) && self.suspects_leader(now));
        suspected_since.map_or(Duration::ZERO, |since| {
            (since + ELECTION_TIMEOUT).saturating_sub(now)
        })
    }

    pub(super) fn campaign(&mut self, now: Now) -> Vec<Action> {
        self.suspected_since.get_or_insert(now);
        let settled_at = match self.suspected_since {
            Some(suspected_at) if !self.is_sole_voter() => suspected_at + SUSPICION_MIN,
            Some(_) | None => now,
        };
        // Stand once the leases have expired. If a better candidate exists, first give it a head
        // start. Until then, keep sending pre-votes.
        match (self.candidacy(now), self.phase) {
            (Some(candidacy), _) if candidacy.from.max(settled_at) > now => {
                self.wake_at(candidacy.from.max(settled_at))
            }
            (Some(candidacy), _) if candidacy.is_best => return self.start_election(now),
            (Some(_), Phase::Deferring { until }) if now >= until => {
                return self.start_election(now);
            }
            (Some(_), Phase::Deferring { until }) => self.wake_at(until),
            (Some(_), _) => {
                let until = now + HEAD_START + self.jitter(HEAD_START) + self.view.pace * 3;
                self.phase = Phase::Deferring { until };
                self.wake_at(until);
            }
            (None, _) => {}
        }
        self.send_pre_votes(now)
    }

    pub(super) fn send_pre_votes(&mut self, now: Now) -> Vec<Action> {
        let pause =
            PRE_VOTE_BACKOFF.pause_after(self.pre_vote_rounds.saturating_sub(QUICK_ROUNDS) + 1);
        // On a long link a burst of pre-votes fills the TCP window and delays the vote request.
        let pause = pause.max(self.view.pace / 3).min(ROUND_MAX);

        let next_round_at = self
            .pre_votes_sent_at
            .map_or(now, |sent_at| sent_at + pause);
        if next_round_at > now {
            self.wake_at(next_round_at);
            return Vec::new();
        }

        let voters: BTreeSet<u64> = self.view.voters.iter().flatten().copied().collect();
        let other_voters: Vec<u64> = voters
            .into_iter()
            .filter(|node| *node != self.settings.me)
            .collect();

        self.pre_votes_sent_at = Some(now);
        self.pre_vote_rounds += 1;
        self.wake_at(now + pause);
        vec![Action::Ask {
            asked: now,
            to: other_voters,
            has_duty: self.hurry.has_own_duty(now),
        }]
    }

    /// Whether `response` comes from a voter, grants the pre-vote, and is recent enough to count.
    fn is_recent_agreement(&self, node: u64, response: &Answered, now: Now) -> bool {
        // The pace describes the nearest quorum, which may have included the lost leader, so also
        // allow for this peer's own response time.
        let round_trip = response.received.saturating_sub(response.asked);
        let pace = self.view.pace.max(round_trip.min(ROUND_TRIP_MAX) / 2);

        response.answer.agrees
            && self.view.voters.iter().any(|set| set.contains(&node))
            && now.saturating_sub(response.asked) <= PRE_VOTE_AGE_MAX + pace * 2
    }

    /// Whether, and from when, a quorum would vote for this node under openraft's rules.
    fn candidacy(&self, now: Now) -> Option<Candidacy> {
        let agreeing: Vec<_> = self
            .answers
            .iter()
            .filter(|(node, response)| self.is_recent_agreement(**node, response, now))
            .collect();

        // Between equal logs, the node with duties saves them a round trip.
        let rank = |node, last, term| (last, term, self.hurry.has_duty(node, now), node);
        let own_rank = rank(self.settings.me, self.view.last, self.view.term);
        // A leader without a quorum agrees, and has the longest log, but does not stand.
        let mut rivals = agreeing
            .iter()
            .filter(|(node, _)| self.view.leader != Some(**node));
        let is_best = rivals.all(|(node, response)| {
            rank(**node, response.answer.last, response.answer.term) < own_rank
        });

        // openraft grants a vote only to a log that ends no earlier than the voter's.
        let mut willing_voters: Vec<(Now, u64)> = agreeing
            .iter()
            .filter(|(_, response)| response.answer.last <= self.view.last)
            .map(|(node, response)| {
                (
                    response.received + Duration::from_micros(response.answer.lease_left_us),
                    **node,
                )
            })
            .collect();
        willing_voters.sort_unstable();

        let mut granted = BTreeSet::from([self.settings.me]);
        // Also wait for this node's own lease: a live leader would be heard again before it ends.
        let mut earliest_start = self.lease_end();
        for (lease_end, node) in willing_voters {
            if is_quorum(&self.view.voters, &granted) {
                break;
            }
            granted.insert(node);
            earliest_start = earliest_start.max(lease_end);
        }

        is_quorum(&self.view.voters, &granted).then_some(Candidacy {
            from: earliest_start,
            is_best,
        })
    }

    pub(super) fn start_election(&mut self, now: Now) -> Vec<Action> {
        let until = now + ELECTION_TIMEOUT + self.view.pace * 3;
        self.phase = Phase::Standing { until };
        self.next_wake = Some(until);

        let agreeing = self
            .answers
            .values()
            .filter(|response| response.answer.agrees);
        self.abandoned_term = agreeing.map(|response| response.answer.term).max();
        self.answers.clear();
        vec![Action::Elect]
    }

    /// How long this node waits after a failed election.
    pub(super) fn next_election_backoff(&mut self) -> Duration {
        self.failed_elections = self.failed_elections.saturating_add(1);
        let longest = ELECTION_BACKOFF.pause_after(self.failed_elections);
        longest / 2 + self.jitter(longest / 2)
    }

    pub(super) fn reset_campaign(&mut self) {
        self.phase = Phase::Calm;
        self.suspected_since = None;
        self.pre_vote_rounds = 0;
        self.pre_votes_sent_at = None;
        self.answers.clear();
    }

    fn wake_at(&mut self, at: Now) {
        self.next_wake = Some(self.next_wake.map_or(at, |next_wake| next_wake.min(at)));
    }

    /// A duration from zero to `max`, just random enough to desynchronize two nodes.
    pub(super) fn jitter(&mut self, max: Duration) -> Duration {
        // One step of xorshift64.
        self.jitter ^= self.jitter << 13;
        self.jitter ^= self.jitter >> 7;
        self.jitter ^= self.jitter << 17;

        let share = u32::try_from(self.jitter % 1_000).unwrap_or(0);
        max * share / 1_000
    }
}
