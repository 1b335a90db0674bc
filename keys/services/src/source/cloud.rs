//! Fetches secrets from Azure Key Vault or GCP Secret Manager, with one request for each.

use super::secrets;
use crate::remote::cloud::request;
use consigner_keys::remote::CallError;
use consigner_keys::source::Candidate;
use futures::stream::{self, StreamExt as _};
use std::collections::BTreeMap;

/// The number of concurrent requests, far below the quotas of both vendors.
const CONCURRENCY: usize = 8;

/// A service with named secrets.
pub(super) trait Store: Sync {
    /// The keys of a secret whose name is safe in a URL.
    fn fetch_keys(
        &self,
        name: &str,
    ) -> impl Future<Output = Result<Vec<Candidate>, CallError>> + Send;
}

/// The keys of these secrets, in order.
pub(super) async fn fetch_all(store: &impl Store, names: Vec<String>) -> Vec<Candidate> {
    let fetch_with_index =
        |(index, name): (usize, String)| async move { (index, fetch(store, &name).await) };
    // Fetch unordered, so that a failing secret does not hold up the rest. Otherwise its retries
    // would be the only calls, and would open the circuit breaker for all secrets.
    let fetched = stream::iter(names)
        .enumerate()
        .map(fetch_with_index)
        .buffer_unordered(CONCURRENCY);
    fetched
        .collect::<BTreeMap<_, _>>()
        .await
        .into_values()
        .flatten()
        .collect()
}

/// The keys of one secret, or why there are none.
pub(super) async fn fetch(store: &impl Store, name: &str) -> Vec<Candidate> {
    if let Err(error) = request::checked_name("name of the secret", name, "-_") {
        let origin = format!("{:.80}", name.escape_debug().to_string());
        return vec![secrets::invalid_candidate(&origin, &error.to_string())];
    }

    store
        .fetch_keys(name)
        .await
        .unwrap_or_else(|error| vec![Candidate::failed(name, None, error.into())])
}

/// The keys in the value of a secret, which may have been uploaded from a file of any editor.
pub(super) fn decode_and_parse_keys(name: &str, value: &[u8]) -> Vec<Candidate> {
    match consigner_base::text::decode(value) {
        Ok(text) => secrets::parse_keys(name, &text),
        Err(_) => vec![secrets::invalid_candidate(
            name,
            "the secret is binary, not text",
        )],
    }
}

/// The last segment of a listed secret's path. It is truncated to 256 characters, one more than a
/// valid name has, so that an overlong name is still rejected.
pub(super) fn last_segment(path: &str) -> String {
    path.trim_end_matches('/')
        .rsplit('/')
        .next()
        .unwrap_or_default()
        .chars()
        .take(256)
        .collect()
}
