//! The signer API of Commit-Boost up to version 0.9, for the validators' own keys.

use super::attempt::record_not_admitted;
use super::steps;
use crate::admission::Client;
use crate::admission::key_access::KeyAccess;
use crate::admission::memory::Item;
use crate::app::ListenerState;
use crate::error::ApiError;
use crate::json::Json;
use crate::offload::run_blocking;
use axum::extract::{Request, State};
use axum::response::Response;
use consigner_raft::Routing;
use consigner_rules::policy::Operation;
use consigner_rules::{PublicKey, SignRequest, Signature, SigningType};
use serde::Serialize;
use std::sync::Arc;

/// What the policy must grant for any of these routes.
pub(crate) const OPERATION: Operation = Operation::Sign(SigningType::CommitBoost);

#[derive(Serialize)]
struct KeyList {
    keys: Vec<KeyWithProxies>,
}

/// Commit-Boost modules require the lists of proxy keys, which are always empty here.
#[derive(Serialize)]
struct KeyWithProxies {
    consensus: PublicKey,
    proxy_bls: [(); 0],
    proxy_ecdsa: [(); 0],
}

/// The keys with which the caller may sign commitments.
pub(crate) async fn get_pubkeys(client: Client) -> Result<Response, ApiError> {
    let app = &client.shared.app;
    app.barrier_for_key_list().await?;
    let memory = app.reserve_per_key(Item::Entry)?;

    let keys = app.cluster.read(|state| {
        client
            .authorizer()
            .may(state, OPERATION, None)
            .map_err(ApiError::Forbidden)?;
        let keys: Vec<PublicKey> = state.keys().map(|sealed| sealed.public_key).collect();
        Ok::<_, ApiError>(keys)
    })?;

    run_blocking(move || {
        let allowed_keys = KeyAccess::new(client.authorizer(), OPERATION).filter_allowed(keys);
        let keys = allowed_keys.into_iter().map(|consensus| KeyWithProxies {
            consensus,
            proxy_bls: [],
            proxy_ecdsa: [],
        });

        memory.into_json(&KeyList {
            keys: keys.collect(),
        })
    })
    .await?
}

/// Answers with the signature as a JSON string.
pub(crate) async fn request_signature(
    State(shared): State<Arc<ListenerState>>,
    client: Result<Client, ApiError>,
    request: Request,
) -> Result<Json<Signature>, ApiError> {
    let client = client.inspect_err(|error| record_not_admitted(&shared, error))?;

    steps::sign_one(
        &client,
        None,
        request,
        SignRequest::parse_commitment,
        Routing::Forward,
    )
    .await
    .map(Json)
}

/// Always refused: a proxy key would sign for a validator outside this cluster's policy and audit
/// log.
pub(crate) async fn generate_proxy_key(_: Client) -> ApiError {
    ApiError::BadRequest(
        "proxy keys are not supported; use a module that signs with the consensus key".to_owned(),
    )
}
