//! The rounds in which a node asks to be let in, and those in which it polls the other voters.

use super::X;
use super::calls::{Call, Question, Reply};
use super::node::{Event, IDS, Node, Output};
use crate::clock::Instant;
use crate::election::messages::Now;
use crate::peer::wire::Hello;
use crate::rejoin::completeness::{POLLS_PER_LEASE, voter_state};
use crate::rejoin::handshake::{ANNOUNCE_EVERY, HELLO_TIMEOUT, PAUSE_MAX, PAUSE_MIN};
use crate::rejoin::incarnations::is_newer_boot;
use consigner_safety::admission::LogStatus;
use consigner_safety::admission::acked::Behind;
use consigner_safety::admission::completeness::VoterState;
use consigner_safety::admission::handshake::{Action, Answer, EntryTerms, LocalView, Round};
use consigner_storage::Boot;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Clone)]
pub struct Greeting {
    /// The starts that the member knows, or why the caller is not welcome.
    welcome: Result<[Option<Boot>; IDS], Behind>,
    holdings: LogStatus,
}

/// A round of hellos before the node is admitted.
struct Asking {
    asked: Now,
    unanswered: BTreeSet<u64>,
    round: Round,
}

#[derive(Default)]
pub struct Rejoin {
    asking: Option<Asking>,
    pause: Duration,
    /// Who has welcomed this start since the node was admitted.
    told: BTreeSet<u64>,
    /// When the running poll of the voters began, and what it has shown.
    watched: Option<Instant>,
    voter_states: BTreeMap<u64, VoterState>,
}

impl Node {
    fn hello(&self, register: bool) -> Question {
        Question::Hello(Hello {
            last: self.disk.last(),
            term: self.disk.term(),
            register,
        })
    }

    pub fn say_hello(&mut self, register: bool) {
        let last = self.disk.last();
        self.entry.clear_requirement_if_reached(last);
        let lags_without_leader =
            self.entry.lacks_required_entries(last) && !self.driver.hears_leader(self.now);
        let is_stranded = self.handshake.is_stranded(self.now, lags_without_leader);

        let is_asked =
            |node: &u64| !self.disk.is_fresh() && (is_stranded || !self.rejoin.told.contains(node));
        let unanswered: BTreeSet<u64> = self.others().filter(is_asked).collect();
        self.call_each(unanswered.iter().copied(), &self.hello(register));
        if self.entry.is_admitted() && !is_stranded {
            return self.after(ANNOUNCE_EVERY, Event::Hello);
        }

        self.rejoin.asking = Some(Asking {
            asked: self.now,
            unanswered,
            round: Round::default(),
        });
        self.after(HELLO_TIMEOUT + self.pace * 2, Event::HelloOver(self.now));
    }

    pub fn greet(&mut self, node: u64, boot: Boot, hello: &Hello) -> Reply {
        self.entry.record_hello(node, hello.last);
        let behind = self.acked.required_position(node, None, hello.term);
        let welcome = if behind.is_rolled_back(hello.last, hello.term) {
            Err(behind)
        } else {
            Ok(self.disk.boots)
        };

        let is_new = welcome.is_ok()
            && hello.register
            && self.disk.boots[node as usize].replace(boot) != Some(boot);
        if is_new && self.rejoin.told.remove(&node) {
            self.call(node, self.hello(true));
        }

        let is_complete = self.entry.is_admitted() && self.completeness.is_complete();
        let holdings = LogStatus {
            last: self.disk.last(),
            is_complete,
            quiet_for_ms: self.quiet_for_ms(),
            ..LogStatus::default()
        };
        Reply::Greeting(Box::new(Greeting { welcome, holdings }))
    }

