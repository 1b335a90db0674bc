//! One process: its parts, its timers and its election driver.

use super::calls::{Call, Header, Question, Reply};
use super::log::Disk;
use super::rejoin::Rejoin;
use super::signing::Signing;
use super::time::true_wall;
use super::{LEASE, X, ms};
use crate::clock::{Instant, SIMULATED, millis};
use crate::consensus::raft_types::{Entry, Vote};
use crate::election::driver::{Driver, POLL_IDLE};
use crate::election::messages::{Action, Input, Now, RaftView, Settings};
use crate::liveness::lease::Lease;
use crate::peer::guard::Appends;
use crate::rejoin::acked::AckedPositions;
use crate::rejoin::completeness::Completeness;
use crate::rejoin::guard::RejoinGuard;
use consigner_rules::{SignIntent, Verdict};
use consigner_safety::admission::handshake::Handshake;
use consigner_safety::proposal::Proposer;
use consigner_safety::witness::{Report, Witness};
use consigner_storage::Boot;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// openraft's tick is 1.5 heartbeats.
pub const TICK: Duration = ms(75);

/// Node ids are below this.
pub const IDS: usize = 8;

#[derive(Clone)]
pub enum Event {
    Start,
    /// The driver's look that was planned for this time.
    Look(Now),
    /// Every other tick renews the lease.
    Tick {
        renews: bool,
    },
    Watch,
    Hello,
    /// The deadline of the hellos that were sent at this time.
    HelloOver(Now),
    /// The entry at this index leaves the batcher's line.
    TurnOver(usize),
    Dropped(u64),
    Gone(u64),
    Request(Box<SignIntent>),
    DutyWaits,
    Call(Rc<Call>),
    Reply(Rc<Call>, Option<Rc<Header>>, Reply),
}

pub enum Output {
    /// To a node, or to one process of it.
    Send(u64, Option<u64>, Event),
    After(Duration, Event),
    Stood,
    /// It has stopped waiting for a voter that may hold more records.
    Branched,
    Told(String),
    Applied(Entry),
    Followed(Rc<Call>),
    Signed(Box<Verdict>),
    /// It was told of its rollback.
    Stopped(String),
    /// The cluster has gone on without records that it holds.
    LeftBehind,
}

/// What a process knows of another node.
#[derive(Clone, Copy, Default)]
pub struct Peer {
    /// Its newest call.
    pub seen: Option<(Boot, u64)>,
    /// How many entries of this leader it has been sent, and has acknowledged.
    pub sent: usize,
    pub matched: usize,
    /// The index at which its log ended when this leader asked.
    pub end: u64,
    /// The term in which its log ended when it last sent anything.
    pub log_term: u64,
}

pub struct Node {
    pub id: u64,
    pub voters: Vec<BTreeSet<u64>>,
    /// How many voters and learners there are.
    pub members: u64,
    pub disk: Disk,
    pub leads: bool,
    pub peers: [Peer; IDS],
    /// The number of its next call.
    pub sequence: u64,
    /// When openraft last took its vote or an append under it.
    pub touched: Now,
    /// When a quorum last took an append of this leader.
    pub obeyed: Instant,
    pub driver: Driver,
    pub entry: RejoinGuard,
    pub completeness: Completeness,
    pub acked: AckedPositions,
    pub appends: Appends,
    pub lease: Rc<Lease>,
    pub handshake: Handshake,
    pub rejoin: Rejoin,
    pub signing: Signing,
    pub witness: Witness,
    pub reports: BTreeMap<u64, Report>,
    pub proposer: Proposer,
    pub outputs: Vec<Output>,
    pub pace: Duration,
    pub look: Duration,
    pub next_look: Now,
    /// Its clocks, which advance by `speed` percent of true time, and the true time of its last
    /// step.
    pub now: Now,
    pub wall: Now,
    pub speed: u32,
    pub stepped: Now,
    pub process: u64,
    pub is_alive: bool,
    /// Whether this process comes from a snapshot of its machine.
    pub is_reverted: bool,
    /// Whether its machine refuses connections: it is up, and the process is not.
    pub refuses: bool,
    pub frozen_until: Now,
}

impl Node {
    pub fn new(id: u64, voters: Vec<BTreeSet<u64>>, mut disk: Disk, now: Now, seed: u64) -> Self {
        disk.boot.counter += 1;
        disk.boot.nonce = u128::from(seed).to_le_bytes();
        if disk.leader() == Some(id) {
            disk.vote = Vote::new(disk.term() + 1, 0);
        }

        Self {
            id,
            voters,
            members: 0,
            leads: false,
            peers: Default::default(),
            sequence: 1,
            touched: now,
            obeyed: Instant::default(),
            driver: Driver::new(
                Settings {
                    me: id,
                    silence: X,
                    lease: LEASE,
                    seed,
                },
                now,
            ),
            entry: RejoinGuard::new(disk.is_fresh()),
            disk,
            completeness: Completeness::new(X),
            acked: AckedPositions::default(),
            appends: Appends::default(),
            lease: Rc::new(Lease::new(X)),
            handshake: Handshake::new(id),
            rejoin: Rejoin::default(),
            signing: Signing::new(),
            witness: Witness::new(millis(true_wall(now)), millis(now)),
            reports: BTreeMap::new(),
            proposer: Proposer::default(),
            outputs: Vec::new(),
            pace: Duration::ZERO,
            look: TICK,
            next_look: now,
            now,
            wall: true_wall(now),
            speed: 100,
            stepped: now,
            process: 0,
            is_alive: true,
            is_reverted: false,
            refuses: false,
            frozen_until: now,
        }
    }

