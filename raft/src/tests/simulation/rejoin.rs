//! The rounds in which a node asks to be let in, and those in which it polls the other voters.
//!
//! A node that nobody can vouch for waits: the floor that ends its wait after half a minute is not modelled.

use super::X;
use super::calls::{Call, Question, Reply};
use super::node::{Event, IDS, Node, Output};
use crate::clock::Instant;
use crate::election::messages::Now;
use crate::peer::wire::Hello;
use crate::rejoin::acked::Behind;
use crate::rejoin::completeness::{LOOKS_PER_LEASE, VoterState};
use crate::rejoin::handshake::{ANNOUNCE_EVERY, PAUSE_MAX, PAUSE_MIN};
use crate::rejoin::incarnations::is_news;
use crate::rejoin::round::{HELLO_DEADLINE, HelloAnswer, ReportedHoldings, Round, judge_behind, sum_up};
use consigner_safety::admission::{Admission, Holdings, judge};
use consigner_storage::Boot;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Clone)]
pub struct Greeting {
    /// The starts that the member knows, or why the caller is not welcome.
    welcome: Result<[Option<Boot>; IDS], Behind>,
    holdings: Holdings,
}

/// A round of hellos before the rejoin guard opens.
struct Asking {
    asked: Now,
    register: bool,
    unanswered: BTreeSet<u64>,
    round: Round,
}

#[derive(Default)]
pub struct Rejoin {
    asking: Option<Asking>,
    pause: Duration,
    said: ReportedHoldings,
    /// Who gave no answer in the last round.
    silent: BTreeSet<u64>,
    /// Who has welcomed this start since the rejoin guard opened.
    told: BTreeSet<u64>,
    /// When the running poll of the voters began, and what it has shown.
    watched: Option<Instant>,
    voter_states: BTreeMap<u64, VoterState>,
}

impl Node {
    fn hello(&self, register: bool) -> Question {
        Question::Hello(Hello { last: self.disk.last(), term: self.disk.term(), register })
    }

    pub fn say_hello(&mut self, register: bool) {
        let untold = self.others().filter(|node| !self.disk.is_fresh() && !self.rejoin.told.contains(node));
        let unanswered: BTreeSet<u64> = untold.collect();
        self.call_each(unanswered.iter().copied(), &self.hello(register));
        if self.entry.is_open() {
            return self.after(ANNOUNCE_EVERY, Event::Hello);
        }
        self.rejoin.asking = Some(Asking { asked: self.now, register, unanswered, round: Round::default() });
        self.after(HELLO_DEADLINE + self.pace * 2, Event::HelloOver(self.now));
    }

    pub fn greet(&mut self, node: u64, boot: Boot, hello: &Hello) -> Reply {
        self.entry.hear(node, hello.last);
        let behind = self.acked.behind(node, None, hello.term);
        let welcome = if behind.holds(hello.last, hello.term) { Err(behind) } else { Ok(self.disk.boots) };
        let is_new = welcome.is_ok() && hello.register && self.disk.boots[node as usize].replace(boot) != Some(boot);
        if is_new && self.rejoin.told.remove(&node) {
            self.call(node, self.hello(true));
        }
        let is_complete = self.entry.is_open() && self.completeness.is_complete();
        let holdings = Holdings { last: self.disk.last(), is_complete, ..Holdings::default() };
        Reply::Greeting(Box::new(Greeting { welcome, holdings }))
    }

    pub fn greeted(&mut self, call: &Call, hello: &Hello, reply: Reply) {
        let mut answer = HelloAnswer::Silent(String::new());
        if let Reply::Greeting(greeting) = reply {
            self.rejoin.said.insert(call.to, (Instant::now(), greeting.holdings));
            let disk = (self.disk.last(), self.disk.vote);
            answer = match greeting.welcome {
                Ok(boots) => self.learn(boots),
                Err(behind) => judge_behind((call.to, behind), hello.term, disk, String::new()),
            };
        }
        match (answer, &mut self.rejoin.asking) {
            (HelloAnswer::Expelled, _) => self.stop(format!("node {} says that its disk is behind", call.to)),
            (HelloAnswer::Welcome, None) if hello.register && self.entry.is_open() => {
                self.rejoin.told.insert(call.to);
            }
            (answer, Some(asking)) if asking.asked == call.asked && asking.unanswered.contains(&call.to) => {
                asking.unanswered.remove(&call.to);
                asking.round.take(call.to, answer);
                if asking.unanswered.is_empty() {
                    self.end_hello(call.asked);
                }
            }
            _ => {}
        }
    }

    fn learn(&mut self, boots: [Option<Boot>; IDS]) -> HelloAnswer {
        for node in self.others() {
            let (told, known) = (boots[node as usize], &mut self.disk.boots[node as usize]);
            if told.is_some_and(|told| is_news(node, &told, known.as_ref())) {
                *known = told;
            }
        }
        HelloAnswer::Welcome
    }

    pub fn end_hello(&mut self, asked: Now) {
        let Some(asking) = self.rejoin.asking.take_if(|asking| asking.asked == asked) else { return };
        let heard = sum_up(&self.entry, &asking.round, &mut self.rejoin.said);
        let silent: BTreeSet<u64> = asking.round.silent.into_keys().chain(asking.unanswered).collect();
        let is_asked_twice = silent.is_subset(&self.rejoin.silent);
        self.rejoin.silent = silent;
        match judge(&self.voters, self.id, &heard) {
            Admission::Enter { reach } if asking.register => {
                if self.disk.last() >= reach {
                    self.completeness.complete(Instant::now());
                }
                self.entry.open(reach);
                self.outputs.push(Output::Told(format!("is let in by {:?}", heard.welcomed)));
                self.say_hello(true);
            }
            Admission::Enter { .. } if is_asked_twice => self.say_hello(true),
            Admission::Enter { .. } | Admission::Wait | Admission::Unknown => {
                self.rejoin.pause = (self.rejoin.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
                self.after(self.rejoin.pause, Event::Hello);
            }
        }
    }

    /// Ends one look and begins the next.
    pub fn watch_voters(&mut self) {
        if let Some(asked) = self.rejoin.watched.take() {
            self.completeness.look(&self.voters, self.id, asked, &self.rejoin.voter_states);
        }
        if self.entry.is_open() && !self.disk.is_fresh() {
            self.rejoin.watched = Some(Instant::now());
            for node in self.others() {
                self.rejoin.voter_states.insert(node, VoterState::Silent);
                self.call(node, Question::Watch);
            }
        }
        self.after((X / LOOKS_PER_LEASE).max(self.pace * 3 / 2), Event::Watch);
    }

    pub fn sighted(&mut self, call: &Call, reply: &Reply) {
        let voter_state = match reply {
            Reply::PreVote(answer) => VoterState::of(call.to, answer, &self.acked),
            Reply::Closed => VoterState::Closed,
            _ => VoterState::Refused,
        };
        if self.rejoin.watched == Some(call.sent) {
            self.rejoin.voter_states.insert(call.to, voter_state);
        }
    }
}
