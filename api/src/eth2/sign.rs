//! `POST /api/v1/eth2/sign/{identifier}`: one signature.
//!
//! The checks run in a fixed order: 400 for a request that does not parse, 404 for an unknown key,
//! 412 for a message that must not be signed, and only then a signature. As in Web3Signer, the
//! request's `Content-Type` is ignored.

use super::attempt::record_not_admitted;
use super::{identifier, steps};
use crate::admission::Client;
use crate::app::ListenerState;
use crate::error::ApiError;
use crate::follow;
use crate::original_target::OriginalTarget;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, Request, State};
use axum::response::{IntoResponse as _, Response};
use consigner_base::time::now_ms;
use consigner_net::accept;
use consigner_rules::{Network, SignRequest};
use http::header::CONTENT_TYPE;
use std::sync::Arc;

pub(crate) async fn post(
    State(shared): State<Arc<ListenerState>>,
    client: Result<Client, ApiError>,
    identifier: Result<Path<String>, PathRejection>,
    request: Request,
) -> Result<Response, ApiError> {
    let client = client.inspect_err(|error| record_not_admitted(&shared, error))?;
    let key = identifier::parse_public_key(identifier)?;
    let format = accept::signature_format(request.headers());
    let routing = follow::routing(shared.app.follower_requests, request.headers());
    let target = request.extensions().get::<OriginalTarget>().cloned();

    let has_clock = shared.app.has_clock_protection && shared.app.signer.clock().is_some();
    let parse = move |body: &[u8], network: &Network| {
        if has_clock {
            SignRequest::parse_at(key, body, network, now_ms())
        } else {
            SignRequest::parse(key, body, network)
        }
    };
    let signature = steps::sign_one(&client, Some(key), request, parse, routing).await;
    let signature = signature.map_err(|error| error.with_redirect_target(target))?;

    let headers = [(CONTENT_TYPE, format.content_type())];
    Ok((headers, format.body(signature)).into_response())
}
