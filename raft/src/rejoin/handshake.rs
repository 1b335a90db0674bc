//! The calling side of the join handshake: makes the calls that [`Handshake`] decides on, and
//! announces this boot to members that were down once they return.

use super::quorum::RejoinQuorum;
use super::wait_reason::wait_reason;
use crate::clock;
use crate::consensus::{Consensus, log_store};
use crate::liveness::Liveness;
use crate::local::LocalNode;
use crate::membership::gossip::Gossip;
use crate::peer::Peers;
use crate::peer::error::CallError;
use crate::peer::wire::{self, Hello, RejoinResponse, Welcome};
use crate::proposals::propose::Proposer;
use crate::rejoin::Rejoin;
use crate::rejoin::guard::{AcceptRestartError, MembershipClaim};
use crate::same_network::compare::NetworkWatch;
use crate::tasks::Tasks;
use consigner_base::backoff::Backoff;
use consigner_base::error::one_line;
use consigner_base::time::now_ms;
use consigner_safety::admission::LogStatus;
use consigner_safety::admission::acked::Behind;
use consigner_safety::admission::handshake::{
    Action, Answer, EntryTerms, Handshake, LocalView, Round, Wait,
};
use consigner_status::Member;
use consigner_storage::Boot;
use http::StatusCode;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Timeout for a hello, which includes a check of the caller's address and a disk write. The
/// measured round-trip time is added to it.
pub const HELLO_TIMEOUT: Duration = Duration::from_millis(600);

/// Timeout for asking which boot is serving at a member's address.
pub(super) const SERVING_BOOT_TIMEOUT: Duration = Duration::from_millis(200);

/// Longest pause between two rounds.
pub const PAUSE_MAX: Duration = Duration::from_millis(250);

/// First pause between two rounds: nodes that start together find each other within milliseconds.
pub const PAUSE_MIN: Duration = Duration::from_millis(5);

/// How often to retry announcing this boot to members that were down.
pub const ANNOUNCE_EVERY: Duration = Duration::from_secs(1);

/// How long a sole voter waits for incoming calls before it takes part. If its disk is from before
/// the cluster grew, the current leader's heartbeats arrive in this time and reveal that (see
/// `Refusal::Outgrown`).
const SOLE_VOTER_DELAY: Duration = Duration::from_millis(500);

/// How long a sole voter waits for silent learners: one of them may have become a voter.
const LEARNERS_WAIT: Duration = Duration::from_secs(5);

/// Gets this node admitted after a start.
#[derive(Clone)]
pub struct Rejoiner {
    pub local: Arc<LocalNode>,
    pub consensus: Consensus,
    pub peers: Arc<Peers>,
    pub liveness: Arc<Liveness>,
    pub rejoin: Arc<Rejoin>,
    pub tasks: Arc<Tasks>,
    pub network_watch: NetworkWatch,
    pub proposer: Proposer,
    pub gossip: Gossip,
}

/// Asks to be admitted, then keeps announcing this boot to members that were away. Runs until it
/// is cancelled.
pub async fn run_handshake(rejoiner: Rejoiner, rejoin_quorum: RejoinQuorum) {
    rejoiner.network_watch.compare_network_at_start().await;

    let mut handshake = Handshake::new(rejoiner.consensus.node_id);
    if !rejoiner.rejoin.guard.is_admitted() {
        // A sole voter is a quorum by itself, so no other voter can vouch for its disk.
        if rejoin_quorum.forms_quorum_with(&BTreeSet::new()) {
            tokio::time::sleep(SOLE_VOTER_DELAY).await;
            if rejoiner.await_no_objection(&rejoin_quorum).await
                && rejoiner.await_sole_instance().await
            {
                rejoiner.rejoin.guard.admit(None);
                rejoiner.cover_what_the_original_signed().await;
            }
        } else {
            rejoiner
                .await_admission(&mut handshake, &rejoin_quorum)
                .await;
        }

        if rejoiner.rejoin.guard.is_admitted() {
            rejoiner.set_doubted(false).await;
            rejoiner.finish_admission();
        }
    }

    rejoiner.keep_announcing(&mut handshake).await;
}

