//! Parses JSON bodies that hold no secret, so that errors may quote them.

use crate::admission::{BodyLimits, read_body};
use crate::error::{ApiError, WRONG_BODY};
use axum::extract::Request;
use serde::de::DeserializeOwned;

/// Parses a body. `shape` describes the expected JSON in the error message.
pub(super) fn parse<T: DeserializeOwned>(body: &[u8], shape: &str) -> Result<T, ApiError> {
    serde_json::from_slice(body)
        .map_err(|error| ApiError::BadRequest(format!("{WRONG_BODY} {shape}: {error}")))
}

/// Reads and parses a body of a few fields.
pub(super) async fn read_json<T: DeserializeOwned>(
    request: Request,
    shape: &str,
) -> Result<T, ApiError> {
    parse(&read_body(request, BodyLimits::SMALL, None).await?, shape)
}
