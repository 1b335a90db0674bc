//! Asking to be let in, and letting in.
//!
//! Two rounds: the first only asks, so that a copy that somebody refuses has taken the original's place nowhere; the second
//! is remembered. Afterwards members that were away are told as they come back. No leader is needed.

use super::EntryGate;
use super::acked::Behind;
use super::admission::{Admission, Heard, Holdings, judge};
use super::incarnations::{BootRefusal, Known};
use super::quorum::Electorate;
use super::round::{Answer, Round, is_apart, unsure};
use crate::clock;
use crate::cluster::Cluster;
use crate::consensus::log_store;
use crate::consensus::raft_types::Vote;
use crate::peer::error::CallError;
use crate::peer::guard::Admitted;
use crate::peer::refusal::Refusal;
use crate::peer::wire::{self, Greeting, Hello, Welcome};
use crate::types::{Election, Member};
use consigner_base::backoff::Backoff;
use consigner_base::error::one_line;
use consigner_base::time::now_ms;
use consigner_storage::{Boot, LogPosition};
use http::StatusCode;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How long a member may take to answer: a look at the caller's address and a disk write. Distance comes on top,
/// here and below.
pub const HELLO_DEADLINE: Duration = Duration::from_millis(600);

/// How long whoever serves at a member's address may take to say which start it is.
pub(super) const WHO_DEADLINE: Duration = Duration::from_millis(200);

/// Longest pause between two rounds.
pub const PAUSE_MAX: Duration = Duration::from_millis(250);

/// First pause between two rounds: nodes that start together find each other within milliseconds.
pub const PAUSE_MIN: Duration = Duration::from_millis(5);

/// How often members that were away are tried.
pub const TELL_EVERY: Duration = Duration::from_secs(1);

/// How long a voter that knows of nobody else listens before it takes part: if its disk is from before the cluster grew,
/// the present leader calls, every heartbeat (see [`Refusal::Outgrown`]).
const LISTEN: Duration = Duration::from_millis(500);

/// How far apart the clocks of members that ran on may be.
const CLOCKS_AGREE: Duration = Duration::from_secs(2);

/// How long the only voter waits for learners that give no answer: one of them may know that it votes by now.
const LEARNERS_WAIT: Duration = Duration::from_secs(5);

/// How long a quorum of which nobody knows whether it holds every record waits for the others. With the rest of an epoch it
/// is what a validator loses at most.
const UNKNOWN_MAX: Duration = Duration::from_secs(30);

/// How long what a member said of its disk counts after it has gone silent.
const HEARD_MAX: Duration = Duration::from_secs(10);

/// What each member said of its disk, and when.
pub type Said = BTreeMap<u64, (clock::Instant, Holdings)>;

/// Asks to be let in, then keeps telling those who were away. Runs until it is cancelled.
pub async fn introduce(cluster: Cluster, electorate: Electorate) {
    cluster.compare_network_at_start().await;
    if !cluster.inner.entry.is_open() {
        if electorate.is_enough(&BTreeSet::new()) {
            tokio::time::sleep(LISTEN).await;
            if cluster.nobody_objects(&electorate).await && cluster.is_alone().await {
                cluster.inner.entry.open(None);
            }
        } else {
            cluster.seek_entry(&electorate).await;
        }
        if cluster.inner.entry.is_open() {
            cluster.entered();
        }
    }
    cluster.keep_told().await;
}

