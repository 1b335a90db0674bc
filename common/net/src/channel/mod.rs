//! The channel to one other node: HTTP/2 over mutual TLS, one connection shared by all calls.
//!
//! The channel connects at the first call and again after a failure. A [`ChannelError`] says
//! whether the request may have been processed. Such a request is never retried here, because only
//! the caller knows whether that is safe.
//!
//! It uses h2 directly. hyper's client passes each call through three more tasks, and sends its
//! head and its body in two packets.

mod connect;
mod error;
mod link;
mod pulse;
mod stream;

pub use connect::Detour;
pub use error::ChannelError;
pub use stream::{Tunnel, upgrade_to_tunnel};

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use http::header::CONTENT_LENGTH;
use http::uri::{Authority, Scheme};
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body_util::StreamBody;
use hyper::body::Frame;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::time::{Instant, timeout_at};

use crate::dial;
use crate::peer::PeerCertificate;
use connect::{Sender, Target};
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
        let (_, mut sender) = self.ready_sender(expires_at, deadline).await?;

        let mut request = Request::new(());
        let uri = Uri::builder()
            .authority(self.authority.clone())
            .build()
            .map_err(|source| self.http_error(source))?;
        *request.method_mut() = Method::CONNECT;
        *request.uri_mut() = uri;
        request.headers_mut().extend(headers.iter().cloned());

        let open_tunnel = async {
            let (response, outgoing) = sender
                .send_request(request, false)
                .map_err(|error| self.http_error(error))?;
            let response = response.await.map_err(|error| self.http_error(error))?;
            if response.status() != StatusCode::OK {
                return Err(self.http_error(io::Error::other(format!(
                    "the node refused to open a tunnel, with status {}",
                    response.status()
                ))));
            }

            Ok(stream::client_tunnel(response.into_body(), outgoing))
        };

        timeout_at(expires_at, open_tunnel)
            .await
            .unwrap_or_else(|_| Err(self.deadline_error(deadline, true)))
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

    /// Returns `true` at the server's next sign of life, and `false` if the connection fails or `deadline`
    /// passes first. It asks the server's HTTP/2 layer, so it needs no stream and waits for no request.
    pub async fn ping(&self, deadline: Duration) -> bool {
        let expires_at = Instant::now() + deadline;
        let was_connected = self.is_connected();
        let Ok(conn) = self.link.get_or_connect(expires_at, deadline).await else {
            return false;
        };
        // A handshake is a sign of life too.
        !was_connected || timeout_at(expires_at, conn.ping()).await == Ok(true)
    }

    /// Whether the last connection was given up because no answers came, rather than closed by the
    /// other side.
    pub fn fell_silent(&self) -> bool {
        self.link.fell_silent()
    }

    /// How many connections were given up because no answers came. Calls that were sent on such a
    /// connection go on until their deadline.
    pub fn silences(&self) -> u64 {
        self.link.silences()
    }

    /// Sends `POST path` and returns the status and body of the response, whatever the status.
    ///
    /// Dropping the future resets only this request. After an error,
    /// [`ChannelError::is_unreachable`] says whether the request was certainly not processed.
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
        let request = self.build_request(method, path, headers, body)?;
        let (conn, sender) = self.ready_sender(expires_at, deadline).await?;

        conn.record_request_sent(Instant::now());
        let exchange = self.exchange(&conn, sender, request, max_response_bytes);
        let Ok(response) = timeout_at(expires_at, exchange).await else {
            if conn.is_silent(Instant::now()) {
                self.link.retire(&conn, RetireReason::Silent);
            }
            return Err(self.deadline_error(deadline, true));
        };
        Ok((response?, conn.server.clone()))
    }

    /// Finds a connection that takes a request. One that the server is closing takes none.
    async fn ready_sender(
        &self,
        expires_at: Instant,
        deadline: Duration,
    ) -> Result<(Arc<Connection>, Sender), ChannelError> {
        loop {
            let conn = self.link.get_or_connect(expires_at, deadline).await?;
            // This never waits: a new clone has no earlier request to wait for.
            if let Ok(sender) = conn.sender.clone().ready().await {
                return Ok((conn, sender));
            }

            self.link.retire(&conn, RetireReason::Closed);
            if Instant::now() >= expires_at {
                return Err(self.deadline_error(deadline, false));
            }
        }
    }

    fn build_request(
        &self,
        method: Method,
        path: &str,
        headers: &[(HeaderName, HeaderValue)],
        body: Bytes,
    ) -> Result<Request<Bytes>, ChannelError> {
        let uri = Uri::builder()
            .scheme(Scheme::HTTPS)
            .authority(self.authority.clone())
            .path_and_query(path)
            .build();
        let uri = uri.map_err(|error| self.http_error(error))?;

        let length = HeaderValue::from(body.len());
        let mut request = Request::new(body);
        *request.method_mut() = method;
        *request.uri_mut() = uri;
        request.headers_mut().extend(headers.iter().cloned());
        request.headers_mut().insert(CONTENT_LENGTH, length);
        Ok(request)
    }

    async fn exchange(
        &self,
        conn: &Connection,
        mut sender: Sender,
        request: Request<Bytes>,
        max_response_bytes: usize,
    ) -> Result<Response<Bytes>, ChannelError> {
        let failed = |error| self.handle_exchange_error(conn, error);
        let started = Instant::now();

        let (head, body) = request.into_parts();
        let (response, mut outgoing) = sender
            .send_request(Request::from_parts(head, ()), body.is_empty())
            .map_err(failed)?;
        if !body.is_empty() {
            // This fails only if the stream has ended already, and the response then says why.
            drop(outgoing.send_data(body, true));
        }
        let response = response.await.map_err(failed)?;

        conn.record_response();
        conn.record_round_trip(started.elapsed());

        let (head, body) = response.into_parts();
        let body = StreamBody::new(stream::chunks(body).map_ok(Frame::data));
        let body =
            crate::body::read_response(body, max_response_bytes, || conn.record_response()).await;
        let body = body
            .map_err(failed)?
            .ok_or_else(|| ChannelError::TooLarge {
                addr: self.link.addr().clone(),
                limit: max_response_bytes,
            })?;

        Ok(Response::from_parts(head, body))
    }

    /// Classifies the error, and retires the connection if the error ended it.
    fn handle_exchange_error(&self, conn: &Connection, error: h2::Error) -> ChannelError {
        // A stream that was reset leaves the connection usable; anything else ended it.
        if !error.is_io() && !error.is_go_away() {
            return self.http_error(error);
        }

        self.link.retire(conn, RetireReason::Closed);
        ChannelError::Closed {
            addr: self.link.addr().clone(),
            source: Arc::new(error),
        }
    }

    fn deadline_error(&self, deadline: Duration, sent: bool) -> ChannelError {
        ChannelError::Deadline {
            addr: self.link.addr().clone(),
            deadline,
            sent,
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
