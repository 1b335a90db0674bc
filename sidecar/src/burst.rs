//! Merges the votes of a burst into calls of the nodes' batch route.
//!
//! A validator client asks for all attestations of a slot at once, in requests that differ only in
//! their keys. As a batch, they take one place in the [queue](super::queue), one log entry and one
//! retry.
//!
//! Each request gets the answer that it would have got alone. If the batch does not settle it, it is sent
//! again by itself.

use super::answer::Unanswered;
use super::dispatch::Request;
use super::surface::AllowedRequest;
use bytes::Bytes;
use consigner_net::Response;
use consigner_net::accept::{Format, signature_format};
use consigner_net::wire::{JSON, error_body};
use consigner_rules::{PublicKey, Signature};
use futures::future::join_all;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::json;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::sleep;

const BATCH_PATH: &str = "/api/v1/eth2/sign";

/// How many equal requests may be under way without batching. These are sent at once; only further ones show
/// that there is a burst, and are gathered.
pub(crate) const ALONE_MAX: usize = 8;

/// How long a batch waits for further requests in one step. The batch is sent after a step in which none has
/// arrived, and at the latest after [`GATHER_STEPS_MAX`] steps.
const GATHER_STEP: Duration = Duration::from_millis(1);
const GATHER_STEPS_MAX: usize = 8;

/// The most keys in one batch. This is only a small part of a node's `api.sign-requests-max`,
/// because a node takes a batch whole or not at all.
const KEYS_MAX: usize = 256;

/// What the requests of one burst have in common.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Message {
    body: Bytes,
    headers: Vec<(HeaderName, HeaderValue)>,
}

type Outcome = Result<Response, Unanswered>;

/// The requests of one batch: each key, and where its answer goes. Dropping a sender tells its
/// request to go alone.
type Members = Vec<(PublicKey, oneshot::Sender<Outcome>)>;

#[derive(Default)]
struct Burst {
    /// How many requests with this message are under way, alone or in a batch.
    under_way: usize,
    /// The batch that is still being gathered.
    gathering: Option<Arc<Mutex<Members>>>,
}

/// The bursts that are under way.
#[derive(Default)]
pub(crate) struct Bursts(Mutex<HashMap<Message, Burst>>);

/// A guard that counts one request as part of its burst until it is dropped, and that receives the batch's answer.
pub(crate) struct Seat<'a> {
    bursts: &'a Bursts,
    message: Message,
    outcome: Option<oneshot::Receiver<Outcome>>,
}

/// A new batch. The request that has opened it must call [`Self::send`].
pub(crate) struct Batch {
    bursts: Arc<Bursts>,
    message: Message,
    allowed: AllowedRequest,
    members: Arc<Mutex<Members>>,
}

/// The batch route's result for one key.
#[derive(Deserialize)]
struct KeyResult {
    identifier: PublicKey,
    signature: Option<Signature>,
    error: Option<KeyError>,
}

#[derive(Deserialize)]
struct KeyError {
    code: u16,
    message: String,
}

impl Bursts {
    /// Adds a request to the burst of its message. Returns its seat, and the batch if the request
    /// has opened a new one.
    ///
    /// `None` unless the request asks for one key's signature. Its body must be one JSON object.
    pub(crate) fn join(self: &Arc<Self>, request: &Request) -> Option<(Seat<'_>, Option<Batch>)> {
        let AllowedRequest { method, path, .. } = &request.allowed;
        let identifier = path.strip_prefix(BATCH_PATH)?.strip_prefix('/')?;
        let key: PublicKey = identifier.parse().ok().filter(|_| method == Method::POST)?;
        let message = Message {
            body: request.body.clone(),
            headers: request.headers.clone(),
        };

        let mut bursts = self.0.lock();
        let burst = bursts.entry(message.clone()).or_default();
        burst.under_way += 1;
        let mut seat = Seat {
            bursts: self,
            message,
            outcome: None,
        };
        if burst.under_way <= ALONE_MAX {
            return Some((seat, None));
        }

        let is_new = burst.gathering.is_none();
        let gathering = burst.gathering.get_or_insert_default().clone();
        let mut members = gathering.lock();
        // A node refuses a batch that names a key twice.
        if members.iter().all(|(member, _)| *member != key) {
            let (reply, outcome) = oneshot::channel();
            members.push((key, reply));
            seat.outcome = Some(outcome);
        }
        burst.gathering.take_if(|_| members.len() == KEYS_MAX);

        let batch = is_new.then(|| Batch {
            bursts: self.clone(),
            message: seat.message.clone(),
            allowed: request.allowed.clone(),
            members: gathering.clone(),
        });
        Some((seat, batch))
    }
}

