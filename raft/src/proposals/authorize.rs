//! Obtains the verdicts on sign requests, locally or from the leader, and makes their permits.

use crate::consensus::Consensus;
use crate::disk::guard::DiskGuard;
use crate::liveness::Liveness;
use crate::peer::Peers;
use crate::peer::wire::{self, Failure};
use crate::proposals::authorization::{Admit, Authorization, AuthorizeError, Routing};
use crate::proposals::batcher::name_bytes_max;
use crate::proposals::permit::SignPermit;
use crate::proposals::screen::{Progress, Screened, Screener};
use crate::proposals::sequencer::Sequencer;
use crate::proposals::{Proposals, trace};
use crate::types::{Leadership, Logged};
use consigner_base::trace::{Kind, Span};
use consigner_rules::primitives::RequestId;
use consigner_rules::{Ruling, SignIntent, SignRequest, Verdict};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Sign requests that arrived together, and the client that sent them.
#[derive(Clone, Copy)]
pub struct RequestGroup<'a> {
    pub requests: &'a [SignRequest],
    pub peer: &'a str,
    pub routing: Routing,
    pub admit: Admit<'a>,
}

/// Why an attempt did not produce a final verdict.
enum RetryReason {
    /// The policy changed while the request was in flight. Holds the new policy version.
    Stale(u64),
    Failed(Failure),
    /// The verdict is for a different intent than the one that was sent.
    Misdirected,
}

/// Caps the extra waiting time granted for distant nodes, because Nimbus gives up at 3 s.
const DISTANCE_ALLOWANCE_MAX: Duration = Duration::from_millis(700);

/// Pause between attempts during an election; short compared with the election itself.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// How often a request is readmitted because the policy changed while it was in flight.
const STALE_ATTEMPTS_MAX: u32 = 5;

/// Longest client name kept with a record; names come from certificates that the operator's CA
/// signed.
const PEER_CHARS_MAX: usize = 128;

const NO_LEADER: &str = "no leader is known";

/// Takes sign requests from their arrival to their verdicts.
pub struct Authorizer {
    pub consensus: Consensus,
    pub proposals: Arc<Proposals>,
    pub peers: Arc<Peers>,
    pub liveness: Arc<Liveness>,
    pub disk: Arc<DiskGuard>,
    pub screener: Screener,
    pub sequencer: Sequencer,
}

impl Authorizer {
    /// One permit or error for each request, in order.
    pub async fn authorize(
        &self,
        group: RequestGroup<'_>,
    ) -> Vec<Result<SignPermit, AuthorizeError>> {
        // Elections take longer between distant nodes; requests that wait for one must not time out
        // because of that.
        let deadline = Instant::now()
            + self.liveness.timing.leader_wait
            + (self.peers.quorum_latency(&self.consensus) * 2).min(DISTANCE_ALLOWANCE_MAX);

        let mut screened = self
            .screener
            .screen(group.requests, group.admit, deadline)
            .await;
        if screened.progress.iter().any(Progress::is_undecided) {
            let result = tokio::select! {
                result = self.obtain_verdicts(group, &mut screened, deadline) => result,
                never = self.liveness.elections.report_waiting_duty() => match never {},
            };
            if let Err(error) = result {
                screened.fail(Progress::is_undecided, &error);
            }
        }

        let answers = screened.progress.into_iter().zip(group.requests);
        answers
            .map(|(progress, request)| make_permit(progress, request))
            .collect()
    }

    /// Submits the undecided requests to the leader together, retrying through elections until the
    /// deadline. Sending an intent twice is harmless: the second verdict is `Repeat`. A returned
    /// error applies to every request that is still undecided.
    async fn obtain_verdicts(
        &self,
        group: RequestGroup<'_>,
        screened: &mut Screened,
        deadline: Instant,
    ) -> Result<(), AuthorizeError> {
        self.disk.check_room_for_proposals()?;

        let mut last_reason = None;
        let mut stale_retries = 0;
        let mut leader_changes = self.liveness.elections.watch_leader();

        while screened.progress.iter().any(Progress::is_undecided) {
            leader_changes.borrow_and_update();
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return Err(AuthorizeError::unavailable(
                    last_reason.as_deref().unwrap_or(NO_LEADER),
                ));
            }

            let intents = self.build_intents(group, screened);
            let response = self
                .submit_once(intents.clone(), group.routing, remaining)
                .await?;
            let retry = match response {
                Ok(verdicts) => apply_verdicts(screened, &intents, verdicts),
                Err(failure) => Some(RetryReason::Failed(failure)),
            };

            let reason = match retry {
                None => break,
                Some(RetryReason::Stale(version)) => {
                    stale_retries += 1;
                    let reason = "the access policy changed during the request";
                    if stale_retries == STALE_ATTEMPTS_MAX
                        || !self.await_policy(version, deadline).await
                    {
                        return Err(AuthorizeError::unavailable(reason));
                    }
                    reason.to_owned()
                }
                Some(RetryReason::Failed(failure @ (Failure::Overloaded | Failure::TooLarge))) => {
                    return Err(AuthorizeError::Unavailable {
                        reason: failure.to_string(),
                    });
                }
                Some(RetryReason::Failed(failure)) => failure.to_string(),
                Some(RetryReason::Misdirected) => {
                    "the decision that was received belongs to another request".to_owned()
                }
            };

            last_reason = Some(reason);
            self.pause_for_leader(&mut leader_changes).await;
            self.screener.readmit(group.requests, group.admit, screened);
        }

