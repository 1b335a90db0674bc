//! One seed's run: faults pile up while clients request conflicting signatures, and a connected
//! quorum must sign.

use super::log::Disk;
use super::node::{Event, Node, TICK};
use super::time::true_wall;
use super::{Random, Sim, X, ms};
use crate::clock::millis;
use crate::election::messages::Now;
use consigner_rules::primitives::RequestId;
use consigner_rules::slashing::AgreedDuty;
use consigner_rules::{PublicKey, Root, SignIntent};
use consigner_safety::clock::CLOCKS_APART_MAX_MS;
use consigner_safety::timeline::{GAP_MS, Timeline};
use std::time::Duration;

/// Faults drawn in a day.
const DRAWS: usize = 12;

/// From one duty to the next.
const SLOT: Duration = ms(400);

/// How long a connected quorum may take to sign, apart from distance: time to notice a silent
/// leader, announce a start, lose an election, and get a request.
const SILENCE_MAX: Duration = ms(3_500);

/// How long a rollback takes if no peer could notice it: the limit `RollbackIsLongerThanAGap` of
/// docs/internals/invariants.md.
const UNNOTICED_ROLLBACK: Duration = ms(GAP_MS + CLOCKS_APART_MAX_MS);

/// How long the nodes that rollbacks have left may take to sign: a wait for absent voters, and a
/// floor.
const RECOVERY_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Isolate,
    OneWay,
    Partial,
    Loss,
    Delay,
    Reorder,
    Duplicate,
    Freeze,
    Kill,
    PowerCut,
    KillAll,
    Restart,
    Drift,
    Wipe,
    PutBack,
    Revert,
    /// All machines go back to one moment, with or without their memory.
    Rewind,
    Heal,
}

pub const FAULTS: [Fault; 18] = {
    use Fault::*;
    [
        Isolate, OneWay, Partial, Loss, Delay, Reorder, Duplicate, Freeze, Kill, PowerCut, KillAll,
        Restart, Drift, Wipe, PutBack, Revert, Rewind, Heal,
    ]
};

pub struct Day {
    seed: u64,
    pub sim: Sim,
    pub played: Vec<Fault>,
    /// The kinds of faults in this run. A small set combines more often than all would.
    kinds: Vec<Fault>,
    /// All disks before each draw.
    backups: Vec<Vec<Disk>>,
    /// The slots of all duties so far.
    slots: Vec<u64>,
    next_slot: Now,
}

impl Day {
    pub fn new(seed: u64) -> Self {
        let mut random = Random(seed);
        // The rejoin guard is tried hardest when several nodes are down, which chance alone seldom
        // brings about.
        let among = if random.below(6) == 0 {
            &[Fault::Kill, Fault::KillAll, Fault::PutBack]
        } else {
            &FAULTS[..]
        };
        let kinds = (0..5).map(|_| random.pick(among)).collect();

        let sim = Sim {
            look: TICK,
            ..Sim::seeded(random.pick(&[3, 3, 3, 5]), random)
        };
        Self {
            seed,
            next_slot: sim.now + SLOT,
            sim,
            played: Vec::new(),
            kinds,
            backups: Vec::new(),
            slots: Vec::new(),
        }
    }

    pub fn play(&mut self) {
        self.draw(DRAWS);
        self.expect_signature();

        self.sim.tell("the faults end".to_owned());
        self.heal();
        self.expect_signature();
        self.expect_recovery();

        let is_sound = |sim: &Sim, node: &Node| node.is_alive && !sim.oracle.went_back(node.id);
        let applied = self
            .sim
            .nodes
            .values()
            .filter(|node| !self.sim.oracle.may_fork || is_sound(&self.sim, node));
        let agreed = applied.map(|node| node.disk.committed()).max().flatten();

        self.expect("bring every node up to date", |sim| {
            sim.nodes
                .values()
                .all(|node| node.disk.committed() >= agreed || !is_sound(sim, node))
        });
    }

