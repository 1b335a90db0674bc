//! Whole clusters on a simulated network and clock, the same each time for one seed.
//!
//! The decisions are the product's: election driver, lease, batcher, handshake, completeness, gap
//! rule, the checks of starts and appends. openraft, the disk and the tasks that carry calls
//! between these are a model.
//!
//! | module | what it owns |
//! |---|---|
//! | this one | time, the network, the life of processes |
//! | [`node`] | one process and its election driver |
//! | [`calls`] | what nodes say to each other, and whom they listen to |
//! | [`log`] | the model of openraft |
//! | [`signing`] | requests, the batcher and the lease |
//! | [`rejoin`] | the rejoin guard and completeness |
//! | [`time`] | clocks and the gap rule |
//! | [`oracle`] | safety, checked after each step |
//! | [`day`] | the faults of one seed, and liveness |

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::wildcard_enum_match_arm,
    reason = "tests"
)]

mod calls;
mod day;
mod log;
mod node;
mod oracle;
mod rejoin;
mod signing;
mod tests;
mod time;

use crate::clock::SIMULATED;
use crate::election::driver::{POLL_URGENT, REPORT_INTERVAL};
use crate::election::messages::Now;
use calls::Reply;
use log::Disk;
use node::{Event, Node, Output};
use oracle::Oracle;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub const X: Duration = ms(750);
/// How long openraft's voters refuse other candidates after hearing a leader.
pub const LEASE: Duration = ms(80);

pub const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// SplitMix64: neighbouring seeds have nothing in common.
#[derive(Default)]
struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % end
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize]
    }
}

struct Scheduled {
    at: Now,
    node: u64,
    /// The one process of that node that it is meant for.
    process: Option<u64>,
    event: Event,
}

#[derive(Default)]
pub struct Sim {
    pub now: Now,
    pub nodes: BTreeMap<u64, Node>,
    /// Elections that anybody stood for, in order.
    pub stood: Vec<(Now, u64)>,
    /// Messages from .. to .. that never arrive.
    pub cut: BTreeSet<(u64, u64)>,
    /// Of a thousand messages, so many are lost.
    pub loss: u64,
    /// Of a thousand messages, so many arrive twice.
    duplicates: u64,
    /// From one node to another.
    pub latency: Duration,
    /// A message takes up to so many milliseconds longer, and is overtaken.
    jitter: u64,
    /// How often a driver looks while it is not at ease.
    look: Duration,
    /// By time in nanoseconds, the next one last.
    queue: Vec<(u128, Box<Scheduled>)>,
    random: Random,
    oracle: Oracle,
    story: Vec<(Now, String)>,
}

impl Sim {
    /// So many voters, all up to date; nobody leads yet.
    pub fn new(voters: u64) -> Self {
        Self::seeded(voters, Random(0))
    }

    fn seeded(voters: u64, random: Random) -> Self {
        let mut sim = Self {
            now: time::START,
            latency: ms(1),
            look: POLL_URGENT,
            random,
            ..Self::default()
        };

        for id in 1..=voters {
            sim.add(id, vec![(1..=voters).collect()]);
        }
        sim
    }

    /// A new member with the next id.
    pub fn add(&mut self, id: u64, voters: Vec<BTreeSet<u64>>) {
        let node = Node::new(
            id,
            voters,
            Disk::default(),
            self.now,
            self.random.below(u64::MAX),
        );

        node.entry.admit(None);
        self.launch(node);
        self.nodes.values_mut().for_each(|node| node.members = id);
    }

    /// A new process on the disk of one that has ended.
    fn restart(&mut self, id: u64) {
        let Node {
            voters,
            disk,
            members,
            ..
        } = self.nodes.remove(&id).unwrap();
        let node = Node::new(id, voters, disk, self.now, self.random.below(u64::MAX));
        self.launch(Node { members, ..node });
        self.tell(format!("node {id} starts"));
    }

    /// Lets a process run. If it is a snapshot, only its wall clock knows of the time since.
    fn launch(&mut self, mut node: Node) {
        node.wall += self.now - node.stepped;
        (node.stepped, node.process) = (self.now, self.random.below(u64::MAX));
        self.push(ms(node.id), node.id, Some(node.process), Event::Start);
        self.nodes.insert(node.id, node);
    }

    /// Runs until all of `nodes` follow one leader, and returns how long that took.
    pub fn until_led(&mut self, nodes: &[u64]) -> Duration {
        let begun = self.now;

        while self.leader_of(nodes).is_none() {
            assert!(
                self.now - begun < Duration::from_secs(20),
                "no leader of {nodes:?}; stood: {:?}",
                self.stood
            );
            self.run(ms(1));
        }

        self.now - begun
    }

    /// The leader that all of `nodes` agree on.
    pub fn leader_of(&self, nodes: &[u64]) -> Option<u64> {
        let leader = nodes.iter().copied().find(|id| self.nodes[id].leads)?;
        nodes
            .iter()
            .all(|id| self.nodes[id].disk.vote == self.nodes[&leader].disk.vote)
            .then_some(leader)
    }

