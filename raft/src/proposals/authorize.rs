//! Gets the verdict on a sign request, here or from the leader. Permits are minted in [`crate::cluster`] alone.

use crate::clock;
use crate::cluster::Cluster;
use crate::due_floor::FLOOR_IS_DUE;
use crate::liveness::lease::Lease;
use crate::peer::latency::Work;
use crate::peer::wire::{self, Failure};
use crate::proposals::authorization::{AWAITING_FLOOR, Admit, Authorization, AuthorizeError, Routing};
use crate::proposals::batcher::Batcher;
use crate::proposals::trace;
use crate::types::{Leadership, Logged};
use consigner_base::trace::{Context, Kind, Span};
use consigner_rules::message::SignPath;
use consigner_rules::primitives::RequestId;
use consigner_rules::slashing::AgreedDuty;
use consigner_rules::{Command, Outcome, Ruling, SignIntent, SignRequest, State, Verdict};
use http::HeaderMap;
use openraft::ServerState;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// A request that must be agreed, and who asks.
#[derive(Clone, Copy)]
struct AgreedRequest<'a> {
    request: &'a SignRequest,
    duty: AgreedDuty,
    peer: &'a str,
    admit: Admit<'a>,
}

/// The most extra waiting time for distant nodes: Nimbus gives up at 3 s.
const FARTHER: Duration = Duration::from_millis(700);

/// Pause between tries while an election is on; short against the election itself.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// How often a request is readmitted because the policy changed while it was in flight.
const STALE_TRIES: u32 = 5;

impl Cluster {
    /// Everything of `authorize` but minting.
    pub(crate) async fn obtain_authorization(
        &self,
        request: &SignRequest,
        peer: &str,
        routing: Routing,
        admit: Admit<'_>,
    ) -> Result<Authorization, AuthorizeError> {
        // Elections take longer between distant nodes; requests that wait for one must not time out because of that.
        let deadline = Instant::now() + self.liveness.timing.leader_wait + (self.pace() * 2).min(FARTHER);
        self.check_admission(admit, deadline).await?;
        self.check_key_and_chain(request, deadline).await?;
        match (&request.path, request.unslashable()) {
            (SignPath::Agreed(duty), _) => {
                self.takes_proposals().map_err(|error| unavailable(&error.reason))?;
                let asked = AgreedRequest { request, duty: *duty, peer, admit };
                self.agree(&asked, routing, deadline).await.map(Authorization::Agreed)
            }
            (SignPath::Local(_), Some(unslashable)) => {
                self.liveness.await_lease(deadline).await.map_err(|error| unavailable(&error.reason))?;
                // After the wait: with a live lease this node knows every change that was acknowledged.
                self.read(admit).map_err(denied)?;
                if self.read(State::awaiting_floor) {
                    return Err(unavailable(AWAITING_FLOOR));
                }
                Ok(Authorization::Local(unslashable))
            }
            // `unslashable` answers `Some` for every local path; without one there is no authorization.
            (SignPath::Local(_), None) => Err(unavailable("the request is neither slashable nor unslashable")),
        }
    }

    /// "No" is said only by a node with a live lease: one that comes back may know an older policy than the cluster's.
    /// A "yes" is asked for again where it counts.
    async fn check_admission(&self, admit: Admit<'_>, deadline: Instant) -> Result<(), AuthorizeError> {
        if self.read(admit).is_ok() {
            return Ok(());
        }
        self.liveness.await_lease(deadline).await.map_err(|error| unavailable(&error.reason))?;
        self.read(admit).map_err(denied)
    }

    /// A key that is not held here may have just been imported elsewhere. So a node answers "unknown" only after
    /// applying everything that the leader had committed when the request arrived.
    async fn check_key_and_chain(&self, request: &SignRequest, deadline: Instant) -> Result<(), AuthorizeError> {
        let held = || self.read(|state| state.holds(&request.public_key));
        if !held() {
            let left = deadline.saturating_duration_since(Instant::now());
            self.barrier(left).await.map_err(|error| unavailable(&error.reason))?;
            if !held() {
                return Err(AuthorizeError::UnknownKey(request.public_key));
            }
        }
        self.signs_for_its_network().map_err(|error| unavailable(&error.reason))?;
        let expected = self.read(|state| state.identity().map(|identity| identity.genesis_validators_root));
        match (request.genesis_validators_root, expected) {
            (Some(got), Some(expected)) if got != expected => Err(AuthorizeError::OtherChain { expected, got }),
            (_, None) => Err(unavailable("the cluster is not initialised yet")),
            (_, Some(_)) => Ok(()),
        }
    }

