//! One voter, three and a spare, or four, and one key. Every decision about time, about a node's
//! start, and about the floor of an import or a resumption is made by the code that the nodes run.
//!
//! Raft is reduced to its contract: in one step, a node with the newest log of a group commits an
//! entry with that group. Lost messages appear as the choice of the group, and as entries that only
//! their leader stores.

mod faults;
mod liveness;
mod operator;
mod start;

use crate::{Fault, Limit, OldRule, Scenario};
use consigner_safety::admission::LogStatus;
use consigner_safety::admission::handshake::{
    Action, Answer, EntryTerms, Handshake, LocalView, Round, Wait,
};
use consigner_safety::clock::{SlotClock, clocks_agree};
use consigner_safety::lineage::must_trust_rollback_claim;
use consigner_safety::primitives::{Epoch, LogPosition, PublicKey, Root};
use consigner_safety::proposal::{Delay, LeaderView, Proposer, VOTERS_WAIT};
use consigner_safety::quorum::{is_quorum, majority};
use consigner_safety::slashing::{ActiveFloor, AgreedDuty, Floor, FloorCause, History, Ruling};
use consigner_safety::timeline::operator::{NewKey, check_justified, earliest_resumption};
use consigner_safety::timeline::outlook::{BlockedVote, FloorEnd, floor_end};
use consigner_safety::timeline::{
    Correction, Edition, KeyBounds, LONG_GAP_MS, TimeRules, Timeline, stalled_at,
};
use consigner_safety::witness::{PAUSE_MAX_MS, Report, Witness};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

pub const NODES: usize = 4;

/// An epoch of two slots. It is longer than a gap, so a quorum has to account for every tick.
pub const TICK_MS: u64 = 24_000;

/// The second slot of an epoch: the ceiling reaches the next epoch, but not by a clock that is
/// slightly slow.
const START_MS: u64 = 10_000 * TICK_MS + 12_000;

/// The justified epoch of a stalled chain.
const STALLED_AT: Epoch = 9_990;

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
    /// The vote of a second validator, whose record only shows what the chain has justified.
    SignOther,
    Resume,
    /// The operator gives the epoch of a beacon node that has stood still since the key's last
    /// recorded vote.
    ResumeWithOldEpoch,
    /// The key moves to another signer.
    DeleteKey,
    /// The key comes back with an old history file, after its other signer, if any, was stopped.
    Import,
    /// The command stops the other signer itself, and brings that signer's history.
    TakeOver,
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
    key_floor: Option<ActiveFloor>,
    is_deleted: bool,
    other_history: History,
}

impl Log {
    fn last(&self) -> Option<LogPosition> {
        self.entries.last().map(|last| LogPosition {
            term: last.term,
            node: last.leader as u64,
            index: self.entries.len() as u64,
        })
    }

    fn last_term(&self) -> u64 {
        self.last().map_or(0, |last| last.term)
    }

    fn signs(&mut self, now_ms: u64, duty: AgreedDuty, root: u8) -> bool {
        !self.is_deleted
            && self.timeline.judge(
                (now_ms, Edition::Current),
                (
                    &mut self.history,
                    KeyBounds {
                        floor: self.key_floor,
                        hold: None,
                    },
                ),
                (&duty, &Root([root; 32])),
                None,
            ) == Ruling::Safe
    }

    /// Source and target of each validator's last vote.
    fn votes(&self) -> impl Iterator<Item = (Epoch, Epoch)> + use<> {
        let marks = [self.history, self.other_history].map(|history| history.attestation);
        let marks = marks.into_iter().flatten();
        marks.map(|mark| (mark.max_source, mark.max_target))
    }

    fn signed_source(&self, now_ms: u64) -> Option<Epoch> {
        let ceiling = Floor::covering(clock(), now_ms)?;
        let past = self.votes().filter(|(_, target)| *target <= ceiling.target);
        past.map(|(source, _)| source).max()
    }

