//! Messages between nodes, and the checks on their senders.

use super::log::Tally;
use super::node::{Event, Node, Output};
use super::rejoin::Greeting;
use super::{X, ms};
use crate::clock::Instant;
use crate::consensus::raft_types::{LogId, Vote};
use crate::election::messages::{Input, Now, PreVote};
use crate::peer::network::CALL_TIMEOUT_MIN;
use crate::peer::wire::{self, Hello, Pong, Voted};
use crate::rejoin::handshake::HELLO_TIMEOUT;
use crate::rejoin::incarnations::{self, BootRecency, BootRefusal, is_rolled_back};
use consigner_rules::{SignIntent, Verdict};
use consigner_safety::witness::Report;
use consigner_storage::{Boot, LogPosition};
use std::rc::Rc;
use std::time::Duration;

/// The incarnation under which every member was admitted.
const ADMITTED: &str = "00000000000000000000000000000000";

#[derive(Clone)]
pub enum Question {
    /// With a tally, it asks for a confirmation of the lease.
    Append(wire::Append, Option<Tally>),
    Vote(Voted, Tally),
    Voted(Vote, Tally),
    PreVote {
        answer: PreVote,
        has_duty: bool,
    },
    /// The pre-vote by which a node polls the other voters.
    Watch,
    Goodbye,
    Ping,
    /// A ping for the election driver, which renews no lease.
    Life,
    Authorize(Box<SignIntent>),
    /// Asks for the holdings as well.
    Hello(Hello),
}

impl Question {
    /// The timeout between nearby nodes.
    fn deadline(&self) -> Duration {
        match self {
            Self::PreVote { .. } | Self::Goodbye => ms(60),
            Self::Append(..) | Self::Vote(..) | Self::Watch => CALL_TIMEOUT_MIN,
            Self::Ping | Self::Life => X / 2,
            Self::Voted(..) | Self::Authorize(_) => X,
            Self::Hello(_) => HELLO_TIMEOUT,
        }
    }
}

#[derive(Clone)]
pub enum Reply {
    Appended,
    /// Carries the follower's log, replacing openraft's search for the last common entry.
    Conflict(Vec<LogId>),
    /// The append is refused; this is where the follower's log ends.
    Unfollowed(Option<LogPosition>),
    Vote(Vote),
    Voted(Voted),
    PreVote(PreVote),
    Pong(Pong),
    Verdict(Box<Verdict>),
    Greeting(Box<Greeting>),
    /// No process, or one that has not been let in.
    Closed,
    /// The caller is not let in yet, or the answer is not used.
    Refused,
    Expelled(String),
}

pub struct Header {
    pub boot: Boot,
    pub sequence: u64,
    /// The newest call of the receiver that the sender has seen.
    seen: Option<(Boot, u64)>,
    report: Report,
    log_term: u64,
}

/// Returned with its reply, so that no task has to wait for one.
pub struct Call {
    pub from: u64,
    pub to: u64,
    pub process: u64,
    pub header: Header,
    pub question: Question,
    pub asked: Now,
    pub sent: Instant,
}

impl Node {
    pub fn call_each(&mut self, nodes: impl IntoIterator<Item = u64>, question: &Question) {
        for to in nodes {
            self.call(to, question.clone());
        }
    }

    pub fn call(&mut self, to: u64, question: Question) {
        let (from, process, header) = (self.id, self.process, self.header(to));
        self.sequence += 1;
        let call = Call {
            from,
            to,
            process,
            header,
            question,
            asked: self.now,
            sent: Instant::now(),
        };
        self.outputs
            .push(Output::Send(to, None, Event::Call(Rc::new(call))));
    }

    pub fn reply(&mut self, call: Rc<Call>, reply: Reply) {
        let header = Some(Rc::new(self.header(call.from)));
        self.outputs.push(Output::Send(
            call.from,
            Some(call.process),
            Event::Reply(call, header, reply),
        ));
    }

    fn header(&mut self, to: u64) -> Header {
        Header {
            boot: self.disk.boot,
            sequence: self.sequence,
            seen: self.peers[to as usize].seen,
            report: self.report(),
            log_term: self.disk.log_term(),
        }
    }

    fn check_boot(
        &mut self,
        node: u64,
        boot: Boot,
        question: &Question,
    ) -> Result<(), BootRefusal> {
        let known = &mut self.disk.boots[node as usize];
        if *known == Some(boot) {
            return Ok(());
        }

        match incarnations::compare_with_known_boot(node, &boot, ADMITTED, known.as_ref())? {
            _ if matches!(question, Question::Hello(_)) => {}
            BootRecency::First => *known = Some(boot),
            BootRecency::Same => {}
            BootRecency::Newer => {
                return Err(BootRefusal::NotLetIn {
                    node,
                    claimed: boot.counter,
                });
            }
        }

        Ok(())
    }

