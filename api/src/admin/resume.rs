//! `POST /admin/v1/cluster/resume`: lets a restored or paused cluster sign again above a floor,
//! corrects the floors of a running cluster, or changes its holds.

use crate::admission::{Admin, Audited, BodyLimits, read_body};
use crate::audit::Operation;
use crate::error::ApiError;
use crate::json::Json;
use axum::extract::Request;
use consigner_rules::Epoch;
use consigner_rules::command::Floor;
use consigner_signer::{HoldAction, ResumeRequest};
use consigner_status::{HoldsStatus, ResumeAt};
use consigner_wire::{Number, Resume, ResumeFloor, Resumed};
use std::time::Duration;

/// The body is two numbers and three flags.
const BODY: BodyLimits = BodyLimits {
    bytes_max: 1 << 10,
    time_max: Duration::from_secs(10),
};

pub(crate) async fn post(admin: Admin, request: Request) -> Result<Json<Resumed>, ApiError> {
    let (resume_at, options) =
        parse_resume(&read_body(request, BODY, None).await?).map_err(ApiError::BadRequest)?;

    admin.recheck_authorization().await?;
    admin.key_access()?.require_all_keys()?;

    let signer = &admin.app.signer;
    let holds = if options.no_other_signer {
        HoldAction::Override
    } else if resume_at.is_some() || options.justified_epoch.is_some() {
        // Whoever ends a pause or corrects a floor has said nothing about another signer.
        HoldAction::Keep
    } else {
        HoldAction::Unblock
    };
    let request = ResumeRequest {
        at: resume_at,
        justified_epoch: options.justified_epoch,
        allow_future: options.allow_future,
        allow_lower_source: options.allow_lower_source,
        holds,
    };
    let mut plan = signer.plan_resume(request).await?;
    admin.recheck_locally()?;

    let max_floor = plan.max_floor;
    let wait = plan.wait.take();
    let ahead = std::mem::take(&mut plan.ahead);

    let epoch = max_floor.map(first_epoch_above);
    let intent = describe_intent(
        max_floor,
        holds,
        &admin.app.cluster.status().description.holds,
    );
    let raised_count = admin.audited(Operation::ClusterResume, intent, move |admin| async move {
        Ok(Audited::done(admin.app.signer.resume(plan).await?))
    });
    let raised_count = raised_count.await?;

    // A correction does not raise a floor that is already lower, so read back the actual floor.
    admin.app.barrier().await?;
    let highest = signer.highest_floor().or(max_floor).unwrap_or_default();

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
        wait: wait.filter(|_| Some(first_epoch) == epoch),
        ahead,
        holds: admin.app.cluster.status().description.holds,
    }))
}

fn describe_intent(max_floor: Option<Floor>, action: HoldAction, holds: &HoldsStatus) -> String {
    let floor = max_floor.map(|floor| {
        format!(
            "from epoch {} on: floor slot {}, source {}, target {}",
            first_epoch_above(floor),
            floor.slot,
            floor.source,
            floor.target
        )
    });
    let holds = match action {
        HoldAction::Override => {
            Some("no other signer: held keys start without evidence".to_owned())
        }
        HoldAction::Unblock if holds.blocked > 0 && !holds.is_on => Some(format!(
            "{} blocked keys start without evidence",
            holds.blocked
        )),
        HoldAction::Unblock if holds.blocked > 0 => {
            Some(format!("{} blocked keys are watched anew", holds.blocked))
        }
        HoldAction::Unblock | HoldAction::Keep => None,
    };
    let parts: Vec<String> = floor.into_iter().chain(holds).collect();
    parts.join("; ")
}

/// A floor of all zeros stands for none, as before genesis.
fn first_epoch_above(floor: Floor) -> Epoch {
    if floor == Floor::default() {
        return 0;
    }
    floor.target.saturating_add(1)
}

/// Returns the first epoch to sign for, and the rest of the request.
fn parse_resume(body: &[u8]) -> Result<(Option<ResumeAt>, Resume), String> {
    let mut request: Resume = serde_json::from_slice(body)
        .map_err(|error| format!("expected {{\"at\": epoch or \"now\"}}: {error}"))?;

    let at = match request.at.take() {
        Some(Number::Whole(epoch)) => Some(ResumeAt::Epoch(epoch)),
        Some(Number::Text(word)) => Some(word.parse().map_err(|error| format!("at: {error}"))?),
        None => None,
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

        assert_eq!(parse(b"{}"), (None, false, None));

        for bad in [
            r#"{"at": -1}"#,
            r#"{"at": "soon"}"#,
            r#"{"at": 1, "force": true}"#,
            "7",
        ] {
            assert!(parse_resume(bad.as_bytes()).is_err(), "{bad}");
        }
    }
}
