//! A request's path through the batcher to a signature, and the lease that releases it.

use super::calls::{Call, Question, Reply};
use super::node::{Event, Node, Output};
use crate::clock::Instant;
use crate::peer::latency::batch_hold_time;
use crate::peer::wire::Pong;
use crate::proposals::batcher::{Agreed, Batch, Batcher, Queue, Replies, answer_each};
use crate::proposals::sequencer::commit_intents;
use crate::types::Logged;
use consigner_rules::{Command, CommandBatch, Outcome, Ruling, SignIntent, Verdict};
use consigner_safety::proposal::Delay;
use consigner_safety::timeline::{Edition, KeyBounds};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use openraft::EntryPayload;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;

/// An intent that waits for its verdict.
struct PendingIntent {
    outcome: LocalBoxFuture<'static, Agreed>,
    forwarded: Option<Rc<Call>>,
}

/// An entry that is not agreed yet.
struct Proposed {
    index: usize,
    replies: Replies,
    gate_permit: Option<OwnedSemaphorePermit>,
    _slot: OwnedSemaphorePermit,
}

pub struct Signing {
    batcher: Rc<Batcher>,
    queue: Queue,
    pending: Vec<PendingIntent>,
    proposed: Vec<Proposed>,
    /// A renewal that waits until an index is applied: that index, the leader, and from when it
    /// counts.
    renewal: Option<(u64, u64, Instant)>,
}

impl Signing {
    pub fn new() -> Self {
        let (batcher, queue) = Batcher::new();
        Self {
            batcher: Rc::new(batcher),
            queue,
            pending: Vec::new(),
            proposed: Vec::new(),
            renewal: None,
        }
    }

    /// The leader has changed: no outcome is known.
    pub fn give_up(&mut self) {
        self.pending.clear();
        self.proposed.clear();
    }
}

impl Node {
    pub fn request(&mut self, intent: Box<SignIntent>, forwarded: Option<Rc<Call>>) {
        if self.leads && !self.driver.lacks_quorum() {
            let (batcher, lease, me) = (
                Rc::clone(&self.signing.batcher),
                Rc::clone(&self.lease),
                self.id,
            );
            let outcome = async move { commit_intents(&batcher, &lease, me, vec![*intent]).await }
                .boxed_local();
            self.poll(PendingIntent { outcome, forwarded });
            self.propose();
        } else if let Some(leader) = self
            .disk
            .leader()
            .filter(|_| !self.leads && forwarded.is_none())
        {
            self.call(leader, Question::Authorize(intent));
            // As if every duty were slow, so that the days have as many hurried elections as can be.
            self.after(Duration::ZERO, Event::DutyWaits);
        }
    }

    fn poll(&mut self, mut waiting: PendingIntent) {
        let Some(outcome) = waiting.outcome.as_mut().now_or_never() else {
            return self.signing.pending.push(waiting);
        };
        let Ok(Some(Outcome::Judged(verdict))) = outcome.map(|mut agreed| agreed.answer.pop())
        else {
            return;
        };

        let verdict = Box::new(verdict);
        match waiting.forwarded {
            Some(call) => self.reply(call, Reply::Verdict(verdict)),
            None => self.release(verdict),
        }
    }

    fn propose(&mut self) {
        while let Some(Batch {
            commands,
            replies,
            gate_permit,
            slot,
        }) = next_batch(&mut self.signing.queue)
        {
            let note = match self.time_note() {
                Ok(note) => note.map(Command::NoteTime),
                Err(Delay::LowTerm) => return self.enter_branch_term(),
                Err(Delay::UnconfirmedClock | Delay::AbsentVoters) => continue,
            };

            let index = self.disk.log.len();
            self.signing.proposed.push(Proposed {
                index,
                replies,
                gate_permit: Some(gate_permit),
                _slot: slot,
            });
            self.write(note.into_iter().chain(commands).collect());
            self.replicate(None);
            self.after(batch_hold_time(self.pace), Event::TurnOver(index));
        }
    }

    pub fn leave_line(&mut self, index: usize) {
        if let Some(proposed) = self
            .signing
            .proposed
            .iter_mut()
            .find(|proposed| proposed.index == index)
        {
            proposed.gate_permit = None;
            self.propose();
        }
    }