    pub fn run(&mut self, time: Duration) {
        let until = self.now + time;
        let end = until.as_nanos();
        while let Some((_, next)) = self.queue.pop_if(|(at, _)| *at <= end) {
            self.now = next.at;
            self.happen(*next);
        }

        self.now = until;
        SIMULATED.set(None);
    }

    /// Kills the process; every node that can reach it finds its port closed.
    pub fn kill(&mut self, id: u64) {
        self.vanish(id);
        self.node(id).refuses = true;
        for other in self.nodes[&id].others() {
            if self.is_linked(other, id) {
                self.refuse_one(other, id);
            }
        }
    }

    /// The machine goes dark: nobody is refused.
    pub fn vanish(&mut self, id: u64) {
        let node = self.node(id);
        (node.is_alive, node.leads) = (false, false);
    }

    pub fn refuse_one(&mut self, at: u64, gone: u64) {
        self.hang_up(at, gone);
        // The refusal of the next connection takes another round trip.
        self.push(self.latency * 3, at, None, Event::Gone(gone));
    }

    /// `by` closes the connection that `at` has to it.
    pub fn hang_up(&mut self, at: u64, by: u64) {
        self.push(self.latency, at, None, Event::Dropped(by));
    }

    /// Has a duty wait at this node for so long.
    pub fn let_duty_wait(&mut self, id: u64, time: Duration) {
        let reports = (0..).map(|count| REPORT_INTERVAL * count);
        for after in reports.take_while(|after| *after < time) {
            self.push(after, id, None, Event::DutyWaits);
        }
    }

    pub fn freeze(&mut self, id: u64, time: Duration) {
        self.node(id).frozen_until = self.now + time;
    }

    /// Cuts or heals both directions.
    pub fn link(&mut self, one: u64, other: u64, is_up: bool) {
        for pair in [(one, other), (other, one)] {
            if is_up {
                self.cut.remove(&pair);
            } else {
                self.cut.insert(pair);
            }
        }
    }

    fn is_linked(&self, one: u64, other: u64) -> bool {
        !self.cut.contains(&(one, other)) && !self.cut.contains(&(other, one))
    }

    fn node(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    fn tell(&mut self, what: String) {
        self.story.push((self.now, what));
    }

    fn push(&mut self, after: Duration, node: u64, process: Option<u64>, event: Event) {
        let at = self.now + after;
        let key = at.as_nanos();
        let place = self.queue.partition_point(|(other, _)| *other > key);
        self.queue.insert(
            place,
            (
                key,
                Box::new(Scheduled {
                    at,
                    node,
                    process,
                    event,
                }),
            ),
        );
    }

    fn send(&mut self, (from, to): (u64, u64), process: Option<u64>, event: Event) {
        if self.cut.contains(&(from, to)) || self.random.below(1_000) < self.loss {
            return;
        }

        if self.random.below(1_000) < self.duplicates {
            let late = ms(self.random.below(500));
            self.push(self.latency + late, to, process, event.clone());
        }

        let late = ms(self.random.below(self.jitter + 1));
        self.push(self.latency + late, to, process, event);
    }

    fn happen(
        &mut self,
        Scheduled {
            at,
            node: id,
            process,
            event,
        }: Scheduled,
    ) {
        let node = self.nodes.get_mut(&id).unwrap();
        if !node.is_alive || process.is_some_and(|process| process != node.process) {
            if let (Event::Call(call), true) = (event, node.refuses) {
                self.send(
                    (id, call.from),
                    Some(call.process),
                    Event::Reply(call, None, Reply::Closed),
                );
            }
            return;
        }

        let process = Some(node.process);
        if node.frozen_until > at {
            // What arrives meanwhile waits in the socket, in order.
            let thaw = node.frozen_until - at;
            return self.push(thaw, id, process, event);
        }

        (node.pace, node.look) = (self.latency * 2 + ms(self.jitter), self.look);
        let outputs = node.step(at, event);
        self.oracle.check_lease(at, node);

        for output in outputs {
            match output {
                Output::Send(to, process, event) => self.send((id, to), process, event),
                Output::After(time, event) => self.push(time, id, process, event),
                Output::Stood => self.stood.push((at, id)),
                Output::Branched => self.oracle.may_fork |= !self.oracle.lost.is_empty(),
                Output::Told(what) => self.tell(format!("node {id} {what}")),
                Output::Applied(entry) => self.oracle.check_applied(at, id, entry),
                Output::Followed(call) => self.oracle.check_followed(&self.nodes[&id], &call),
                Output::Signed(verdict) => self.oracle.check_signed(&self.nodes, id, &verdict),
                Output::LeftBehind => {
                    self.tell(format!(
                        "node {id} stops: the leader lacks its committed entries"
                    ));
                    assert!(
                        self.oracle.may_fork || self.oracle.went_back(id),
                        "the records of node {id} are lost"
                    );
                    self.kill(id);
                }
                Output::Stopped(reason) => {
                    self.tell(format!("node {id} stops: {reason}"));
                    assert!(
                        self.oracle.went_back(id),
                        "node {id} is stopped although it never went back"
                    );
                    self.kill(id);
                }
            }
        }
    }
}
