//! Three voters, a spare and one key. Every decision about time is made by the code that the nodes
//! run.
//!
//! Raft is reduced to its contract: in one step, a node with the newest log of a group commits an
//! entry with that group. Lost messages appear as the choice of the group, and as entries that only
//! their leader stores.

use crate::{Fault, Limit, OldRule, Scenario};
use consigner_safety::admission::{self, Admission, LogStatus, Responses};
use consigner_safety::clock::{SlotClock, clocks_agree};
use consigner_safety::lineage::must_trust_rollback_claim;
use consigner_safety::primitives::{Epoch, Root};
use consigner_safety::proposal::{Delay, LeaderView, Proposer, VOTERS_WAIT};
use consigner_safety::quorum::is_quorum;
use consigner_safety::slashing::{ActiveFloor, AgreedDuty, Floor, FloorCause, History, Ruling};
use consigner_safety::timeline::{Correction, LONG_GAP_MS, TimeRules, Timeline, stalled_at};
use consigner_safety::witness::{PAUSE_MAX_MS, Witness};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

pub const NODES: usize = 4;

/// An epoch of two slots. It is longer than a gap, so a quorum has to account for every tick.
pub const TICK_MS: u64 = 24_000;

/// The second slot of an epoch: the ceiling reaches the next epoch, but not by a clock that is
/// slightly slow.
const START_MS: u64 = 10_000 * TICK_MS + 12_000;

fn clock() -> SlotClock {
    SlotClock::new(0, 12_000, 2).unwrap()
}

/// A set of nodes, one bit each.
pub type Group = u8;

pub fn members(group: Group) -> impl Iterator<Item = usize> + Clone {
    (0..NODES).filter(move |node| group & (1 << node) != 0)
}

