//! `POST /admin/v1/cluster/resume`: raises all histories of a restored cluster to a floor, and lets it sign again.
//!
//! Refused for a floor too near to the clock or too far from it, while the clock is behind the sources of the restore,
//! and while a node of the old cluster answers.

use crate::admission::{Admin, Audited, BodyLimits, read_body};
use crate::audit::Operation;
use crate::error::ApiError;
use crate::json::Json;
use crate::wire::{Number, Resume, ResumeFloor, Resumed};
use axum::extract::Request;
use consigner_base::time::now_ms;
use consigner_raft::restore::{ResumeAt, Resumption, resume_floor};
use consigner_rules::command::{Floor, Rejection, proposal};
use std::time::Duration;

/// The body is a number and a flag.
const BODY: BodyLimits = BodyLimits { bytes_max: 1 << 10, time_max: Duration::from_secs(10) };

/// For one command, an election included.
const DEADLINE: Duration = Duration::from_secs(20);

pub(crate) async fn post(admin: Admin, request: Request) -> Result<Json<Resumed>, ApiError> {
    let (at, allow_future) = parse_resume(&read_body(request, BODY, None).await?).map_err(ApiError::BadRequest)?;
    let cluster = &admin.app.cluster;
    admin.recheck_authorization().await?;
    admin.key_access()?.every_key()?;
    if !cluster.read(consigner_rules::State::awaiting_floor) {
        return Err(Rejection::NotAwaitingFloor.into());
    }
    cluster.may_resume(now_ms()).await.map_err(|why| ApiError::Conflict(why.to_string()))?;
    let clock = admin.app.key_floor.clock.as_deref();
    let resumption = cluster.read(|state| resume_floor(clock, at, now_ms(), state, allow_future));
    let Resumption { epoch, floor, wait, ahead } =
        resumption.map_err(|error| ApiError::BadRequest(error.to_string()))?;
    if !ahead.is_empty() {
        cluster.may_resume_below_histories().await.map_err(|why| ApiError::Conflict(why.to_string()))?;
    }
    let Floor { slot, source, target } = floor;
    let intent = format!("from epoch {epoch} on: floor slot {slot}, source {source}, target {target}");
    let raised = admin.audited(Operation::ClusterResume, intent, move |admin| async move {
        Ok(Audited::done(admin.app.cluster.commit(proposal::resume(floor), DEADLINE).await?.answer))
    });
    let floor = ResumeFloor { slot, source_epoch: source, target_epoch: target };
    Ok(Json(Resumed { epoch, floor, raised: raised.await?, wait: Some(wait), ahead }))
}

fn parse_resume(body: &[u8]) -> Result<(ResumeAt, bool), String> {
    let Resume { at, allow_future } =
        serde_json::from_slice(body).map_err(|why| format!("expected {{\"at\": epoch or \"now\"}}: {why}"))?;
    let at = match at {
        Number::Whole(epoch) => ResumeAt::Epoch(epoch),
        Number::Text(word) => word.parse().map_err(|why| format!("at: {why}"))?,
    };
    Ok((at, allow_future))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_epoch_or_now_and_nothing_else() {
        assert_eq!(parse_resume(br#"{"at": 12}"#).unwrap(), (ResumeAt::Epoch(12), false));
        assert_eq!(parse_resume(br#"{"at": "12"}"#).unwrap(), (ResumeAt::Epoch(12), false));
        assert_eq!(parse_resume(br#"{"at": "now", "allow_future": true}"#).unwrap(), (ResumeAt::Now, true));
        for bad in [r#"{}"#, r#"{"at": -1}"#, r#"{"at": "soon"}"#, r#"{"at": 1, "force": true}"#, "7"] {
            assert!(parse_resume(bad.as_bytes()).is_err(), "{bad}");
        }
    }
}