    fn draw(&mut self, faults: usize) {
        self.run(SLOT + ms(20));
        for _ in 0..faults {
            self.backups.push(
                self.sim
                    .nodes
                    .values()
                    .map(|node| node.disk.clone())
                    .collect(),
            );

            // The leader is hit more often than the others.
            let leaders = self
                .sim
                .nodes
                .values()
                .filter(|node| node.leads)
                .map(|node| node.id);
            let victims: Vec<u64> = self.sim.nodes.keys().copied().chain(leaders).collect();
            let (fault, id) = (
                self.sim.random.pick(&self.kinds),
                self.sim.random.pick(&victims),
            );

            let what = self.inject(fault, id);
            self.played.push(fault);
            self.sim.tell(format!("{fault:?}: {what}"));

            // A short pause ends in the middle of the agreement on this duty.
            self.next_slot = self.sim.now;
            let longest = self.sim.random.pick(&[5, 5, 30, 30, 200, 200, 500, 2_000]);
            let pause = ms(self.sim.random.below(longest));
            self.run(pause);

            if self.sim.random.below(3) == 0 {
                self.expect_signature();
            }
        }
    }

    /// Returns a description of the fault.
    fn inject(&mut self, fault: Fault, id: u64) -> String {
        let sim = &mut self.sim;
        let others = sim.nodes[&id].others();
        match fault {
            Fault::Isolate => others.for_each(|other| sim.link(id, other, false)),
            Fault::OneWay => {
                let is_unreachable_leader = sim.random.below(2) == 0;
                sim.cut.extend(others.map(|other| {
                    if is_unreachable_leader {
                        (other, id)
                    } else {
                        (id, other)
                    }
                }));
            }
            Fault::Partial => {
                for one in 1..=sim.nodes.len() as u64 {
                    for other in 1..one {
                        let is_up = sim.random.below(2) == 0;
                        sim.link(one, other, is_up);
                    }
                }
            }
            Fault::Loss => sim.loss = sim.random.pick(&[20, 100, 400]),
            Fault::Delay => sim.latency = ms(sim.random.pick(&[5, 30, 100])),
            Fault::Reorder => sim.jitter = sim.random.pick(&[5, 30, 100]),
            Fault::Duplicate => sim.duplicates = sim.random.pick(&[20, 200]),
            Fault::Freeze => {
                let time = ms(sim.random.below(2_000));
                sim.freeze(id, time);
                return format!("node {id} for {time:?}");
            }
            Fault::Kill => sim.kill(id),
            Fault::PowerCut => sim.vanish(id),
            Fault::KillAll => others.chain([id]).for_each(|node| sim.kill(node)),
            Fault::Restart => {
                sim.kill(id);
                sim.restart(id);
            }
            Fault::Drift => sim.node(id).speed = sim.random.pick(&[90, 99, 101, 110]),
            Fault::Wipe => self.replace_disk(id, Disk::wiped()),
            Fault::PutBack | Fault::Revert => return self.go_back(&[id], fault == Fault::Revert),
            Fault::Rewind => {
                let with_memory = sim.random.below(3) == 0;
                return self.go_back(&others.chain([id]).collect::<Vec<_>>(), with_memory);
            }
            Fault::Heal => self.heal(),
        }

        let Sim {
            cut,
            loss,
            latency,
            jitter,
            ..
        } = &self.sim;
        format!("node {id}; cut {cut:?}, loss {loss}‰, latency {latency:?} + {jitter}ms")
    }

    fn heal(&mut self) {
        let sim = &mut self.sim;
        sim.cut.clear();
        (sim.loss, sim.duplicates, sim.jitter, sim.latency) = (0, 0, 0, ms(1));

        for id in 1..=self.sim.nodes.len() as u64 {
            if !self.sim.nodes[&id].is_alive {
                self.sim.restart(id);
            }
        }
    }

    /// Some nodes that are down restart with it, and cannot vouch for it.
    fn replace_disk(&mut self, id: u64, disk: Disk) {
        self.sim.kill(id);
        let lost = std::mem::replace(&mut self.sim.node(id).disk, disk);
        self.sim.oracle.lost.push((id, lost));
        self.sim.restart(id);

        for other in self.sim.nodes[&id].others() {
            if !self.sim.nodes[&other].is_alive && self.sim.random.below(2) == 0 {
                self.sim.restart(other);
            }
        }
    }