    /// The first `length` entries are committed.
    pub fn apply(&mut self, length: usize) {
        while self.disk.applied < length {
            let index = self.disk.applied;
            let entry = self.disk.log[index].clone();
            let answer = if let EntryPayload::Normal(batch) = &entry.payload {
                self.apply_batch(&batch.0)
            } else {
                Vec::new()
            };
            self.disk.applied += 1;
            self.outputs.push(Output::Applied(entry));

            if self
                .signing
                .proposed
                .first()
                .is_some_and(|proposed| proposed.index == index)
            {
                answer_each(
                    self.signing.proposed.remove(0).replies,
                    Logged {
                        index: index as u64,
                        answer,
                    },
                );
            }
        }

        if self.leads {
            std::mem::take(&mut self.signing.pending)
                .into_iter()
                .for_each(|waiting| self.poll(waiting));
            self.propose();
        }

        self.renew_if_applied();
    }

    fn apply_batch(&mut self, batch: &CommandBatch) -> Vec<Outcome> {
        let (note, intents) = match &batch.commands[..] {
            [Command::NoteTime(note), intents @ ..] => (Some(*note), intents),
            intents => (None, intents),
        };

        self.disk
            .timeline
            .advance((batch.proposed_at_ms, Edition::Current), note, |_| None);
        intents
            .iter()
            .map(|intent| self.judge(batch.proposed_at_ms, intent))
            .collect()
    }

    fn judge(&mut self, now_ms: u64, command: &Command) -> Outcome {
        let Command::Sign(SignIntent {
            request_id,
            public_key,
            duty,
            signing_root,
            ..
        }) = *command
        else {
            panic!("nobody proposes {command:?}")
        };

        let ruling = self.disk.timeline.judge(
            (now_ms, Edition::Current),
            (&mut self.disk.history, KeyBounds::default()),
            (&duty, &signing_root),
            None,
        );
        Outcome::Judged(Verdict {
            request_id,
            public_key,
            duty,
            signing_root,
            ruling,
        })
    }

    pub fn release(&mut self, verdict: Box<Verdict>) {
        if matches!(verdict.ruling, Ruling::Safe | Ruling::Repeat) && self.lease.is_alive() {
            self.outputs.push(Output::Signed(verdict));
        }
    }

    pub fn renew_lease(&mut self) {
        match self.disk.leader() {
            Some(leader) if !self.leads => self.call(leader, Question::Ping),
            Some(_) if !self.driver.lacks_quorum() => {
                self.replicate(Some(&self.tally()));
                if self.is_established() {
                    self.call_each(
                        self.others(),
                        &Question::Voted(self.disk.vote, self.tally()),
                    );
                }
            }
            Some(_) if self.completeness.sees_quorum() => self.replicate(Some(&self.tally())),
            Some(_) | None => {}
        }
    }

    pub fn pong(&self) -> Pong {
        let overdue = self
            .lease
            .overdue(self.id)
            .filter(|_| self.is_established() && !self.driver.lacks_quorum());
        Pong::new(
            self.disk.term(),
            self.disk.committed().map(|committed| committed.index),
            overdue,
        )
    }

    pub fn ponged(&mut self, call: &Call, pong: Pong) {
        if (self.disk.term(), self.disk.leader()) == (pong.term, Some(call.to))
            && let Some((index, since)) = pong.commit_index.zip(pong.renews_from(call.sent))
        {
            self.signing.renewal = Some((index, call.to, since));
            self.renew_if_applied();
        }
    }

    fn renew_if_applied(&mut self) {
        if let Some((_, leader, since)) = self
            .signing
            .renewal
            .take_if(|(index, ..)| *index < self.disk.applied as u64)
        {
            self.renew(leader, since);
        }
    }

    pub fn renew(&self, leader: u64, since: Instant) {
        self.lease.renew(leader, since);
        self.completeness.mark_complete(since);
    }
}

/// The batch that is ready now, if any. The queue yields once before it takes one.
fn next_batch(queue: &mut Queue) -> Option<Batch> {
    let mut next = std::pin::pin!(queue.next());
    next.as_mut()
        .now_or_never()
        .or_else(|| next.now_or_never())
        .flatten()
}