    fn floor(&self) -> Option<ActiveFloor> {
        self.timeline.floor_with(self.key_floor)
    }

    fn raise_floor(&mut self, marks: Floor, set_at_ms: u64) {
        let floor = ActiveFloor {
            marks,
            cause: FloorCause::Restart,
            set_at_ms,
        };
        self.timeline.raise(floor, stalled_at(self.votes()));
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
    /// Only with [`OldRule::DueFloor`].
    is_floor_due: bool,
    /// Whether it has lost records of the last moments.
    has_lost_moments: bool,

    // The rest is memory.
    witness: Witness,
    is_admitted: bool,
    /// See [`EntryTerms::reach`].
    reach: Option<LogPosition>,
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
    /// The history file with which the key was first imported.
    file: History,
    /// The history of the signer that has the key now, if one has.
    elsewhere: Option<History>,
    rollbacks: u8,
    /// The nodes that were rolled back, and have stored no entry since.
    restored: Group,
    /// Whether most clocks were wrong at some time since the snapshot.
    had_wrong_quorum: bool,
    /// The voters that no fault has hit, and that have stored every entry.
    healthy: Group,
    pub has_signed_twice: bool,
    /// Whether a floor rose, or a branch began, while the healthy voters were a quorum.
    was_disturbed: bool,
}

impl Node {
    fn new(voters: Group, true_ms: u64, error_ms: i64) -> Self {
        let log = Arc::new(Log {
            voters,
            ..Log::default()
        });
        Self {
            log: Arc::clone(&log),
            committed: log,
            vote: (0, 0),
            voted_at_ms: 0,
            is_expelled: false,
            is_floor_due: false,
            has_lost_moments: false,
            witness: Witness::new(
                true_ms.saturating_add_signed(error_ms),
                true_ms - START_MS / 2,
            ),
            is_admitted: true,
            reach: None,
            complete_at_ms: None,
            lost_ms: START_MS / 2,
        }
    }
}

impl World {
    /// A cluster that has just signed.
    pub fn new(scenario: &Scenario) -> Self {
        let all = scenario.voters;
        let leader = usize::from(all > 1);
        let nodes = std::array::from_fn(|_| Node::new(all, START_MS, 0));
        let mut world = Self {
            entries_written: 0,
            true_ms: START_MS,
            snapshot: Arc::new((START_MS, nodes.clone())),
            nodes,
            clock_errors_ms: [0; NODES],
            stalled_at: scenario.is_stalled.then_some(STALLED_AT),
            released: Vec::new(),
            file: History::default(),
            elsewhere: None,
            rollbacks: 0,
            restored: 0,
            had_wrong_quorum: false,
            healthy: 0,
            has_signed_twice: false,
            was_disturbed: false,
        };

        let before_upgrade = Scenario {
            old: &[OldRule::NoGapRule],
            ..*scenario
        };
        let past = if scenario.was_upgraded {
            &before_upgrade
        } else {
            scenario
        };

        world.commit(past, leader, all, Command::Sign).unwrap();
        world.file = world.nodes[leader].log.history;
        world.tick();
        if scenario.had_fast_clocks {
            world.clock_errors_ms = [9 * 3_600_000; NODES];
            world
                .commit(past, leader, all & 0b0011, Command::Pulse)
                .unwrap();
            world.clock_errors_ms = [0; NODES];
            world.commit(past, leader, all, Command::Resume).unwrap();
            world.run_until(world.true_ms + 3 * TICK_MS);
        }

        world.commit(past, leader, all, Command::Pulse).unwrap();
        if scenario.was_upgraded {
            // The old rules keep no time.
            for node in &mut world.nodes {
                Arc::make_mut(&mut node.log).timeline = Timeline::default();
                node.committed = Arc::clone(&node.log);
            }
        }

        world.take_snapshot();
        if scenario.was_upgraded {
            world.commit(scenario, leader, all, Command::Pulse).unwrap();
            world.run_until(world.true_ms + 2 * TICK_MS);
            world.commit(scenario, leader, all, Command::Pulse).unwrap();
        }

        world.healthy = all;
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
        self.had_wrong_quorum = self.are_most_clocks_wrong();
    }

