//! Decides which requests are forwarded: Web3Signer's signing API, the key manager API if enabled,
//! and no administration.
//!
//! Anyone who can reach the plain socket acts with the sidecar's certificate, so this list is a
//! security boundary: `/admin` must never be forwarded, however the path is spelled. The cluster's
//! policy applies in addition.

use consigner_net::cross_site::is_cross_site;
use consigner_net::{HostAllowlist, HostProblem};
use http::request::Parts;
use http::{Method, StatusCode};

/// Every path under these prefixes is forwarded, and the nodes decide whether it exists. The second
/// prefix is for Commit-Boost.
const SIGNER: [&str; 2] = ["/api/v1/eth2/", "/signer/v1/"];

/// The paths of the key manager API.
const KEY_MANAGER: [&str; 2] = ["/eth/v1/keystores", "/eth/v1/remotekeys"];

/// The APIs that one listener serves, besides health checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ServedApis {
    pub(crate) signing: bool,
    pub(crate) key_manager: bool,
}

/// How long a request is retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetryPolicy {
    /// Try each node once. For a health check a failure is a valid result, and monitors poll every
    /// second.
    OneRound,
    /// Retry until the deadline, which outlasts an election.
    UntilDeadline,
}

/// A request that may be forwarded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AllowedRequest {
    /// The method to send to the node.
    pub(crate) method: Method,
    /// The normalised path, including the query.
    pub(crate) path: String,
    /// How long to retry.
    pub(crate) retry: RetryPolicy,
    /// Whether it is sent with the key manager's credential instead of the signing certificate.
    pub(crate) manages_keys: bool,
}

/// Why a request is not forwarded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RouteError {
    /// The path is not forwarded.
    #[error(
        "consigner connect forwards /api/v1/eth2/*, /signer/v1/*, /upcheck, /healthcheck and \
         /reload only; send other requests directly to a node"
    )]
    NoSuchPath,
    /// A key manager path on a listener that only signs.
    #[error(
        "the key manager API is not served here: consigner connect serves it on --keymanager-listen, \
         and a stand-in for Web3Signer with --key-manager-api-enabled=true"
    )]
    NoKeyManager,
    /// Another path on a listener that only manages keys.
    #[error(
        "only the key manager API is served here; to serve the signing API too, set --listen to \
         the same address"
    )]
    OnlyKeyManager,
    /// The path is forwarded, but not with this method.
    #[error("method not allowed; allowed: {0}")]
    Method(&'static str),
    /// A `POST` to `/reload`, which is not forwarded. It has its own message because Web3Signer's
    /// users stop a key this way, and must not believe that the key has stopped.
    #[error(
        "nothing was reloaded: only an administrator may ask a node for that. Nodes notice changes in \
         their key folders by themselves. A key still signs while /api/v1/eth2/publicKeys lists it; \
         `consigner keys delete` removes it"
    )]
    Reload,
    /// The request names no host, or several.
    #[error("the request must have exactly one Host header")]
    NoHost,
    /// The host is not on the allowlist.
    #[error("host not on the allowlist; add it with --host-allowlist if clients must use it")]
    Host,
    /// A web page sent it through somebody's browser.
    #[error("requests from web pages are not forwarded")]
    WebPage,
}

impl RouteError {
    /// The status of the response.
    pub(crate) const fn status(&self) -> StatusCode {
        match self {
            Self::NoSuchPath | Self::NoKeyManager | Self::OnlyKeyManager => StatusCode::NOT_FOUND,
            Self::Method(_) | Self::Reload => StatusCode::METHOD_NOT_ALLOWED,
            Self::NoHost => StatusCode::BAD_REQUEST,
            Self::Host | Self::WebPage => StatusCode::FORBIDDEN,
        }
    }
}

