//! `POST /admin/v1/holder` and below: orders to the holder of shares on this host.
//!
//! Only the caller's certificate and this host's configuration admit an order. The policy comes
//! through the log, so it can neither allow one nor keep an administrator from stopping a key.

use super::request::parse;
use crate::admission::{Admin, Audited, BodyLimits, read_body};
use crate::audit::{Operation, Outcome};
use crate::error::ApiError;
use crate::json::Json;
use crate::offload::run_to_completion;
use axum::extract::Request;
use consigner_keys::keyholder::shares::{Order, OrderAnswer};
use consigner_rules::PublicKey;
use consigner_wire::{Data, ListHolderKeys};
use serde_json::{Value, json};
use std::time::Duration;

/// A share with its watermarks takes about 700 bytes.
const BODY: BodyLimits = BodyLimits {
    bytes_max: 512 << 10,
    time_max: Duration::from_secs(10),
};

pub(crate) async fn order(
    mut admin: Admin,
    request: Request,
) -> Result<Json<OrderAnswer>, ApiError> {
    admin.take_order_permit()?;
    let order: Order = parse(&read_body(request, BODY, None).await?, "an order")?;

    let (operation, intent) = match &order {
        Order::Inspect { rewrap: false, .. } => {
            return Ok(Json(admin.app.signer.order_holder(order).await?));
        }
        Order::Inspect { rewrap: true, .. } => {
            (Operation::Rewrap, "this holder's shares".to_owned())
        }
        Order::CorrectFloors { justified, .. } => {
            let source = justified.map(|epoch| format!(", to source epoch {epoch}"));
            (
                Operation::ClusterResume,
                format!("this holder's floors{}", source.unwrap_or_default()),
            )
        }
        Order::BoundFloor(bounds) => {
            let epochs = [("least", bounds.at_least), ("most", bounds.at_most)]
                .into_iter()
                .filter_map(|(end, floor)| {
                    Some(format!(", to at {end} target epoch {}", floor?.target))
                });
            (
                Operation::ClusterResume,
                format!(
                    "this holder's floor{}",
                    epochs.into_iter().collect::<String>()
                ),
            )
        }
        Order::Raise { histories } => (
            Operation::WatermarkRaise,
            format!("this holder's watermarks of {} validators", histories.len()),
        ),
        Order::Stop { stop, .. } => {
            let cause = if stop.next.is_some() {
                "an import"
            } else {
                "a deletion"
            };
            let intent = format!("order {}, for {cause}", stop.id);
            return run_to_completion(change_shares(admin, order, Operation::ShareStop, intent))
                .await;
        }
        Order::Accept { stop, .. } => {
            let intent = format!("order {}", stop.id);
            return run_to_completion(change_shares(admin, order, Operation::ShareAccept, intent))
                .await;
        }
    };

    let answer = admin.audited(operation, intent, |admin| async move {
        Ok(Audited::done(admin.app.signer.order_holder(order).await?))
    });
    answer.await.map(Json)
}

/// The orders that follow are audited, and stop these keys anyway.
pub(crate) async fn hold(mut admin: Admin, request: Request) -> Result<Json<Value>, ApiError> {
    admin.take_order_permit()?;
    let body = read_body(request, BODY, None).await?;
    let Data { data: keys } = parse(&body, "{\"data\": [\"0x..\"]}")?;
    admin.app.signer.hold_keys_without_shares(&keys).await?;
    Ok(Json(json!({})))
}

pub(crate) async fn list(
    mut admin: Admin,
    request: Request,
) -> Result<Json<Data<PublicKey>>, ApiError> {
    admin.take_order_permit()?;
    let body = read_body(request, BODY, None).await?;
    let ListHolderKeys { after } = parse(&body, "{\"after\": \"0x..\" (optional)}")?;
    let data = admin.app.signer.list_holder(after).await?;
    Ok(Json(Data { data }))
}

pub(crate) async fn renew_own_key(mut admin: Admin) -> Result<Json<Value>, ApiError> {
    admin.take_order_permit()?;
    let intent = "this holder's shares, with a new key".to_owned();
    let answer = admin.audited(Operation::Rewrap, intent, |admin| async move {
        admin.app.signer.renew_holder_key().await?;
        Ok(Audited::done(json!({})))
    });
    answer.await.map(Json)
}

/// Carries out an order, with audit lines for each of its validators.
async fn change_shares(
    admin: Admin,
    order: Order,
    operation: Operation,
    intent: String,
) -> Result<Json<OrderAnswer>, ApiError> {
    let audit = &admin.app.audit;
    let keys = order.keys();
    let begun = admin.event(operation, Outcome::Begun, &intent);
    audit
        .record_all_begun(keys.iter().map(|key| begun.with_key(Some(key))))
        .await?;

    let answer = admin.app.signer.order_holder(order).await;
    let failure = |index: usize| match &answer {
        Ok(answer) => Some(answer.keys.get(index)?.as_ref().err()?.to_string()),
        Err(error) => Some(error.to_string()),
    };
    let failures: Vec<_> = (0..keys.len()).map(failure).collect();

    let outcomes = keys.iter().zip(&failures).map(|(key, failure)| {
        let event = match failure {
            Some(reason) => admin.event(operation, Outcome::Failed, reason),
            None => admin.event(operation, Outcome::Done, &intent),
        };
        event.with_key(Some(key))
    });
    audit.record_outcomes(outcomes).await?;
    Ok(Json(answer?))
}