impl Rejoiner {
    /// Returns when the members or the operator have admitted this node, or when it is expelled.
    async fn await_admission(&self, handshake: &mut Handshake, rejoin_quorum: &RejoinQuorum) {
        metrics::gauge!("consigner_entry_waiting").set(1.0);
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut register = false;

        while !self.rejoin.guard.is_admitted() && !self.rejoin.guard.is_expelled() {
            let round = self.request_admission(rejoin_quorum, register).await;
            let action = handshake.step(&self.local_view(rejoin_quorum), &round);
            register = action == Action::Register;

            let wait = match action {
                Action::Register => continue,
                Action::Wait(wait) => wait,
                Action::Enter(terms) => return self.admit(&round, terms).await,
            };

            let reason = wait_reason(&round, &wait);
            let pause = backoff.next_pause();
            if pause >= PAUSE_MAX {
                tracing::warn!(reason, "the other members have not admitted this node yet");
            }

            self.rejoin.guard.record_wait(
                reason,
                round.silent.into_keys().collect(),
                !round.held_back.is_empty(),
            );
            // Any event, such as the operator's acceptance, ends the pause early.
            self.rejoin.guard.wait_for_change(pause).await;
        }
    }

    fn local_view(&self, rejoin_quorum: &RejoinQuorum) -> LocalView {
        let report = self.peers.links.clocks.own_report();
        LocalView {
            now: clock::since_boot(),
            voters: rejoin_quorum.configs().to_vec(),
            last: self.consensus.wal.last(),
            is_doubted: self.rejoin.doubt.is_marked(),
            quiet_for_ms: report.quiet_for_ms(report.clock_ms),
            has_gap_rule: self
                .consensus
                .read(|state| self.local.time.rules(state).is_some()),
            hellos: self.rejoin.guard.hellos(),
        }
    }

    /// Sends a hello to all other members, and asks each for its log status.
    async fn request_admission(&self, rejoin_quorum: &RejoinQuorum, register: bool) -> Round {
        let calls = rejoin_quorum.others().map(|(id, member)| async move {
            let (answer, log_status) = tokio::join!(
                self.send_hello(id, member, register),
                self.request_log_status(id, member)
            );
            (id, answer, log_status)
        });

        let mut round = Round::default();
        for (id, answer, log_status) in futures::future::join_all(calls).await {
            let answer = match (answer, log_status) {
                (Answer::Welcome, None) => {
                    Answer::Silent("it did not report its log position".to_owned())
                }
                (answer, _) => answer,
            };
            round.add(id, answer);
            if let Some(log_status) = log_status {
                round.holdings.insert(id, log_status);
            }
        }
        round
    }

    async fn admit(&self, round: &Round, terms: EntryTerms) {
        if terms.starts_branch {
            tracing::error!(
                away = ?round.silent.keys(),
                "continuing although records may be lost: validators attest from the next epoch \
                 on. If a disk was rolled back, keys deleted since then may have reappeared: see \
                 `consigner keys list`"
            );
            self.consensus.enter_branch_term().await;
        } else {
            tracing::info!(by = ?round.welcomed, "the members vouch for this node's disk");
        }

        if terms.is_complete {
            self.rejoin
                .completeness
                .mark_complete(clock::Instant::now());
        }

        self.rejoin.guard.admit(terms.reach);
    }

    /// Sets or removes the mark of this disk, and returns whether that succeeded. A failure stops
    /// the node.
    pub(super) async fn set_doubted(&self, is_doubted: bool) -> bool {
        if self.rejoin.doubt.is_marked() == is_doubted {
            return true;
        }

        let rejoin = Arc::clone(&self.rejoin);
        match tokio::task::spawn_blocking(move || rejoin.doubt.set_marked(is_doubted)).await {
            Ok(Ok(())) => return true,
            Ok(Err(error)) => self.tasks.stop_for(&error),
            Err(panic) => self.tasks.stop_for(&panic),
        }
        false
    }

    /// Requests a member's log status; `None` if the request fails.
    async fn request_log_status(&self, node: u64, member: &Member) -> Option<LogStatus> {
        let reply: wire::LogStatusReply = self
            .peers
            .links
            .call((node, member), wire::LOG_STATUS, &(), HELLO_TIMEOUT)
            .await
            .ok()?;

        let ahead_ms =
            i64::try_from(reply.clock_ms).unwrap_or(0) - i64::try_from(now_ms()).unwrap_or(0);
        Some(LogStatus {
            last: reply.last,
            is_complete: reply.is_complete,
            is_doubted: reply.is_doubted,
            quiet_for_ms: self.peers.links.clocks.quiet_for_ms(node),
            ahead_ms,
        })
    }

