//! `GET /api/v1/eth2/publicKeys` and `GET /api/v1/eth2/highWatermark`.

use crate::accept;
use crate::admission::Client;
use crate::error::ApiError;
use crate::json::Json;
use crate::offload::compute;
use consigner_rules::PublicKey;
use consigner_rules::policy::Operation;
use http::HeaderMap;
use serde_json::{Value, json};

/// All keys of the cluster that the caller may sign something with.
///
/// Lodestar and Nimbus remove the validators that are missing from a 200. So the list is the replicated state's after a
/// barrier: it includes keys that this node has not unsealed yet, and a node that lags answers 503.
pub(crate) async fn public_keys(client: Client, headers: HeaderMap) -> Result<Json<Vec<PublicKey>>, ApiError> {
    if !accept::takes_json(&headers) {
        return Err(ApiError::NotAcceptable);
    }
    let app = &client.shared.app;
    app.barrier().await?;
    let (keys, policy) = app.cluster.read(|state| {
        let keys: Vec<PublicKey> = state.keys().map(|sealed| sealed.public_key).collect();
        (keys, state.policy().cloned())
    });
    let Some(policy) = policy else { return Ok(Json(keys)) };
    client.may_list()?;
    // Looking up 100,000 keys takes some ten milliseconds.
    compute(move || Json(client.authorizer().reached(&policy, Operation::ListKeys, keys))).await
}

/// The operator's global limit; `{}` if there is none.
pub(crate) async fn high_watermark(client: Client) -> Result<Json<Value>, ApiError> {
    let app = &client.shared.app;
    app.barrier().await?;
    let body = match app.cluster.read(|state| state.cluster().high_watermark) {
        Some(limit) => json!({"epoch": limit.epoch.to_string(), "slot": limit.slot.to_string()}),
        None => json!({}),
    };
    client.may_list()?;
    Ok(Json(body))
}
