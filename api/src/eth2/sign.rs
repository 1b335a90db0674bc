//! `POST /api/v1/eth2/sign/{identifier}`: parse, authorize, sign, release.
//!
//! The order of answers is fixed: 400 for what does not parse, 404 for an unknown key, 412 for what must not be signed,
//! and only then a signature. As in Web3Signer, the request's `Content-Type` is ignored.

use super::attempt::{SignAttempt, not_admitted};
use super::{identifier, trace};
use crate::accept::{self, Format};
use crate::admission::path::OriginalTarget;
use crate::admission::{BodyLimits, Client, read_body};
use crate::app::ListenerState;
use crate::error::ApiError;
use crate::json::{JSON, TEXT};
use crate::limits::concurrency::{Slot, label, urgency};
use crate::offload::compute;
use crate::{follow, metrics};
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, Request, State};
use axum::response::{IntoResponse as _, Response};
use consigner_base::trace::{Kind, Span};
use consigner_net::BufferedBody;
use consigner_raft::{Release, Routing};
use consigner_rules::message::Priority;
use consigner_rules::{PublicKey, SignRequest, Signature, State as Agreed};
use http::header::CONTENT_TYPE;
use std::sync::Arc;
use std::time::Duration;

/// Sign bodies have 0.4 to 1.2 kB, but full phase0 blocks and Gloas execution payloads reach several MiB as JSON
/// (Web3Signer stops at 10 MB).
const BODY: BodyLimits = BodyLimits { bytes_max: 16 << 20, time_max: Duration::from_secs(8) };

/// Bodies above this size are parsed off the async threads: parsing and hashing 1 MiB takes milliseconds.
const LARGE_BODY_BYTES: usize = 64 << 10;

/// How long a signature waits for this node's lease. With the wait for a leader before it, less than the 5 s after which
/// Teku gives up.
const RELEASE_DEADLINE: Duration = Duration::from_secs(2);

pub(crate) async fn post(
    State(shared): State<Arc<ListenerState>>,
    client: Result<Client, ApiError>,
    identifier: Result<Path<String>, PathRejection>,
    request: Request,
) -> Result<Response, ApiError> {
    let client = client.inspect_err(|error| not_admitted(&shared, error))?;
    let key = identifier::public_key(identifier)?;
    let format = accept::signature_format(request.headers());
    let routing = follow::routing(shared.app.follower_requests, request.headers());
    let target = request.extensions().get::<OriginalTarget>().cloned();
    let mut attempt = SignAttempt::begin(&client, key);
    let signature = async {
        let request = read(&shared, key, request).await?;
        attempt.parsed(&request);
        sign(&request, &client, routing, &mut attempt).await
    }
    .await;
    attempt.answered(signature.as_ref().err());
    signature.map(|signature| answer(&signature, format)).map_err(|error| error.for_request(target))
}

/// Reads and parses, in a slot for readers.
async fn read(shared: &ListenerState, key: PublicKey, request: Request) -> Result<SignRequest, ApiError> {
    let _slot = or_shed(shared.sign_requests.reader(), "sign_readers")?;
    let body = read_body(request, BODY, Some(&shared.body_kib)).await?;
    parse(shared, key, body).await
}

/// Authorizes and signs, in a slot of the request's priority. No other step may come between the two.
async fn sign(
    request: &SignRequest,
    client: &Client,
    routing: Routing,
    attempt: &mut SignAttempt<'_>,
) -> Result<Signature, ApiError> {
    let app = &client.shared.app;
    let key = &request.public_key;
    let priority = request.signing_type.priority();
    let admit = |state: &Agreed| client.may_sign(state, request);
    // A caller that may not have this signed must not take the slots of those that may.
    let share = if app.cluster.read(|state| admit(state)).is_ok() { priority } else { Priority::Others };
    let _slot = or_shed(client.shared.sign_requests.of(share), label(share))?;
    attempt.asks();
    let authorize = app.cluster.authorize(request, &client.name, routing, &admit);
    let permit = Span::child("authorize", Kind::Internal).around(authorize, trace::authorized).await?;
    attempt.permitted(&permit);
    let signature = app.keyring.sign_with(permit, urgency(priority)).await?;
    // The process may have been frozen meanwhile, and a deletion (S6) or a revocation (S9) acknowledged because this
    // node's lease had run out. So lease, key and permission are checked again before the signature leaves.
    match app.cluster.may_release(key, RELEASE_DEADLINE, &admit).await? {
        Release::Yes => Ok(signature),
        Release::KeyGone => Err(ApiError::UnknownKey(*key)),
        Release::Denied(reason) => Err(ApiError::Forbidden(reason)),
    }
}

/// Nobody waits for a slot: 503 at once, so that the client asks another node.
fn or_shed<'a>(slot: Option<Slot<'a>>, limit: &'static str) -> Result<Slot<'a>, ApiError> {
    slot.ok_or_else(|| {
        metrics::shed(limit);
        ApiError::Unavailable("too many sign requests of this kind are in flight on this node".to_owned())
    })
}

async fn parse(shared: &ListenerState, key: PublicKey, body: BufferedBody) -> Result<SignRequest, ApiError> {
    let network = &shared.app.network;
    if body.len() <= LARGE_BODY_BYTES {
        return Ok(SignRequest::parse(key, &body, network).inspect_err(metrics::not_parsed)?);
    }
    // The request's deadline bounds this wait.
    let permit = shared.large_parses.clone().acquire_owned().await.map_err(|_| ApiError::Internal)?;
    let network = Arc::clone(network);
    let parsed = compute(move || {
        let _permit = permit;
        SignRequest::parse(key, &body, &network)
    });
    Ok(parsed.await?.inspect_err(metrics::not_parsed)?)
}

fn answer(signature: &Signature, format: Format) -> Response {
    match format {
        Format::Json => ([(CONTENT_TYPE, JSON)], format!("{{\"signature\":\"{signature}\"}}")).into_response(),
        // Without a newline: Prysm takes strict hexadecimal only.
        Format::Text => ([(CONTENT_TYPE, TEXT)], signature.to_string()).into_response(),
    }
}
