//! `POST /api/v1/eth2/sign`: one message for many keys, as pull request 29 of the remote-signing
//! API proposes.
//!
//! Each key is answered, rate-limited, counted and audited like a separate request. The response is
//! always JSON, whatever `Accept` says, because the proposal defines no other format.

use super::attempt::{SignAttempt, record_not_admitted};
use super::steps::{self, SignResult};
use super::trace;
use crate::admission::Client;
use crate::app::{FollowerRequests, ListenerState};
use crate::error::ApiError;
use crate::json::Json;
use crate::original_target::OriginalTarget;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use consigner_base::trace::annotate;
use consigner_raft::Routing;
use consigner_rules::{SignBatch, Signature};
use serde::Serialize;
use std::sync::Arc;

/// The result for one key. The proposal allows no other field.
#[derive(Serialize)]
#[serde(untagged)]
enum KeyResult {
    Signed {
        identifier: String,
        signature: Signature,
    },
    NotSigned {
        identifier: String,
        error: KeyError,
    },
}

#[derive(Serialize)]
struct KeyError {
    /// The HTTP status that a request for this key alone would get.
    code: u16,
    message: String,
}

pub(crate) async fn post(
    State(shared): State<Arc<ListenerState>>,
    client: Result<Client, ApiError>,
    request: Request,
) -> Result<Response, ApiError> {
    let client = client.inspect_err(|error| record_not_admitted(&shared, error))?;
    // Redirect only if the operator configured it: during an upgrade the leader may lack this
    // route.
    let routing = match shared.app.follower_requests {
        FollowerRequests::Redirect => Routing::Redirect,
        FollowerRequests::Auto | FollowerRequests::Forward => Routing::Forward,
    };
    let target = request.extensions().get::<OriginalTarget>().cloned();

    let mut attempt = SignAttempt::begin(&client, None);
    let batch = steps::read_and_parse(&client, request, SignBatch::parse).await;
    // Admission charged the rate limit for one call. Each further key costs one more call, and
    // yields an error if that exceeds the limit.
    let charged = batch.and_then(|batch| {
        let extra_calls = batch.requests.len().saturating_sub(1);
        let rate_limit_errors = client.charge_extra_calls(extra_calls)?;
        Ok((batch, rate_limit_errors))
    });
    let (batch, rate_limit_errors) =
        charged.inspect_err(|error| attempt.record_answer(Some(error)))?;
    let SignBatch {
        identifiers,
        requests,
    } = batch;

    let mut attempts = attempt.split_per_key(&requests);
    // Sign for as many keys as the rate limit allows; the keys at the end get the errors.
    let (within_limit, _) = requests.split_at(requests.len() - rate_limit_errors.len());
    let mut results = steps::sign(within_limit, &client, routing, &mut attempts).await;
    results.extend(rate_limit_errors.into_iter().map(Err));

    if let Some(position) = results
        .iter()
        .position(|result| result.as_ref().is_err_and(ApiError::is_referral))
    {
        // The whole batch comes again, and every key is answered and counted then.
        let redirect = results
            .swap_remove(position)
            .err()
            .unwrap_or(ApiError::Internal);
        attempts
            .iter_mut()
            .for_each(|attempt| attempt.record_answer(Some(&redirect)));
        return Err(redirect.with_redirect_target(target));
    }

    attempts
        .iter_mut()
        .zip(&results)
        .for_each(|(attempt, result)| attempt.record_answer(result.as_ref().err()));
    annotate(|record| trace::annotate_batch(record, &results));

    batch_response(identifiers, results)
}

fn batch_response(
    identifiers: Vec<String>,
    mut results: Vec<SignResult>,
) -> Result<Response, ApiError> {
    // Load balancers and the sidecar read only the status. If nothing was signed and some key was
    // unavailable, answer 503 so that they try another node.
    if results.iter().all(Result::is_err)
        && let Some(position) = results
            .iter()
            .position(|result| matches!(result, Err(ApiError::Unavailable(_))))
        && let Err(unavailable) = results.swap_remove(position)
    {
        return Err(unavailable);
    }

    let key_result = |(identifier, signed): (String, SignResult)| match signed {
        Ok(signature) => KeyResult::Signed {
            identifier,
            signature,
        },
        Err(error) => {
            let error = KeyError {
                code: error.status().as_u16(),
                message: error.to_string(),
            };
            KeyResult::NotSigned { identifier, error }
        }
    };

    Ok(Json(
        identifiers
            .into_iter()
            .zip(results)
            .map(key_result)
            .collect::<Vec<_>>(),
    )
    .into_response())
}