impl Seat<'_> {
    /// Waits for the batch's answer to this request. `None` if the request has to go alone.
    pub(crate) async fn outcome(&mut self) -> Option<Outcome> {
        self.outcome.take()?.await.ok()
    }
}

impl Drop for Seat<'_> {
    fn drop(&mut self) {
        let mut bursts = self.bursts.0.lock();
        if let Some(burst) = bursts.get_mut(&self.message) {
            burst.under_way -= 1;
            if burst.under_way == 0 {
                bursts.remove(&self.message);
            }
        }
    }
}

impl Batch {
    /// Gathers the requests, has `ask` send them as one, and hands out the results.
    pub(crate) async fn send<F: Future<Output = Outcome>>(self, ask: impl FnOnce(Request) -> F) {
        let mut members = self.gather().await;
        if members.len() < 2 {
            return;
        }

        let request = self.request_for(&members);
        let abandoned = join_all(members.iter_mut().map(|(_, reply)| reply.closed()));
        let outcome = tokio::select! {
            outcome = ask(request) => outcome,
            _ = abandoned => return,
        };

        // A send fails only if its client has left.
        match outcome {
            Ok(response) if response.status == StatusCode::OK => self.hand_out(&response, members),
            // The batch was refused as a whole. Dropping the members sends each request alone, so
            // that it learns its own reason, or how long it has to wait.
            Ok(response) if !response.status.is_server_error() => {}
            failure => {
                for (_, reply) in members {
                    drop(reply.send(failure.clone()));
                }
            }
        }
    }

    async fn gather(&self) -> Members {
        let count = || self.members.lock().len();
        for _ in 0..GATHER_STEPS_MAX {
            let before = count();
            // Nothing marks the end of a burst, so a step without a new request is taken for its end.
            sleep(GATHER_STEP).await;
            if [before, KEYS_MAX].contains(&count()) {
                break;
            }
        }

        if let Some(burst) = self.bursts.0.lock().get_mut(&self.message) {
            burst
                .gathering
                .take_if(|gathering| Arc::ptr_eq(gathering, &self.members));
        }
        let mut members = std::mem::take(&mut *self.members.lock());
        members.retain(|(_, reply)| !reply.is_closed());
        members
    }

    fn request_for(&self, members: &Members) -> Request {
        let keys: Vec<&PublicKey> = members.iter().map(|(key, _)| key).collect();
        let body = |keys: &[&PublicKey]| {
            let head = format!(r#"{{"identifiers":{},"signing_request":"#, json!(keys));
            Bytes::from([head.as_bytes(), &self.message.body, b"}"].concat())
        };
        Request {
            allowed: AllowedRequest {
                path: BATCH_PATH.to_owned(),
                ..self.allowed.clone()
            },
            headers: self.message.headers.clone(),
            body: body(&keys),
            sample: Some(body(&keys[..1])),
        }
    }

    fn hand_out(&self, response: &Response, members: Members) {
        let format = signature_format(&self.message.headers.iter().cloned().collect());
        let results: Vec<KeyResult> = serde_json::from_slice(&response.body).unwrap_or_default();
        for (result, (key, reply)) in results.into_iter().zip(members) {
            if result.identifier == key
                && let Some(response) = result.into_response(format)
            {
                drop(reply.send(Ok(response)));
            }
        }
    }
}

impl KeyResult {
    /// The response that this key's request would have got alone. `None` for an error that another
    /// node or a later try may not give.
    fn into_response(self, format: Format) -> Option<Response> {
        let (status, content_type, body) = match self.signature {
            Some(signature) => (
                StatusCode::OK,
                format.content_type(),
                format.body(signature),
            ),
            None => {
                let KeyError { code, message } = self.error?;
                let status = StatusCode::from_u16(code).ok()?;
                let is_final = matches!(
                    status,
                    StatusCode::FORBIDDEN | StatusCode::NOT_FOUND | StatusCode::PRECONDITION_FAILED
                );
                let body = error_body(status, json!(message)).to_string();
                is_final.then_some((status, JSON, body))?
            }
        };

        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, content_type);
        Some(Response {
            status,
            headers,
            body: body.into(),
        })
    }
}

#[cfg(test)]
mod tests;