    /// Waits until no other member objects to this sole voter; `false` if it is expelled instead.
    /// Learners are asked because, if this disk is old, they may have become voters since.
    async fn await_no_objection(&self, rejoin_quorum: &RejoinQuorum) -> bool {
        let deadline = tokio::time::Instant::now() + LEARNERS_WAIT;

        loop {
            let round = self.send_hellos(rejoin_quorum, true).await;
            if round.is_expelled || self.rejoin.guard.is_expelled() {
                return false;
            }

            let has_timed_out = tokio::time::Instant::now() >= deadline;
            if round.held_back.is_empty() && (round.silent.is_empty() || has_timed_out) {
                return true;
            }

            let reason = wait_reason(&round, &Wait::Members);
            tracing::warn!(
                reason,
                "this node is the only voter, and is waiting for its learners to vouch for its \
                 disk"
            );
            self.rejoin.guard.record_wait(
                reason,
                round.silent.into_keys().collect(),
                !round.held_back.is_empty(),
            );
            tokio::time::sleep(PAUSE_MAX).await;
        }
    }

    /// Sends a hello to all other members concurrently.
    async fn send_hellos(&self, rejoin_quorum: &RejoinQuorum, register: bool) -> Round {
        let calls = rejoin_quorum
            .others()
            .map(|(id, member)| async move { (id, self.send_hello(id, member, register).await) });

        let mut round = Round::default();
        for (id, answer) in futures::future::join_all(calls).await {
            round.add(id, answer);
        }
        round
    }

    async fn send_hello(&self, node: u64, member: &Member, register: bool) -> Answer {
        let (last, request_term) = self.consensus.disk_position();
        let request = Hello {
            last,
            term: request_term,
            register,
        };

        let timeout = HELLO_TIMEOUT + self.peers.links.probes.round_trip(node) * 2;
        let response = self
            .peers
            .links
            .call((node, member), wire::HELLO, &request, timeout)
            .await;

        match response {
            Ok(RejoinResponse::Welcome(welcome)) => self.record_welcome(node, welcome).await,
            // The peer may be on an abandoned branch of the log, so its objection does not count.
            Ok(RejoinResponse::Behind { reason, .. })
                if !self.peers.links.clocks.trusts_rollback_claims(node) =>
            {
                Answer::Silent(reason)
            }
            Ok(RejoinResponse::Behind {
                min_position,
                term,
                reason,
            }) => {
                let last = self.consensus.disk_position().0;
                let stored_vote = log_store::read_vote(&self.consensus.wal)
                    .ok()
                    .flatten()
                    .unwrap_or_default();
                let voted_for = stored_vote.leader_id();
                let vote = (voted_for.term, voted_for.node_id);

                let required = Behind { min_position, term };
                let answer = required.judge(node, request_term, last, vote, reason.clone());
                if matches!(answer, Answer::Expelled) {
                    self.peers.links.stop_as_expelled(node, &reason);
                }
                answer
            }
            Err(CallError::Expelled { .. }) => Answer::Expelled,
            Err(CallError::Refused {
                reason,
                status: StatusCode::FORBIDDEN,
                ..
            }) => {
                // The peer may have been down when this node joined, so send it the membership.
                // Spawned, because an unresponsive member must not delay the round.
                let gossip = self.gossip.clone();
                let member = member.clone();
                tokio::spawn(async move { gossip.send_membership(node, &member).await });
                Answer::Silent(reason)
            }
            // Only 503 and 425 mean that the peer is holding this node back. A member that does not
            // know this node, or cannot answer, counts as silent.
            Err(CallError::Refused {
                reason,
                status: StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_EARLY,
                ..
            }) => Answer::HeldBack(reason),
            Err(error) => Answer::Silent(one_line(&error)),
        }
    }

    /// Stores the members and boots that a peer reports in its welcome.
    async fn record_welcome(&self, from: u64, welcome: Welcome) -> Answer {
        let me = self.consensus.node_id;
        self.peers.guard.learn_members(from, welcome.members);
        if !self.peers.links.clocks.trusts_rollback_claims(from) {
            return Answer::Welcome;
        }

        let members: BTreeSet<u64> = self.consensus.members().into_keys().collect();
        let reported_boots: Vec<(u64, Boot)> = welcome
            .boots
            .iter()
            .filter(|(node, ..)| *node != me && members.contains(node))
            .filter_map(|(node, incarnation, tag)| Some((*node, Boot::parse(incarnation, tag)?)))
            .collect();

        let store = Arc::clone(&self.rejoin.incarnations);
        match tokio::task::spawn_blocking(move || store.record_newer_boots(reported_boots)).await {
            Ok(Ok(())) => Answer::Welcome,
            Ok(Err(error)) => {
                self.tasks.stop_for(&error);
                Answer::Expelled
            }
            Err(_) => Answer::HeldBack(
                "this node could not store the boot IDs that a member reported".to_owned(),
            ),
        }
    }

