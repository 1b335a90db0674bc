//! A model of openraft 0.9: votes, appends and commits, on a disk whose writes are durable at once.

use super::LEASE;
use super::calls::{Call, Question, Reply};
use super::node::{IDS, Node, Output};
use super::time::first_timeline;
use crate::clock::{Instant, millis};
use crate::consensus::raft_types::{self, AppendRequest, Entry, LogId, NOBODY, Proposal, Vote};
use crate::election::messages::Input;
use crate::peer::guard::Admitted;
use crate::peer::overlap;
use crate::peer::refusal::Refusal;
use crate::peer::wire::{Append, Voted};
use consigner_rules::slashing::History;
use consigner_rules::{Command, CommandBatch};
use consigner_safety::timeline::Timeline;
use consigner_storage::{Boot, LogPosition};
use http::StatusCode;
use openraft::EntryPayload;
use std::cell::Cell;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;

/// The nodes that agreed to one request, one bit each; cleared once they are a quorum.
pub type Tally = Rc<Cell<u64>>;

#[derive(Clone)]
pub struct Disk {
    pub boot: Boot,
    /// The starts of the others that were let in.
    pub boots: [Option<Boot>; IDS],
    pub vote: Vote,
    pub log: Vec<Entry>,
    /// How many entries are committed and applied.
    pub applied: usize,
    /// Of the one validator.
    pub history: History,
    pub timeline: Timeline,
}

impl Default for Disk {
    fn default() -> Self {
        let boot = Boot {
            incarnation: [0; 16],
            counter: 0,
            nonce: [0; 16],
        };
        // The first entry stands for the membership.
        let log = vec![Entry::default()];
        Self {
            boot,
            boots: [None; IDS],
            vote: Vote::new(1, 0),
            log,
            applied: 0,
            history: History::default(),
            timeline: first_timeline(),
        }
    }
}

impl Disk {
    pub fn wiped() -> Self {
        let disk = Self::default();
        Self {
            boot: Boot {
                incarnation: [1; 16],
                ..disk.boot
            },
            log: Vec::new(),
            ..disk
        }
    }

    pub fn is_wiped(&self) -> bool {
        self.boot.incarnation != [0; 16]
    }

    /// Whether it knows of no cluster.
    pub fn is_fresh(&self) -> bool {
        self.log.is_empty()
    }

    pub fn term(&self) -> u64 {
        self.vote.leader_id.term
    }

    pub fn log_term(&self) -> u64 {
        self.log
            .last()
            .map_or(0, |entry| entry.log_id.leader_id.term)
    }

    pub fn leader(&self) -> Option<u64> {
        self.vote.committed.then_some(self.vote.leader_id.node_id)
    }

    pub fn voted(&self) -> Voted {
        Voted {
            vote: self.vote,
            last: self.last(),
        }
    }

    pub fn last(&self) -> Option<LogPosition> {
        self.position(self.log.len())
    }

    pub fn committed(&self) -> Option<LogPosition> {
        self.position(self.applied)
    }

    /// Where the first `length` entries end.
    fn position(&self, length: usize) -> Option<LogPosition> {
        if length == 0 {
            None
        } else {
            Some(raft_types::position(&self.log[length - 1].log_id))
        }
    }

    fn has(&self, id: LogId) -> bool {
        self.log
            .get(id.index as usize)
            .is_some_and(|entry| entry.log_id == id)
    }
}

pub fn commands(entry: &Entry) -> &[Command] {
    if let EntryPayload::Normal(batch) = &entry.payload {
        &batch.0.commands
    } else {
        &[]
    }
}

fn length(end: Option<LogId>) -> usize {
    end.map_or(0, |end| end.index as usize + 1)
}

impl Node {
    pub fn is_quorum(&self, counts: impl Fn(u64) -> bool) -> bool {
        self.voters
            .iter()
            .all(|set| set.iter().filter(|id| counts(**id)).count() > set.len() / 2)
    }

    /// Adds an entry as the leader.
    pub fn write(&mut self, commands: Vec<Command>) {
        let batch = CommandBatch {
            proposed_at_ms: millis(self.wall),
            checkpoint: None,
            commands,
        };
        let payload = if batch.commands.is_empty() {
            EntryPayload::Blank
        } else {
            EntryPayload::Normal(Proposal(Arc::new(batch)))
        };

        self.store(Entry {
            log_id: LogId::new(self.disk.vote.leader_id, self.disk.log.len() as u64),
            payload,
        });
    }

    fn store(&mut self, entry: Entry) {
        if let EntryPayload::Normal(batch) = &entry.payload {
            self.witness.stored(batch.0.proposed_at_ms);
        }
        self.disk.log.push(entry);
    }