    /// For the report of a failed seed.
    pub fn describe(&self) -> String {
        let Self {
            id, is_alive, disk, ..
        } = self;
        format!(
            "node {id}: alive {is_alive}, admitted {}, start {}, knows starts {:?}, vote {}, log {:?}, {} applied",
            self.entry.is_admitted(),
            disk.boot.counter,
            disk.boots.map(|boot| boot.map_or(0, |boot| boot.counter)),
            disk.vote,
            disk.last(),
            disk.applied,
        )
    }

    pub fn others(&self) -> impl Iterator<Item = u64> + use<> {
        (1..self.id).chain(self.id + 1..self.members + 1)
    }

    pub fn step(&mut self, at: Now, event: Event) -> Vec<Output> {
        self.advance_clocks(at);
        SIMULATED.set(Some((self.now, self.wall)));

        match event {
            Event::Start => {
                self.look();
                for timer in [Event::Tick { renews: true }, Event::Watch, Event::Hello] {
                    self.after(Duration::ZERO, timer);
                }
            }
            Event::Look(planned) if planned == self.next_look => self.look(),
            Event::Tick { renews } => {
                if renews {
                    self.renew_lease();
                } else if self.leads && !self.driver.lacks_quorum() {
                    self.replicate(None);
                }
                self.after(TICK, Event::Tick { renews: !renews });
            }
            Event::Watch => self.watch_voters(),
            Event::Hello => self.say_hello(self.entry.is_admitted()),
            Event::HelloOver(asked) => self.end_hello(asked),
            Event::TurnOver(index) => self.leave_line(index),
            Event::Dropped(node) if self.disk.leader() == Some(node) => {
                self.notice(Input::Dropped(node))
            }
            Event::Gone(node) if self.disk.leader() == Some(node) => self.notice(Input::Gone(node)),
            Event::Look(_) | Event::Dropped(_) | Event::Gone(_) => {}
            Event::Request(intent) => self.request(intent, None),
            Event::DutyWaits => self.notice(Input::DutyWaits(self.id)),
            Event::Call(call) => self.serve(call),
            Event::Reply(call, header, reply) => self.take_reply(&call, header.as_deref(), reply),
        }

        std::mem::take(&mut self.outputs)
    }

    pub fn after(&mut self, time: Duration, event: Event) {
        self.outputs.push(Output::After(time, event));
    }

    pub fn stop(&mut self, reason: String) {
        self.entry.expel(&reason);
        self.outputs.push(Output::Stopped(reason));
    }

    pub fn notice(&mut self, input: Input) {
        self.drive(input);
        self.look();
    }

    pub fn look(&mut self) {
        let last = self.disk.last();
        self.next_look = Now::MAX;
        self.drive(Input::Look(RaftView {
            term: self.disk.term(),
            voted_for: self.disk.vote.leader_id.node_id,
            leader: self.disk.leader(),
            leads: self.leads,
            voters: if self.disk.is_fresh() {
                Vec::new()
            } else {
                self.voters.clone()
            },
            last,
            may_vote: self.entry.is_admitted(),
            lags: self.entry.lacks_required_entries(last),
            quorum_silence: self.leads.then(|| self.obeyed.age()),
            pace: self.pace,
            leader_round_trip: self.pace,
            is_stable: false,
        }));
    }

    pub fn drive(&mut self, input: Input) {
        for action in self.driver.step(self.now, input) {
            match action {
                Action::Ask { to, has_duty, .. } => {
                    let answer = self.driver.answer(self.now);
                    self.call_each(to, &Question::PreVote { answer, has_duty })
                }
                Action::Ping(leader) => self.call(leader, Question::Life),
                Action::Elect => self.elect(),
                Action::Heartbeats(false) => self.call_each(self.others(), &Question::Goodbye),
                Action::Heartbeats(true) => {}
            }
        }

        let longest = if self.driver.is_idle(self.now) {
            self.look.max(POLL_IDLE)
        } else {
            self.look
        };
        let pause = self.driver.until_wake(self.now, longest);
        if self.now + pause < self.next_look {
            self.next_look = self.now + pause;
            self.after(pause, Event::Look(self.next_look));
        }
    }
}
