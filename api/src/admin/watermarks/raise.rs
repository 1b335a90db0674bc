//! `POST /admin/v1/history/watermarks/raise`: raises low watermarks. Slot, source and target are
//! each raised independently, and never lowered.

use super::marks::Marks;
use crate::admin::request::parse;
use crate::admission::{Admin, Audited, BodyLimits, List};
use crate::app::App;
use crate::audit::Operation;
use crate::cluster::NOT_INITIALISED;
use crate::error::ApiError;
use crate::history::{check_not_far_ahead, future_warning, merge, summarise_merge};
use crate::json::Json;
use crate::offload::run_blocking;
use crate::wire::{Number, RaiseWatermarks, Raised, RaisedValidator};
use axum::extract::Request;
use consigner_rules::command::{ImportedAttestation, ImportedBlock};
use consigner_rules::slashing::History;
use consigner_rules::{HistoryImport, PublicKey};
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

impl RaiseWatermarks {
    fn validate(self) -> Result<Raise, String> {
        let parse_number =
            |number: Option<&Number>, field| number.map(|number| number.read(field)).transpose();
        let slot = parse_number(self.slot.as_ref(), "slot")?;
        let source = parse_number(self.source_epoch.as_ref(), "source_epoch")?;
        let target = parse_number(self.target_epoch.as_ref(), "target_epoch")?;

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

        let selected_keys = match (self.pubkeys, self.all) {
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
            dry_run: self.dry_run,
            allow_future: self.allow_future,
        })
    }
}

/// One validator's watermarks before and after.
struct RaisePlan {
    public_key: PublicKey,
    before: Marks,
    after: Marks,
}

impl RaisePlan {
    fn new(public_key: PublicKey, history: &History, requested: Marks) -> Self {
        let before = Marks::of(history);
        Self {
            public_key,
            before,
            after: before.raised_to(requested),
        }
    }

    /// The history to merge. It holds only the watermarks that rise, because importing an unchanged
    /// watermark would prevent the last message from being signed again.
    fn history_to_merge(&self) -> Option<HistoryImport> {
        let slot = self
            .after
            .slot
            .filter(|_| self.after.slot > self.before.slot);

        let epochs = (self.after.source, self.after.target);
        let epochs_rise = epochs != (self.before.source, self.before.target);
        let attestation = match epochs {
            (Some(max_source_epoch), Some(max_target_epoch)) if epochs_rise => {
                Some(ImportedAttestation {
                    max_source_epoch,
                    max_target_epoch,
                    at_max_target: None,
                })
            }
            (Some(_) | None, _) => None,
        };

        let block = slot.map(|slot| ImportedBlock {
            slot,
            signing_root: None,
        });

        (block.is_some() || attestation.is_some()).then_some(HistoryImport {
            public_key: self.public_key,
            block,
            attestation,
        })
    }
}

pub(crate) async fn post(mut admin: Admin, request: Request) -> Result<Json<Raised>, ApiError> {
    admin.take_history_permit()?;
    let body = admin.read_list(request, BODY, List::PublicKeys).await?;

    let raise = run_blocking(move || {
        parse::<RaiseWatermarks>(&body, SHAPE)?
            .validate()
            .map_err(ApiError::BadRequest)
    })
    .await??;

    admin.app.barrier().await?;
    admin
        .key_access()?
        .require_requested_keys(raise.only.as_ref())?;

    let plans = plan_raises(&admin.app, &raise).map_err(ApiError::Conflict)?;
    if !raise.allow_future {
        let imports: Vec<_> = plans
            .iter()
            .filter_map(RaisePlan::history_to_merge)
            .collect();
        check_not_far_ahead(&admin.app, &imports).map_err(|why| {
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
    let intent = format!(
        "{} validators to {}",
        plans.len(),
        json!(raise.to.to_wire())
    );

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

fn plan_raises(app: &App, raise: &Raise) -> Result<Vec<RaisePlan>, String> {
    app.cluster.read(|state| {
        if state.identity().is_none() {
            return Err(NOT_INITIALISED.to_owned());
        }

        // Refused, as in Web3Signer: with the low watermark above the high one, nothing could ever
        // be signed.
        if let Some(high) = state.cluster().high_watermark
            && (raise.to.slot > Some(high.slot) || raise.to.target > Some(high.epoch))
        {
            return Err(format!(
                "the requested watermark is above the high watermark (slot {}, epoch {})",
                high.slot, high.epoch
            ));
        }

        Ok(match &raise.only {
            Some(keys) => keys
                .iter()
                .map(|key| {
                    let history = state
                        .validator(key)
                        .map_or_else(History::default, |validator| validator.history);
                    RaisePlan::new(*key, &history, raise.to)
                })
                .collect(),
            None => state
                .validators()
                .map(|(key, validator)| RaisePlan::new(*key, &validator.history, raise.to))
                .collect(),
        })
    })
}

fn result_entry(
    app: &App,
    plan: &RaisePlan,
    result: Result<bool, String>,
    dry_run: bool,
) -> RaisedValidator {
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
        Err(reason) => ("error", reason),
    };

    let after = if status == "raised" {
        plan.after
    } else {
        plan.before
    };
    RaisedValidator {
        pubkey: plan.public_key.to_string(),
        status: status.to_owned(),
        before: plan.before.to_wire(),
        after: after.to_wire(),
        message,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(body: serde_json::Value) -> Result<Raise, String> {
        serde_json::from_value::<RaiseWatermarks>(body)
            .unwrap()
            .validate()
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

    #[test]
    fn only_what_rises_is_merged() {
        let marks = |slot, source, target| Marks {
            slot,
            source,
            target,
        };
        let plan = |before: Marks, to: Marks| RaisePlan {
            public_key: PublicKey([1; 48]),
            before,
            after: before.raised_to(to),
        };

        let before = marks(Some(10), Some(3), Some(4));
        assert_eq!(
            plan(before, marks(Some(10), Some(3), Some(4))).history_to_merge(),
            None
        );
        assert_eq!(
            plan(before, marks(Some(9), Some(1), Some(2))).history_to_merge(),
            None
        );

        let slot = plan(before, marks(Some(11), None, None))
            .history_to_merge()
            .unwrap();
        assert_eq!(
            (slot.block.map(|block| block.slot), slot.attestation),
            (Some(11), None)
        );

        let source = plan(before, marks(None, Some(4), Some(4)))
            .history_to_merge()
            .unwrap();
        let maxima = source.attestation.unwrap();
        assert_eq!(
            (
                maxima.max_source_epoch,
                maxima.max_target_epoch,
                source.block
            ),
            (4, 4, None)
        );
    }
}