    /// Announces this boot to members that were away, joined later or restarted. Runs until it is
    /// cancelled.
    async fn keep_announcing(&self, handshake: &mut Handshake) {
        let mut announced = BTreeSet::new();

        loop {
            if self.rejoin.guard.is_expelled() {
                return;
            }

            self.check_required_position(handshake).await;
            for node in self.rejoin.guard.take_to_reannounce() {
                announced.remove(&node);
            }

            if self.liveness.lease.is_alive() {
                // A leader has replicated its log to this node, and the membership in that log
                // supersedes claims and gossip.
                self.rejoin.guard.forget_claim();
                self.peers.guard.forget_gossip();
            }
            if self.rejoin.guard.take_reannounce_all() {
                announced.clear();
            }

            let mut members = self.peers.guard.gossiped_members();
            members.extend(self.consensus.members());
            let unannounced = members
                .iter()
                .filter(|(node, _)| **node != self.consensus.node_id && !announced.contains(*node));
            let calls = unannounced.map(|(node, member)| async move {
                let is_welcome =
                    matches!(self.send_hello(*node, member, true).await, Answer::Welcome);
                let is_announced = is_welcome && self.gossip.send_membership(*node, member).await;
                is_announced.then_some(*node)
            });
            announced.extend(futures::future::join_all(calls).await.into_iter().flatten());
            self.rejoin.guard.wait_for_change(ANNOUNCE_EVERY).await;
        }
    }

    /// Lets this node stand for election once its log has reached the required position. If no
    /// leader has supplied the missing entries for too long, tries to continue without them.
    async fn check_required_position(&self, handshake: &mut Handshake) {
        let last = self.consensus.wal.last();
        if self.rejoin.guard.clear_requirement_if_reached(last) {
            self.finish_admission();
        }

        // Check for a leader's calls rather than for a lease: catching up may take long, and this
        // node has no lease until it has caught up.
        let lags_without_leader = self.rejoin.guard.lacks_required_entries(last)
            && !self.liveness.elections.hears_leader();
        if !handshake.is_stranded(clock::since_boot(), lags_without_leader) {
            return;
        }

        let rejoin_quorum =
            RejoinQuorum::from_membership(self.consensus.node_id, &self.consensus.membership());
        let round = self.request_admission(&rejoin_quorum, false).await;

        match handshake.give_up_reach(&self.local_view(&rejoin_quorum), &round) {
            Ok(terms) => {
                self.admit(&round, terms).await;
                self.finish_admission();
            }
            Err(wait) => tracing::error!(
                waits_for = ?wait,
                "this node follows no leader, and lacks records; check its clock and links, bring \
                 the unreachable members back, or restart this node"
            ),
        }
    }

    /// Called once this node is admitted: clears the waiting gauge.
    pub(super) fn finish_admission(&self) {
        metrics::gauge!("consigner_entry_waiting").set(0.0);
    }

    /// See [`crate::Committer::accept_restart`].
    pub fn accept_restart(
        &self,
    ) -> Result<(BTreeSet<u64>, Option<MembershipClaim>), AcceptRestartError> {
        let (silent, claim) = self.rejoin.guard.accept()?;
        if let Some(MembershipClaim { by, members, .. }) = &claim {
            // This disk lacks what was committed while the node was down, so it is not marked as
            // complete.
            self.peers.guard.learn_members(*by, members.clone());
        } else {
            // The next node to start may rely on this disk.
            self.rejoin.doubt.trust_old_rules();
            self.rejoin
                .completeness
                .mark_complete(clock::Instant::now());
        }

        let follows = claim.as_ref().map(|claim| claim.by);
        tracing::warn!(
            ?silent,
            ?follows,
            "the operator accepted this restart; this node has rejoined the cluster"
        );
        self.finish_admission();
        Ok((silent, claim))
    }
}
