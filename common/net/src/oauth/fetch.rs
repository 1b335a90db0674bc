//! Loads a key set from a file or over HTTPS, with a size limit and, for HTTPS, a deadline.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use consigner_base::error::{Context as _, Error};
use consigner_base::{bail, text};
use http::header::{ACCEPT, USER_AGENT};
use http::{HeaderValue, Method, StatusCode};
use tokio::task::spawn_blocking;

use super::jwk::Keys;
use super::{KeySet, OAuthError};
use crate::client::HttpsClient;
use crate::tls::anonymous_client;

/// The time limit for name resolution, handshake and response together. Requests whose token uses a
/// new key wait this long at most.
pub(super) const FETCH_DEADLINE: Duration = Duration::from_secs(5);

/// A key is below 1 KiB, with its certificate chain below 8 KiB.
const KEY_SET_BYTES_MAX: usize = 256 << 10;

/// Reads or fetches, and parses. The CA bundle is read each time, so that a renewed one counts.
pub(super) async fn fetch(source: KeySet) -> Result<Keys, Error> {
    let (url, ca) = match source {
        KeySet::File(path) => return Ok(spawn_blocking(move || read_key_file(&path)).await??),
        KeySet::Url { url, ca } => (url, ca),
    };

    let tls = spawn_blocking(move || anonymous_client(ca.as_deref()))
        .await?
        .map_err(OAuthError::Tls)?;
    // A connection per fetch: the next one comes minutes later.
    let client = HttpsClient::new(tls, 0).answer_bytes_max(KEY_SET_BYTES_MAX);
    let headers = [
        (
            ACCEPT,
            HeaderValue::from_static("application/jwk-set+json, application/json"),
        ),
        (USER_AGENT, HeaderValue::from_static("consigner")),
    ];

    let response = client
        .request(Method::GET, &url, &headers, Bytes::new(), FETCH_DEADLINE)
        .await;
    let response = response.context("could not fetch the key set")?;
    if response.status != StatusCode::OK {
        bail!(
            "the issuer's server answered with HTTP status {} instead of a key set",
            response.status.as_u16()
        );
    }

    Ok(Keys::parse(&response.body)?)
}

/// The key set in a file.
pub(super) fn read_key_file(path: &Path) -> Result<Keys, OAuthError> {
    let text = text::read(path, KEY_SET_BYTES_MAX as u64)
        .map_err(|error| OAuthError::Read(path.into(), error))?;
    Keys::parse(text.as_bytes())
}
