//! Tracks whether this node holds every committed record. Such a node is *complete*, and can vouch
//! for the disk of a node that starts.
//!
//! A node with a live lease has lately heard from a working quorum, so it is complete. After the
//! lease ends it still is, as long as enough other voters answer that they have just started or
//! hear no leader, because then nothing can be committed.
//!
//! A closed port or a long silence does not prove that a voter is down, because a firewall looks
//! the same. Such voters are assumed to be down only for the length of a gap ([`GAP_MS`]), so that
//! a quick restart needs no floor while another voter is down.

use crate::clock::Moment;
use crate::quorum::is_quorum;
use crate::timeline::GAP_MS;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// After this many lease lengths without contact, a node no longer knows what the others have
/// committed.
const LEASES_UNSEEN: u32 = 2;

/// What one poll of another voter showed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VoterState {
    /// The voter follows or leads, or may do so.
    Active,
    /// The voter hears no leader.
    Idle,
    /// The voter has just started, and takes no part yet.
    Starting,
    /// The voter's port refuses connections.
    Closed,
    /// The voter refuses this node, or this node refuses the voter. The voter may still follow or lead others.
    Refused,
    /// No answer.
    Silent,
}

/// What a running node has seen of the other voters.
#[derive(Debug, Default)]
pub struct Observations {
    unseen_max: Duration,
    /// The last time at which this node held every committed record.
    complete_at: Option<Moment>,
    /// Like `complete_at`, but proved only by answers, without assuming that closed or silent
    /// voters are down.
    proved_at: Option<Moment>,
    /// When each voter last answered, by the monotonic clock.
    answered_at: BTreeMap<u64, Duration>,
}

impl Observations {
    pub fn new(lease: Duration) -> Self {
        Self {
            unseen_max: lease * LEASES_UNSEEN,
            ..Self::default()
        }
    }

    /// Records that this node had applied everything committed at `since`.
    pub fn complete(&mut self, since: Moment) {
        self.complete_at = self.complete_at.max(Some(since));
        self.proved_at = self.proved_at.max(Some(since));
    }

    /// Whether this node still holds every committed record.
    pub fn is_complete(&self, now: Moment) -> bool {
        let unproved_max = Duration::from_millis(GAP_MS).max(self.unseen_max);
        if_recent(self.complete_at, now, self.unseen_max).is_some()
            && if_recent(self.proved_at, now, unproved_max).is_some()
    }

    /// Records a poll of all other voters that began at `started` and ends `now`.
    pub fn poll(
        &mut self,
        voters: &[BTreeSet<u64>],
        me: u64,
        (started, now): (Moment, Moment),
        states: &BTreeMap<u64, VoterState>,
    ) {
        for (node, state) in states {
            if *state != VoterState::Silent {
                self.answered_at.insert(*node, started.since_boot);
            }
        }

        let Some(complete) = if_recent(self.complete_at, now, self.unseen_max) else {
            return;
        };

        // A voter that fell silent long before this node was last complete is assumed to be down.
        // It cannot commit anything until it has rejoined.
        let assumed_down_before = complete.since_boot.saturating_sub(self.unseen_max);
        let may_commit = |node: &u64| match states.get(node) {
            Some(VoterState::Idle | VoterState::Starting | VoterState::Closed) => false,
            Some(VoterState::Active | VoterState::Refused) | None => true,
            Some(VoterState::Silent) => self
                .answered_at
                .get(node)
                .is_some_and(|answered| *answered >= assumed_down_before),
        };

        let others = voters.iter().flatten().copied().filter(|node| *node != me);
        let possible_committers = others.clone().filter(may_commit).collect();
        if !is_quorum(voters, &possible_committers) {
            self.complete_at = Some(complete.max(started));
        }

        let not_proved_idle = others.filter(|node| {
            !matches!(
                states.get(node),
                Some(VoterState::Idle | VoterState::Starting)
            )
        });

        if if_recent(self.proved_at, now, self.unseen_max).is_some()
            && !is_quorum(voters, &not_proved_idle.collect())
        {
            self.proved_at = self.proved_at.max(Some(started));
        }
    }
}

fn if_recent(moment: Option<Moment>, now: Moment, age_max: Duration) -> Option<Moment> {
    moment.filter(|moment| now.since(*moment) < age_max)
}

#[cfg(test)]
mod tests {
    use super::VoterState::{Active, Closed, Idle, Silent, Starting};
    use super::*;

    fn at(second: u64) -> Moment {
        let time = Duration::from_secs(100 + second);
        Moment {
            since_boot: time,
            wall: time,
        }
    }

    /// For how many seconds node 1 stays complete while its polls of nodes 2 and 3 show this.
    fn seconds_complete(states_at: fn(u64) -> [VoterState; 2]) -> usize {
        let mut observations = Observations::new(Duration::from_secs(1));
        observations.complete(at(0));

        let is_complete = |second: &u64| {
            let now = at(*second);
            observations.poll(
                &[[1, 2, 3].into()],
                1,
                (now, now),
                &(2..).zip(states_at(*second)).collect(),
            );
            observations.is_complete(now)
        };
        (0..60).take_while(is_complete).count()
    }

    #[test]
    fn only_answers_keep_a_node_complete_for_longer_than_a_gap() {
        assert_eq!(seconds_complete(|_| [Idle, Silent]), 60);
        assert_eq!(seconds_complete(|_| [Closed, Silent]), 12);
        assert_eq!(seconds_complete(|_| [Silent, Silent]), 12);
        assert_eq!(
            seconds_complete(|second| [if second < 5 { Closed } else { Starting }, Silent]),
            12
        );
    }

    #[test]
    fn a_quorum_that_may_go_on_alone_ends_it_within_two_leases() {
        assert_eq!(seconds_complete(|_| [Active; 2]), 2);
        assert_eq!(
            seconds_complete(|second| [if second == 0 { Active } else { Silent }; 2]),
            2
        );
    }
}
