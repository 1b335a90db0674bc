//! The asking side of the join handshake.
//!
//! The first round only asks, so that a copy that one member refuses replaces the original nowhere. Members store the
//! start in the second round. Members that were down are greeted when they return. No leader is needed.

use super::acked::Behind;
use super::quorum::RejoinQuorum;
use super::round::{HelloAnswer, Round, able_to_set_floor, obstacle, unsure};
use crate::clock;
use crate::cluster::Cluster;
use crate::consensus::log_store;
use crate::peer::error::CallError;
use crate::peer::wire::{self, Greeting, Hello, Welcome};
use crate::rejoin::guard::{AcceptRestartError, MembershipClaim};
use crate::rejoin::round::{HEARD_MAX, HELLO_DEADLINE, ReportedHoldings, judge_behind, sum_up};
use crate::types::{Election, Member};
use consigner_base::backoff::Backoff;
use consigner_base::error::one_line;
use consigner_base::time::now_ms;
use consigner_safety::admission::{Admission, Holdings, Responses, judge};
use consigner_storage::{Boot, LogPosition};
use http::StatusCode;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// Timeout for the process at a member's address to name its start.
pub(super) const WHO_DEADLINE: Duration = Duration::from_millis(200);

/// Longest pause between two rounds.
pub const PAUSE_MAX: Duration = Duration::from_millis(250);

/// First pause between two rounds: nodes that start together find each other within milliseconds.
pub const PAUSE_MIN: Duration = Duration::from_millis(5);

/// How often members that were away are tried.
pub const ANNOUNCE_EVERY: Duration = Duration::from_secs(1);

/// How long a sole voter listens before it takes part. If its disk predates the growth of the cluster, the current
/// leader calls it with every heartbeat (see [`Refusal::Outgrown`]).
const LISTEN: Duration = Duration::from_millis(500);

/// How long a sole voter waits for silent learners: one of them may have become a voter.
const LEARNERS_WAIT: Duration = Duration::from_secs(5);

/// How long a quorum that cannot know whether it holds every record waits for the others. A validator loses at most
/// this time plus the rest of an epoch.
const UNKNOWN_MAX: Duration = Duration::from_secs(30);

/// Asks to be admitted, then keeps announcing this start to members that were away. Runs until it is cancelled.
pub async fn run_handshake(cluster: Cluster, rejoin_quorum: RejoinQuorum) {
    cluster.compare_network_at_start().await;
    if !cluster.rejoin.guard.is_open() {
        if rejoin_quorum.is_enough(&BTreeSet::new()) {
            tokio::time::sleep(LISTEN).await;
            if cluster.nobody_objects(&rejoin_quorum).await && cluster.is_alone().await {
                cluster.rejoin.guard.open(None);
            }
        } else {
            cluster.await_admission(&rejoin_quorum).await;
        }
        if cluster.rejoin.guard.is_open() {
            cluster.entered();
        }
    }
    cluster.keep_announcing().await;
}

impl Cluster {
    /// Returns when the members or the operator have opened the rejoin guard, or it is closed for good.
    async fn await_admission(&self, rejoin_quorum: &RejoinQuorum) {
        metrics::gauge!("consigner_entry_waiting").set(1.0);
        let mut pauses = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut known = ReportedHoldings::new();
        let was_floor_due = self.floor.is_due();
        // The first and the latest round with the result `Unknown`.
        let mut unknown: Option<(Instant, Instant)> = None;
        let mut silent = BTreeSet::new();
        while !self.rejoin.guard.is_open() && !self.rejoin.guard.is_expelled() {
            let (round, heard) = self.ask_to_enter(rejoin_quorum, &mut known, false).await;
            let admission = judge(rejoin_quorum.configs(), self.node_id(), &heard);
            // A few lost answers do not restart the countdown.
            unknown = match admission {
                Admission::Unknown => Some((unknown.map_or_else(Instant::now, |(since, _)| since), Instant::now())),
                Admission::Wait | Admission::Enter { .. } => unknown.filter(|(_, last)| last.elapsed() < HEARD_MAX),
            };
            let waited = unknown.filter(|_| admission == Admission::Unknown).map(|(since, _)| since.elapsed());
            // A member that has demanded a floor meanwhile has already waited for everybody.
            let is_floor_due = self.floor.is_due() && !was_floor_due;
            let has_waited_enough = waited.is_some_and(|waited| waited >= UNKNOWN_MAX || is_floor_due);
            // A slow member may be the one that objects, so it is asked twice before this start is stored anywhere.
            let is_heard = round.silent.keys().all(|node| silent.contains(node));
            silent = round.silent.keys().copied().collect();
            if is_heard && (has_waited_enough || matches!(admission, Admission::Enter { .. })) {
                let (round, heard) = self.ask_to_enter(rejoin_quorum, &mut known, true).await;
                let is_in = match judge(rejoin_quorum.configs(), self.node_id(), &heard) {
                    Admission::Enter { reach } => self.enter(rejoin_quorum, reach, &heard).await,
                    Admission::Unknown => {
                        has_waited_enough && self.enter_with_floor(rejoin_quorum, &round, &heard).await
                    }
                    Admission::Wait => false,
                };
                if is_in {
                    return;
                }
            }
            let mut reason = round.describe();
            if let Some(waited) = waited {
                let is_possible = self.floor.has_clock() && rejoin_quorum.is_enough(&able_to_set_floor(&heard));
                reason = unsure(&reason, is_possible.then(|| UNKNOWN_MAX.saturating_sub(waited)), &heard);
            }
            let pause = pauses.next_pause();
            if pause >= PAUSE_MAX {
                tracing::warn!(reason, "not let in yet");
            }
            self.rejoin.guard.wait(reason, round.silent.into_keys().collect(), !round.held_back.is_empty());
            // Any event, such as the operator's acceptance, ends the pause early.
            drop(tokio::time::timeout(pause, self.rejoin.guard.news.notified()).await);
        }
    }

