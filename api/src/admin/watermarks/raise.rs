//! `POST /admin/v1/history/watermarks/raise`: raises low watermarks. Slot, source and target are
//! each raised independently, and never lowered.

use super::marks::to_wire;
use crate::admin::request::parse;
use crate::admission::memory::Item;
use crate::admission::{Admin, Audited, BodyLimits, List};
use crate::app::App;
use crate::audit::Operation;
use crate::error::ApiError;
use crate::history::{future_warning, merge, summarise_merge};
use crate::json::Json;
use crate::offload::run_blocking;
use axum::extract::Request;
use consigner_rules::PublicKey;
use consigner_signer::{Marks, Merged, RaisePlan};
use consigner_wire::{Number, RaiseWatermarks, Raised, RaisedValidator};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

/// A list of 100,000 public keys takes 10 MB.
const BODY: BodyLimits = BodyLimits {
    bytes_max: 16 << 20,
    time_max: Duration::from_secs(60),
};

const SHAPE: &str = "a JSON object with slot, source_epoch and target_epoch as decimal strings, \
                     and either a list of pubkeys or \"all\": true (dry_run and allow_future are \
                     optional)";

/// A validated request.
struct Raise {
    to: Marks,
    /// `None`: all validators that the cluster knows.
    only: Option<BTreeSet<PublicKey>>,
    dry_run: bool,
    /// Accept watermarks far ahead of the clock.
    allow_future: bool,
}

fn validate(request: RaiseWatermarks) -> Result<Raise, String> {
    let parse_number =
        |number: Option<&Number>, field| number.map(|number| number.read(field)).transpose();
    let slot = parse_number(request.slot.as_ref(), "slot")?;
    let source = parse_number(request.source_epoch.as_ref(), "source_epoch")?;
    let target = parse_number(request.target_epoch.as_ref(), "target_epoch")?;

    if source.is_some() != target.is_some() {
        return Err(
            "source_epoch and target_epoch can only be raised together; give both".to_owned(),
        );
    }
    if source > target {
        return Err("source_epoch must not be after target_epoch".to_owned());
    }
    if slot.is_none() && source.is_none() {
        return Err("nothing to raise: give slot, or source_epoch and target_epoch".to_owned());
    }

    let selected_keys = match (request.pubkeys, request.all) {
        (Some(keys), false) if !keys.is_empty() => Some(keys),
        (None, true) => None,
        (Some(_) | None, _) => {
            return Err(
                "specify which validators to raise: either pubkeys, or all: true".to_owned(),
            );
        }
    };

    let requested = Marks {
        slot,
        source,
        target,
    };
    Ok(Raise {
        to: requested,
        only: selected_keys,
        dry_run: request.dry_run,
        allow_future: request.allow_future,
    })
}

pub(crate) async fn post(mut admin: Admin, request: Request) -> Result<Json<Raised>, ApiError> {
    admin.take_history_permit()?;
    let body = admin.read_list(request, BODY, List::PublicKeys).await?;

    let raise = run_blocking(move || validate(parse(&body, SHAPE)?).map_err(ApiError::BadRequest))
        .await??;

    admin.app.barrier().await?;
    admin
        .key_access()?
        .require_requested_keys(raise.only.as_ref())?;

    // A list of keys has reserved its memory as it was read.
    let _memory = match raise.only {
        Some(_) => None,
        None => Some(admin.app.reserve_per_validator(None, Item::History)?),
    };

    let signer = &admin.app.signer;
    let plans = signer.plan_raises(raise.to, raise.only.as_ref())?;
    if !raise.allow_future {
        let imports: Vec<_> = plans
            .iter()
            .filter_map(RaisePlan::history_to_merge)
            .collect();
        signer.check_not_far_ahead(&imports).map_err(|why| {
            ApiError::BadRequest(format!(
                "{why}; if this is intended, pass --allow-future (\"allow_future\": true)"
            ))
        })?;
    }

    if raise.dry_run {
        admin.recheck_locally()?;
        let data = plans
            .iter()
            .map(|plan| {
                result_entry(
                    &admin.app,
                    plan,
                    Ok(plan.history_to_merge().is_some()),
                    true,
                )
            })
            .collect();
        return Ok(Json(Raised {
            dry_run: true,
            data,
        }));
    }

    admin.recheck_authorization().await?;
    let intent = format!("{} validators to {}", plans.len(), json!(to_wire(raise.to)));

    let data = admin.audited(Operation::WatermarkRaise, intent, |admin| async move {
        let imports = plans
            .iter()
            .filter_map(RaisePlan::history_to_merge)
            .collect();
        let mut merged = merge(&admin, imports).await?;
        let to_entry = |plan: &RaisePlan| {
            let result = merged.remove(&plan.public_key).unwrap_or(Ok(false));
            result_entry(&admin.app, plan, result, false)
        };
        let lines: Vec<RaisedValidator> = plans.iter().map(to_entry).collect();

        let (outcome, reason) =
            summarise_merge("raised", lines.iter().map(|line| line.status.as_str()));
        Ok(Audited::done(lines)
            .with_outcome(outcome)
            .with_reason(reason))
    });

    Ok(Json(Raised {
        dry_run: false,
        data: data.await?,
    }))
}

fn result_entry(app: &App, plan: &RaisePlan, result: Merged, dry_run: bool) -> RaisedValidator {
    let warning = plan
        .history_to_merge()
        .and_then(|import| future_warning(app, &import));
    let (status, message) = match result {
        Ok(true) if dry_run => {
            let suffix = warning
                .map(|warning| format!("; {warning}"))
                .unwrap_or_default();
            ("raised", format!("would be raised{suffix}"))
        }
        Ok(true) => ("raised", warning.unwrap_or_default()),
        Ok(false) => (
            "unchanged",
            "already at or above the requested watermarks".to_owned(),
        ),
        Err(error) => ("error", error.to_string()),
    };

    let after = if status == "raised" {
        plan.after
    } else {
        plan.before
    };
    RaisedValidator {
        pubkey: plan.public_key.to_string(),
        status: status.to_owned(),
        before: to_wire(plan.before),
        after: to_wire(after),
        message,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(body: serde_json::Value) -> Result<Raise, String> {
        validate(serde_json::from_value(body).unwrap())
    }

    #[test]
    fn a_raise_names_what_and_whose() {
        let key = PublicKey([1; 48]);
        for (body, expected) in [
            (json!({"all": true}), "nothing to raise"),
            (json!({"slot": "1"}), "which validators"),
            (json!({"slot": "1", "pubkeys": []}), "which validators"),
            (
                json!({"slot": "1", "pubkeys": [key], "all": true}),
                "which validators",
            ),
            (json!({"source_epoch": "1", "all": true}), "together"),
            (
                json!({"source_epoch": "2", "target_epoch": "1", "all": true}),
                "after target",
            ),
            (json!({"slot": "-1", "all": true}), "slot"),
        ] {
            assert!(
                asked(body.clone()).err().unwrap().contains(expected),
                "{body}"
            );
        }

        let raise = asked(json!({"slot": 5, "pubkeys": [key]})).unwrap();
        assert_eq!(
            (raise.to.slot, raise.to.source, raise.only),
            (Some(5), None, Some(BTreeSet::from([key])))
        );
    }
}
