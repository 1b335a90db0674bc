//! Sends one request to Vault, Azure or GCP, and reads the response into memory that is wiped.

use super::guard::{Call, retry_after};
use super::transport::{SendError, Transport};
use crate::remote::printable;
use consigner_keys::remote::{CallError, Failure};
use reqwest::header::RETRY_AFTER;
use reqwest::{Request, Url};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::time::Duration;
use zeroize::Zeroizing;

const INITIAL_BODY_BYTES: usize = 4 << 10;
const CAUSE_CHARACTERS_MAX: usize = 500;

/// A failed request, before it is attributed to a call.
#[derive(Clone)]
pub(super) struct RequestError {
    pub(super) failure: Failure,
    retry_after: Option<Duration>,
    cause: String,
}

impl RequestError {
    pub(super) fn new(failure: Failure, cause: &str) -> Self {
        Self {
            failure,
            retry_after: None,
            cause: printable(cause, CAUSE_CHARACTERS_MAX),
        }
    }

    pub(super) fn for_call(self, call: Call<'_>, hint: String) -> CallError {
        CallError {
            retry_after: self.retry_after,
            ..call.failed(self.failure, hint, Some(self.cause))
        }
    }
}

/// A response with an unsuccessful status.
pub(crate) struct ErrorResponse {
    pub(super) status: u16,
    retry_after: Option<Duration>,
    /// Null unless it is JSON. Only known error fields may be quoted: the rest might hold the
    /// secret.
    pub(super) body: Value,
}

impl ErrorResponse {
    /// Classifies the HTTP status by the meaning that it has for all services.
    pub(super) const fn failure(&self) -> Failure {
        match self.status {
            401 => Failure::Unauthenticated,
            403 => Failure::Denied,
            404 => Failure::NotFound,
            429 => Failure::Throttled,
            500.. => Failure::Service,
            _ => Failure::Refused,
        }
    }

    pub(super) fn error(&self, failure: Failure, cause: &str) -> RequestError {
        RequestError {
            retry_after: self.retry_after,
            ..RequestError::new(failure, cause)
        }
    }
}

/// The JSON of a successful response, or the server's refusal. A connect timeout is reported as
/// `timeout_failure`.
pub(super) async fn send<T: DeserializeOwned>(
    transport: &Transport,
    request: Request,
    bytes_max: usize,
    timeout_failure: Failure,
) -> Result<Result<T, ErrorResponse>, RequestError> {
    let to_request_error = |error: SendError| {
        let failure = if error.is_timeout {
            timeout_failure
        } else {
            Failure::Unreachable
        };
        RequestError::new(failure, &error.cause)
    };

    let mut response = transport.send(request).await.map_err(to_request_error)?;
    let mut body = Zeroizing::new(Vec::with_capacity(INITIAL_BODY_BYTES));
    while let Some(chunk) = response
        .chunk()
        .await
        .map_err(|error| to_request_error(error.into()))?
    {
        let length = body.len() + chunk.len();
        if length > bytes_max {
            let cause = format!("the response is larger than {} MiB", bytes_max >> 20);
            return Err(RequestError::new(Failure::Malformed, &cause));
        }

        if length > body.capacity() {
            // Letting the vector reallocate would leave unwiped copies behind.
            let mut larger = Zeroizing::new(Vec::with_capacity(length * 2));
            larger.extend_from_slice(&body);
            body = larger;
        }
        body.extend_from_slice(&chunk);
    }

    if response.status().is_success() {
        // The parser's message may quote a secret.
        return serde_json::from_slice(&body).map(Ok).map_err(|_| {
            RequestError::new(
                Failure::Malformed,
                "the response does not have the expected format",
            )
        });
    }

    Ok(Err(ErrorResponse {
        status: response.status().as_u16(),
        retry_after: response
            .headers()
            .get(RETRY_AFTER)
            .and_then(|value| retry_after(value.to_str().ok()?)),
        body: serde_json::from_slice(&body).unwrap_or_default(),
    }))
}

/// `base` with more path segments and a query.
#[cfg(feature = "cloud")]
pub(crate) fn join(base: &Url, segments: &[&str], query: &[(&str, &str)]) -> Url {
    let mut url = base.clone();
    if let Ok(mut path) = url.path_segments_mut() {
        path.pop_if_empty().extend(segments);
    }
    if !query.is_empty() {
        url.query_pairs_mut().extend_pairs(query);
    }
    url
}
