//! Tells the requests that another site has made a browser send. A browser presents its client
//! certificate, and reaches loopback, no matter which site triggered the request.

use http::header::{AUTHORIZATION, HOST, ORIGIN};
use http::request::Parts;
use http::{HeaderValue, Method};

/// Whether a page of another origin triggered the request. Clients that are not browsers send no
/// `Sec-Fetch-Site`, and few send `Origin`.
pub fn is_cross_site(parts: &Parts) -> bool {
    // Another site cannot make a browser send a bearer token here, so such a request comes from a
    // key manager's server.
    let scheme = parts
        .headers
        .get(AUTHORIZATION)
        .and_then(|value| value.as_bytes().get(..7));
    if scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"bearer ")) {
        return false;
    }

    match parts
        .headers
        .get("sec-fetch-site")
        .map(HeaderValue::as_bytes)
    {
        Some(b"same-origin" | b"none") => false,
        Some(_) => true,
        // Older browsers send no `Sec-Fetch-Site`, but do send `Origin` with every request that can
        // change something.
        None => {
            let origin = parts.headers.get(ORIGIN);
            !matches!(parts.method, Method::GET | Method::HEAD)
                && origin.is_some_and(|origin| !is_same_origin(origin, parts))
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