        Ok(())
    }

    /// Hands intents to the leader, wherever it is.
    async fn submit_once(
        &self,
        intents: Vec<SignIntent>,
        routing: Routing,
        remaining: Duration,
    ) -> Result<Result<wire::Authorized, Failure>, AuthorizeError> {
        if self.sequencer.accepts_intents() {
            let record = Span::child("record", Kind::Internal)
                .around(self.sequencer.submit(intents), trace::record_attempt);
            let response = tokio::time::timeout(remaining, record).await;
            return Ok(response.unwrap_or(Err(Failure::Unknown)));
        }

        let Leadership::Other { id, member } = self.liveness.leadership(&self.consensus) else {
            return Ok(Err(Failure::Unreachable(NO_LEADER.to_owned())));
        };
        if routing == Routing::Redirect && !member.api_url.is_empty() && self.can_redirect_to(id) {
            return Err(AuthorizeError::Redirect {
                api_url: member.api_url,
            });
        }

        // A slow leader is not asked again: that would add to its work, and start the wait anew.
        let forward = self
            .proposals
            .forwarder
            .forward((id, member), intents, remaining);
        let response = tokio::select! {
            response = self.consensus.unless_deposed(id, forward) => response,
            () = self.until_connection_is_lost(id) => None,
            () = tokio::time::sleep(remaining) => None,
        };
        Ok(response.unwrap_or(Err(Failure::Unknown)))
    }

    /// Returns once other calls, such as the lease's pings, have found the connection to be dead.
    async fn until_connection_is_lost(&self, leader: u64) {
        let silences = self.peers.links.silences(leader);
        while self.peers.links.silences(leader) == silences {
            tokio::time::sleep(self.liveness.timing.forward_try).await;
        }
    }

    /// Pauses between two attempts. Returns early when the leader changes.
    async fn pause_for_leader(&self, leader_changes: &mut watch::Receiver<Option<u64>>) {
        // An error only means that the watcher has ended; the pause is short.
        drop(tokio::time::timeout(RETRY_PAUSE, leader_changes.changed()).await);
    }

    /// Whether a client may be redirected to this leader. The leader must have answered recently
    /// and still be connected, or clients would be sent to a dead node until the next election. It
    /// must also have its keys, so that it can sign.
    fn can_redirect_to(&self, leader: u64) -> bool {
        self.liveness.lease.is_fresh_under(leader)
            && self.peers.links.is_connected(leader)
            && !self.liveness.leader_lacks_keys()
    }

    /// Waits until this node has applied the given policy version. Returns whether it did in time.
    async fn await_policy(&self, version: u64, deadline: Instant) -> bool {
        let mut applied = self.consensus.applied.watch_index();
        let caught_up = applied.wait_for(|_| {
            self.consensus
                .read(|state| state.cluster().policy_version >= version)
        });
        tokio::time::timeout_at(deadline, caught_up)
            .await
            .is_ok_and(|caught_up| caught_up.is_ok())
    }

    /// One intent for each undecided request, under the policy version that admitted it.
    fn build_intents(&self, group: RequestGroup<'_>, screened: &Screened) -> Vec<SignIntent> {
        let count = screened
            .progress
            .iter()
            .filter(|progress| progress.is_undecided())
            .count();
        let peer = truncated_client_name(group.peer, count);

        let to_intent = |(request, progress): (&SignRequest, &Progress)| {
            let Progress::Undecided(duty) = progress else {
                return None;
            };
            Some(SignIntent {
                // The request id need not be secret or unique, because a verdict must also match
                // the key, the duty and the root.
                request_id: RequestId::new(self.consensus.node_id, fastrand::u64(..).to_be_bytes()),
                public_key: request.public_key,
                duty: *duty,
                signing_root: request.signing_root,
                peer: peer.to_owned(),
                policy_version: screened.policy_version,
            })
        };

        let mut intents = Vec::with_capacity(count);
        intents.extend(
            group
                .requests
                .iter()
                .zip(&screened.progress)
                .filter_map(to_intent),
        );
        intents
    }
}

