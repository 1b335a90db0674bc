//! A small HTTPS client for the command line, the bench and tests: HTTP/1.1 with a pool per server.
//!
//! It speaks plain HTTP for `http://`, and never repeats a request that may have been processed.

mod error;
mod pool;
mod url;

pub use error::ClientError;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, COOKIE, HOST, LOCATION};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode};
use http_body_util::Full;
use rustls::{ClientConfig, RootCertStore};
use tokio::time::timeout;

use crate::tls::TlsError;
use crate::tls::config::anonymous_config;
use pool::Pool;
use url::Target;

/// A redirect to a leader takes one hop, two during an election; more is a loop.
const REDIRECTS_MAX: usize = 5;

/// The longest answer that is read: a list of 100,000 keys with their history fits several times.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// A complete response.
#[derive(Debug, Clone)]
pub struct Response {
    /// Status, of the last hop if redirects were followed.
    pub status: StatusCode,
    /// Headers.
    pub headers: HeaderMap,
    /// The whole body.
    pub body: Bytes,
}

/// An HTTPS client with a pool of kept-alive connections. Clones share the pool.
#[derive(Clone)]
pub struct HttpsClient {
    pool: Arc<Pool>,
    follow_redirects: bool,
    answer_bytes_max: usize,
}

impl HttpsClient {
    /// A client that presents the certificate in `tls` and keeps up to `max_idle_per_host` idle
    /// connections per server. ALPN is set to `http/1.1` whatever `tls` says.
    pub fn new(tls: Arc<ClientConfig>, max_idle_per_host: usize) -> Self {
        let pool = Arc::new(Pool::new(tls, max_idle_per_host));
        Self {
            pool,
            follow_redirects: false,
            answer_bytes_max: RESPONSE_BYTES_MAX,
        }
    }

    /// A client for `http://` only: it trusts no certificate, and so needs no CA on the machine.
    pub fn plain(max_idle_per_host: usize) -> Result<Self, TlsError> {
        Ok(Self::new(
            anonymous_config(Arc::new(RootCertStore::empty()))?,
            max_idle_per_host,
        ))
    }

    /// A client with the same identity that follows no redirect, and sends nothing to a server
    /// unless its certificate has this common name.
    #[must_use]
    pub fn only_to(&self, server_name: &str) -> Self {
        Self {
            pool: Arc::new(self.pool.only_to(server_name)),
            follow_redirects: false,
            answer_bytes_max: self.answer_bytes_max,
        }
    }

    /// The longest body of an answer, in bytes (default: 256 MiB); a longer one is
    /// [`ClientError::TooLarge`].
    #[must_use]
    pub fn answer_bytes_max(mut self, bytes: usize) -> Self {
        self.answer_bytes_max = bytes;
        self
    }

    /// Whether to follow 307 and 308 with the same method and body (default: no).
    #[must_use]
    pub fn follow_redirects(mut self, follow: bool) -> Self {
        self.follow_redirects = follow;
        self
    }

    /// Closes the idle connections to the server of `url`: the next request makes a new one, which
    /// a balancer may send to another machine.
    pub fn forget_idle(&self, url: &str) -> Result<(), ClientError> {
        self.pool.close_idle(&Target::parse(url)?);
        Ok(())
    }