fn ids(group: Group) -> BTreeSet<u64> {
    members(group).map(|node| node as u64).collect()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Command {
    Pulse,
    /// The latest block and vote that the cluster accepts: what these conflict with includes all
    /// that earlier ones do.
    Sign,
    Resume,
    DeleteKey,
    /// The spare takes the place of node 0.
    Replace,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Entry {
    /// Tells entries of different branches apart.
    serial: u8,
    term: u64,
    leader: usize,
    stored_by: Group,
    true_ms: u64,
}

/// A log, and the state to which it leads.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Log {
    entries: Vec<Entry>,
    voters: Group,
    timeline: Timeline,
    history: History,
    is_deleted: bool,
}

impl Log {
    fn rank(&self) -> (u64, usize, usize) {
        self.entries.last().map_or((0, 0, 0), |last| {
            (last.term, last.leader, self.entries.len())
        })
    }

    fn signs(&mut self, now_ms: u64, duty: AgreedDuty, root: u8) -> bool {
        !self.is_deleted
            && self.timeline.judge(
                now_ms,
                (&mut self.history, None),
                (&duty, &Root([root; 32])),
                None,
            ) == Ruling::Safe
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Node {
    log: Arc<Log>,
    committed: Arc<Log>,
    /// Term and candidate.
    vote: (u64, usize),
    voted_at_ms: u64,
    is_expelled: bool,

    // The rest is memory.
    witness: Witness,
    is_admitted: bool,
    /// When it last knew that it held every record.
    complete_at_ms: Option<u64>,
    /// How far its monotonic clock is behind true time.
    lost_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct World {
    entries_written: u8,
    true_ms: u64,
    nodes: [Node; NODES],
    clock_errors_ms: [i64; NODES],
    snapshot: Arc<(u64, [Node; NODES])>,
    /// The justified epoch of a chain that has stopped justifying.
    stalled_at: Option<Epoch>,
    released: Vec<AgreedDuty>,
    signs_elsewhere: bool,
    rollbacks: u8,
    had_wrong_quorum: bool,
    pub has_signed_twice: bool,
}

impl World {
    /// A cluster that has just signed.
    pub fn new(scenario: &Scenario) -> Self {
        let log = Arc::new(Log {
            voters: 0b0111,
            ..Log::default()
        });
        let witness = Witness::new(START_MS, START_MS / 2);
        let nodes = std::array::from_fn(|_| Node {
            log: Arc::clone(&log),
            committed: Arc::clone(&log),
            vote: (0, 0),
            voted_at_ms: 0,
            is_expelled: false,
            witness,
            is_admitted: true,
            complete_at_ms: None,
            lost_ms: START_MS / 2,
        });
        let mut world = Self {
            entries_written: 0,
            true_ms: START_MS,
            snapshot: Arc::new((START_MS, nodes.clone())),
            nodes,
            clock_errors_ms: [0; NODES],
            stalled_at: scenario.is_stalled.then_some(9_990),
            released: Vec::new(),
            signs_elsewhere: false,
            rollbacks: 0,
            had_wrong_quorum: false,
            has_signed_twice: false,
        };

        world.commit(scenario, 1, 0b0111, Command::Sign).unwrap();
        world.tick();
        if scenario.had_fast_clocks {
            world.clock_errors_ms = [9 * 3_600_000; NODES];
            world.commit(scenario, 1, 0b0011, Command::Pulse).unwrap();
            world.clock_errors_ms = [0; NODES];
            world.commit(scenario, 1, 0b0111, Command::Resume).unwrap();
            world.run_until(world.true_ms + 3 * TICK_MS);
        }

        world.commit(scenario, 1, 0b0111, Command::Pulse).unwrap();
        world.take_snapshot();
        world
    }

    pub fn tick(&mut self) {
        self.run_until(self.true_ms + TICK_MS);
    }

    /// Lets time pass while every process reads its clocks.
    fn run_until(&mut self, end_ms: u64) {
        for true_ms in (self.true_ms..=end_ms).step_by(PAUSE_MAX_MS as usize) {
            for (node, error_ms) in self.nodes.iter_mut().zip(self.clock_errors_ms) {
                node.witness.report(
                    true_ms.saturating_add_signed(error_ms),
                    true_ms - node.lost_ms,
                );
            }
        }
        self.true_ms = end_ms;
    }

    fn take_snapshot(&mut self) {
        self.snapshot = Arc::new((self.true_ms, self.nodes.clone()));
    }

    const fn wall_ms(&self, node: usize) -> u64 {
        self.true_ms
            .saturating_add_signed(self.clock_errors_ms[node])
    }

    /// Whether this group could elect the node. A quick filter: [`Self::commit`] checks the rest.
    pub fn may_lead(&self, leader: usize, group: Group) -> bool {
        let log = &self.nodes[leader].log;
        group & !log.voters == 0
            && group.count_ones() > 1
            && members(group).all(|node| {
                !self.nodes[node].is_expelled && self.nodes[node].log.rank() <= log.rank()
            })
    }

    /// Returns whether a vote was signed; `None` if nothing was committed. Nodes may be expelled
    /// either way.
    pub fn commit(
        &mut self,
        scenario: &Scenario,
        leader: usize,
        group: Group,
        command: Command,
    ) -> Option<bool> {
        self.compare_pasts(scenario, leader, group);
        let mut log = self.propose(scenario, leader, group)?;
        let now_ms = self.wall_ms(leader);

        if let Some(gap) = log
            .timeline
            .gap_awaiting_voters()
            .filter(|_| group == log.voters)
        {
            log.timeline.voters_returned(gap);
        }

        let mut stored_by = group;
        match command {
            Command::Pulse | Command::Sign => {}
            Command::Resume => self.resume(scenario, &mut log, now_ms),
            Command::DeleteKey => (log.is_deleted, self.signs_elsewhere) = (true, true),
            Command::Replace => {
                (log.voters, stored_by) = (0b1110, group | 0b1000);
                log.timeline.member_left();
                if scenario.dropped != Some(Limit::RemovedNodesAreErased) {
                    self.nodes[0].is_expelled = true;
                    Arc::make_mut(&mut self.snapshot).1[0].is_expelled = true;
                }
                self.nodes[3].vote = self.nodes[leader].vote;
                assert!(is_quorum(&[ids(log.voters)], &ids(stored_by)));
            }
        }

        self.has_signed_twice |= self.would_sign_a_rival(&log, now_ms);
        let has_voted = command == Command::Sign && self.sign(&mut log, now_ms);

        let log = Arc::new(log);
        for node in members(stored_by) {
            let node = &mut self.nodes[node];
            (node.log, node.committed) = (Arc::clone(&log), Arc::clone(&log));
            (node.is_admitted, node.complete_at_ms) = (true, Some(self.true_ms));
            node.witness.stored(now_ms);
        }

        Some(has_voted)
    }

    /// Expels the nodes that a peer knows to be rolled back, and then those whose committed entries
    /// the leader lacks.
    fn compare_pasts(&mut self, scenario: &Scenario, leader: usize, group: Group) {
        let are_forks_ranked = !scenario.old.contains(&OldRule::UnrankedForks);
        for (node, peer) in
            members(group).flat_map(|node| members(group).map(move |peer| (node, peer)))
        {
            let own_log = &self.nodes[node].log;
            let peer_log = &self.nodes[peer].committed;
            let has_forgotten = |entry: &Entry| {
                entry.stored_by & (1 << node) != 0 && !own_log.entries.contains(entry)
            };

            if peer_log.entries.iter().any(has_forgotten)
                && (!are_forks_ranked
                    || must_trust_rollback_claim(
                        own_log.rank().0,
                        self.nodes[node].vote.0,
                        self.nodes[peer].log.rank().0,
                    ))
            {
                self.nodes[node].is_expelled = true;
            }
        }

        // Every follower catches up by snapshot, about which less can be checked than about an
        // append.
        let log = Arc::clone(&self.nodes[leader].log);
        if are_forks_ranked && self.may_lead(leader, group) {
            for node in members(group) {
                let node = &mut self.nodes[node];
                node.is_expelled = !log
                    .timeline
                    .lineage()
                    .continues(node.committed.timeline.lineage());
            }
        }
    }

    /// The leader's log with one more entry, whose time is applied.
    fn propose(&mut self, scenario: &Scenario, leader: usize, group: Group) -> Option<Log> {
        let now_ms = self.wall_ms(leader);
        if !self.may_lead(leader, group)
            || !members(group).all(|node| clocks_agree(self.wall_ms(node), now_ms))
        {
            return None;
        }

        let mut log = Log::clone(&self.nodes[leader].log);
        let voters = [ids(log.voters)];
        let reports = members(group).map(|id| {
            let wall_ms = self.wall_ms(id);
            let node = &mut self.nodes[id];
            (
                id as u64,
                node.witness.report(wall_ms, self.true_ms - node.lost_ms),
            )
        });
        let reports = reports.collect();

        let has_gap_rule = !scenario.old.contains(&OldRule::NoGapRule);
        let rules = has_gap_rule.then(|| TimeRules {
            clock: clock(),
            pauses: true,
        });
        let (mut term, last_leader) = members(group).map(|node| self.nodes[node].vote).max()?;
        let branch_term = log.timeline.lineage().branch_term(now_ms);
        // A restarted node waits for the absent voter, so two branches are taken to be a gap apart.
        let waited_seconds = 12 * u64::from(self.entries_written);
        let view = LeaderView {
            now_ms,
            term: branch_term.max(term.saturating_sub(waited_seconds)),
            rules,
            timeline: &log.timeline,
            voters: &voters,
            reports: &reports,
        };

        let mut proposer = Proposer::default();
        let first_try = proposer.step(Duration::ZERO, view);
        let starts_branch = first_try == Err(Delay::AbsentVoters);
        let note = first_try
            .or_else(|_| proposer.step(VOTERS_WAIT, view))
            .ok()?;

        let is_unknown = members(group)
            .any(|node| self.admission(scenario, &voters, node, group) == Admission::Unknown);
        // Such a node waits for the absent voter, and for longer than a gap.
        if is_unknown && log.entries.last()?.true_ms == self.true_ms {
            return None;
        }

        let stalled = stalled_at(
            log.history
                .attestation
                .map(|mark| (mark.max_source, mark.max_target)),
        );
        log.timeline.advance(now_ms, note, |_| stalled);
        if is_unknown && !has_gap_rule {
            let marks = Floor::covering(clock(), now_ms);
            log.timeline.raise(
                ActiveFloor {
                    marks,
                    cause: FloorCause::Restart,
                    set_at_ms: now_ms,
                },
                stalled,
            );
        }

        term += u64::from(last_leader != leader || !self.nodes[leader].is_admitted);
        if (starts_branch || is_unknown) && !scenario.old.contains(&OldRule::UnrankedForks) {
            term = term.max(branch_term + waited_seconds);
        }

        for node in members(group) {
            (self.nodes[node].vote, self.nodes[node].voted_at_ms) = ((term, leader), self.true_ms);
        }

        self.entries_written += 1;
        log.entries.push(Entry {
            serial: self.entries_written,
            term,
            leader,
            stored_by: group,
            true_ms: self.true_ms,
        });
        Some(log)
    }

    fn admission(
        &self,
        scenario: &Scenario,
        voters: &[BTreeSet<u64>],
        node: usize,
        group: Group,
    ) -> Admission {
        if self.nodes[node].is_admitted {
            return Admission::Enter { reach: None };
        }

        let peers = group & !(1 << node);
        let still_holds =
            |at_ms| at_ms == self.true_ms || scenario.old.contains(&OldRule::SilenceIsProof);

        let holdings = members(peers).map(|peer| {
            let is_complete = self.nodes[peer].complete_at_ms.is_some_and(still_holds);
            (
                peer as u64,
                LogStatus {
                    is_complete,
                    ..LogStatus::default()
                },
            )
        });

        let responses = Responses {
            welcomed: ids(peers),
            is_refused: false,
            holdings: holdings.collect(),
        };
        admission::judge(voters, node as u64, &responses)
    }

    fn resume(&self, scenario: &Scenario, log: &mut Log, now_ms: u64) {
        let error = if scenario.dropped == Some(Limit::OperatorKnowsJustifiedEpoch) {
            5
        } else {
            0
        };
        let justified = self.stalled_at.unwrap_or(clock().epoch_at(now_ms)) - error;

        let correction = Correction {
            asked_at_ms: now_ms,
            limit: Floor::ceiling(clock(), now_ms),
            justified: Some(justified),
        };

        log.timeline.resume(now_ms, &correction, false).unwrap();
        // The message of a paused cluster tells the operator to do this first.
        log.is_deleted |= self.signs_elsewhere;
    }

    /// Clients share the leader's clock, right or wrong. Returns whether the vote was signed.
    fn sign(&mut self, log: &mut Log, now_ms: u64) -> bool {
        let slot = clock().slot_at(now_ms);
        let epoch = clock().epoch_at(now_ms);
        // Without a ceiling, clients have to be trusted not to run ahead.
        let ahead = if log.timeline.rules().is_some() { 3 } else { 1 };

        let mut blocks = (slot..=slot + ahead)
            .rev()
            .map(|slot| AgreedDuty::Block { slot });
        let block = blocks.find(|block| log.signs(now_ms, *block, 1));
        let mut votes = (epoch..=epoch + ahead)
            .rev()
            .map(|target| vote(self.stalled_at.unwrap_or(target - 1), target));
        let vote = votes.find(|vote| log.signs(now_ms, *vote, 1));

        self.released.extend(block.into_iter().chain(vote));
        self.has_signed_twice |= self.signs_elsewhere && vote.is_some();
        vote.is_some()
    }

    /// Asks for a double of every released message, and for votes that surround it or that it
    /// surrounds.
    fn would_sign_a_rival(&self, log: &Log, now_ms: u64) -> bool {
        let mut log = log.clone();
        let mut signs = |duty| log.signs(now_ms, duty, 2);
        let epoch = clock().epoch_at(now_ms);

        self.released.iter().any(|duty| {
            let AgreedDuty::Attestation {
                source_epoch: source,
                target_epoch: target,
            } = *duty
            else {
                return signs(*duty);
            };
            signs(vote(target - 1, target))
                || (source + 1 < target && signs(vote(source + 1, target - 1)))
                || [epoch, epoch + 1]
                    .into_iter()
                    .any(|later| later > target && signs(vote(source - 1, later)))
        })
    }

    /// Returns `None` if the fault cannot happen, or only beyond a limit that the scenario keeps.
    pub fn inject(&mut self, scenario: &Scenario, fault: Fault, group: Group) -> Option<()> {
        let needs_dropped =
            |limit, is_beyond: bool| (!is_beyond || scenario.dropped == Some(limit)).then_some(());

        match fault {
            Fault::Snapshot => self.take_snapshot(),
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
                    needs_dropped(
                        Limit::RollbackIsLongerThanAGap,
                        first_ms == Some(self.true_ms),
                    )?;

                    let loses_deletion = current.is_deleted && !past.is_deleted;
                    needs_dropped(
                        Limit::LostDeletionIsAnHourOld,
                        loses_deletion && !self.is_long_silent(),
                    )?;

                    self.roll_back(node, fault);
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
                let leader = members(group).next().filter(|_| group.count_ones() == 2)?;
                self.compare_pasts(scenario, leader, group);
                let mut log = self.propose(scenario, leader, group)?;
                log.entries.last_mut()?.stored_by = 1 << leader;
                let now_ms = self.wall_ms(leader);
                self.nodes[leader].log = Arc::new(log);
                self.nodes[leader].witness.stored(now_ms);
            }
            Fault::SetClock(error_ms) => {
                members(group).for_each(|node| self.clock_errors_ms[node] = error_ms);
                let wrong =
                    (0..NODES).filter(|node| !clocks_agree(self.wall_ms(*node), self.true_ms));
                self.had_wrong_quorum |= wrong.count() > 1;
            }
            Fault::LongOutage => self.run_until(self.true_ms + LONG_GAP_MS + TICK_MS),
            Fault::ChainJustifies => self.stalled_at = None,
        }

        needs_dropped(
            Limit::ClocksAreRightAroundARollback,
            self.had_wrong_quorum && self.rollbacks > 0,
        )?;

        let has_recovered = scenario.is_stalled && self.stalled_at.is_none();
        needs_dropped(
            Limit::StallOutlastsLostRecords,
            has_recovered && self.rollbacks > 1,
        )
    }

    fn is_long_silent(&self) -> bool {
        let entries = self
            .nodes
            .iter()
            .filter(|node| !node.log.is_deleted)
            .flat_map(|node| &node.log.entries);
        entries
            .map(|entry| entry.true_ms)
            .chain([self.snapshot.0])
            .all(|at_ms| self.true_ms - at_ms > LONG_GAP_MS)
    }

    fn restart(&mut self, id: usize) {
        let wall_ms = self.wall_ms(id);
        let node = &mut self.nodes[id];
        node.witness = Witness::new(wall_ms, self.true_ms - node.lost_ms);
        (node.is_admitted, node.complete_at_ms) = (false, None);
    }

    fn roll_back(&mut self, node: usize, fault: Fault) {
        self.nodes[node] = self.snapshot.1[node].clone();
        self.rollbacks += 1;
        if fault == Fault::RevertMemory {
            self.nodes[node].lost_ms += self.true_ms - self.snapshot.0;
        } else if fault != Fault::RevertSuspended {
            self.restart(node);
        }
    }

    /// Whether the key attests within four epochs once clocks and links are repaired. The operator
    /// acts only on what the status reports.
    pub fn signs_again(mut self, scenario: &Scenario) -> bool {
        self.clock_errors_ms = [0; NODES];
        for _ in 0..4 {
            self.tick();
            let Some((leader, group)) = self.gather(scenario) else {
                // Each rollback may cost one node. After two the way out is a restore, which the
                // model does not have.
                return self.rollbacks > 1;
            };
            if self.signs_elsewhere
                || self.commit(scenario, leader, group, Command::Sign) == Some(true)
            {
                return true;
            }

            let timeline = &self.nodes[leader].log.timeline;
            if timeline.paused_since_ms().is_some()
                || timeline.blocked_vote().is_some()
                || timeline
                    .floor()
                    .is_some_and(|floor| floor.is_ahead(clock(), self.true_ms))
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
                .max_by_key(|node| self.nodes[*node].log.rank())?;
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

const fn vote(source_epoch: Epoch, target_epoch: Epoch) -> AgreedDuty {
    AgreedDuty::Attestation {
        source_epoch,
        target_epoch,
    }
}
