//! `POST /admin/v1/cluster/resume`: ends the wait of a restored cluster: it signs from an epoch on.
//!
//! In: `{"at": 1234}` or `{"at": "now"}`. Out: the floor, how far away it is, and the validators whose records lie above it.
//! All histories are raised to the floor in the same command. Refused: a floor that is too near to the clock or far from it,
//! and any while the clock is behind the sources of the restore or a node of the old cluster answers.

use crate::admission::{Admin, BodyRules, now_ms, read_body};
use crate::app::Shared;
use crate::audit;
use crate::error::ApiError;
use crate::eth2::BARRIER_DEADLINE;
use crate::json::Json;
use crate::offload::to_its_end;
use crate::wire::{Number, Resume, ResumeFloor, Resumed};
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use consigner_base::error::one_line;
use consigner_raft::restore::{ResumeAt, Resumption, resume_floor};
use consigner_rules::command::Floor;
use consigner_rules::{Command, Epoch, Outcome};
use std::sync::Arc;
use std::time::Duration;

/// A number.
const BODY: BodyRules = BodyRules { bytes_max: 1 << 10, time_max: Duration::from_secs(10) };

/// For one command, an election included.
const DEADLINE: Duration = Duration::from_secs(20);

pub(crate) async fn post(
    State(shared): State<Arc<Shared>>,
    admin: Admin,
    request: Request,
) -> Result<Response, ApiError> {
    let body = read_body(request, BODY, None).await?;
    let (at, allow_future) = understand(&body).map_err(ApiError::BadRequest)?;
    let done = to_its_end(async move {
        let app = &shared.app;
        app.cluster.barrier(BARRIER_DEADLINE).await?;
        admin.still(&shared).await?;
        admin.reach(&shared)?.every_key()?;
        if !app.cluster.read(consigner_rules::State::awaiting_floor) {
            return Err(ApiError::Conflict("the cluster does not wait for a floor: its keys sign".to_owned()));
        }
        app.cluster.may_resume(now_ms()).await.map_err(|why| ApiError::Conflict(why.to_string()))?;
        let clock = app.key_floor.clock.as_deref();
        let resumption = app.cluster.read(|state| resume_floor(clock, at, now_ms(), state, allow_future));
        let Resumption { epoch, floor, wait, ahead } =
            resumption.map_err(|error| ApiError::BadRequest(error.to_string()))?;
        if !ahead.is_empty() {
            app.cluster.may_resume_below_histories().await.map_err(|why| ApiError::Conflict(why.to_string()))?;
        }
        let raised = resume(&shared, &admin, epoch, floor).await?;
        let floor = ResumeFloor { slot: floor.slot, source_epoch: floor.source, target_epoch: floor.target };
        Ok(Resumed { epoch, floor, raised, wait: Some(wait), ahead })
    });
    Ok(Json(done.await?).into_response())
}

fn understand(body: &[u8]) -> Result<(ResumeAt, bool), String> {
    let Resume { at, allow_future } =
        serde_json::from_slice(body).map_err(|why| format!("expected {{\"at\": epoch or \"now\"}}: {why}"))?;
    let at = match at {
        Number::Whole(epoch) => ResumeAt::Epoch(epoch),
        Number::Text(word) => word.parse().map_err(|why| format!("at: {why}"))?,
    };
    Ok((at, allow_future))
}

async fn resume(shared: &Shared, admin: &Admin, epoch: Epoch, floor: Floor) -> Result<u64, ApiError> {
    let app = &shared.app;
    let Floor { slot, source, target } = floor;
    let reason = &format!("from epoch {epoch} on: floor slot {slot}, source {source}, target {target}");
    let event = |outcome, reason| audit::Event::new(&admin.actor, audit::Operation::ClusterResume, outcome, reason);
    app.audit.begin(&event(audit::Outcome::Begun, reason)).await?;
    let proposed = app.cluster.propose(vec![Command::Resume(floor)], DEADLINE).await;
    let judged = match proposed {
        Ok(outcomes) => raised(outcomes.first()),
        Err(why) => Err(why.into()),
    };
    match &judged {
        Ok(_) => app.audit.conclude(&event(audit::Outcome::Done, reason)).await?,
        Err(why) => {
            let reason = &format!("{reason}: {}", why.sentence());
            app.audit.conclude(&event(audit::Outcome::Failed, reason)).await?;
        }
    }
    judged
}

fn raised(outcome: Option<&Outcome>) -> Result<u64, ApiError> {
    if let Some(Outcome::Resumed { raised }) = outcome {
        return Ok(*raised);
    }
    if let Some(Outcome::Rejected(rejection)) = outcome {
        return Err(ApiError::Conflict(one_line(rejection)));
    }
    Err(ApiError::Internal)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn an_epoch_or_now_and_nothing_else() {
        assert_eq!(understand(br#"{"at": 12}"#).unwrap(), (ResumeAt::Epoch(12), false));
        assert_eq!(understand(br#"{"at": "12"}"#).unwrap(), (ResumeAt::Epoch(12), false));
        assert_eq!(understand(br#"{"at": "now", "allow_future": true}"#).unwrap(), (ResumeAt::Now, true));
        for bad in [r#"{}"#, r#"{"at": -1}"#, r#"{"at": "soon"}"#, r#"{"at": 1, "force": true}"#, "7"] {
            assert!(understand(bad.as_bytes()).is_err(), "{bad}");
        }
    }
}