    pub fn enter_branch_term(&mut self) {
        let vote = Vote::new(
            self.disk.timeline.lineage().branch_term(millis(self.wall)),
            NOBODY,
        );
        if !self.is_bound() && vote >= self.disk.vote {
            self.take_vote(vote);
        }
    }

    /// Whether it has heard its leader too recently to vote for another.
    fn is_bound(&self) -> bool {
        self.disk.vote.committed && self.now <= self.touched + LEASE
    }

    pub fn tally(&self) -> Tally {
        Rc::new(Cell::new(1 << self.id))
    }

    /// Whether the yes of `node` is the one that makes a quorum.
    pub fn completes(&self, tally: &Tally, node: u64) -> bool {
        if tally.get() == 0 {
            return false;
        }

        let granted = tally.get() | (1 << node);
        let is_quorum = self.is_quorum(|id| granted & (1 << id) != 0);
        tally.set(if is_quorum { 0 } else { granted });
        is_quorum
    }

    fn take_vote(&mut self, vote: Vote) {
        self.touched = self.now;
        if vote != self.disk.vote {
            self.disk.vote = vote;
            self.leads = self.disk.leader() == Some(self.id);
            self.obeyed = Instant::now();
            self.signing.give_up();
            self.look();
        }
    }

    pub fn elect(&mut self) {
        assert!(
            !self.leads
                && self.entry.is_admitted()
                && self.voters.iter().any(|set| set.contains(&self.id))
        );

        self.outputs.push(Output::Stood);
        self.take_vote(Vote::new(self.disk.term() + 1, self.id));
        self.call_each(
            self.others(),
            &Question::Vote(self.disk.voted(), self.tally()),
        );

        if self.is_quorum(|id| id == self.id) {
            self.lead();
        }
    }

    pub fn vote(&mut self, candidate: &Voted) -> Reply {
        if !self
            .entry
            .may_vote_for_or_follow(candidate.last, self.disk.last())
        {
            return Reply::Closed;
        }

        if !self.is_bound()
            && candidate.last >= self.disk.last()
            && candidate.vote >= self.disk.vote
        {
            self.take_vote(candidate.vote);
        } else if candidate.vote == self.disk.vote {
            // It has learned this vote from others, and does not grant it.
            return Reply::Refused;
        }
        Reply::Vote(self.disk.vote)
    }

    pub fn granted(&mut self, call: &Call, vote: Vote, tally: &Tally) {
        self.acked.record_vote(call.to, vote.leader_id.term);
        if vote == self.disk.vote && self.completes(tally, call.to) {
            self.lead();
        }
    }

    pub fn outvoted(&mut self, vote: Vote) {
        if vote.leader_id > self.disk.vote.leader_id {
            self.take_vote(Vote {
                committed: false,
                ..vote
            });
        }
    }

    fn lead(&mut self) {
        self.outputs.push(Output::Told(format!(
            "leads in term {} from index {}",
            self.disk.term(),
            self.disk.log.len()
        )));

        self.take_vote(Vote {
            committed: true,
            ..self.disk.vote
        });
        self.write(Vec::new());

        // The first append conflicts, and so asks where the follower's log ends.
        for peer in &mut self.peers {
            (peer.sent, peer.matched) = (self.disk.log.len(), 0);
        }
        self.replicate(Some(&self.tally()));
    }

    /// Whether it leads and has applied an entry of its own.
    pub fn is_established(&self) -> bool {
        self.leads
            && self
                .disk
                .committed()
                .is_some_and(|at| (at.term, at.node) == (self.disk.term(), self.id))
    }

    pub fn replicate(&mut self, tally: Option<&Tally>) {
        for to in self.others() {
            self.send_entries(to, tally.cloned());
        }
    }

    fn send_entries(&mut self, to: u64, tally: Option<Tally>) {
        let Disk {
            vote, log, applied, ..
        } = &self.disk;
        let sent = std::mem::replace(&mut self.peers[to as usize].sent, log.len());
        let end = |length: usize| log[..length].last().map(|entry| entry.log_id);
        let entries = log[sent..].to_vec();
        let mut request = AppendRequest {
            vote: *vote,
            prev_log_id: end(sent),
            entries,
            leader_commit: end(*applied),
        };

        let follower = (to, self.peers[to as usize].end);
        overlap::prepend_entries(&mut request, follower, |indexes| {
            indexes.map(|index| log[index as usize].clone()).collect()
        });

        self.call(
            to,
            Question::Append(
                Append {
                    leader_last: self.disk.last(),
                    request,
                },
                tally,
            ),
        );
    }