/// Checks a request head. `hosts` is `None` on a Unix socket, which has no host name.
pub(crate) fn check_request(
    parts: &Parts,
    hosts: Option<&HostAllowlist>,
    served: ServedApis,
) -> Result<AllowedRequest, RouteError> {
    if is_cross_site(parts) {
        return Err(RouteError::WebPage);
    }

    // Guards against DNS rebinding, where a foreign name resolves to loopback in a browser.
    match hosts.map_or(Ok(()), |hosts| hosts.check(parts)) {
        Ok(()) => {}
        // Balancers check health with HTTP/1.0, which has no `Host`. Browsers always send one.
        Err(HostProblem::Missing) if matches!(parts.uri.path(), "/upcheck" | "/healthcheck") => {}
        Err(HostProblem::Missing | HostProblem::Several) => return Err(RouteError::NoHost),
        Err(HostProblem::NotAllowed(_)) => return Err(RouteError::Host),
    }

    let path = normalised(parts.uri.path()).ok_or(RouteError::NoSuchPath)?;
    let (allowed_methods, retry) = route(&path, served)?;
    let manages_keys = allowed_methods == GET_POST_AND_DELETE;

    let method = match parts.method {
        // For HEAD, the body of the response is dropped on the way back.
        Method::GET | Method::HEAD => Method::GET,
        Method::POST if allowed_methods == GET_AND_POST || manages_keys => Method::POST,
        Method::DELETE if manages_keys => Method::DELETE,
        Method::POST if path == "/reload" => return Err(RouteError::Reload),
        _ => return Err(RouteError::Method(allowed_methods)),
    };

    let path = match parts.uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path,
    };
    Ok(AllowedRequest {
        method,
        path,
        retry,
        manages_keys,
    })
}

pub(crate) const GET_ONLY: &str = "GET, HEAD";
const GET_AND_POST: &str = "GET, HEAD, POST";
const GET_POST_AND_DELETE: &str = "GET, HEAD, POST, DELETE";

fn route(path: &str, served: ServedApis) -> Result<(&'static str, RetryPolicy), RouteError> {
    let is_key_manager = KEY_MANAGER.contains(&path);
    match path {
        "/upcheck" | "/healthcheck" => Ok((GET_ONLY, RetryPolicy::OneRound)),
        _ if is_key_manager && served.key_manager => {
            Ok((GET_POST_AND_DELETE, RetryPolicy::OneRound))
        }
        _ if is_key_manager => Err(RouteError::NoKeyManager),
        _ if !served.signing => Err(RouteError::OnlyKeyManager),
        // `GET` reports the last reload; `POST` would start one.
        "/reload" => Ok((GET_ONLY, RetryPolicy::OneRound)),
        _ if SIGNER.iter().any(|prefix| path.starts_with(prefix)) => {
            Ok((GET_AND_POST, RetryPolicy::UntilDeadline))
        }
        _ => Err(RouteError::NoSuchPath),
    }
}

