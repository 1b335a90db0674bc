//! What Azure Key Vault and GCP Secret Manager share: a list in pages, then one request for each secret.

use super::Candidate;
use super::error::SourceError;
use super::lines::{self, SECRETS_MAX};
use crate::remote::cloud::http;
use crate::remote::{CallError, Failure};
use futures::stream::{self, StreamExt as _};
use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

/// Requests under way at once: far below the quotas of both vendors.
const CONCURRENCY: usize = 8;
/// Azure has 25 secrets to a page, and pages may be empty.
const PAGES_MAX: usize = 20_000;
/// For all pages together.
const LIST_DEADLINE: Duration = Duration::from_secs(30 * 60);

/// A part of the list of secrets.
pub(super) struct Page {
    /// Of the secrets that are wanted.
    pub(super) names: Vec<String>,
    /// What asks for the next page.
    pub(super) next: Option<String>,
}

/// A service with named secrets.
pub(super) trait Store: Sync {
    /// What narrows the list.
    type Filter: Sync + ?Sized;

    /// The first page, or the one that `next` asks for.
    fn page(&self, filter: &Self::Filter, next: Option<&str>) -> impl Future<Output = Result<Page, CallError>> + Send;

    /// The keys of a secret whose name is fit for an address.
    fn keys(&self, name: &str) -> impl Future<Output = Result<Vec<Candidate>, CallError>> + Send;
}

/// The keys of all secrets that the filter lets through, in the order of the list.
pub(super) async fn read<S: Store>(store: &S, filter: &S::Filter) -> Result<Vec<Candidate>, SourceError> {
    let too_slow = |_| SourceError::Unsupported(format!("the list of secrets takes more than {LIST_DEADLINE:?}"));
    let names = tokio::time::timeout(LIST_DEADLINE, list(store, filter)).await.map_err(too_slow)??;
    let numbered = |(place, name): (usize, String)| async move { (place, fetch(store, &name).await) };
    // Unordered: a failing secret must not hold up the rest, or its retries alone would open the circuit for all.
    let fetched = stream::iter(names).enumerate().map(numbered).buffer_unordered(CONCURRENCY);
    Ok(fetched.collect::<BTreeMap<_, _>>().await.into_values().flatten().collect())
}

async fn list<S: Store>(store: &S, filter: &S::Filter) -> Result<Vec<String>, SourceError> {
    let mut names = Vec::new();
    // A secret may come twice if the list changes between two pages.
    let mut seen = HashSet::new();
    let mut next = None;
    for _ in 0..PAGES_MAX {
        let page = store.page(filter, next.as_deref()).await?;
        names.extend(page.names.into_iter().filter(|name| seen.insert(name.clone())));
        if names.len() > SECRETS_MAX {
            return Err(lines::too_many());
        }
        match page.next.filter(|following| !following.is_empty()) {
            None => return Ok(names),
            following if following == next => break,
            following => next = following,
        }
    }
    Err(SourceError::Unsupported("the list of secrets does not end; is the endpoint right?".to_owned()))
}

/// The keys of one secret, or why there are none.
pub(super) async fn fetch(store: &impl Store, name: &str) -> Vec<Candidate> {
    if let Err(error) = http::name("name of the secret", name, "-_") {
        let origin = format!("{:.80}", name.escape_debug().to_string());
        return vec![Candidate::failed(origin, None, SourceError::Unsupported(error.to_string()))];
    }
    store.keys(name).await.unwrap_or_else(|error| {
        let is_withdrawn = matches!(error.failure, Failure::Disabled | Failure::NotFound);
        let mut error = SourceError::from(error);
        // Such a secret may stay so for years: it is no reason to fetch all others again and again.
        if let SourceError::Remote { may_pass, .. } = &mut error {
            *may_pass &= !is_withdrawn;
        }
        vec![Candidate::failed(name, None, error)]
    })
}

/// The keys in the value of a secret, which may have been uploaded from a file of any editor.
pub(super) fn keys_in(name: &str, value: &[u8]) -> Vec<Candidate> {
    match consigner_base::text::decode(value) {
        Ok(text) => lines::keys_in(name, &text),
        Err(_) => vec![lines::binary(name)],
    }
}

/// The last segment of the path that names a secret in a list, no longer than shows that it is too long.
pub(super) fn last_segment(path: &str) -> String {
    path.trim_end_matches('/').rsplit('/').next().unwrap_or_default().chars().take(256).collect()
}