impl Cluster {
    /// Returns when the gate is open, by the members' or the operator's word, or shut for good.
    async fn seek_entry(&self, electorate: &Electorate) {
        metrics::gauge!("consigner_entry_waiting").set(1.0);
        let mut pauses = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut known = Said::new();
        let was_floor_due = self.inner.floor.is_due();
        // The first and the latest round in which nobody could know.
        let mut unknown: Option<(Instant, Instant)> = None;
        let mut silent = BTreeSet::new();
        while !self.inner.entry.is_open() && !self.inner.entry.is_expelled() {
            let (round, heard) = self.ask_to_enter(electorate, &mut known, false).await;
            let admission = judge(electorate.configs(), self.node_id(), &heard);
            // A few lost answers do not restart the countdown.
            unknown = match admission {
                Admission::Unknown => Some((unknown.map_or_else(Instant::now, |(since, _)| since), Instant::now())),
                Admission::Wait | Admission::Enter { .. } => unknown.filter(|(_, last)| last.elapsed() < HEARD_MAX),
            };
            let waited = unknown.filter(|_| admission == Admission::Unknown).map(|(since, _)| since.elapsed());
            // A member that has demanded a floor meanwhile has done the waiting for all.
            let is_floor_due = self.inner.floor.is_due() && !was_floor_due;
            let is_tired = waited.is_some_and(|waited| waited >= UNKNOWN_MAX || is_floor_due);
            // Who is merely slow may be the one that objects: it is asked twice before this start is remembered anywhere.
            let is_heard = round.silent.keys().all(|node| silent.contains(node));
            silent = round.silent.keys().copied().collect();
            if is_heard && (is_tired || matches!(admission, Admission::Enter { .. })) {
                let (round, heard) = self.ask_to_enter(electorate, &mut known, true).await;
                let is_in = match judge(electorate.configs(), self.node_id(), &heard) {
                    Admission::Enter { reach } => self.enter(electorate, reach, &heard).await,
                    Admission::Unknown => is_tired && self.go_on_unsure(electorate, &round, &heard).await,
                    Admission::Wait => false,
                };
                if is_in {
                    return;
                }
            }
            let mut reason = round.describe();
            if let Some(waited) = waited {
                reason = unsure(&reason, UNKNOWN_MAX.saturating_sub(waited), &heard.holdings);
            }
            let pause = pauses.next_pause();
            if pause >= PAUSE_MAX {
                tracing::warn!(reason, "not let in yet");
            }
            self.inner.entry.wait(reason, round.silent.into_keys().collect(), !round.held_back.is_empty());
            // News, the operator's word among them, cut the pause short.
            drop(tokio::time::timeout(pause, self.inner.entry.news.notified()).await);
        }
    }

    /// One round, with what was heard a moment before.
    async fn ask_to_enter(&self, electorate: &Electorate, known: &mut Said, register: bool) -> (Round, Heard) {
        let asked = electorate.others().map(|(id, member)| async move {
            (id, tokio::join!(self.hello(id, member, register), self.ask_holdings(id, member)))
        });
        let mut round = Round::default();
        for (id, (answer, held)) in futures::future::join_all(asked).await {
            let answer = match (answer, held) {
                (Answer::Welcome, None) => Answer::Silent("it does not say what its disk holds".to_owned()),
                (answer, _) => answer,
            };
            round.take(id, answer);
            known.extend(held.map(|held| (id, (clock::Instant::now(), held))));
        }
        let heard = sum_up(&self.inner.entry, &round, known);
        (round, heard)
    }

    async fn enter(&self, electorate: &Electorate, reach: Option<LogPosition>, heard: &Heard) -> bool {
        // Whoever goes by a disk for which a floor is due needs it no less. What only this node has left undone lies in the
        // past, if others held every record all the time: it stays as it is.
        let is_floor_due = heard.holdings.values().any(|held| held.is_floor_due)
            || self.inner.floor.is_due() && !heard.is_nothing_lost();
        if is_floor_due && !self.demand_floor_with(electorate, heard).await {
            return false;
        }
        if self.inner.wal.last() >= reach {
            // Nobody holds more: whoever starts next may go by this node's disk.
            self.inner.witness.complete(clock::Instant::now());
        }
        tracing::info!(by = ?heard.welcomed, "the members vouch for this node's disk");
        self.inner.entry.open(reach);
        true
    }

    /// Nobody is left who can know whether a record is lost: this node takes part, and the histories of all validators
    /// are raised before anything is signed.
    async fn go_on_unsure(&self, electorate: &Electorate, round: &Round, heard: &Heard) -> bool {
        if !self.demand_floor_with(electorate, heard).await {
            return false;
        }
        let away: Vec<_> = round.silent.keys().collect();
        tracing::error!(
            ?away,
            "going on although records may be lost: validators sign from the next epoch on; if a disk was put back, keys that \
             were deleted since may be there again: see `consigner keys list`"
        );
        self.inner.entry.open(None);
        true
    }

    /// Any of the quorum may lead, also one that ran on: each must know before this node helps to elect it. By a clock that
    /// is far from the others' the floor would be too low, or silence all validators for days.
    async fn demand_floor_with(&self, electorate: &Electorate, heard: &Heard) -> bool {
        let is_apart = |node: &&u64| heard.holdings.get(node).is_some_and(is_apart);
        if let Some(node) = heard.welcomed.iter().find(is_apart) {
            tracing::error!(node, "histories cannot be raised: the clocks of this node and that one differ; set them");
            return false;
        }
        if !self.demand_floor().await {
            return false;
        }
        let asked = electorate.others().filter(|(id, _)| heard.welcomed.contains(id));
        let told = asked.map(|(id, member)| async move { self.tell_of_floor(id, member).await.then_some(id) });
        let told = futures::future::join_all(told).await.into_iter().flatten().collect();
        electorate.is_enough(&told)
    }