    fn go_back(&mut self, ids: &[u64], with_memory: bool) -> String {
        let draws = self.sim.random.below(self.backups.len() as u64) as usize;
        if self.sim.oracle.may_fork || ids.len() > 1 || !self.can_be_noticed(ids[0], with_memory) {
            ids.iter().for_each(|id| self.sim.kill(*id));
            self.wait_out_gap();
            self.sim.oracle.may_fork = true;
        }

        if with_memory {
            // The same seed leads to the same memory, so that nothing of the product has to be
            // cloned.
            let mut past = Self::new(self.seed);
            past.draw(draws);
            for id in ids {
                self.sim
                    .oracle
                    .lost
                    .push((*id, self.sim.nodes[id].disk.clone()));
                self.sim.launch(Node {
                    is_reverted: true,
                    ..past.sim.nodes.remove(id).unwrap()
                });
            }
        } else {
            for &id in ids {
                self.replace_disk(id, self.backups[draws][id as usize - 1].clone());
            }
        }

        format!("nodes {ids:?} to the moment after {draws} faults; with memory: {with_memory}")
    }

    /// Mostly the other nodes are frozen meanwhile, or they would soon be able to notice the
    /// rollback after all.
    fn wait_out_gap(&mut self) {
        if self.sim.random.below(8) > 0 {
            self.next_slot += UNNOTICED_ROLLBACK;
            for id in 1..=self.sim.nodes.len() as u64 {
                self.sim.freeze(id, UNNOTICED_ROLLBACK);
            }
        }

        self.run(UNNOTICED_ROLLBACK);
    }

    /// Whether the peers must catch even a short rollback: another disk must hold what this one
    /// forgets, and no node that missed it may consider itself up to date.
    fn can_be_noticed(&self, id: u64, with_memory: bool) -> bool {
        let victim = &self.sim.nodes[&id];
        let disks = || self.sim.oracle.lost_by(id).chain([&victim.disk]);
        let knows = |node: &Node| disks().all(|disk| disk.voted().backs(&node.disk.voted()));
        let is_away = |node: &Node| !node.is_alive || node.frozen_until > node.stepped + X * 2;
        let others = || {
            victim
                .others()
                .map(|other| &self.sim.nodes[&other])
                .filter(|node| !node.disk.is_wiped())
        };

        // A machine with its memory asks nobody: beside a node that has missed as much, it is not
        // safe.
        others().any(knows) && others().all(|node| knows(node) || is_away(node) && !with_memory)
    }

    fn run(&mut self, time: Duration) {
        let until = self.sim.now + time;
        while self.next_slot <= until {
            self.sim.run(self.next_slot - self.sim.now);
            self.next_slot += SLOT;
            let slot = millis(self.sim.now).max(self.slots.last().map_or(0, |last| last + 1));
            self.slots.push(slot);

            // A newer duty would raise the history over a lost record, so its rival is requested
            // first.
            let lost = self
                .sim
                .oracle
                .signed
                .last()
                .filter(|_| self.sim.oracle.may_fork)
                .map(|(duty, _)| *duty);
            for id in 1..=self.sim.nodes.len() as u64 {
                for duty in lost.into_iter().chain([duty_at(slot)]) {
                    self.ask(id, duty);
                }
            }

            // One client is late.
            let id = self.sim.random.below(self.sim.nodes.len() as u64) + 1;
            let slot = self.sim.random.pick(&self.slots);
            self.ask(id, duty_at(slot));
        }

        self.sim.run(until - self.sim.now);
    }

    /// Requests one of two conflicting signatures from a node.
    fn ask(&mut self, id: u64, duty: AgreedDuty) {
        let intent = SignIntent {
            request_id: RequestId::new(id, millis(self.sim.now).to_le_bytes()),
            public_key: PublicKey([1; 48]),
            duty,
            signing_root: Root([self.sim.random.pick(&[1, 2]); 32]),
            peer: String::new(),
            policy_version: 0,
        };
        self.sim
            .push(Duration::ZERO, id, None, Event::Request(Box::new(intent)));
    }

