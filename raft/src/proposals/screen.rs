//! The checks that a node makes on sign requests before it uses the log: policy, key and chain, all
//! in one read of the state.

use crate::cluster::Cluster;
use crate::proposals::authorization::{Admit, Authorization, AuthorizeError, awaited_resume};
use crate::types::Unavailable;
use consigner_rules::message::SignPath;
use consigner_rules::slashing::AgreedDuty;
use consigner_rules::{SignRequest, State};
use tokio::time::Instant;

/// How far a request has come.
pub enum Progress {
    /// It waits for a verdict.
    Open(AgreedDuty),
    /// It has its answer.
    Done(Result<Authorization, AuthorizeError>),
}

impl Progress {
    pub const fn is_open(&self) -> bool {
        matches!(self, Self::Open(_))
    }

    /// Only a node with a live lease may deny a request: one that has just reconnected may have an
    /// outdated policy. The same goes for allowing a request that gets no verdict. With a live
    /// lease, this node knows every acknowledged change.
    const fn needs_lease(&self) -> bool {
        matches!(
            self,
            Self::Done(Ok(Authorization::Local(_)) | Err(AuthorizeError::Denied { .. }))
        )
    }

    /// A key that is not held here may have just been imported elsewhere. So a node answers
    /// "unknown" only after applying everything that the leader had committed when the request
    /// arrived.
    const fn needs_barrier(&self) -> bool {
        matches!(self, Self::Done(Err(AuthorizeError::UnknownKey(_))))
    }
}

/// The result of checking a group of requests against one state.
pub struct Screened {
    /// One for each request, in order.
    pub progress: Vec<Progress>,
    /// The policy version under which the open requests were admitted. It is read under the same
    /// lock, so no policy change can come in between.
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

impl Cluster {
    /// Checks the requests against the state. If an answer needs the lease or a barrier, waits for
    /// it once for all requests, and checks again.
    pub(super) async fn screen(
        &self,
        requests: &[SignRequest],
        admit: Admit<'_>,
        deadline: Instant,
    ) -> Screened {
        let mut lease_error = None;
        let mut barrier = None;
        loop {
            let has_lease = self.liveness.lease.is_alive();
            let network = self.signs_for_its_network();
            let mut screened = self.read(|state| {
                let judge = |request| {
                    screen_request(state, request, admit, &network)
                        .unwrap_or_else(|denial| Progress::Done(Err(denial)))
                };
                Screened {
                    progress: requests.iter().map(judge).collect(),
                    policy_version: state.cluster().policy_version,
                }
            });

            // Requests that only need a verdict keep most of their time, however long the others
            // could wait.
            let until = if screened.progress.iter().any(Progress::is_open) {
                deadline - deadline.saturating_duration_since(Instant::now()) * 3 / 4
            } else {
                deadline
            };

            if !has_lease
                && lease_error.is_none()
                && screened.progress.iter().any(Progress::needs_lease)
            {
                lease_error = self.liveness.await_lease(until).await.err();
            } else if barrier.is_none() && screened.progress.iter().any(Progress::needs_barrier) {
                barrier = Some(
                    self.barrier(until.saturating_duration_since(Instant::now()))
                        .await,
                );
            } else {
                if let Some(error) = lease_error {
                    screened.fail(Progress::needs_lease, &error.into());
                }
                if let Some(Err(error)) = barrier {
                    screened.fail(Progress::needs_barrier, &error.into());
                }

                return screened;
            }
        }
    }

    /// Checks the open requests again under the current policy.
    pub(super) fn readmit(
        &self,
        requests: &[SignRequest],
        admit: Admit<'_>,
        screened: &mut Screened,
    ) {
        self.read(|state| {
            screened.policy_version = state.cluster().policy_version;
            for (request, progress) in requests.iter().zip(&mut screened.progress) {
                if progress.is_open()
                    && let Err(reason) = admit(state, request)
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
    network: &Result<(), Unavailable>,
) -> Result<Progress, AuthorizeError> {
    admit(state, request).map_err(|reason| AuthorizeError::Denied { reason })?;

    if !state.holds(&request.public_key) {
        return Err(AuthorizeError::UnknownKey(request.public_key));
    }

    network.clone()?;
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

    match (&request.path, request.unslashable()) {
        (SignPath::Agreed(duty), _) => Ok(Progress::Open(*duty)),
        (SignPath::Local(_), Some(unslashable)) => {
            Ok(Progress::Done(Ok(Authorization::Local(unslashable))))
        }
        // `unslashable` answers `Some` for every local path; without one there is no authorization.
        (SignPath::Local(_), None) => Err(AuthorizeError::unavailable(
            "the request is neither slashable nor unslashable",
        )),
    }
}
