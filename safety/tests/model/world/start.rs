//! The handshake of a node that has started.

use super::*;

impl World {
    /// Runs the node's handshake with its peers in the group, unless it may follow this leader
    /// already. Returns whether it may now.
    pub(super) fn admit(
        &mut self,
        scenario: &Scenario,
        id: usize,
        group: Group,
        leader: usize,
    ) -> bool {
        let can_catch_up = |world: &Self| {
            let reach = world.nodes[id].reach;
            reach <= world.nodes[id].log.last()
                || (reach <= world.nodes[leader].log.last()
                    && clocks_agree(world.wall_ms(id), world.wall_ms(leader)))
        };
        if self.nodes[id].is_admitted && can_catch_up(self) {
            return true;
        }

        let (local, round) = self.ask_peers(scenario, id, group, leader);
        let mut handshake = Handshake::new(id as u64);
        if !self.nodes[id].is_admitted {
            // A silent member is asked twice, and the boot is stored in a round of its own.
            let [_, second, third] = [(); 3].map(|()| handshake.step(&local, &round));
            let result = match (second, third) {
                (Action::Enter(terms), _) | (_, Action::Enter(terms)) => Ok(terms),
                (Action::Wait(wait), _) => Err(wait),
                (Action::Register, other) => panic!("registered, and then {other:?}"),
            };
            if !self.enter(scenario, id, leader, result) {
                return false;
            }
        }

        can_catch_up(self) || {
            let result = handshake.give_up_reach(&local, &round);
            self.enter(scenario, id, leader, result)
        }
    }

    fn ask_peers(
        &mut self,
        scenario: &Scenario,
        id: usize,
        group: Group,
        leader: usize,
    ) -> (LocalView, Round) {
        let now_ms = self.wall_ms(id);
        // A node learns of newer members from its peers, or from its operator.
        let voters = self.nodes[leader].log.voters;

        let mut round = Round::default();
        for peer in members(voters).filter(|peer| *peer != id) {
            if group & (1 << peer) == 0 {
                round.add(peer as u64, Answer::Silent(String::new()));
                continue;
            }

            let report = self.report(peer);
            let still_holds =
                |at_ms| at_ms == self.true_ms || scenario.has(OldRule::SilenceIsProof);
            let is_complete = self.nodes[peer].complete_at_ms.is_some_and(still_holds);
            // A lease proves as much, but only while the others are a quorum without this node.
            let has_lease = 2 * (self.healthy & !(1 << id)).count_ones() > voters.count_ones();
            let status = LogStatus {
                last: self.nodes[peer].log.last(),
                is_complete: is_complete && (has_lease || !scenario.has(OldRule::NoCompleteness)),
                is_doubted: false,
                quiet_for_ms: report.quiet_for_ms(now_ms),
                ahead_ms: report.clock_ms.cast_signed() - now_ms.cast_signed(),
            };
            round.add(peer as u64, Answer::Welcome);
            round.holdings.insert(peer as u64, status);
        }

        let local = LocalView {
            voters: vec![ids(voters)],
            last: self.nodes[id].log.last(),
            quiet_for_ms: self.report(id).quiet_for_ms(now_ms),
            has_gap_rule: !scenario.has(OldRule::NoGapRule)
                && self.nodes[id].log.timeline.rules().is_some(),
            ..LocalView::default()
        };
        (local, round)
    }

    /// Carries out the result of a handshake, and returns whether the node takes part.
    fn enter(
        &mut self,
        scenario: &Scenario,
        id: usize,
        leader: usize,
        result: Result<EntryTerms, Wait>,
    ) -> bool {
        // The old handshake went on after a countdown, whatever its peers were doing.
        let is_counted_down = self.nodes[id].is_admitted
            || self.nodes[leader]
                .log
                .entries
                .iter()
                .all(|entry| entry.true_ms < self.true_ms);
        let is_clock_near = self.wall_ms(id).abs_diff(self.wall_ms(leader)) <= 12_000;
        let terms = match result {
            Ok(terms) => terms,
            Err(Wait::Gap | Wait::Clocks(_) | Wait::Operator)
                if scenario.has(OldRule::DueFloor) && is_counted_down && is_clock_near =>
            {
                for node in [id, leader] {
                    self.nodes[node].is_floor_due = true;
                }
                EntryTerms {
                    starts_branch: true,
                    ..EntryTerms::default()
                }
            }
            Err(_) => return false,
        };

        if terms.starts_branch && !scenario.has(OldRule::UnrankedForks) {
            // A healthy quorum that has let an epoch pass without an entry is cut apart.
            let is_working = self.nodes[leader].complete_at_ms == Some(self.true_ms);
            self.was_disturbed |= is_working && self.has_healthy_quorum();

            let lineage = self.nodes[id].log.timeline.lineage();
            let term = lineage.branch_term(self.wall_ms(id)) + self.waited_seconds();
            let node = &mut self.nodes[id];
            (node.vote, node.voted_at_ms) = (node.vote.max((term, NODES)), self.true_ms);
        }

        let node = &mut self.nodes[id];
        (node.is_admitted, node.reach) = (true, terms.reach);
        if terms.is_complete {
            node.complete_at_ms = Some(self.true_ms);
        }
        true
    }
}
