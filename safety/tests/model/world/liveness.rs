//! The properties that need further steps to judge.

use super::*;

impl World {
    /// Whether the healthy voters, if they are a quorum, have seen no floor rise and sign the next
    /// epoch's vote.
    pub fn keeps_signing(&self, scenario: &Scenario) -> bool {
        let signs = || {
            let mut world = self.clone();
            world.tick();
            let leader = members(self.healthy).max_by_key(|node| self.nodes[*node].log.last());
            world.commit(scenario, leader.unwrap(), self.healthy, Command::Sign) == Some(true)
        };
        !self.was_disturbed && (!self.has_healthy_quorum() || signs())
    }

    /// Whether a voter that restarts at once, while another is away, costs the third no floor.
    pub fn survives_a_restart_with_a_voter_away(mut self, scenario: &Scenario) -> bool {
        self.commit(scenario, 1, 0b0011, Command::Pulse).unwrap();
        self.inject(scenario, Fault::Crash, 0b0001).unwrap();
        self.commit(scenario, 1, 0b0011, Command::Sign) == Some(true)
    }

    /// Whether the key attests within five epochs once clocks and links are repaired. The operator
    /// acts only on what the status reports.
    pub fn signs_again(mut self, scenario: &Scenario) -> bool {
        self.clock_errors_ms = [0; NODES];
        for node in &mut self.nodes {
            node.has_lost_moments = false;
        }

        for _ in 0..5 {
            self.tick();
            let Some((leader, group)) = self.gather(scenario) else {
                // Each rollback may cost one node. After two the way out is a restore, which the
                // model does not have.
                return self.rollbacks > 1;
            };

            // Disks from before the gap rule wait for every voter. If rollbacks have cost one, the
            // nodes ask for a restore too.
            let log = &self.nodes[leader].log;
            if self.rollbacks > 1 && log.timeline.rules().is_none() && group != log.voters {
                return true;
            }

            if self.elsewhere.is_some()
                || self.commit(scenario, leader, group, Command::Sign) == Some(true)
            {
                return true;
            }

            let log = Arc::clone(&self.nodes[leader].log);
            let blocked = log.timeline.blocked_vote().map(|vote| BlockedVote {
                source_and_target: vote,
                signed_source: log.signed_source(self.true_ms),
            });
            let end =
                (log.floor()).and_then(|floor| floor_end(floor, blocked, clock(), self.true_ms));
            if log.is_deleted {
                self.commit(scenario, leader, group, Command::Import);
            }
            if log.timeline.paused_since_ms().is_some() || end.is_some_and(FloorEnd::needs_operator)
            {
                self.commit(scenario, leader, group, Command::Resume);
            }
        }
        false
    }

    /// Lets all nodes meet. Returns the leader and its followers, if a quorum is left.
    fn gather(&mut self, scenario: &Scenario) -> Option<(usize, Group)> {
        loop {
            let running = (0..NODES).filter(|node| !self.nodes[*node].is_expelled);
            let leader = running
                .clone()
                .max_by_key(|node| self.nodes[*node].log.last())?;
            let group =
                running.map(|node| 1 << node).sum::<Group>() & self.nodes[leader].log.voters;
            if !self.may_lead(leader, group) {
                return None;
            }

            self.compare_pasts(scenario, leader, group);
            if self.may_lead(leader, group) {
                return Some((leader, group));
            }
        }
    }
}