    /// What a member's disk holds; `None` if it does not say.
    async fn ask_holdings(&self, node: u64, member: &Member) -> Option<Holdings> {
        let called = self.inner.links.call((node, member), wire::HOLDINGS, &(), HELLO_DEADLINE).await;
        match called {
            Ok(wire::Holdings { last, is_complete, is_floor_due, clock_ms }) => {
                let ahead_ms = i64::try_from(clock_ms).unwrap_or(0) - i64::try_from(now_ms()).unwrap_or(0);
                Some(Holdings { last, is_complete, is_floor_due, ahead_ms })
            }
            // An older version, which lets in by its own rule.
            Err(CallError::Refused { status: StatusCode::NOT_FOUND | StatusCode::TOO_EARLY, .. }) => {
                Some(Holdings { is_complete: true, ..Holdings::default() })
            }
            Err(_) => None,
        }
    }

    /// Whether no other member objects to the only voter: of an old disk, its learners of then may be the voters of now.
    async fn nobody_objects(&self, electorate: &Electorate) -> bool {
        let until = tokio::time::Instant::now() + LEARNERS_WAIT;
        loop {
            let round = self.round(electorate, true).await;
            if round.is_expelled || self.inner.entry.is_expelled() {
                return false;
            }
            let is_late = tokio::time::Instant::now() >= until;
            if round.held_back.is_empty() && (round.silent.is_empty() || is_late) {
                return true;
            }
            tracing::warn!(reason = round.describe(), "the only voter waits for its learners");
            self.inner.entry.wait(round.describe(), round.silent.into_keys().collect(), !round.held_back.is_empty());
            tokio::time::sleep(PAUSE_MAX).await;
        }
    }

    /// Asks all other members at once.
    async fn round(&self, electorate: &Electorate, register: bool) -> Round {
        let asked = electorate.others().map(|(id, member)| async move { (id, self.hello(id, member, register).await) });
        let mut round = Round::default();
        for (id, heard) in futures::future::join_all(asked).await {
            round.take(id, heard);
        }
        round
    }

    async fn hello(&self, node: u64, member: &Member, register: bool) -> Answer {
        let (last, term_asked) = self.disk_position();
        let question = Hello { last, term: term_asked, register };
        let deadline = HELLO_DEADLINE + self.inner.links.probes.round_trip(node) * 2;
        let called = self.inner.links.call((node, member), wire::HELLO, &question, deadline).await;
        match called {
            Ok(Greeting::Welcome(welcome)) => self.learn(node, welcome).await,
            Ok(Greeting::Behind { floor, term, reason }) => {
                // What was asked may have been overtaken on its way; this disk as it is now decides.
                let last = self.disk_position().0;
                let vote = log_store::read_vote(&self.inner.wal).ok().flatten().unwrap_or_default();
                let answer = judge_behind((node, Behind { floor, term }), term_asked, (last, vote), reason.clone());
                if matches!(answer, Answer::Expelled) {
                    self.inner.links.expelled(node, &reason);
                }
                answer
            }
            Err(CallError::Expelled { .. }) => Answer::Expelled,
            Err(CallError::Refused { reason, status: StatusCode::FORBIDDEN, .. }) => {
                // It may have been away when this node joined. Who does not listen must not hold up the round.
                let cluster = self.clone();
                let member = member.clone();
                tokio::spawn(async move { cluster.tell_members(node, &member).await });
                Answer::Silent(reason)
            }
            // Only these speak of this start. Whoever does not know this node, or cannot answer, has no opinion of it.
            Err(CallError::Refused {
                reason, status: StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_EARLY, ..
            }) => Answer::HeldBack(reason),
            Err(
                error @ (CallError::Refused { .. }
                | CallError::Decode { .. }
                | CallError::Channel { .. }
                | CallError::Stranger { .. }),
            ) => Answer::Silent(one_line(&error)),
        }
    }

    /// Takes over the starts that a member knows.
    async fn learn(&self, from: u64, welcome: Welcome) -> Answer {
        let me = self.node_id();
        self.guard().learn_members(from, welcome.members);
        let members: BTreeSet<u64> = self.known_members().into_keys().collect();
        let boots: Vec<(u64, Boot)> = welcome
            .boots
            .iter()
            .filter(|(node, ..)| *node != me && members.contains(node))
            .filter_map(|(node, incarnation, tag)| Some((*node, Boot::parse(incarnation, tag)?)))
            .collect();
        let book = std::sync::Arc::clone(&self.inner.boots);
        match tokio::task::spawn_blocking(move || book.learn(boots)).await {
            Ok(Ok(())) => Answer::Welcome,
            Ok(Err(error)) => {
                self.stop_for(&error);
                Answer::Expelled
            }
            Err(_) => Answer::HeldBack("this node could not take over what a member knows".to_owned()),
        }
    }