    fn check_append(&self, call: &Call, append: &Append) -> Result<(), Refusal> {
        let from = Admitted {
            node: call.from,
            boot: call.header.boot,
            sequence: call.header.sequence,
            is_member: true,
        };
        let read = |indexes: RangeInclusive<u64>| {
            let held = indexes.map_while(|index| self.disk.log.get(index as usize));
            Ok(held
                .map(|entry| (raft_types::position(&entry.log_id), Some(entry.clone())))
                .collect())
        };

        self.appends
            .check(
                self.id,
                from,
                append,
                (self.disk.last(), self.disk.committed()),
                read,
            )
            .unwrap()
    }

    pub fn append(&mut self, call: &Rc<Call>, append: &Append) -> Reply {
        if let Err(refusal) = self.check_append(call, append) {
            if refusal.is_fatal_here() {
                self.stop(refusal.to_string());
            } else if let Refusal::AgreedIsLost { .. } = refusal {
                self.outputs.push(Output::LeftBehind);
            }
            let is_final = refusal.status() == StatusCode::GONE;
            return if is_final {
                Reply::Expelled(refusal.to_string())
            } else {
                Reply::Unfollowed(self.disk.last())
            };
        }

        if !self
            .entry
            .may_vote_for_or_follow(append.leader_last, self.disk.last())
        {
            return Reply::Closed;
        }

        let AppendRequest {
            vote,
            prev_log_id,
            entries,
            leader_commit,
        } = &append.request;
        if *vote < self.disk.vote {
            return Reply::Vote(self.disk.vote);
        }

        self.take_vote(*vote);
        let heard = Input::Heard {
            leader: call.from,
            term: self.disk.term(),
            arrived: self.now,
            accepted: true,
        };
        self.driver.step(self.now, heard);

        if prev_log_id.is_some_and(|previous| !self.disk.has(previous)) {
            return Reply::Conflict(self.disk.log.iter().map(|entry| entry.log_id).collect());
        }

        for entry in entries {
            if !self.disk.has(entry.log_id) {
                self.disk.log.truncate(entry.log_id.index as usize);
                self.store(entry.clone());
            }
        }

        self.outputs.push(Output::Followed(Rc::clone(call)));
        self.apply(length(*leader_commit).min(length(*prev_log_id) + entries.len()));
        Reply::Appended
    }

    pub fn appended(
        &mut self,
        call: &Call,
        request: &AppendRequest,
        tally: Option<&Tally>,
        reply: &Reply,
    ) {
        if request.vote != self.disk.vote {
            return;
        }

        let (peer, previous) = (
            &mut self.peers[call.to as usize],
            length(request.prev_log_id),
        );
        match reply {
            // An append that was sent ahead counts only after those before it.
            Reply::Appended | Reply::Conflict(_) if (1..previous).contains(&peer.matched) => {
                peer.sent = peer.matched;
                self.send_entries(call.to, tally.cloned());
            }
            Reply::Appended => {
                self.record_ack(call.to, previous + request.entries.len());
                if tally.is_some_and(|tally| self.completes(tally, call.to)) {
                    self.obeyed = self.obeyed.max(call.sent);
                    self.renew(self.id, call.sent);
                }
            }
            // A follower that lacks what it has acknowledged is left alone.
            Reply::Conflict(follower_log) if peer.matched == 0 => {
                peer.end = follower_log.last().map_or(0, |last| last.index);
                peer.sent = follower_log
                    .iter()
                    .take_while(|id| self.disk.has(**id))
                    .count();
                self.send_entries(call.to, tally.cloned());
            }
            // openraft repeats a refused append. A later one would only conflict, and so keep the
            // follower from missing this leader.
            Reply::Expelled(_) => peer.sent = peer.sent.min(previous),
            Reply::Unfollowed(Some(follower_last))
                if (follower_last.term, follower_last.node) == (self.disk.term(), self.id)
                    && self.disk.last() < Some(*follower_last) =>
            {
                self.stop("a follower holds more of its entries".to_owned());
            }
            _ => {}
        }
    }

    fn record_ack(&mut self, node: u64, length: usize) {
        if length <= self.peers[node as usize].matched {
            return;
        }

        self.peers[node as usize].matched = length;
        self.acked.record_ack(
            node,
            self.disk.term(),
            self.disk.position(length),
            self.disk.committed(),
        );

        let is_agreed = |length: &usize| {
            self.disk.log[length - 1].log_id.leader_id == self.disk.vote.leader_id
                && self.is_quorum(|id| id == self.id || self.peers[id as usize].matched >= *length)
        };
        if let Some(agreed) = (self.disk.applied + 1..=length).rfind(is_agreed) {
            self.apply(agreed);
        }
    }
}