    fn expect_signature(&mut self) {
        let before = self.sim.oracle.signed.len();
        self.next_slot = self.sim.now;
        self.expect("sign", |sim| sim.oracle.signed.len() > before);
    }

    /// A rollback may cost its node, but the nodes that survive one must sign.
    fn expect_recovery(&mut self) {
        let before = self.sim.oracle.signed.len();
        let deadline = self.sim.now + RECOVERY_MAX;

        self.next_slot = self.sim.now;
        while self.sim.oracle.signed.len() == before && self.has_survivors() {
            assert!(
                self.sim.now < deadline,
                "a running quorum does not sign within {RECOVERY_MAX:?}"
            );
            self.run(TICK);
        }
    }

    /// Whether a quorum runs in which no node has caught another at a rollback.
    fn has_survivors(&self) -> bool {
        let Sim { nodes, oracle, .. } = &self.sim;
        let running = nodes
            .values()
            .filter(|node| node.is_alive && !node.disk.is_wiped());
        let gets_along =
            |one: &Node, other: &Node| !oracle.shuns(one, other) && !oracle.shuns(other, one);

        running.clone().any(|first| {
            let mut group = vec![first];
            for node in running.clone().filter(|node| node.id != first.id) {
                if group.iter().all(|member| gets_along(member, node)) {
                    group.push(node);
                }
            }
            first.is_quorum(|id| group.iter().any(|member| member.id == id))
        })
    }

    /// Runs until it is done, for as long as a quorum is connected. A gap or a floor extends the
    /// bound.
    fn expect(&mut self, what: &str, is_done: impl Fn(&Sim) -> bool) {
        let bound = SILENCE_MAX + (self.sim.latency + ms(self.sim.jitter)) * 20;
        let began = self.sim.now;
        let mut deadline = began + bound;

        while !is_done(&self.sim) && self.has_quorum() {
            let timelines = self.sim.nodes.values().map(|node| &node.disk.timeline);
            if timelines
                .clone()
                .all(|timeline| timeline.is_gap(millis(true_wall(self.sim.now)), None))
            {
                // The wait for absent voters, and up to two more elections for a branch term.
                deadline = deadline.max(began + bound * 3);
            }
            for floor in timelines.filter_map(Timeline::floor) {
                deadline = deadline.max(ms(floor.marks.slot) + bound);
            }

            assert!(
                self.sim.now < deadline,
                "a connected quorum does not {what} within {bound:?}"
            );
            self.run(TICK);
        }
    }

    /// Whether all nodes are sound and connected, or one that takes part reaches a quorum of such
    /// that can elect it.
    fn has_quorum(&self) -> bool {
        let Sim {
            nodes,
            oracle,
            now,
            cut,
            loss,
            ..
        } = &self.sim;
        let is_sound = |node: &Node| node.is_alive && !oracle.went_back(node.id);
        let takes_part = |node: &Node| {
            is_sound(node)
                && node.frozen_until <= *now
                && node.entry.is_admitted()
                && !node.entry.lacks_required_entries(node.disk.last())
        };
        let elects = |voter: &Node, node: &Node| {
            takes_part(voter)
                && self.sim.is_linked(voter.id, node.id)
                && voter.disk.last() <= node.disk.last()
        };
        let can_lead =
            |node: &Node| takes_part(node) && node.is_quorum(|voter| elects(&nodes[&voter], node));

        *loss == 0
            && (cut.is_empty() && nodes.values().all(is_sound) || nodes.values().any(can_lead))
    }
}

fn duty_at(slot: u64) -> AgreedDuty {
    if slot.is_multiple_of(2) {
        AgreedDuty::Block { slot }
    } else {
        AgreedDuty::Attestation {
            source_epoch: slot - 1,
            target_epoch: slot,
        }
    }
}
