//! The checks that a node makes on sign requests before it uses the log: policy, key and chain, all
//! in one read of the state.

use crate::consensus::Consensus;
use crate::liveness::Liveness;
use crate::proposals::authorization::{
    Admit, Authorization, AuthorizeError, Denied, NO_RECENT_ENTRY, awaited_resume,
};
use crate::proposals::barrier::Barriers;
use crate::same_network::SameNetwork;
use crate::types::Unavailable;
use consigner_base::time::now_ms;
use consigner_rules::message::SignPath;
use consigner_rules::slashing::AgreedDuty;
use consigner_rules::{SignRequest, State, Violation};
use std::sync::Arc;
use tokio::time::Instant;

/// How far a request has come.
pub enum Progress {
    /// It waits for a verdict.
    Undecided(AgreedDuty),
    /// It has its answer.
    Done(Result<Authorization, AuthorizeError>),
}

impl Progress {
    pub const fn is_undecided(&self) -> bool {
        matches!(self, Self::Undecided(_))
    }

    /// Whether this answer may be given only under a live lease. That applies to denials, and to
    /// unslashable messages, which are allowed or refused without going through the log. Both rely on
    /// the local copy of the state, which may be outdated on a node that has just reconnected. With a
    /// live lease, the node has applied every acknowledged change.
    const fn needs_lease(&self) -> bool {
        matches!(
            self,
            Self::Done(
                Ok(Authorization::Local)
                    | Err(AuthorizeError::Denied { .. }
                        | AuthorizeError::Refused {
                            log_index: None,
                            ..
                        })
            )
        )
    }

    /// Whether this answer may be given only after a read barrier. A key that is not held here may
    /// have just been imported elsewhere. So a node answers "unknown" only after applying
    /// everything that the leader had committed when the request arrived.
    const fn needs_barrier(&self) -> bool {
        matches!(self, Self::Done(Err(AuthorizeError::UnknownKey(_))))
    }
}

/// The result of checking a group of requests against one state.
pub struct Screened {
    /// One for each request, in order.
    pub progress: Vec<Progress>,
    /// The policy version under which the undecided requests were admitted. It is read under the
    /// same lock, so no policy change can come in between.
    pub policy_version: u64,
}

impl Screened {
    /// Fails the requests that `is_affected` selects.
    pub fn fail(&mut self, is_affected: fn(&Progress) -> bool, error: &AuthorizeError) {
        for progress in self
            .progress
            .iter_mut()
            .filter(|progress| is_affected(progress))
        {
            *progress = Progress::Done(Err(error.clone()));
        }
    }
}

/// Answers the sign requests that need no verdict, and admits the others.
pub struct Screener {
    pub consensus: Consensus,
    pub liveness: Arc<Liveness>,
    pub network: Arc<SameNetwork>,
    pub barriers: Barriers,
}

impl Screener {
    /// Checks the requests against the state. If an answer needs the lease or a barrier, waits for
    /// it once for all requests, and checks again.
    pub(super) async fn screen(
        &self,
        requests: &[SignRequest],
        admit: Admit<'_>,
        deadline: Instant,
    ) -> Screened {
        let mut lease_error = None;
        let mut barrier_result = None;
        loop {
            let has_lease = self.liveness.lease.is_alive();
            let network_check = self.network.check_applied_network(&self.consensus);
            let mut screened = self.consensus.read(|state| {
                // The lease can return before the first entry after an outage, which begins the hold.
                let awaits_hold =
                    has_lease && state.is_protected() && state.timeline().is_gap(now_ms(), None);
                let screen_one = |request| {
                    screen_request(state, request, admit, &network_check, awaits_hold)
                        .unwrap_or_else(|denial| Progress::Done(Err(denial)))
                };
                Screened {
                    progress: requests.iter().map(screen_one).collect(),
                    policy_version: state.cluster().policy_version,
                }
            });

            // If some requests still need a verdict, spend at most a quarter of the remaining time
            // on the lease or the barrier, so that those requests keep most of their time.
            let wait_deadline = if screened.progress.iter().any(Progress::is_undecided) {
                let remaining = deadline.saturating_duration_since(Instant::now());
                deadline - remaining * 3 / 4
            } else {
                deadline
            };

            if !has_lease
                && lease_error.is_none()
                && screened.progress.iter().any(Progress::needs_lease)
            {
                lease_error = self.liveness.await_lease(wait_deadline).await.err();
            } else if barrier_result.is_none()
                && screened.progress.iter().any(Progress::needs_barrier)
            {
                let timeout = wait_deadline.saturating_duration_since(Instant::now());
                // Boxed, so that the other requests do not carry this large future.
                barrier_result = Some(Box::pin(self.barriers.barrier(timeout)).await);
            } else {
                if let Some(error) = lease_error {
                    screened.fail(Progress::needs_lease, &error.into());
                }
                if let Some(Err(error)) = barrier_result {
                    screened.fail(Progress::needs_barrier, &error.into());
                }

                return screened;
            }
        }
    }

    /// Checks the undecided requests again under the current policy.
    pub(super) fn readmit(
        &self,
        requests: &[SignRequest],
        admit: Admit<'_>,
        screened: &mut Screened,
    ) {
        self.consensus.read(|state| {
            screened.policy_version = state.cluster().policy_version;
            for (request, progress) in requests.iter().zip(&mut screened.progress) {
                if progress.is_undecided()
                    && let Err(Denied(reason)) = admit(state, request)
                {
                    *progress = Progress::Done(Err(AuthorizeError::Denied { reason }));
                }
            }
        });
    }
}

fn screen_request(
    state: &State,
    request: &SignRequest,
    admit: Admit<'_>,
    network_check: &Result<(), Unavailable>,
    awaits_hold: bool,
) -> Result<Progress, AuthorizeError> {
    admit(state, request).map_err(|Denied(reason)| AuthorizeError::Denied { reason })?;

    if !state.holds(&request.public_key) {
        return Err(AuthorizeError::UnknownKey(request.public_key));
    }

    network_check.clone()?;
    let identity = state
        .identity()
        .ok_or_else(|| AuthorizeError::unavailable("the cluster is not initialised yet"))?;
    let expected = identity.genesis_validators_root;
    if let Some(got) = request
        .genesis_validators_root
        .filter(|got| *got != expected)
    {
        return Err(AuthorizeError::OtherChain { expected, got });
    }

    if let Some(reason) = awaited_resume(state) {
        return Err(reason.into());
    }

    if let SignPath::Agreed(duty) = request.path {
        return Ok(Progress::Undecided(duty));
    }

    if request.signing_type.is_signed_while_held() {
        return Ok(Progress::Done(Ok(Authorization::Local)));
    }

    // An aggregate or a sync committee message would make a held key seem to sign elsewhere.
    if let Some(hold) = state.hold_of(&request.public_key) {
        return Err(AuthorizeError::Refused {
            violation: Violation::Held(hold),
            log_index: None,
        });
    }
    if awaits_hold {
        return Err(AuthorizeError::unavailable(NO_RECENT_ENTRY));
    }
    Ok(Progress::Done(Ok(Authorization::Local)))
}
