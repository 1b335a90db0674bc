//! `POST /admin/v1/cluster/resume`: lets a restored or paused cluster sign again above a floor, or
//! corrects the floors of a running cluster.
//!
//! The call is refused if the floor is too close to the current time or too far from it, if the
//! clock is behind the data that was restored, or if a node of the old cluster still responds.

use crate::admission::{Admin, Audited, BodyLimits, read_body};
use crate::audit::Operation;
use crate::error::ApiError;
use crate::json::Json;
use crate::wire::{Number, Resume, ResumeFloor, Resumed};
use axum::extract::Request;
use consigner_base::time::now_ms;
use consigner_raft::restore::{Ahead, ResumeAt, Resumption, Wait, resume_floor};
use consigner_rules::command::{Floor, RULES_WITH_TIMELINE, Rejection, proposal};
use consigner_rules::timeline::Correction;
use consigner_rules::{Epoch, State};
use std::time::Duration;

/// The body is two numbers and two flags.
const BODY: BodyLimits = BodyLimits {
    bytes_max: 1 << 10,
    time_max: Duration::from_secs(10),
};

/// The time allowed to commit one command, including a possible election.
const DEADLINE: Duration = Duration::from_secs(20);

pub(crate) async fn post(admin: Admin, request: Request) -> Result<Json<Resumed>, ApiError> {
    let (resume_at, options) =
        parse_resume(&read_body(request, BODY, None).await?).map_err(ApiError::BadRequest)?;
    let justified_epoch = options.justified_epoch;

    let cluster = &admin.app.cluster;
    admin.recheck_authorization().await?;
    admin.key_access()?.require_all_keys()?;
    admin
        .app
        .key_floor
        .check_justified(cluster, justified_epoch, options.allow_lower_source)?;

    let asked_at_ms = now_ms();
    let (floor, wait, ahead) = plan_floor(&admin, resume_at, options.allow_future).await?;
    let is_redundant = |state: &State| {
        !state.awaiting_floor()
            && justified_epoch.is_none()
            && highest_floor(state).is_some_and(|current| floor.reaches(&current))
    };
    if cluster.read(is_redundant) {
        return Err(match cluster.status().description.floor() {
            Some(floor) => ApiError::Conflict(format!("there is nothing to correct: {floor}")),
            None => Rejection::NotAwaitingFloor.into(),
        });
    }

    let epoch = first_epoch_above(floor);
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
                .map_err(|error| ApiError::Conflict(error.to_string()))?;
        }
        proposal::resume(max_floor)
    };

    let intent = format!(
        "from epoch {epoch} on: floor slot {}, source {}, target {}",
        max_floor.slot, max_floor.source, max_floor.target
    );
    let raised_count = admin.audited(Operation::ClusterResume, intent, move |admin| async move {
        let logged = admin.app.cluster.commit(proposal, DEADLINE).await?;
        Ok(Audited::done(logged.answer))
    });
    let raised_count = raised_count.await?;

    // A correction does not raise a floor that is already lower, so read back the actual floor.
    admin.app.barrier().await?;
    let highest = cluster.read(highest_floor).unwrap_or(max_floor);

    let first_epoch = first_epoch_above(highest);
    let floor = ResumeFloor {
        slot: highest.slot,
        source_epoch: highest.source,
        target_epoch: highest.target,
    };

    Ok(Json(Resumed {
        epoch: first_epoch,
        floor,
        raised: raised_count,
        wait: wait.filter(|_| first_epoch == epoch),
        ahead,
    }))
}

/// Returns the highest floor that may remain after the call, the time until that floor has passed,
/// and the validators whose records lie above it.
async fn plan_floor(
    admin: &Admin,
    resume_at: Option<ResumeAt>,
    allow_future: bool,
) -> Result<(Floor, Option<Wait>, Vec<Ahead>), ApiError> {
    let cluster = &admin.app.cluster;
    if cluster.read(State::awaits_first_resume) {
        cluster
            .may_resume(now_ms())
            .await
            .map_err(|why| ApiError::Conflict(why.to_string()))?;
    } else if let Some(reason) = cluster.lacks_records() {
        // Do not resume yet: the next log entry may pause the cluster, and the operator must see a
        // pause before ending it.
        return Err(ApiError::Unavailable(reason.to_owned()));
    }

    let (is_awaiting_floor, current_floor) =
        cluster.read(|state| (state.awaiting_floor(), highest_floor(state)));
    match (resume_at, is_awaiting_floor, current_floor) {
        (_, false, None) => Err(Rejection::NotAwaitingFloor.into()),
        (None, false, Some(floor)) => Ok((floor, None, Vec::new())),
        (None, true, _) => Err(ApiError::Conflict(
            "the cluster is waiting to be resumed, so a justified epoch alone is not enough: see \
             `consigner cluster status`, then repeat the call with \"at\" (--at-epoch) as well"
                .to_owned(),
        )),
        (Some(resume_at), _, _) => {
            let clock = admin.app.key_floor.clock.as_deref();
            let resumption =
                cluster.read(|state| resume_floor(clock, resume_at, now_ms(), state, allow_future));
            let Resumption {
                floor, wait, ahead, ..
            } = resumption.map_err(|error| ApiError::BadRequest(error.to_string()))?;
            Ok((floor, Some(wait), ahead))
        }
    }
}

/// A floor of all zeros stands for none, as before genesis.
fn first_epoch_above(floor: Floor) -> Epoch {
    if floor == Floor::default() {
        return 0;
    }
    floor.target.saturating_add(1)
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

/// Returns the first epoch to sign for, and the rest of the request.
fn parse_resume(body: &[u8]) -> Result<(Option<ResumeAt>, Resume), String> {
    let mut request: Resume = serde_json::from_slice(body)
        .map_err(|error| format!("expected {{\"at\": epoch or \"now\"}}: {error}"))?;

    let at = match request.at.take() {
        Some(Number::Whole(epoch)) => Some(ResumeAt::Epoch(epoch)),
        Some(Number::Text(word)) => Some(word.parse().map_err(|error| format!("at: {error}"))?),
        None if request.justified_epoch.is_some() => None,
        None => {
            return Err(
                "expected \"at\" (an epoch or \"now\"), \"justified_epoch\" or both".to_owned(),
            );
        }
    };
    Ok((at, request))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_epoch_or_now_and_nothing_else() {
        let parse = |body: &[u8]| {
            let (at, request) = parse_resume(body).unwrap();
            (at, request.allow_future, request.justified_epoch)
        };

        assert_eq!(
            parse(br#"{"at": 12}"#),
            (Some(ResumeAt::Epoch(12)), false, None)
        );
        assert_eq!(
            parse(br#"{"at": "12"}"#),
            (Some(ResumeAt::Epoch(12)), false, None)
        );
        assert_eq!(
            parse(br#"{"at": "now", "allow_future": true}"#),
            (Some(ResumeAt::Now), true, None)
        );

        for bad in [
            r#"{}"#,
            r#"{"at": -1}"#,
            r#"{"at": "soon"}"#,
            r#"{"at": 1, "force": true}"#,
            "7",
        ] {
            assert!(parse_resume(bad.as_bytes()).is_err(), "{bad}");
        }
    }
}