    fn voters(&self) -> Group {
        let newest = self.nodes.iter().max_by_key(|node| node.log.last());
        newest.unwrap().log.voters
    }

    fn are_most_clocks_wrong(&self) -> bool {
        let is_wrong = |node: &usize| !clocks_agree(self.wall_ms(*node), self.true_ms);
        let voters = members(self.voters());
        2 * voters.clone().filter(is_wrong).count() > voters.count()
    }

    fn has_healthy_quorum(&self) -> bool {
        2 * self.healthy.count_ones() > self.voters().count_ones()
    }

    fn report(&mut self, id: usize) -> Report {
        let wall_ms = self.wall_ms(id);
        let node = &mut self.nodes[id];
        node.witness.report(wall_ms, self.true_ms - node.lost_ms)
    }

    const fn wall_ms(&self, node: usize) -> u64 {
        self.true_ms
            .saturating_add_signed(self.clock_errors_ms[node])
    }

    /// Whether this group could elect the node. A quick filter: [`Self::commit`] checks the rest.
    pub fn may_lead(&self, leader: usize, group: Group) -> bool {
        let log = &self.nodes[leader].log;
        group & !log.voters == 0
            && 2 * group.count_ones() > log.voters.count_ones()
            && members(group).all(|node| {
                !self.nodes[node].is_expelled && self.nodes[node].log.last() <= log.last()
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

        self.healthy &= group;
        self.restored &= !group;
        self.was_disturbed |= self.has_healthy_quorum()
            && log.timeline.floor() != self.nodes[leader].log.timeline.floor();
        if !matches!(command, Command::Pulse | Command::Sign) {
            // An operator may raise floors, and stop the key.
            self.healthy = 0;
        }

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
            Command::SignOther => self.sign_other(&mut log, now_ms),
            Command::Resume => {
                let justified = self.stalled_at.unwrap_or(clock().epoch_at(now_ms));
                self.resume(scenario, &mut log, now_ms, justified);
            }
            Command::ResumeWithOldEpoch => self.resume_with_old_epoch(scenario, &mut log, now_ms),
            Command::DeleteKey => self.delete_key(&mut log),
            Command::Import => self.import(scenario, &mut log, now_ms, false),
            Command::TakeOver => self.import(scenario, &mut log, now_ms, true),
            Command::Replace => {
                (log.voters, stored_by) = (0b1110, group | 0b1000);
                log.timeline.member_left();
                if scenario.keeps(Limit::RemovedNodesAreErased) {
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
        for id in members(stored_by) {
            let report = self.report(id);
            let node = &mut self.nodes[id];
            if report.running_since_ms > report.clock_ms {
                // It has just started, and this entry follows that start.
                node.witness = Witness::new(report.clock_ms, self.true_ms - node.lost_ms);
            }

            (node.log, node.committed) = (Arc::clone(&log), Arc::clone(&log));
            (node.is_admitted, node.complete_at_ms) = (true, Some(self.true_ms));
            (node.reach, node.is_floor_due) = (None, false);
            node.witness.stored(now_ms);
        }

        Some(has_voted)
    }

    /// Expels the nodes that a peer knows to be rolled back, and then those whose committed entries
    /// the leader lacks.
    fn compare_pasts(&mut self, scenario: &Scenario, leader: usize, group: Group) {
        let are_forks_ranked = !scenario.has(OldRule::UnrankedForks);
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
                        own_log.last_term(),
                        self.nodes[node].vote.0,
                        self.nodes[peer].log.last_term(),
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
        if !self.may_lead(leader, group) {
            return None;
        }

        let was_admitted = self.nodes[leader].is_admitted;
        let mut are_all_admitted = true;
        for node in members(group) {
            are_all_admitted &= self.admit(scenario, node, group, leader);
        }
        if !are_all_admitted
            || !members(group).all(|node| clocks_agree(self.wall_ms(node), now_ms))
            || self.is_beyond_limits(scenario, leader, group)
        {
            return None;
        }

        let mut log = Log::clone(&self.nodes[leader].log);
        let voters = [ids(log.voters)];
        let reports = members(group).map(|id| (id as u64, self.report(id)));
        let reports = reports.collect();

        let has_gap_rule = !scenario.has(OldRule::NoGapRule);
        let rules = has_gap_rule.then(|| TimeRules {
            clock: clock(),
            pauses: true,
        });
        let (mut term, last_leader) = members(group).map(|node| self.nodes[node].vote).max()?;
        let branch_term = log.timeline.lineage().branch_term(now_ms);
        let waited_seconds = self.waited_seconds();
        let view = LeaderView {
            now_ms,
            term: branch_term.max(term.saturating_sub(waited_seconds)),
            rules,
            timeline: &log.timeline,
            has_validators: !log.entries.is_empty(),
            outvoted_clock: None,
            voters: &voters,
            reports: &reports,
        };

        let mut proposer = Proposer::default();
        let first_try = proposer.step(Duration::ZERO, view);
        let starts_branch = first_try == Err(Delay::AbsentVoters);
        let preamble = first_try
            .or_else(|_| proposer.step(VOTERS_WAIT, view))
            .ok()?;

        let stalled = stalled_at(log.votes());
        log.timeline
            .advance((now_ms, Edition::Current), preamble.note, |_| stalled);

        let is_floor_due = members(group).any(|node| self.nodes[node].is_floor_due);
        let due_floor = Floor::covering(clock(), now_ms).filter(|_| is_floor_due);
        let first_floor = (preamble.floor).filter(|_| !scenario.has(OldRule::NoFirstFloor));
        if let Some(marks) = due_floor.or(first_floor) {
            log.raise_floor(marks, now_ms);
        }

        term += u64::from(last_leader != leader || !was_admitted);
        if starts_branch && !scenario.has(OldRule::UnrankedForks) {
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

    /// A restarted node waits for the absent voter, so two branches are taken to be a gap apart.
    fn waited_seconds(&self) -> u64 {
        12 * u64::from(self.entries_written)
    }

    /// Whether an entry of this group would rely on an assumption that the scenario keeps.
    fn is_beyond_limits(&self, scenario: &Scenario, leader: usize, group: Group) -> bool {
        let log = &self.nodes[leader].log;
        // A peer that had seen the lost records would have expelled the node.
        let has_lost_moments = members(group).any(|node| self.nodes[node].has_lost_moments);
        let is_recent = |entry: &Entry| self.true_ms - entry.true_ms <= LONG_GAP_MS;
        let has_lost_deletion = self.elsewhere.is_some()
            && !log.is_deleted
            && log.timeline.paused_since_ms().is_none()
            && log.entries.last().is_some_and(is_recent);

        (has_lost_moments && scenario.keeps(Limit::RollbackIsLongerThanAGap))
            || (has_lost_deletion && scenario.keeps(Limit::LostDeletionIsAnHourOld))
    }

    fn sign_other(&self, log: &mut Log, now_ms: u64) {
        let target = Floor::ceiling(clock(), now_ms).target;
        log.timeline.judge(
            (now_ms, Edition::Current),
            (&mut log.other_history, KeyBounds::default()),
            (
                &vote(self.stalled_at.unwrap_or(target - 1), target),
                &Root([1; 32]),
            ),
            None,
        );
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
        self.has_signed_twice |= self.elsewhere.is_some() && vote.is_some();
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
}

const fn vote(source_epoch: Epoch, target_epoch: Epoch) -> AgreedDuty {
    AgreedDuty::Attestation {
        source_epoch,
        target_epoch,
    }
}