    /// Submits an intent to the leader, retrying through elections until the deadline. Sending it twice is harmless:
    /// the second verdict is `Repeat`.
    async fn agree(
        &self,
        asked: &AgreedRequest<'_>,
        routing: Routing,
        deadline: Instant,
    ) -> Result<Logged<Verdict>, AuthorizeError> {
        let mut reason = "no leader is known".to_owned();
        let mut least = self.liveness.timing.forward_try;
        let mut stale = 0;
        let mut leader = self.liveness.elections.watch_leader();
        loop {
            leader.borrow_and_update();
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(unavailable(&reason));
            }
            let intent = self.intent(asked)?;
            let tried = match self.leadership() {
                _ if self.accepts_intents() => tokio::time::timeout(left, self.record(intent.clone(), None)).await,
                Leadership::Other { id, member } => {
                    if routing == Routing::Redirect && !member.api_url.is_empty() && self.is_there(id) {
                        return Err(AuthorizeError::Redirect { api_url: member.api_url });
                    }
                    let time_limit = self.peers.links.latencies.time_limit(id, Work::Agree, least).min(left);
                    let ask = self.proposals.forwarder.ask((id, member), intent.clone(), time_limit);
                    tokio::time::timeout(time_limit, self.consensus.unless_deposed(id, ask))
                        .await
                        .map(|asked| asked.unwrap_or(Err(Failure::Unknown)))
                }
                Leadership::This | Leadership::Unknown => {
                    Ok(Err(Failure::Unreachable("no leader is known".to_owned())))
                }
            };
            match tried {
                Ok(Ok(logged)) if answers(&logged.answer, &intent) => match logged.answer.ruling {
                    Ruling::Safe | Ruling::Repeat => return Ok(logged),
                    Ruling::Refused(violation) => {
                        return Err(AuthorizeError::Refused { violation, log_index: logged.index });
                    }
                    Ruling::UnknownKey => return Err(AuthorizeError::UnknownKey(intent.public_key)),
                    Ruling::AwaitingFloor => return Err(unavailable(AWAITING_FLOOR)),
                    Ruling::Stale { policy_version } => {
                        stale += 1;
                        "the access policy changed on the way".clone_into(&mut reason);
                        if stale == STALE_TRIES || !self.await_policy(policy_version, deadline).await {
                            return Err(unavailable(&reason));
                        }
                    }
                },
                Ok(Ok(_)) => "the verdict belongs to another request".clone_into(&mut reason),
                Ok(Err(Failure::Overloaded)) => return Err(unavailable("too many requests are waiting")),
                Ok(Err(failure)) => reason = failure.to_string(),
                Err(_) => {
                    "no quorum agreed in time".clone_into(&mut reason);
                    least = least.saturating_mul(2);
                }
            }
            self.pause_for_leader(&mut leader).await;
        }
    }

    /// The pause between two tries; over at once when the leader changes.
    async fn pause_for_leader(&self, leader: &mut watch::Receiver<Option<u64>>) {
        // An error only means that the watcher has ended; the pause is short.
        drop(tokio::time::timeout(RETRY_PAUSE, leader.changed()).await);
    }

    /// Whether a client may be redirected to this leader: it answered recently and its process is not known to be gone.
    /// Otherwise clients would be sent to a dead leader until the next election.
    fn is_there(&self, leader: u64) -> bool {
        self.liveness.lease.vouches_for(leader) && self.peers.links.is_connected(leader)
    }

    /// Waits until this node has applied the given policy version. Returns whether it did in time.
    async fn await_policy(&self, version: u64, deadline: Instant) -> bool {
        let mut applied = self.consensus.applied.watch_index();
        let known = applied.wait_for(|_| self.read(|state| state.cluster().policy_version >= version));
        tokio::time::timeout_at(deadline, known).await.is_ok_and(|known| known.is_ok())
    }

    /// The admission and the version that it holds for are read under one lock: between the two no policy can come.
    fn intent(&self, asked: &AgreedRequest<'_>) -> Result<SignIntent, AuthorizeError> {
        let AgreedRequest { request, duty, peer, admit } = *asked;
        let mut random = [0_u8; 8];
        getrandom::fill(&mut random).map_err(|_| unavailable("the system has no randomness"))?;
        let policy_version =
            self.read(|state| admit(state).map(|()| state.cluster().policy_version)).map_err(denied)?;
        Ok(SignIntent {
            request_id: RequestId::new(self.node_id(), random),
            public_key: request.public_key,
            duty,
            signing_root: request.signing_root,
            peer: peer.chars().take(PEER_CHARS_MAX).collect(),
            policy_version,
        })
    }

    /// [`Self::submit`] in a span: below that of the `follower` that forwarded the intent, or below the current one.
    async fn record(&self, intent: SignIntent, follower: Option<Context>) -> Result<Logged<Verdict>, Failure> {
        let span =
            if follower.is_some() { Span::server("record", follower) } else { Span::child("record", Kind::Internal) };
        span.around(self.submit(intent), trace::describe).await
    }

    /// Submits an intent to the local batcher; only a leader has use for it.
    pub(crate) async fn submit(&self, intent: SignIntent) -> Result<Logged<Verdict>, Failure> {
        if self.floor.is_due() {
            return Err(Failure::Unreachable(FLOOR_IS_DUE.to_owned()));
        }
        let handed = clock::Instant::now();
        let Logged { index, answer } =
            order(&self.proposals.batcher, &self.liveness.lease, self.node_id(), intent).await?;
        self.liveness.elections.quorum_acked(handed);
        let Outcome::Judged(answer) = answer else { return Err(Failure::Unknown) };
        Ok(Logged { index, answer })
    }

    /// Answers a follower's intents, in order.
    pub(crate) async fn authorize_forwarded(&self, intents: wire::Authorize, headers: &HeaderMap) -> wire::Authorized {
        if !self.accepts_intents() {
            return vec![Err(Failure::NotLeader { node: self.node_id() }); intents.len()];
        }
        if self.disk.is_starved() {
            return vec![Err(Failure::Unreachable("its disk is full".to_owned())); intents.len()];
        }
        let contexts = trace::contexts(headers);
        let record = |(position, intent)| self.record(intent, contexts.get(&position).copied());
        futures::future::join_all(intents.into_iter().enumerate().map(record)).await
    }

    /// Whether intents can be ordered here. Verdicts are reached in `apply`, so a newly elected leader need not have
    /// applied an entry of its term, as it must for [`Leadership::This`].
    fn accepts_intents(&self) -> bool {
        let is_leader = self.consensus.raft.metrics().borrow().state == ServerState::Leader;
        is_leader && !self.liveness.is_stopping() && !self.liveness.elections.is_suspended()
    }
}