    /// Runs one round, combined with recent answers.
    async fn ask_to_enter(
        &self,
        rejoin_quorum: &RejoinQuorum,
        known: &mut ReportedHoldings,
        register: bool,
    ) -> (Round, Responses) {
        let asked = rejoin_quorum.others().map(|(id, member)| async move {
            (id, tokio::join!(self.hello(id, member, register), self.ask_holdings(id, member)))
        });
        let mut round = Round::default();
        for (id, (answer, held)) in futures::future::join_all(asked).await {
            let answer = match (answer, held) {
                (HelloAnswer::Welcome, None) => HelloAnswer::Silent("it does not say what its disk holds".to_owned()),
                (answer, _) => answer,
            };
            round.take(id, answer);
            known.extend(held.map(|held| (id, (clock::Instant::now(), held))));
        }
        let heard = sum_up(&self.rejoin.guard, &round, known);
        (round, heard)
    }

    async fn enter(&self, rejoin_quorum: &RejoinQuorum, reach: Option<LogPosition>, heard: &Responses) -> bool {
        // A node that relies on a disk with a due floor needs the floor too. If only this node has one due, and others
        // held every record throughout, that floor is in the past and stays unchanged.
        let is_floor_due =
            heard.holdings.values().any(|held| held.is_floor_due) || self.floor.is_due() && !heard.is_nothing_lost();
        if is_floor_due && !self.demand_floor_with(rejoin_quorum, heard).await {
            return false;
        }
        if self.consensus.wal.last() >= reach {
            // Nobody holds more, so the next node to start may rely on this disk.
            self.rejoin.completeness.complete(clock::Instant::now());
        }
        tracing::info!(by = ?heard.welcomed, "the members vouch for this node's disk");
        self.rejoin.guard.open(reach);
        true
    }

    /// Enters although no node can know whether a record is lost. All histories are raised before anything is signed.
    async fn enter_with_floor(&self, rejoin_quorum: &RejoinQuorum, round: &Round, heard: &Responses) -> bool {
        if !self.demand_floor_with(rejoin_quorum, heard).await {
            return false;
        }
        let away: Vec<_> = round.silent.keys().collect();
        tracing::error!(
            ?away,
            "going on although records may be lost: validators sign from the next epoch on; if a disk was put back, keys that \
             were deleted since may be there again: see `consigner keys list`"
        );
        self.consensus.enter_branch_term().await;
        self.rejoin.guard.open(None);
        true
    }

    /// Any member of the quorum may lead, even one that never restarted, so each must know of the floor before this
    /// node helps to elect it. A clock far from the others' would make the floor too low, or silence all validators for
    /// days.
    async fn demand_floor_with(&self, rejoin_quorum: &RejoinQuorum, heard: &Responses) -> bool {
        let able = able_to_set_floor(heard);
        if !rejoin_quorum.is_enough(&able) {
            tracing::error!("{}", obstacle(heard));
            return false;
        }
        if !self.demand_floor().await {
            return false;
        }
        let asked = rejoin_quorum.others().filter(|(id, _)| able.contains(id));
        let announced = asked.map(|(id, member)| async move { self.announce_floor(id, member).await.then_some(id) });
        let announced = futures::future::join_all(announced).await.into_iter().flatten().collect();
        rejoin_quorum.is_enough(&announced)
    }