    /// Sends a request and reads the whole response within `deadline`, redirects included. A status
    /// of 4xx or 5xx is not an error. A `Host` among `headers` replaces the one from the URL. A
    /// request that a kept-alive connection never accepted is sent on another one. The first lookup
    /// of a name does not count against the deadline.
    pub async fn request(
        &self,
        method: Method,
        url: &str,
        headers: &[(HeaderName, HeaderValue)],
        body: Bytes,
        deadline: Duration,
    ) -> Result<Response, ClientError> {
        let mut target = Target::parse(url)?;
        let first_lookup = consigner_base::dial::prepare(&target.host_port()).await;
        first_lookup.map_err(|source| ClientError::Connect {
            url: target.to_string(),
            source,
        })?;

        let send_with_redirects = async {
            let mut headers: HeaderMap = headers.iter().cloned().collect();
            for _ in 0..=REDIRECTS_MAX {
                let response = self.send(&method, &target, &headers, body.clone()).await?;
                let Some(next) = self.redirect_target(&target, &response)? else {
                    return Ok(response);
                };

                if next.authority != target.authority {
                    // These headers must not reach another server.
                    for header_name in [AUTHORIZATION, COOKIE, HOST] {
                        headers.remove(header_name);
                    }
                }
                target = next;
            }

            Err(ClientError::Redirect {
                url: url.to_owned(),
                reason: format!("more than {REDIRECTS_MAX} hops"),
            })
        };

        let deadline_error = |_elapsed| ClientError::Deadline {
            url: url.to_owned(),
            deadline,
        };
        timeout(deadline, send_with_redirects)
            .await
            .map_err(deadline_error)?
    }

    fn redirect_target(
        &self,
        from: &Target,
        response: &Response,
    ) -> Result<Option<Target>, ClientError> {
        let is_redirect = matches!(
            response.status,
            StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT
        );
        if !self.follow_redirects || !is_redirect {
            return Ok(None);
        }

        let redirect_error = |reason: &str| ClientError::Redirect {
            url: from.to_string(),
            reason: reason.to_owned(),
        };
        let location = response
            .headers
            .get(LOCATION)
            .ok_or_else(|| redirect_error("no Location"))?;
        let location = location
            .to_str()
            .map_err(|_| redirect_error("the Location header is not valid text"))?;
        let next = from.join(location)?;

        if from.is_tls && !next.is_tls {
            return Err(redirect_error(
                "it would downgrade the connection from https to http",
            ));
        }

        Ok(Some(next))
    }

    async fn send(
        &self,
        method: &Method,
        target: &Target,
        headers: &HeaderMap,
        body: Bytes,
    ) -> Result<Response, ClientError> {
        let client_error = |error| ClientError::from_hyper(target, error);
        let mut request = build_request(method, target, headers, body)?;

        let (sender, response) = loop {
            let (mut sender, is_reused) = match self.pool.take_idle(target).await {
                Some(idle) => (idle, true),
                None => (self.pool.connect(target).await?, false),
            };
            match sender.try_send_request(request).await {
                Ok(response) => break (sender, response),
                Err(mut error) => match error.take_message() {
                    // The server has closed a kept-alive connection, and not a byte was sent.
                    Some(unsent) if is_reused => request = unsent,
                    _ => return Err(client_error(error.into_error())),
                },
            }
        };

        let (head, body) = response.into_parts();
        let limit = self.answer_bytes_max;
        let body = crate::body::read_response(body, limit, || {})
            .await
            .map_err(client_error)?;
        let body = body.ok_or_else(|| ClientError::TooLarge {
            url: target.to_string(),
            limit,
        })?;

        self.pool.put_back(target, sender);
        Ok(Response {
            status: head.status,
            headers: head.headers,
            body,
        })
    }
}

impl std::fmt::Debug for HttpsClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HttpsClient")
            .field("follow_redirects", &self.follow_redirects)
            .finish_non_exhaustive()
    }
}

fn build_request(
    method: &Method,
    target: &Target,
    headers: &HeaderMap,
    body: Bytes,
) -> Result<Request<Full<Bytes>>, ClientError> {
    let mut request = Request::new(Full::new(body));
    *request.method_mut() = method.clone();
    *request.uri_mut() = target.path_and_query.clone().into();
    *request.headers_mut() = headers.clone();

    if !headers.contains_key(HOST) {
        let host =
            HeaderValue::from_str(target.authority.as_str()).map_err(|_| ClientError::Url {
                url: target.to_string(),
                reason: "not a valid Host header".to_owned(),
            })?;
        request.headers_mut().insert(HOST, host);
    }

    Ok(request)
}
