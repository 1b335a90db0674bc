//! Refuses cross-site browser requests. A browser presents its client certificate no matter which
//! site triggered the request.

use crate::wire::path;
use http::header::{HOST, ORIGIN};
use http::request::Parts;
use http::{HeaderValue, Method};

pub(super) const CROSS_SITE: &str = "cross-site request refused: another site made a browser send this request (see \
     Sec-Fetch-Site or Origin); other sites may only link to /admin/status";

/// Whether a page of another origin triggered the request, other than by linking to the status
/// page. Clients that are not browsers send neither `Sec-Fetch-Site` nor `Origin`.
pub(super) fn is_cross_site(parts: &Parts) -> bool {
    let header = |name| parts.headers.get(name).map(HeaderValue::as_bytes);

    // Another site cannot make a browser send a bearer token here, so a request with a bearer token
    // must have come through the proxy of a key manager UI.
    if header("authorization")
        .and_then(|value| value.get(..7))
        .is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"bearer "))
    {
        return false;
    }

    let only_reads = matches!(parts.method, Method::GET | Method::HEAD);
    match header("sec-fetch-site") {
        Some(b"same-origin" | b"none") => false,
        Some(_) => {
            let is_page = parts.uri.path() == path::STATUS_PAGE
                || path::TO_STATUS_PAGE.contains(&parts.uri.path());
            !(only_reads && is_page && header("sec-fetch-dest") == Some(b"document"))
        }
        // Older browsers send no `Sec-Fetch-Site`, but do send `Origin` with every request that can
        // change something.
        None => {
            !only_reads
                && parts
                    .headers
                    .get(ORIGIN)
                    .is_some_and(|origin| !is_same_origin(origin, parts))
        }
    }
}

fn is_same_origin(origin: &HeaderValue, parts: &Parts) -> bool {
    let authority = parts
        .uri
        .authority()
        .map(|authority| authority.as_str().as_bytes());
    let host = authority.or_else(|| parts.headers.get(HOST).map(HeaderValue::as_bytes));

    origin
        .as_bytes()
        .strip_prefix(b"https://")
        .zip(host)
        .is_some_and(|(origin, host)| origin.eq_ignore_ascii_case(host))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bearer_token_is_no_credential_that_a_browser_adds() {
        for (authorization, is_refused) in
            [("Bearer x", false), ("bearer x", false), ("Basic x", true)]
        {
            let request =
                http::Request::post("/eth/v1/keystores").header("sec-fetch-site", "cross-site");
            let (parts, ()) = request
                .header("authorization", authorization)
                .body(())
                .unwrap()
                .into_parts();

            assert_eq!(is_cross_site(&parts), is_refused, "{authorization}");
        }
    }
}