    /// How far this disk has come, and in which term it voted last.
    pub(super) fn disk_position(&self) -> (Option<LogPosition>, u64) {
        let inner = &self.inner;
        let applied = *inner.shared.watch_index().borrow();
        let vote = log_store::read_vote(&inner.wal).ok().flatten();
        (inner.wal.last().max(applied), vote.map_or(0, |vote| vote.leader_id().term))
    }

    /// Tells members that were away, that came later, or that started anew. Runs until it is cancelled.
    async fn keep_told(&self) {
        let (mut told, mut lags_since) = (BTreeSet::new(), None);
        loop {
            if self.inner.entry.is_expelled() {
                return;
            }
            lags_since = self.look_at_reach(lags_since).await;
            for node in self.inner.entry.take_to_tell() {
                told.remove(&node);
            }
            if self.lease_is_alive() {
                // A leader has brought its log: nobody's word counts any more.
                self.inner.entry.forget_claim();
                self.guard().forget_told();
            }
            if self.inner.entry.take_tell_all() {
                told.clear();
            }
            let mut members = self.guard().told_members();
            members.extend(self.known_members());
            let away = members.iter().filter(|(node, _)| **node != self.node_id() && !told.contains(*node));
            let asked = away.map(|(node, member)| async move {
                let is_welcome = matches!(self.hello(*node, member, true).await, Answer::Welcome);
                (is_welcome && self.tell_members(*node, member).await).then_some(*node)
            });
            told.extend(futures::future::join_all(asked).await.into_iter().flatten());
            drop(tokio::time::timeout(TELL_EVERY, self.inner.entry.news.notified()).await);
        }
    }

    /// Whoever held what this node must reach may be gone for good, and nobody left can lead: then it goes on as if nobody
    /// had known. Answers since when that is so.
    async fn look_at_reach(&self, since: Option<Instant>) -> Option<Instant> {
        if self.inner.entry.reaches(self.inner.wal.last()) {
            self.entered();
        }
        // Catching up may take long, and there is no lease before it ends.
        if !self.inner.entry.lags(self.inner.wal.last()) || self.elections().hears_leader() {
            return None;
        }
        let since = since.unwrap_or_else(Instant::now);
        if since.elapsed() < UNKNOWN_MAX {
            return Some(since);
        }
        let electorate =
            Electorate::from_membership(self.node_id(), self.raft().metrics().borrow().membership_config.membership());
        let (_, heard) = self.ask_to_enter(&electorate, &mut Said::new(), false).await;
        if !electorate.is_enough(&heard.welcomed) {
            // This node may be the one that is cut off.
            return None;
        }
        if self.demand_floor_with(&electorate, &heard).await {
            tracing::error!("the member with the newest log is gone: validators sign from the next epoch on");
            self.inner.entry.open(None);
            return None;
        }
        Some(since)
    }

    /// The members as Raft goes by them now.
    #[must_use]
    pub fn known_members(&self) -> BTreeMap<u64, Member> {
        let metrics = self.raft().metrics();
        let now = metrics.borrow();
        now.membership_config.membership().nodes().map(|(id, member)| (*id, member.clone())).collect()
    }

    /// The gate is open.
    pub(super) fn entered(&self) {
        metrics::gauge!("consigner_entry_waiting").set(0.0);
        if self.timing().election == Election::Builtin && !self.inner.entry.lags(self.inner.wal.last()) {
            self.raft().runtime_config().elect(true);
        }
    }