/// Removes empty segments from the path: Prysm and Lodestar send `//` if their base URL ends in
/// `/`. Returns `None` if a proxy in front of the nodes might interpret the path as a different
/// one.
fn normalised(path: &str) -> Option<String> {
    let mut clean = String::with_capacity(path.len());
    for segment in path.split('/').filter(|segment| !segment.is_empty()) {
        let is_unreserved =
            |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.' | b'~');
        if matches!(segment, "." | "..") || !segment.bytes().all(is_unreserved) {
            return None;
        }
        clean.push('/');
        clean.push_str(segment);
    }

    Some(clean)
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::Request;

    const SIGNING: ServedApis = ServedApis {
        signing: true,
        key_manager: false,
    };

    fn parts(method: &str, path: &str, headers: &[(&str, &str)]) -> Parts {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(()).unwrap().into_parts().0
    }

    fn hosts() -> HostAllowlist {
        HostAllowlist::parse(&["localhost", "127.0.0.1"]).unwrap()
    }

    #[test]
    fn the_signing_surface_passes_and_nothing_else() {
        let sign = "/api/v1/eth2/sign/0xab";
        let commit = "/signer/v1/request_signature";
        let cases = [
            (
                "POST",
                commit,
                Ok(("POST", commit, RetryPolicy::UntilDeadline)),
            ),
            (
                "GET",
                "/signer/v1/../../admin/v1/keys",
                Err(RouteError::NoSuchPath),
            ),
            ("POST", sign, Ok(("POST", sign, RetryPolicy::UntilDeadline))),
            (
                "POST",
                "//api//v1/eth2/sign/0xab",
                Ok(("POST", sign, RetryPolicy::UntilDeadline)),
            ),
            (
                "POST",
                "/api/v1/eth2/sign/",
                Ok(("POST", "/api/v1/eth2/sign", RetryPolicy::UntilDeadline)),
            ),
            (
                "POST",
                "/api/v1/eth2/sign/0xab/",
                Ok(("POST", sign, RetryPolicy::UntilDeadline)),
            ),
            (
                "GET",
                "/api/v1/eth2/publicKeys?a=b",
                Ok((
                    "GET",
                    "/api/v1/eth2/publicKeys?a=b",
                    RetryPolicy::UntilDeadline,
                )),
            ),
            (
                "GET",
                "/upcheck",
                Ok(("GET", "/upcheck", RetryPolicy::OneRound)),
            ),
            (
                "HEAD",
                "/upcheck",
                Ok(("GET", "/upcheck", RetryPolicy::OneRound)),
            ),
            (
                "GET",
                "/healthcheck",
                Ok(("GET", "/healthcheck", RetryPolicy::OneRound)),
            ),
            (
                "GET",
                "/reload",
                Ok(("GET", "/reload", RetryPolicy::OneRound)),
            ),
            ("POST", "/reload", Err(RouteError::Reload)),
            ("POST", "/upcheck", Err(RouteError::Method(GET_ONLY))),
            ("DELETE", sign, Err(RouteError::Method(GET_AND_POST))),
            (
                "PUT",
                "/api/v1/eth2/publicKeys",
                Err(RouteError::Method(GET_AND_POST)),
            ),
            ("GET", "/", Err(RouteError::NoSuchPath)),
            ("GET", "/api/v1/eth2", Err(RouteError::NoSuchPath)),
            ("GET", "/admin/v1/keys", Err(RouteError::NoSuchPath)),
            ("GET", "/eth/v1/keystores", Err(RouteError::NoKeyManager)),
            ("POST", "/eth/v1/remotekeys", Err(RouteError::NoKeyManager)),
            ("GET", "/leader", Err(RouteError::NoSuchPath)),
            ("GET", "/metrics", Err(RouteError::NoSuchPath)),
            (
                "GET",
                "/api/v1/eth2/../../admin/v1/keys",
                Err(RouteError::NoSuchPath),
            ),
            (
                "GET",
                "/api/v1/eth2/./publicKeys",
                Err(RouteError::NoSuchPath),
            ),
            (
                "GET",
                "/api/v1/eth2/%2e%2e/admin",
                Err(RouteError::NoSuchPath),
            ),
            ("GET", "/api/v1/eth2/a%2Fb", Err(RouteError::NoSuchPath)),
            ("GET", "/api/v1/eth2/a\\b", Err(RouteError::NoSuchPath)),
            ("GET", "/api/v1/eth2/a;b", Err(RouteError::NoSuchPath)),
            (
                "GET",
                "/API/v1/eth2/publicKeys",
                Err(RouteError::NoSuchPath),
            ),
        ];

        for (method, path, expected) in cases {
            let checked = check_request(
                &parts(method, path, &[("host", "localhost:9900")]),
                Some(&hosts()),
                SIGNING,
            );
            let expected = expected.map(|(method, path, retry): (&str, &str, _)| {
                (method.to_owned(), path.to_owned(), retry)
            });
            let checked =
                checked.map(|allowed| (allowed.method.to_string(), allowed.path, allowed.retry));
            assert_eq!(checked, expected, "{method} {path}");
        }
    }

    #[test]
    fn the_key_managers_credential_goes_to_its_paths_only() {
        let both = ServedApis {
            key_manager: true,
            ..SIGNING
        };
        let alone = ServedApis {
            signing: false,
            key_manager: true,
        };
        let cases = [
            ("DELETE", "//eth/v1/keystores/", both, Ok(true)),
            ("POST", "/eth/v1/remotekeys", alone, Ok(true)),
            (
                "PUT",
                "/eth/v1/keystores",
                both,
                Err(RouteError::Method(GET_POST_AND_DELETE)),
            ),
            ("POST", "/api/v1/eth2/sign/0xab", both, Ok(false)),
            (
                "POST",
                "/api/v1/eth2/sign/0xab",
                alone,
                Err(RouteError::OnlyKeyManager),
            ),
            ("GET", "/upcheck", alone, Ok(false)),
            ("POST", "/reload", both, Err(RouteError::Reload)),
            ("GET", "/admin/v1/keys", both, Err(RouteError::NoSuchPath)),
            (
                "GET",
                "/eth/v1/keystores/../../../admin/v1/keys",
                both,
                Err(RouteError::NoSuchPath),
            ),
        ];

        for (method, path, served, expected) in cases {
            let checked = check_request(&parts(method, path, &[]), None, served);
            assert_eq!(
                checked.map(|allowed| allowed.manages_keys),
                expected,
                "{method} {path}"
            );
        }
    }

    #[test]
    fn foreign_hosts_and_web_pages_do_not_pass() {
        type Case<'c> = (&'c [(&'c str, &'c str)], Result<(), RouteError>);
        let cases: &[Case<'_>] = &[
            (&[("host", "127.0.0.1:9900")], Ok(())),
            (&[("host", "LOCALHOST")], Ok(())),
            // What Node's fetch sends (Lodestar).
            (&[("host", "localhost"), ("sec-fetch-mode", "cors")], Ok(())),
            (&[("host", "localhost.:9900")], Ok(())),
            (&[], Err(RouteError::NoHost)),
            (
                &[("host", "localhost"), ("host", "localhost")],
                Err(RouteError::NoHost),
            ),
            (&[("host", "evil.example")], Err(RouteError::Host)),
            (
                &[("host", "localhost"), ("origin", "https://evil.example")],
                Err(RouteError::WebPage),
            ),
            (
                &[
                    ("host", "localhost"),
                    ("origin", "http://keys.example"),
                    ("authorization", "Bearer x"),
                ],
                Ok(()),
            ),
            (
                &[("host", "localhost"), ("origin", "null")],
                Err(RouteError::WebPage),
            ),
            (
                &[("host", "localhost"), ("sec-fetch-site", "cross-site")],
                Err(RouteError::WebPage),
            ),
        ];

        for (headers, expected) in cases {
            let checked = check_request(
                &parts("POST", "/api/v1/eth2/sign", headers),
                Some(&hosts()),
                SIGNING,
            );
            assert_eq!(checked.map(|_| ()), *expected, "{headers:?}");
        }

        assert!(check_request(&parts("GET", "/upcheck", &[]), Some(&hosts()), SIGNING).is_ok());
        let keys = parts("GET", "/api/v1/eth2/publicKeys", &[]);
        assert_eq!(
            check_request(&keys, Some(&hosts()), SIGNING),
            Err(RouteError::NoHost),
            "only health needs no host"
        );
    }

    #[test]
    fn a_unix_socket_has_no_host_but_pages_stay_out() {
        assert!(check_request(&parts("GET", "/upcheck", &[]), None, SIGNING).is_ok());
        let page = parts(
            "POST",
            "/api/v1/eth2/sign",
            &[("origin", "https://evil.example")],
        );
        assert_eq!(
            check_request(&page, None, SIGNING),
            Err(RouteError::WebPage)
        );
    }
}