    /// What a member's disk holds; `None` if it does not say.
    pub(super) async fn ask_holdings(&self, node: u64, member: &Member) -> Option<Holdings> {
        let called = self.peers.links.call((node, member), wire::HOLDINGS, &(), HELLO_DEADLINE).await;
        match called {
            Ok(wire::Holdings { last, is_complete, is_floor_due, clock_ms }) => {
                let ahead_ms = i64::try_from(clock_ms).unwrap_or(0) - i64::try_from(now_ms()).unwrap_or(0);
                Some(Holdings { last, is_complete, is_floor_due, is_legacy: false, ahead_ms })
            }
            // An older version. It is ready only under a live lease, and then it holds every record.
            Err(CallError::Refused { status: StatusCode::NOT_FOUND | StatusCode::TOO_EARLY, .. }) => {
                let status = self.status_within(node, member, HELLO_DEADLINE).await.ok()?;
                Some(Holdings { is_complete: status.ready, is_legacy: true, ..Holdings::default() })
            }
            Err(_) => None,
        }
    }

    /// Whether no other member objects to a sole voter. If its disk is old, its learners may be voters by now.
    async fn nobody_objects(&self, rejoin_quorum: &RejoinQuorum) -> bool {
        let until = tokio::time::Instant::now() + LEARNERS_WAIT;
        loop {
            let round = self.round(rejoin_quorum, true).await;
            if round.is_expelled || self.rejoin.guard.is_expelled() {
                return false;
            }
            let is_late = tokio::time::Instant::now() >= until;
            if round.held_back.is_empty() && (round.silent.is_empty() || is_late) {
                return true;
            }
            tracing::warn!(reason = round.describe(), "the only voter waits for its learners");
            self.rejoin.guard.wait(round.describe(), round.silent.into_keys().collect(), !round.held_back.is_empty());
            tokio::time::sleep(PAUSE_MAX).await;
        }
    }

    /// Asks all other members at once.
    async fn round(&self, rejoin_quorum: &RejoinQuorum, register: bool) -> Round {
        let asked =
            rejoin_quorum.others().map(|(id, member)| async move { (id, self.hello(id, member, register).await) });
        let mut round = Round::default();
        for (id, heard) in futures::future::join_all(asked).await {
            round.take(id, heard);
        }
        round
    }

    async fn hello(&self, node: u64, member: &Member, register: bool) -> HelloAnswer {
        let (last, term_asked) = self.consensus.disk_position();
        let question = Hello { last, term: term_asked, register };
        let deadline = HELLO_DEADLINE + self.peers.links.probes.round_trip(node) * 2;
        let called = self.peers.links.call((node, member), wire::HELLO, &question, deadline).await;
        match called {
            Ok(Greeting::Welcome(welcome)) => self.learn(node, welcome).await,
            Ok(Greeting::Behind { reason, .. }) if !self.peers.links.clocks.believes(node) => {
                HelloAnswer::Silent(reason)
            }
            Ok(Greeting::Behind { floor, term, reason }) => {
                // The request may have been overtaken in flight; the disk's current state decides.
                let last = self.consensus.disk_position().0;
                let vote = log_store::read_vote(&self.consensus.wal).ok().flatten().unwrap_or_default();
                let answer = judge_behind((node, Behind { floor, term }), term_asked, (last, vote), reason.clone());
                if matches!(answer, HelloAnswer::Expelled) {
                    self.peers.links.expelled(node, &reason);
                }
                answer
            }
            Err(CallError::Expelled { .. }) => HelloAnswer::Expelled,
            Err(CallError::Refused { reason, status: StatusCode::FORBIDDEN, .. }) => {
                // It may have been down when this node joined. An unresponsive member must not delay the round.
                let cluster = self.clone();
                let member = member.clone();
                tokio::spawn(async move { cluster.send_membership(node, &member).await });
                HelloAnswer::Silent(reason)
            }
            // Only these statuses judge this start. A member that does not know this node, or cannot answer, has no
            // opinion.
            Err(CallError::Refused {
                reason, status: StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_EARLY, ..
            }) => HelloAnswer::HeldBack(reason),
            Err(error) => HelloAnswer::Silent(one_line(&error)),
        }
    }

    /// Stores the starts that a member reports.
    async fn learn(&self, from: u64, welcome: Welcome) -> HelloAnswer {
        let me = self.node_id();
        self.peers.guard.learn_members(from, welcome.members);
        if !self.peers.links.clocks.believes(from) {
            return HelloAnswer::Welcome;
        }

        let members: BTreeSet<u64> = self.consensus.members().into_keys().collect();
        let incarnations: Vec<(u64, Boot)> = welcome
            .boots
            .iter()
            .filter(|(node, ..)| *node != me && members.contains(node))
            .filter_map(|(node, incarnation, tag)| Some((*node, Boot::parse(incarnation, tag)?)))
            .collect();
        let book = std::sync::Arc::clone(&self.rejoin.incarnations);
        match tokio::task::spawn_blocking(move || book.learn(incarnations)).await {
            Ok(Ok(())) => HelloAnswer::Welcome,
            Ok(Err(error)) => {
                self.tasks.stop_for(&error);
                HelloAnswer::Expelled
            }
            Err(_) => HelloAnswer::HeldBack("this node could not store the starts that a member reported".to_owned()),
        }
    }