    /// Answers a node that asks to be let in.
    pub(crate) async fn greet(&self, from: Admitted, hello: Hello) -> Result<Greeting, Refusal> {
        let node = from.node;
        // A node that knows no membership has nothing to hold against anybody, and nothing to remember.
        let Some(member) = self.guard().member(node) else { return Ok(Greeting::Welcome(self.welcome())) };
        self.inner.entry.hear(node, hello.last);
        let known = self.inner.boots.judge(node, &from.boot, &member.incarnation)?;
        // Also of a start that is known: another member may have told of it, who knew no better.
        let noted = self.read(|state| state.position_of(node));
        let behind = self.inner.floors.behind(node, noted, hello.term);
        if behind.holds(hello.last, hello.term) {
            let reason = Refusal::RolledBack { node, last: hello.last, term: hello.term, behind }.to_string();
            if known == Known::Same && hello.term >= behind.term {
                // In a task of its own: the refusal must not wait for it.
                tokio::spawn(self.clone().report_unless_overtaken((node, member), behind.floor, reason.clone()));
            } else {
                report_rollback(&reason);
            }
            return Ok(Greeting::Behind { floor: behind.floor, term: behind.term, reason });
        }
        if known == Known::Same {
            return Ok(Greeting::Welcome(self.welcome()));
        }
        if !hello.register {
            let deadline = WHO_DEADLINE + self.inner.links.probes.round_trip(node);
            let serving = self.inner.links.who((node, &member), deadline).await.ok();
            return match serving.filter(|serving| *serving != from.boot) {
                Some(_) => Err(Refusal::TwoStarts { node, address: member.peer_addr }),
                None => Ok(Greeting::Welcome(self.welcome())),
            };
        }
        let (book, boot) = (std::sync::Arc::clone(&self.inner.boots), from.boot);
        let remembered = tokio::task::spawn_blocking(move || book.let_in(node, &boot, &member.incarnation)).await;
        match remembered {
            Ok(remembered) => remembered?,
            Err(error) => return Err(BootRefusal::Memory(std::io::Error::other(error)).into()),
        }
        tracing::info!(node, start = boot.counter, "a node was let in");
        // It may have forgotten this node's start, or never heard of it.
        self.inner.entry.tell_again(node);
        Ok(Greeting::Welcome(self.welcome()))
    }

    /// The hello of a running node may be overtaken by its next acknowledgement. That is no reason to call an operator.
    async fn report_unless_overtaken(self, (node, member): (u64, Member), floor: Option<LogPosition>, reason: String) {
        if self.ask_holdings(node, &member).await.is_none_or(|held| held.last < floor) {
            report_rollback(&reason);
        }
    }

    fn welcome(&self) -> Welcome {
        Welcome { boots: self.inner.boots.all(), members: self.known_members() }
    }
}

/// What a round found, with what was heard a moment before.
pub fn sum_up(entry: &EntryGate, round: &Round, known: &mut Said) -> Heard {
    // Who asked and was refused may be gone by now; what its disk held is known all the same.
    for (id, (at, last)) in &entry.lock().heard {
        known.entry(*id).or_insert((*at, Holdings { last: *last, ..Holdings::default() }));
    }
    // Later it may have taken part in what this node did not see.
    known.retain(|_, (at, _)| at.elapsed() < HEARD_MAX);
    let is_refused = round.is_expelled || !round.held_back.is_empty();
    let mut holdings: BTreeMap<u64, Holdings> = known.iter().map(|(id, (_, held))| (*id, *held)).collect();
    doubt_clocks(&mut holdings);
    Heard { welcomed: round.welcomed.clone(), is_refused, holdings }
}

/// What follows when member `node` says that this disk is behind.
pub fn judge_behind(
    (node, behind): (u64, Behind),
    term_asked: u64,
    (last, vote): (Option<LogPosition>, Vote),
    reason: String,
) -> Answer {
    let here = vote.leader_id();
    if here.term > term_asked {
        // Another leader may lawfully have taken back what was acknowledged in that term.
        return Answer::HeldBack(reason);
    }
    // Two nodes can lead in one term, one after the other: what this node had acknowledged to the first, the second may
    // lawfully have taken back.
    if behind.floor.is_some_and(|floor| (floor.term, floor.node) == (here.term, node)) && here.node_id > node {
        return Answer::Silent(reason);
    }
    if behind.holds(last, here.term) { Answer::Expelled } else { Answer::HeldBack(reason) }
}

fn report_rollback(reason: &str) {
    metrics::counter!("consigner_peer_boot_refusals_total", "reason" => "rolled_back").increment(1);
    tracing::error!(reason, "a node is not let in");
}

/// Who lives in another time may have been put back, and does not know what happened since: unless another member lives in
/// the same, and it is this node's clock that is wrong.
fn doubt_clocks(holdings: &mut BTreeMap<u64, Holdings>) {
    let most = i64::try_from((CLOCKS_AGREE + HELLO_DEADLINE).as_millis()).unwrap_or(i64::MAX);
    let clocks: Vec<(u64, i64)> = holdings.iter().map(|(node, held)| (*node, held.ahead_ms)).collect();
    for (node, held) in holdings {
        let agrees = |(other, ahead): &(u64, i64)| other != node && (ahead - held.ahead_ms).abs() <= most;
        held.is_complete &= held.ahead_ms.abs() <= most || clocks.iter().any(agrees);
    }
}
