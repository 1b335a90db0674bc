//! Lists the secrets of AWS, Azure or GCP page by page, within limits of size and time.

use super::secrets::SECRETS_MAX;
use consigner_keys::remote::CallError;
use consigner_keys::source::SourceError;
use std::collections::HashSet;
use std::time::Duration;

/// The page limit is high because Azure returns only 25 secrets per page, and pages may be empty.
const PAGES_MAX: usize = 20_000;
/// The deadline for all pages together.
const DEADLINE: Duration = Duration::from_secs(30 * 60);

pub(super) struct Page {
    /// The secrets that pass the filter.
    pub(super) names: Vec<String>,
    /// The token or link of the next page.
    pub(super) next: Option<String>,
}

/// The names on all pages, except `skip`. `get_page` takes the previous page's `next`.
pub(super) async fn list<F>(
    skip: &HashSet<String>,
    get_page: impl Fn(Option<String>) -> F,
) -> Result<Vec<String>, SourceError>
where
    F: Future<Output = Result<Page, CallError>>,
{
    let deadline = tokio::time::Instant::now() + DEADLINE;
    let too_slow =
        |_| SourceError::Invalid(format!("listing the secrets took more than {DEADLINE:?}"));

    let mut names = Vec::new();
    // A secret may come twice if the list changes between two pages.
    let mut seen = skip.clone();
    let mut next = None;

    for _ in 0..PAGES_MAX {
        let page = tokio::time::timeout_at(deadline, get_page(next.clone()))
            .await
            .map_err(too_slow)??;
        names.extend(
            page.names
                .into_iter()
                .filter(|name| seen.insert(name.clone())),
        );

        if names.len() > SECRETS_MAX {
            return Err(SourceError::Invalid(format!(
                "more than {SECRETS_MAX} secrets match; narrow the filter"
            )));
        }

        match page.next.filter(|token| !token.is_empty()) {
            None => return Ok(names),
            // The same token again would loop forever.
            token if token == next => break,
            token => next = token,
        }
    }

    Err(SourceError::invalid(
        "the list of secrets does not end: the service keeps returning another page; is the \
         endpoint right?",
    ))
}
