//! `GET /api/v1/eth2/publicKeys` and `GET /api/v1/eth2/highWatermark`.

use crate::admission::Client;
use crate::admission::key_access::KeyAccess;
use crate::admission::memory::Item;
use crate::error::ApiError;
use crate::json::Json;
use crate::offload::run_blocking;
use axum::response::Response;
use consigner_net::accept;
use consigner_rules::PublicKey;
use consigner_rules::policy::Operation;
use http::HeaderMap;
use serde_json::{Value, json};

/// All keys of the cluster that the caller may sign something with.
///
/// Lodestar and Nimbus drop any validator that is missing from a 200 response. The list is
/// therefore read from the replicated state after a barrier: it includes keys that this node has
/// not unsealed yet, and a lagging node answers 503.
pub(crate) async fn public_keys(client: Client, headers: HeaderMap) -> Result<Response, ApiError> {
    if !accept::accepts_json(&headers) {
        return Err(ApiError::NotAcceptable);
    }

    let app = &client.shared.app;
    app.barrier_for_key_list().await?;
    let memory = app.reserve_per_key(Item::PublicKey)?;
    let (keys, has_policy) = app.cluster.read(|state| {
        let keys: Vec<PublicKey> = state
            .keys()
            .map(|sealed| sealed.public_key)
            .filter(|key| !app.signer.withholds(state, key))
            .collect();
        (keys, state.policy().is_some())
    });

    if has_policy {
        client.check_may_list()?;
    }

    // Filtering and serializing 100,000 keys takes tens of milliseconds, too long for an async
    // task.
    run_blocking(move || {
        let access = KeyAccess::new(client.authorizer(), Operation::ListKeys);
        memory.into_json(&access.filter_allowed(keys))
    })
    .await?
}

/// The high watermark that an operator set for all validators; `{}` if there is none.
pub(crate) async fn high_watermark(client: Client) -> Result<Json<Value>, ApiError> {
    let app = &client.shared.app;
    app.barrier().await?;

    let body = match app.cluster.read(|state| state.cluster().high_watermark) {
        Some(limit) => json!({"epoch": limit.epoch.to_string(), "slot": limit.slot.to_string()}),
        None => json!({}),
    };

    client.check_may_list()?;
    Ok(Json(body))
}