fn make_permit(progress: Progress, request: &SignRequest) -> Result<SignPermit, AuthorizeError> {
    let Progress::Done(answer) = progress else {
        return Err(AuthorizeError::unavailable(
            "no decision was received for this request",
        ));
    };

    match answer? {
        Authorization::Agreed(verdict) => SignPermit::from_verdict(&verdict).ok_or_else(|| {
            AuthorizeError::unavailable(
                "the cluster's decision on this request does not allow signing",
            )
        }),
        Authorization::Local => Ok(SignPermit::unrecorded(request)),
    }
}

/// The client's name, truncated if necessary so that this many intents fit one entry.
fn truncated_client_name(name: &str, intent_count: usize) -> &str {
    let end_by_chars = name
        .char_indices()
        .nth(PEER_CHARS_MAX)
        .map_or(name.len(), |(offset, _)| offset);
    let end = end_by_chars.min(name_bytes_max(intent_count));
    &name[..name.floor_char_boundary(end)]
}

/// Applies the verdicts on `intents` to the undecided requests. Returns the reason to retry if any
/// request remains undecided. An answer can be partial if the leader has spread the intents over
/// several entries, of which only some were committed.
fn apply_verdicts(
    screened: &mut Screened,
    intents: &[SignIntent],
    verdicts: wire::Authorized,
) -> Option<RetryReason> {
    let mut verdicts = verdicts.into_iter();
    let mut retry = None;

    for (progress, intent) in screened
        .progress
        .iter_mut()
        .filter(|progress| progress.is_undecided())
        .zip(intents)
    {
        let verdict = verdicts.next().unwrap_or(Err(Failure::Unknown));
        match interpret_verdict(intent, verdict) {
            Ok(answer) => *progress = Progress::Done(answer),
            Err(reason) => retry = Some(reason),
        }
    }

    retry
}

fn interpret_verdict(
    intent: &SignIntent,
    result: Result<Logged<Verdict>, Failure>,
) -> Result<Result<Authorization, AuthorizeError>, RetryReason> {
    let logged = result.map_err(RetryReason::Failed)?;
    if !is_verdict_for(&logged.answer, intent) {
        return Err(RetryReason::Misdirected);
    }

    Ok(match logged.answer.ruling {
        Ruling::Safe | Ruling::Repeat => Ok(Authorization::Agreed(logged)),
        Ruling::Refused(violation) => Err(AuthorizeError::Refused {
            violation,
            log_index: Some(logged.index),
        }),
        Ruling::UnknownKey => Err(AuthorizeError::UnknownKey(intent.public_key)),
        Ruling::AwaitingFloor => Err(AuthorizeError::unavailable(
            "the cluster signs nothing until `consigner cluster resume`; `consigner cluster status` says why",
        )),
        Ruling::Stale { policy_version } => return Err(RetryReason::Stale(policy_version)),
    })
}

/// Whether a verdict is for exactly this intent. A late, misaligned or duplicated reply must not
/// authorize another root.
fn is_verdict_for(verdict: &Verdict, intent: &SignIntent) -> bool {
    verdict.request_id == intent.request_id
        && verdict.public_key == intent.public_key
        && verdict.duty == intent.duty
        && verdict.signing_root == intent.signing_root
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_rules::slashing::AgreedDuty;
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

        assert!(is_verdict_for(&verdict, &intent));
        assert!(!is_verdict_for(
            &Verdict {
                signing_root: Root([5; 32]),
                ..verdict.clone()
            },
            &intent
        ));
        assert!(!is_verdict_for(
            &Verdict {
                request_id: RequestId([5; 16]),
                ..verdict.clone()
            },
            &intent
        ));
        assert!(!is_verdict_for(
            &Verdict {
                public_key: PublicKey([5; 48]),
                ..verdict.clone()
            },
            &intent
        ));
        assert!(!is_verdict_for(
            &Verdict {
                duty: AgreedDuty::Block { slot: 4 },
                ..verdict
            },
            &intent
        ));
    }
}
