//! The channel to one other node: HTTP/2 over mutual TLS, one connection shared by all calls.
//!
//! The channel connects at the first call and again after a failure. A [`ChannelError`] says
//! whether the request may have been processed. Such a request is never retried here, because only
//! the caller knows whether that is safe.

mod connect;
mod error;
mod link;

pub use connect::{Detour, Tunnel, upgrade_to_tunnel};
pub use error::ChannelError;

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::uri::{Authority, Scheme};
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::time::{Instant, timeout_at};

use crate::dial;
use crate::peer::PeerCertificate;
use connect::Target;
use link::{Connection, Link, RetireReason};

/// A client for one other node. Clones share the connection.
#[derive(Clone)]
pub struct PeerChannel {
    link: Arc<Link>,
    authority: Authority,
}

impl PeerChannel {
    /// A channel to `addr` (`host:port`, resolved at each connect) that accepts only a server whose
    /// certificate is valid for `server_name`. Does not connect yet. ALPN is set to `h2` whatever
    /// `tls` says.
    ///
    /// # Errors
    /// [`ChannelError::Address`] if either is malformed.
    pub fn new(
        addr: String,
        server_name: String,
        tls: Arc<ClientConfig>,
    ) -> Result<Self, ChannelError> {
        let addr: Arc<str> = addr.into();
        let address_error = |reason: String| ChannelError::Address {
            addr: addr.clone(),
            reason,
        };

        let authority: Authority = addr
            .parse()
            .map_err(|error: http::uri::InvalidUri| address_error(error.to_string()))?;
        if authority.port_u16().is_none() {
            return Err(address_error("no port".to_owned()));
        }

        let server_name =
            ServerName::try_from(server_name).map_err(|error| address_error(error.to_string()))?;

        let target = Target {
            addr,
            server_name,
            tls: dial::with_alpn(&tls, b"h2"),
            detour: None,
        };
        Ok(Self {
            link: Link::new(target),
            authority,
        })
    }

    /// Adds a fallback route for when the address is unreachable.
    #[must_use]
    pub fn with_detour(self, detour: Detour) -> Self {
        let target = Target {
            detour: Some(detour),
            ..self.link.target().clone()
        };
        Self {
            link: Link::new(target),
            ..self
        }
    }

    /// Asks the node to relay bytes in both directions; `headers` name the destination. Fails like
    /// [`PeerChannel::call`], or if the node refuses.
    pub async fn tunnel(
        &self,
        headers: &[(HeaderName, HeaderValue)],
        deadline: Duration,
    ) -> Result<Tunnel, ChannelError> {
        let expires_at = Instant::now() + deadline;
        let conn = self.link.get_or_connect(expires_at, deadline).await?;

        let mut request = Request::new(Full::default());
        let uri = Uri::builder()
            .authority(self.authority.clone())
            .build()
            .map_err(|source| self.http_error(source))?;
        *request.method_mut() = Method::CONNECT;
        *request.uri_mut() = uri;
        request.headers_mut().extend(headers.iter().cloned());

        let open_tunnel = async {
            let response = conn
                .sender
                .clone()
                .send_request(request)
                .await
                .map_err(|error| self.http_error(error))?;
            if response.status() != StatusCode::OK {
                return Err(self.http_error(io::Error::other(format!(
                    "the node refused to open a tunnel, with status {}",
                    response.status()
                ))));
            }

            hyper::upgrade::on(response)
                .await
                .map(TokioIo::new)
                .map_err(|error| self.http_error(error))
        };

        let deadline_error = |_| {
            Err(ChannelError::Deadline {
                addr: self.link.addr().clone(),
                deadline,
                sent: true,
            })
        };
        timeout_at(expires_at, open_tunnel)
            .await
            .unwrap_or_else(deadline_error)
    }

    /// The node's `host:port`.
    pub fn addr(&self) -> &str {
        self.link.addr()
    }

    /// Whether there is a connection that is not known to be closed. The next call may still fail.
    pub fn is_connected(&self) -> bool {
        self.link.is_up()
    }

    /// Returns when the present connection ends; at once if there is none.
    pub async fn closed(&self) {
        self.link.closed().await;
    }

    /// Whether the last connection was given up because no answers came, rather than closed by the
    /// other side.
    pub fn fell_silent(&self) -> bool {
        self.link.fell_silent()
    }

    /// Sends `POST path` and returns the status and body of the response, whatever the status.
    ///
    /// Dropping the future resets only this request. The request is retried only if the connection
    /// never accepted it. After an error, [`ChannelError::is_unreachable`] says whether the request
    /// was certainly not processed.
    pub async fn call(
        &self,
        path: &str,
        headers: &[(HeaderName, HeaderValue)],
        body: Bytes,
        deadline: Duration,
        max_response_bytes: usize,
    ) -> Result<(StatusCode, Bytes), ChannelError> {
        let (response, _server) = self
            .call_with_metadata(path, headers, body, deadline, max_response_bytes)
            .await?;
        Ok((response.status(), response.into_body()))
    }