    fn stops_as_put_back(&mut self, peer: u64, header: &Header) -> bool {
        self.peers[peer as usize].log_term = header.log_term;
        let stops = header
            .seen
            .is_some_and(|seen| is_rolled_back(seen, (self.disk.boot, self.sequence)))
            && self.believes(peer);

        if stops {
            self.stop("a peer has seen later calls".to_owned());
        }
        stops
    }

    pub fn serve(&mut self, call: Rc<Call>) {
        let Header { boot, sequence, .. } = call.header;
        if let Err(refusal) = self.check_boot(call.from, boot, &call.question) {
            let reply = if refusal.is_final() {
                Reply::Expelled(refusal.name().to_owned())
            } else {
                Reply::Refused
            };
            return self.reply(call, reply);
        }

        let seen = &mut self.peers[call.from as usize].seen;
        if seen.is_none_or(|(start, newest)| newest < sequence || start != boot) {
            *seen = Some((boot, sequence));
        }

        if self.stops_as_put_back(call.from, &call.header) {
            return;
        }

        let reply = match &call.question {
            Question::Hello(hello) => self.greet(call.from, boot, hello),
            Question::Goodbye => return self.notice(Input::Gone(call.from)),
            Question::Authorize(intent) => return self.request(intent.clone(), Some(call)),
            Question::Ping | Question::Life => Reply::Pong(self.pong()),
            _ if !self.entry.is_admitted() => Reply::Closed,
            Question::Append(append, _) => self.append(&call, append),
            Question::Vote(candidate, _) => match self.driver.answer(self.now) {
                PreVote {
                    agrees: true,
                    lease_left_us: left @ 1..,
                    ..
                } => {
                    return self.after(Duration::from_micros(left), Event::Call(call));
                }
                _ => self.vote(candidate),
            },
            Question::Voted(..) => Reply::Voted(self.disk.voted()),
            Question::PreVote { answer, has_duty } => {
                if *has_duty {
                    self.notice(Input::DutyWaits(call.from));
                }
                self.drive(Input::Asked {
                    node: call.from,
                    answer: *answer,
                });
                Reply::PreVote(self.driver.answer(self.now))
            }
            Question::Watch => Reply::PreVote(self.driver.answer_poll(self.now)),
        };

        self.reply(call, reply);
    }

    pub fn take_reply(&mut self, call: &Call, header: Option<&Header>, mut reply: Reply) {
        if self.now > call.asked + call.question.deadline() + self.pace * 2 {
            return;
        }

        if let Some(header) = header {
            if let Err(refusal) = self.check_boot(call.to, header.boot, &call.question) {
                reply = if refusal.is_final() {
                    Reply::Refused
                } else {
                    Reply::Closed
                };
            } else if self.stops_as_put_back(call.to, header) {
                return;
            } else if call
                .header
                .seen
                .is_some_and(|seen| is_rolled_back(seen, (header.boot, header.sequence)))
            {
                reply = Reply::Refused;
            } else if matches!(
                reply,
                Reply::Appended
                    | Reply::Conflict(_)
                    | Reply::Vote(_)
                    | Reply::Voted(_)
                    | Reply::PreVote(_)
            ) {
                self.reports.insert(call.to, header.report);
            }
        }

        match (&call.question, reply) {
            (_, Reply::Expelled(reason)) if self.believes(call.to) => {
                self.stop(format!("node {} says: {reason}", call.to))
            }
            (Question::Hello(hello), reply) => self.greeted(call, hello, reply),
            (Question::Watch, reply) => self.sighted(call, &reply),
            (Question::Vote(own, tally), Reply::Vote(vote)) if vote == own.vote => {
                self.granted(call, vote, tally)
            }
            (_, Reply::Vote(vote)) => self.outvoted(vote),
            (Question::Append(append, tally), reply) => {
                self.appended(call, &append.request, tally.as_ref(), &reply)
            }
            (Question::Voted(vote, tally), Reply::Voted(voted)) if *vote == self.disk.vote => {
                let is_backed = voted.backs(&self.disk.voted());
                if is_backed && self.completes(tally, call.to) {
                    self.renew(self.id, call.sent);
                }
            }
            (_, Reply::PreVote(answer)) => self.drive(Input::Answered {
                node: call.to,
                asked: call.asked,
                answer,
            }),
            (Question::Life, Reply::Pong(_)) => self.drive(Input::Ponged(call.to)),
            (_, Reply::Pong(pong)) => self.ponged(call, pong),
            (_, Reply::Verdict(verdict)) => self.release(verdict),
            _ => {}
        }
    }
}
