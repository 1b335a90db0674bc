//! Lets a restored or paused cluster sign again above a floor, or corrects the floors of a running
//! cluster. Also carries out the operator's orders about held keys.
//!
//! The call is refused if the floor is too close to the current time or too far from it, if the
//! clock is behind the data that was restored, or if a node of the old cluster still responds.

use crate::error::SignerError;
use crate::signer::Signer;
use crate::waits::BARRIER_DEADLINE;
use consigner_base::time::now_ms;
use consigner_raft::Listeners;
use consigner_raft::restore::{Resumption, resume_floor};
use consigner_rules::command::{Floor, Proposal, RULES_WITH_TIMELINE, Rejection, proposal};
use consigner_rules::hold::HoldChange;
use consigner_rules::timeline::Correction;
use consigner_rules::{Epoch, State};
use consigner_status::{Ahead, ResumeAt, Wait};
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
    pub holds: HoldAction,
}

/// What becomes of held keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HoldAction {
    /// Nothing.
    Keep,
    /// The other signer is stopped, so blocked keys are watched anew.
    Unblock,
    /// There is no other signer, so the keys that are not blocked start without evidence.
    Override,
}

/// A request that has passed all checks. The public fields only describe it.
pub struct ResumePlan {
    correction: Option<Proposal<u64>>,
    holds: HoldAction,
    /// The highest floor that may remain; `None` if the floors stay as they are.
    pub max_floor: Option<Floor>,
    /// The time until that floor has passed.
    pub wait: Option<Wait>,
    /// The validators whose records lie above it.
    pub ahead: Vec<Ahead>,
}

/// The cluster runs, and the request would change none of its floors.
struct NothingToCorrect;

impl Signer {
    /// Checks the request against the clock and the cluster's records, and starts no key.
    pub async fn plan_resume(&self, request: ResumeRequest) -> Result<ResumePlan, SignerError> {
        self.cluster.barrier(BARRIER_DEADLINE).await?;
        // First, so that a restored cluster holds its keys.
        self.turn_protection_on().await?;

        let has_hold_work = request.holds == HoldAction::Override
            || (request.holds == HoldAction::Unblock
                && self.cluster.read(State::blocked_key_count) > 0);
        match self.plan_correction(&request).await? {
            Ok(plan) => Ok(plan),
            Err(NothingToCorrect) if has_hold_work => Ok(ResumePlan {
                correction: None,
                holds: request.holds,
                max_floor: None,
                wait: None,
                ahead: Vec::new(),
            }),
            Err(NothingToCorrect) => Err(self.explain_nothing_to_correct()),
        }
    }

    fn explain_nothing_to_correct(&self) -> SignerError {
        let description = self.cluster.status().description;
        if let Some(group) = description.holds.groups.first() {
            return SignerError::Conflict(format!(
                "there is nothing to correct: {} keys are {}. {}",
                group.keys, group.why, group.cure
            ));
        }
        match description.floor() {
            Some(floor) => SignerError::Conflict(format!("there is nothing to correct: {floor}")),
            None => Rejection::NotAwaitingFloor.into(),
        }
    }

    async fn plan_correction(
        &self,
        request: &ResumeRequest,
    ) -> Result<Result<ResumePlan, NothingToCorrect>, SignerError> {
        let cluster = &self.cluster;
        let justified_epoch = request.justified_epoch;
        cluster.check_slot_clock()?;
        self.floor
            .check_justified(cluster, justified_epoch, request.allow_lower_source)?;

        let asked_at_ms = now_ms();
        let Some((floor, wait, ahead)) = self.plan_floor(request).await? else {
            return Ok(Err(NothingToCorrect));
        };
        let is_redundant = |state: &State| {
            !state.awaiting_floor()
                && justified_epoch.is_none()
                && highest_floor(state).is_some_and(|current| floor.reaches(&current))
        };
        if cluster.read(is_redundant) {
            return Ok(Err(NothingToCorrect));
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
            proposal::resume(max_floor)
        };

        Ok(Ok(ResumePlan {
            correction: Some(proposal),
            holds: request.holds,
            max_floor: Some(max_floor),
            wait,
            ahead,
        }))
    }

    /// Carries out the plan, and returns how many validators have a history below their floor.
    pub async fn resume(&self, plan: ResumePlan) -> Result<u64, SignerError> {
        let mut raised = 0;
        if let Some(correction) = plan.correction {
            raised = self.cluster.commit(correction, DEADLINE).await?.answer;
            self.cluster.barrier(BARRIER_DEADLINE).await?;
        }

        // Only a cluster with held keys is sure to have the rules for these changes.
        let has_holds = self.cluster.read(|state| !state.held_keys().is_empty());
        match plan.holds {
            HoldAction::Unblock if has_holds => self.change_holds(HoldChange::Unblock).await?,
            HoldAction::Override if has_holds => self.change_holds(HoldChange::Override).await?,
            HoldAction::Keep | HoldAction::Unblock | HoldAction::Override => {}
        }
        Ok(raised)
    }

    /// The highest of the floors that [`Self::resume`] can correct.
    #[must_use]
    pub fn highest_floor(&self) -> Option<Floor> {
        self.cluster.read(highest_floor)
    }

    /// Returns the highest floor that may remain after the call, the time until that floor has
    /// passed, and the validators whose records lie above it. `None` if there is no floor.
    async fn plan_floor(
        &self,
        request: &ResumeRequest,
    ) -> Result<Option<(Floor, Option<Wait>, Vec<Ahead>)>, SignerError> {
        let cluster = &self.cluster;
        if cluster.read(State::awaits_first_resume) {
            let is_covered =
                request.holds == HoldAction::Override || cluster.read(State::is_protected);
            let listeners = if is_covered {
                Listeners::Ignore
            } else {
                Listeners::Refuse
            };
            cluster
                .may_resume(now_ms(), listeners)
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
        match (request.at, is_awaiting_floor, current_floor) {
            (_, false, None) => Ok(None),
            (None, false, Some(floor)) => Ok(Some((floor, None, Vec::new()))),
            (None, true, _) => Err(SignerError::Conflict(
                "the cluster is waiting to be resumed, and that takes an epoch: see `consigner cluster \
                 status`, then repeat the call with \"at\" (--at-epoch now) as well"
                    .to_owned(),
            )),
            (Some(resume_at), _, _) => {
                let clock = self.clock();
                let resumption = cluster
                    .read(|state| resume_floor(clock, resume_at, now_ms(), state, request.allow_future));
                let Resumption {
                    floor, wait, ahead, ..
                } = resumption.map_err(|error| SignerError::Invalid(error.to_string()))?;
                Ok(Some((floor, Some(wait), ahead)))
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