    /// Announces this start to members that were away, joined later or restarted. Runs until it is cancelled.
    async fn keep_announcing(&self) {
        let mut announced = BTreeSet::new();
        let mut lags_since = None;
        loop {
            if self.rejoin.guard.is_expelled() {
                return;
            }
            lags_since = self.check_required_position(lags_since).await;
            for node in self.rejoin.guard.take_to_reannounce() {
                announced.remove(&node);
            }
            if self.liveness.lease.is_alive() {
                // A leader has delivered its log, which supersedes claims and gossip.
                self.rejoin.guard.forget_claim();
                self.peers.guard.forget_gossip();
            }
            if self.rejoin.guard.take_reannounce_all() {
                announced.clear();
            }
            let mut members = self.peers.guard.gossiped_members();
            members.extend(self.consensus.members());
            let away = members.iter().filter(|(node, _)| **node != self.node_id() && !announced.contains(*node));
            let asked = away.map(|(node, member)| async move {
                let is_welcome = matches!(self.hello(*node, member, true).await, HelloAnswer::Welcome);
                (is_welcome && self.send_membership(*node, member).await).then_some(*node)
            });
            announced.extend(futures::future::join_all(asked).await.into_iter().flatten());
            drop(tokio::time::timeout(ANNOUNCE_EVERY, self.rejoin.guard.news.notified()).await);
        }
    }

    /// The nodes that held the position that this node must reach may be gone for good, leaving nobody able to lead. It
    /// then continues as if no node had known. Returns since when it has been stuck.
    async fn check_required_position(&self, since: Option<Instant>) -> Option<Instant> {
        if self.rejoin.guard.reaches(self.consensus.wal.last()) {
            self.entered();
        }
        // Catching up may take long, and there is no lease before it ends.
        if !self.rejoin.guard.lags(self.consensus.wal.last()) || self.liveness.elections.hears_leader() {
            return None;
        }
        let since = since.unwrap_or_else(Instant::now);
        if since.elapsed() < UNKNOWN_MAX {
            return Some(since);
        }
        let rejoin_quorum = RejoinQuorum::from_membership(self.node_id(), &self.consensus.membership());
        let (_, heard) = self.ask_to_enter(&rejoin_quorum, &mut ReportedHoldings::new(), false).await;
        if !rejoin_quorum.is_enough(&heard.welcomed) {
            // This node may be the one that is cut off.
            return None;
        }
        if self.demand_floor_with(&rejoin_quorum, &heard).await {
            tracing::error!("the member with the newest log is gone: validators sign from the next epoch on");
            self.consensus.enter_branch_term().await;
            self.rejoin.guard.open(None);
            return None;
        }
        Some(since)
    }

    /// Called once the rejoin guard is open.
    pub(super) fn entered(&self) {
        metrics::gauge!("consigner_entry_waiting").set(0.0);
        if self.liveness.timing.election == Election::Builtin && !self.rejoin.guard.lags(self.consensus.wal.last()) {
            self.consensus.raft.runtime_config().elect(true);
        }
    }

    /// Lets this node take part on the operator's authority, although too few members answer to vouch for its disk. The
    /// caller must audit this. Members that return later still check the node, and stop it if its disk was rolled back.
    ///
    /// Returns the ids of the silent members, and the claim that this node follows to a newer membership. A refusal by
    /// a member that answers cannot be overridden.
    pub fn accept_restart(&self) -> Result<(BTreeSet<u64>, Option<MembershipClaim>), AcceptRestartError> {
        let (silent, claim) = self.rejoin.guard.accept()?;
        if let Some(MembershipClaim { by, members, .. }) = &claim {
            // This disk lacks what was agreed while the node was away.
            self.peers.guard.learn_members(*by, members.clone());
        } else {
            // The next node to start may rely on this disk.
            self.rejoin.completeness.complete(clock::Instant::now());
        }
        let follows = claim.as_ref().map(|claim| claim.by);
        tracing::warn!(?silent, ?follows, "the operator accepted this restart; this node takes part");
        self.entered();
        Ok((silent, claim))
    }

    /// What this node waits for before it takes part again; `None` once it does.
    #[must_use]
    pub fn rejoin_waits_for(&self) -> Option<String> {
        self.rejoin.guard.waits_for()
    }
}