/// Has an intent agreed under the leader `me`. The agreement renews its lease; the lease never stands in for one.
pub async fn order(batcher: &Batcher, lease: &Lease, me: u64, intent: SignIntent) -> Result<Logged<Outcome>, Failure> {
    let handed = clock::Instant::now();
    let agreed = batcher.submit(Command::Sign(intent)).await?;
    // A quorum has acknowledged an entry that was proposed after `handed`, which says as much as a confirmation that
    // was asked for then. On slow disks the entries come through while confirmations, which wait behind them, do
    // not; what was agreed must not wait for those before it may leave.
    lease.renew(me, handed);
    Ok(agreed)
}

/// Longest client name kept with a record; names come from certificates that the operator's CA signed.
const PEER_CHARS_MAX: usize = 128;

/// Whether a verdict speaks of this very intent: a late, shifted or duplicated reply must not bless another root.
fn answers(verdict: &Verdict, intent: &SignIntent) -> bool {
    verdict.request_id == intent.request_id
        && verdict.public_key == intent.public_key
        && verdict.duty == intent.duty
        && verdict.signing_root == intent.signing_root
}

fn denied(reason: String) -> AuthorizeError {
    AuthorizeError::Denied { reason }
}

fn unavailable(reason: &str) -> AuthorizeError {
    AuthorizeError::Unavailable { reason: reason.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_rules::{PublicKey, Root};

    #[test]
    fn a_verdict_on_another_root_answers_nothing() {
        let intent = SignIntent {
            request_id: RequestId([1; 16]),
            public_key: PublicKey([2; 48]),
            duty: AgreedDuty::Block { slot: 3 },
            signing_root: Root([4; 32]),
            peer: "client".to_owned(),
            policy_version: 1,
        };
        let verdict = Verdict {
            request_id: intent.request_id,
            public_key: intent.public_key,
            duty: intent.duty,
            signing_root: intent.signing_root,
            ruling: Ruling::Safe,
        };
        assert!(answers(&verdict, &intent));
        assert!(!answers(&Verdict { signing_root: Root([5; 32]), ..verdict.clone() }, &intent));
        assert!(!answers(&Verdict { request_id: RequestId([5; 16]), ..verdict.clone() }, &intent));
        assert!(!answers(&Verdict { public_key: PublicKey([5; 48]), ..verdict.clone() }, &intent));
        assert!(!answers(&Verdict { duty: AgreedDuty::Block { slot: 4 }, ..verdict }, &intent));
    }
}