    /// Like [`PeerChannel::call`], but also returns the response headers and the server's
    /// certificate. The certificate is `None` if its names are malformed or ambiguous.
    pub async fn call_with_metadata(
        &self,
        path: &str,
        headers: &[(HeaderName, HeaderValue)],
        body: Bytes,
        deadline: Duration,
        max_response_bytes: usize,
    ) -> Result<(Response<Bytes>, Option<Arc<PeerCertificate>>), ChannelError> {
        self.send(
            Method::POST,
            path,
            headers,
            body,
            deadline,
            max_response_bytes,
        )
        .await
    }

    /// As [`PeerChannel::call_with_metadata`], with any method.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        headers: &[(HeaderName, HeaderValue)],
        body: Bytes,
        deadline: Duration,
        max_response_bytes: usize,
    ) -> Result<(Response<Bytes>, Option<Arc<PeerCertificate>>), ChannelError> {
        let expires_at = Instant::now() + deadline;
        let deadline_error = |sent| ChannelError::Deadline {
            addr: self.link.addr().clone(),
            deadline,
            sent,
        };
        let mut request = self.build_request(method, path, headers, body)?;

        loop {
            let conn = self.link.get_or_connect(expires_at, deadline).await?;
            conn.record_request_sent(Instant::now());
            match timeout_at(
                expires_at,
                self.exchange(&conn, request, max_response_bytes),
            )
            .await
            {
                Ok(Ok(response)) => return Ok((response, conn.server.clone())),
                Ok(Err(Failure::NotTaken(unsent_request))) => {
                    self.link.retire(&conn, RetireReason::Closed);
                    request = *unsent_request;
                }
                Ok(Err(Failure::Final(error))) => return Err(error),
                Err(_elapsed) => {
                    if conn.is_silent(Instant::now()) {
                        self.link.retire(&conn, RetireReason::Silent);
                    }
                    return Err(deadline_error(true));
                }
            }

            if Instant::now() >= expires_at {
                return Err(deadline_error(false));
            }
        }
    }

    fn build_request(
        &self,
        method: Method,
        path: &str,
        headers: &[(HeaderName, HeaderValue)],
        body: Bytes,
    ) -> Result<Request<Full<Bytes>>, ChannelError> {
        let uri = Uri::builder()
            .scheme(Scheme::HTTPS)
            .authority(self.authority.clone())
            .path_and_query(path)
            .build();
        let uri = uri.map_err(|error| self.http_error(error))?;

        let mut request = Request::new(Full::new(body));
        *request.method_mut() = method;
        *request.uri_mut() = uri;
        request.headers_mut().extend(headers.iter().cloned());
        Ok(request)
    }

    async fn exchange(
        &self,
        conn: &Connection,
        request: Request<Full<Bytes>>,
        max_response_bytes: usize,
    ) -> Result<Response<Bytes>, Failure> {
        let started = Instant::now();
        let result = conn.sender.clone().try_send_request(request).await;
        let response = result.map_err(|mut error| match error.take_message() {
            Some(request) => Failure::NotTaken(Box::new(request)),
            None => Failure::Final(self.handle_exchange_error(conn, error.into_error())),
        })?;

        conn.record_response();
        conn.record_round_trip(started.elapsed());

        let (head, body) = response.into_parts();
        let body =
            crate::body::read_response(body, max_response_bytes, || conn.record_response()).await;
        let body = body.map_err(|error| Failure::Final(self.handle_exchange_error(conn, error)))?;
        let body = body.ok_or_else(|| {
            Failure::Final(ChannelError::TooLarge {
                addr: self.link.addr().clone(),
                limit: max_response_bytes,
            })
        })?;

        Ok(Response::from_parts(head, body))
    }

    /// Classifies the error, and retires the connection if the error ended it.
    fn handle_exchange_error(&self, conn: &Connection, error: hyper::Error) -> ChannelError {
        // A stream that was reset leaves the connection usable; anything else ended it.
        if !conn.sender.is_closed() && !is_connection_error(&error) {
            return self.http_error(error);
        }

        self.link.retire(conn, RetireReason::Closed);
        ChannelError::Closed {
            addr: self.link.addr().clone(),
            source: Arc::new(error),
        }
    }

    fn http_error(&self, source: impl Error + Send + Sync + 'static) -> ChannelError {
        ChannelError::Http {
            addr: self.link.addr().clone(),
            source: Arc::new(source),
        }
    }
}

impl std::fmt::Debug for PeerChannel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerChannel")
            .field("addr", &self.addr())
            .field("connected", &self.is_connected())
            .finish()
    }
}

enum Failure {
    /// The connection ended before accepting the request, so the request can safely be sent again.
    NotTaken(Box<Request<Full<Bytes>>>),
    Final(ChannelError),
}

fn is_connection_error(error: &hyper::Error) -> bool {
    let mut causes = std::iter::successors(error.source(), |cause| (*cause).source());
    causes.any(|cause| cause.is::<io::Error>())
        || error.is_closed()
        || error.is_canceled()
        || error.is_incomplete_message()
}
