//! What happens to machines, clocks and the chain.

use super::*;

impl World {
    /// Returns `None` if the fault cannot happen, or only beyond a limit that the scenario keeps.
    pub fn inject(&mut self, scenario: &Scenario, fault: Fault, group: Group) -> Option<()> {
        let needs_dropped =
            |limit, is_beyond: bool| (!is_beyond || !scenario.keeps(limit)).then_some(());

        match fault {
            Fault::Snapshot | Fault::LoseAppends | Fault::ChainJustifies => {}
            Fault::Crash
            | Fault::RestoreDisks
            | Fault::RestoreOneDisk
            | Fault::RevertMemory
            | Fault::RevertSuspended
            | Fault::SetClock(_) => self.healthy &= !group,
            Fault::RunCopies | Fault::LongOutage | Fault::Reinstall => self.healthy = 0,
        }

        match fault {
            Fault::Snapshot => self.take_snapshot(),
            Fault::Reinstall if group != self.voters() => return None,
            Fault::Reinstall => {
                for (node, error_ms) in self.nodes.iter_mut().zip(self.clock_errors_ms) {
                    *node = Node::new(group, self.true_ms, error_ms);
                    Arc::make_mut(&mut node.log).is_deleted = true;
                }
                // A disk from before the first entry is a wiped one, which its peers refuse.
                self.commit(scenario, 0, group, Command::Pulse)?;
                self.take_snapshot();
            }
            Fault::Crash => members(group).for_each(|node| self.restart(node)),
            Fault::RestoreOneDisk | Fault::LongOutage if group.count_ones() > 1 => return None,
            Fault::RestoreDisks
            | Fault::RestoreOneDisk
            | Fault::RevertMemory
            | Fault::RevertSuspended => {
                for node in members(group) {
                    let current = &self.nodes[node].log;
                    let past = &self.snapshot.1[node].log;
                    let mut lost = current
                        .entries
                        .iter()
                        .filter(|entry| !past.entries.contains(entry));
                    let first = lost.find(|entry| entry.stored_by & (1 << node) != 0);
                    let has_voted = self.nodes[node].vote != self.snapshot.1[node].vote;
                    let first_ms = first
                        .map(|entry| entry.true_ms)
                        .or(has_voted.then_some(self.nodes[node].voted_at_ms));
                    let has_lost_moments =
                        self.nodes[node].has_lost_moments || first_ms == Some(self.true_ms);

                    self.roll_back(node, fault);
                    self.nodes[node].has_lost_moments |= has_lost_moments;
                }
            }
            Fault::RunCopies => {
                needs_dropped(Limit::OneCopyRuns, true)?;
                let copies = self.snapshot.as_ref().clone();
                self.take_snapshot();
                (self.true_ms, self.nodes) = copies;
                self.run_until(self.snapshot.0);
            }
            Fault::LoseAppends => {
                // The smallest quorum, if it has a follower to lose them.
                let size = majority(members(self.voters()).count()).max(2);
                let leader = members(group)
                    .next()
                    .filter(|_| members(group).count() == size)?;
                self.compare_pasts(scenario, leader, group);
                let mut log = self.propose(scenario, leader, group)?;
                log.entries.last_mut()?.stored_by = 1 << leader;
                let now_ms = self.wall_ms(leader);
                self.nodes[leader].log = Arc::new(log);
                self.nodes[leader].witness.stored(now_ms);
            }
            Fault::SetClock(error_ms) => {
                members(group).for_each(|node| self.clock_errors_ms[node] = error_ms);
                self.had_wrong_quorum |= self.are_most_clocks_wrong();
            }
            Fault::LongOutage => self.run_until(self.true_ms + LONG_GAP_MS + TICK_MS),
            Fault::ChainJustifies => self.stalled_at = None,
        }

        needs_dropped(
            Limit::ClocksAreRightAroundARollback,
            self.had_wrong_quorum && self.restored != 0,
        )?;

        let is_after_stall = |duty: &AgreedDuty| match duty {
            AgreedDuty::Attestation { source_epoch, .. } => *source_epoch > STALLED_AT,
            AgreedDuty::Block { .. } | AgreedDuty::VoluntaryExit { .. } => false,
        };
        let knows_recovery = |node: &Node| node.log.votes().any(|(source, _)| source > STALLED_AT);
        needs_dropped(
            Limit::StallOutlastsLostRecords,
            scenario.is_stalled
                && self.released.iter().any(is_after_stall)
                && !self.nodes.iter().any(knows_recovery),
        )
    }

    fn restart(&mut self, id: usize) {
        let wall_ms = self.wall_ms(id);
        let node = &mut self.nodes[id];
        // A process starts later than every entry that was written before its start.
        node.witness = Witness::new(wall_ms + 1, self.true_ms - node.lost_ms + 1);
        (node.is_admitted, node.reach, node.complete_at_ms) = (false, None, None);
    }

    fn roll_back(&mut self, node: usize, fault: Fault) {
        self.nodes[node] = self.snapshot.1[node].clone();
        self.rollbacks += 1;
        self.restored |= 1 << node;
        if fault == Fault::RevertMemory {
            self.nodes[node].lost_ms += self.true_ms - self.snapshot.0;
        } else if fault != Fault::RevertSuspended {
            self.restart(node);
        }
    }
}