    pub fn greeted(&mut self, call: &Call, hello: &Hello, reply: Reply) {
        let mut answer = Answer::Silent(String::new());
        let mut holdings = None;
        if let Reply::Greeting(greeting) = reply {
            holdings = Some((call.to, greeting.holdings));
            let vote = (self.disk.term(), self.disk.vote.leader_id.node_id);
            answer = match greeting.welcome {
                Ok(_) if !self.believes(call.to) => Answer::Welcome,
                Err(_) if !self.believes(call.to) => Answer::Silent(String::new()),
                Ok(boots) => self.learn(boots),
                Err(behind) => {
                    behind.judge(call.to, hello.term, self.disk.last(), vote, String::new())
                }
            };
        }

        match (answer, &mut self.rejoin.asking) {
            (Answer::Expelled, _) => {
                self.stop(format!("node {} says that its disk is behind", call.to))
            }
            (Answer::Welcome, None) if hello.register && self.entry.is_admitted() => {
                self.rejoin.told.insert(call.to);
            }
            (answer, Some(asking))
                if asking.asked == call.asked && asking.unanswered.contains(&call.to) =>
            {
                asking.unanswered.remove(&call.to);
                asking.round.add(call.to, answer);
                asking.round.holdings.extend(holdings);
                if asking.unanswered.is_empty() {
                    self.end_hello(call.asked);
                }
            }
            _ => {}
        }
    }

    fn learn(&mut self, boots: [Option<Boot>; IDS]) -> Answer {
        for node in self.others() {
            let (reported, known) = (boots[node as usize], &mut self.disk.boots[node as usize]);
            if reported.is_some_and(|reported| is_newer_boot(node, &reported, known.as_ref())) {
                *known = reported;
            }
        }
        Answer::Welcome
    }

    pub fn end_hello(&mut self, asked: Now) {
        let Some(asking) = self.rejoin.asking.take_if(|asking| asking.asked == asked) else {
            return;
        };

        let mut round = asking.round;
        for node in asking.unanswered {
            round.add(node, Answer::Silent(String::new()));
        }

        let local = LocalView {
            now: self.now,
            voters: self.voters.clone(),
            last: self.disk.last(),
            is_doubted: false,
            quiet_for_ms: self.quiet_for_ms(),
            has_gap_rule: true,
            hellos: self.entry.hellos(),
        };

        if self.entry.is_admitted() {
            if let Ok(terms) = self.handshake.give_up_reach(&local, &round) {
                self.enter(&terms);
            }
            return self.after(ANNOUNCE_EVERY, Event::Hello);
        }

        match self.handshake.step(&local, &round) {
            Action::Enter(terms) => {
                self.enter(&terms);
                self.say_hello(true);
            }
            Action::Register => self.say_hello(true),
            Action::Wait(_) => {
                self.rejoin.pause = (self.rejoin.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
                self.after(self.rejoin.pause, Event::Hello);
            }
        }
    }

    fn enter(&mut self, terms: &EntryTerms) {
        self.outputs
            .push(Output::Told(format!("enters on {terms:?}")));

        if terms.starts_branch {
            self.outputs.push(Output::Branched);
            self.enter_branch_term();
        }
        if terms.is_complete {
            self.completeness.mark_complete(Instant::now());
        }

        self.entry.admit(terms.reach);
    }

    /// Ends one look and begins the next.
    pub fn watch_voters(&mut self) {
        if let Some(asked) = self.rejoin.watched.take() {
            self.completeness.record_voter_states(
                &self.voters,
                self.id,
                asked,
                &self.rejoin.voter_states,
            );
        }

        if self.entry.is_admitted() && !self.disk.is_fresh() {
            self.rejoin.watched = Some(Instant::now());
            for node in self.others() {
                self.rejoin.voter_states.insert(node, VoterState::Silent);
                self.call(node, Question::Watch);
            }
        }

        self.after((X / POLLS_PER_LEASE).max(self.pace * 3 / 2), Event::Watch);
    }

    pub fn sighted(&mut self, call: &Call, reply: &Reply) {
        let voter_state = match reply {
            Reply::PreVote(answer) => voter_state(call.to, answer, &self.acked),
            Reply::Closed => VoterState::Closed,
            _ => VoterState::Refused,
        };

        if self.rejoin.watched == Some(call.sent) {
            self.rejoin.voter_states.insert(call.to, voter_state);
        }
    }
}
