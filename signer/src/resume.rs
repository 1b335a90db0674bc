//! Lets a restored or paused cluster sign again above a floor, or corrects the floors of a running
//! cluster.
//!
//! The call is refused if the floor is too close to the current time or too far from it, if the
//! clock is behind the data that was restored, or if a node of the old cluster still responds.

use crate::error::SignerError;
use crate::signer::Signer;
use crate::waits::BARRIER_DEADLINE;
use consigner_base::time::now_ms;
use consigner_raft::restore::{Ahead, ResumeAt, Resumption, Wait, resume_floor};
use consigner_rules::command::{Floor, Proposal, RULES_WITH_TIMELINE, Rejection, proposal};
use consigner_rules::timeline::Correction;
use consigner_rules::{Epoch, State};
use std::time::Duration;

/// The time allowed to commit one command, including a possible election.
const DEADLINE: Duration = Duration::from_secs(20);

/// What the operator asks for.
pub struct ResumeRequest {
    /// The first epoch to sign for. Without it, only the floors' source changes.
    pub at: Option<ResumeAt>,
    /// The highest justified epoch, which becomes that source.
    pub justified_epoch: Option<Epoch>,
    /// Whether `at` may be far ahead of the clock.
    pub allow_future: bool,
    /// Whether `justified_epoch` may be below a source that the cluster has signed.
    pub allow_lower_source: bool,
}

/// A request that has passed all checks. The public fields only describe it.
pub struct ResumePlan {
    proposal: Proposal<u64>,
    /// The highest floor that may remain.
    pub max_floor: Floor,
    /// The time until that floor has passed.
    pub wait: Option<Wait>,
    /// The validators whose records lie above it.
    pub ahead: Vec<Ahead>,
}

impl Signer {
    /// Checks the request against the clock and the cluster's records, and changes nothing.
    pub async fn plan_resume(&self, request: ResumeRequest) -> Result<ResumePlan, SignerError> {
        let cluster = &self.cluster;
        let justified_epoch = request.justified_epoch;
        cluster.barrier(BARRIER_DEADLINE).await?;
        cluster.check_slot_clock()?;
        self.floor
            .check_justified(cluster, justified_epoch, request.allow_lower_source)?;

        let asked_at_ms = now_ms();
        let (floor, wait, ahead) = self.plan_floor(request.at, request.allow_future).await?;
        let is_redundant = |state: &State| {
            !state.awaiting_floor()
                && justified_epoch.is_none()
                && highest_floor(state).is_some_and(|current| floor.reaches(&current))
        };
        if cluster.read(is_redundant) {
            return Err(match cluster.status().description.floor() {
                Some(floor) => {
                    SignerError::Conflict(format!("there is nothing to correct: {floor}"))
                }
                None => Rejection::NotAwaitingFloor.into(),
            });
        }

        let max_floor = Floor {
            source: justified_epoch.unwrap_or(floor.source),
            ..floor
        };

        let proposal = if cluster.supports_rules(RULES_WITH_TIMELINE).await {
            proposal::correct_floors(Correction {
                asked_at_ms,
                limit: max_floor,
                justified: justified_epoch,
            })
        } else {
            if !ahead.is_empty() {
                cluster
                    .may_resume_below_histories()
                    .await
                    .map_err(|error| SignerError::Conflict(error.to_string()))?;
            }
            proposal::resume(max_floor)
        };

        Ok(ResumePlan {
            proposal,
            max_floor,
            wait,
            ahead,
        })
    }

    /// Carries out the plan, and returns how many validators have a history below their floor.
    pub async fn resume(&self, plan: ResumePlan) -> Result<u64, SignerError> {
        Ok(self.cluster.commit(plan.proposal, DEADLINE).await?.answer)
    }

    /// The highest of the floors that [`Self::resume`] can correct.
    #[must_use]
    pub fn highest_floor(&self) -> Option<Floor> {
        self.cluster.read(highest_floor)
    }

    /// Returns the highest floor that may remain after the call, the time until that floor has
    /// passed, and the validators whose records lie above it.
    async fn plan_floor(
        &self,
        resume_at: Option<ResumeAt>,
        allow_future: bool,
    ) -> Result<(Floor, Option<Wait>, Vec<Ahead>), SignerError> {
        let cluster = &self.cluster;
        if cluster.read(State::awaits_first_resume) {
            cluster
                .may_resume(now_ms())
                .await
                .map_err(|why| SignerError::Conflict(why.to_string()))?;
        } else if let Some(reason) = cluster.lacks_records() {
            // Do not resume yet: the next log entry may pause the cluster, and the operator must
            // see a pause before ending it.
            return Err(SignerError::Unavailable(reason.to_owned()));
        } else if cluster.read(State::awaiting_floor) {
            cluster
                .check_sole_signer()
                .await
                .map_err(|why| SignerError::Conflict(why.to_string()))?;
        }

        let (is_awaiting_floor, current_floor) =
            cluster.read(|state| (state.awaiting_floor(), highest_floor(state)));
        match (resume_at, is_awaiting_floor, current_floor) {
            (_, false, None) => Err(Rejection::NotAwaitingFloor.into()),
            (None, false, Some(floor)) => Ok((floor, None, Vec::new())),
            (None, true, _) => Err(SignerError::Conflict(
                "the cluster is waiting to be resumed, so a justified epoch alone is not enough: \
                 see `consigner cluster status`, then repeat the call with \"at\" (--at-epoch) as \
                 well"
                    .to_owned(),
            )),
            (Some(resume_at), _, _) => {
                let clock = self.clock();
                let resumption = cluster
                    .read(|state| resume_floor(clock, resume_at, now_ms(), state, allow_future));
                let Resumption {
                    floor, wait, ahead, ..
                } = resumption.map_err(|error| SignerError::Invalid(error.to_string()))?;
                Ok((floor, Some(wait), ahead))
            }
        }
    }
}

/// The maximum of all floors that can be corrected: those of the keys and that of the cluster.
fn highest_floor(state: &State) -> Option<Floor> {
    let key_floors = state
        .validators()
        .filter_map(|(_, validator)| validator.floor);
    key_floors
        .chain(state.timeline().floor())
        .map(|floor| floor.marks)
        .reduce(Floor::max)
}
