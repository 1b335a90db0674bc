//! Real certificates, real listeners, and the log lines they write.

#![allow(dead_code, reason = "each test binary uses a part")]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests"
)]

pub mod crl;
pub mod h2;
pub mod jwt;
pub mod logs;
pub mod pki;
mod raw_client;

use consigner_testkit::ports::reserve_port;
use consigner_testkit::process::raise_open_file_limit;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use consigner_net::{
    HttpListener, ListenerCounters, ListenerLimits, ListenerOptions, Peer, ReloadableTls,
};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use rustls::{ClientConfig, HandshakeKind, ProtocolVersion};
use rustls_pki_types::ServerName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;

/// A listener that serves in the background.
pub struct Open {
    pub name: String,
    pub addr: SocketAddr,
    pub counters: Arc<ListenerCounters>,
    pub shutdown: CancellationToken,
    pub served: JoinHandle<usize>,
}

impl Open {
    pub async fn close(self) -> usize {
        self.shutdown.cancel();
        self.served.await.unwrap()
    }

    pub fn url(&self, path: &str) -> String {
        format!("https://localhost:{}{path}", self.addr.port())
    }

    pub fn host_port(&self) -> String {
        self.addr.to_string()
    }
}

pub fn config(name: &str, tls: Option<Arc<ReloadableTls>>) -> ListenerOptions {
    logs::capture();
    raise_open_file_limit();
    let addr = SocketAddr::from(([127, 0, 0, 1], 0));
    ListenerOptions {
        name: name.to_owned(),
        addr,
        tls,
        limits: ListenerLimits {
            // A busy machine may need longer than the defaults allow.
            handshake_timeout: pki::LONG,
            drain_timeout: pki::LONG,
            ..ListenerLimits::default()
        },
    }
}

/// An address to which a listener can come back.
pub fn lasting() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], reserve_port()))
}

/// Opens a listener with a service of its own.
pub async fn open_with<F, R>(config: ListenerOptions, service: F) -> Open
where
    F: Fn(Request<Incoming>) -> R + Clone + Send + Sync + 'static,
    R: Future<Output = Response<Full<Bytes>>> + Send + 'static,
{
    open_built(config, |server| server, service).await
}

/// Opens a listener with more than its configuration says.
pub async fn open_built<F, R>(
    config: ListenerOptions,
    build: impl FnOnce(HttpListener) -> HttpListener,
    service: F,
) -> Open
where
    F: Fn(Request<Incoming>) -> R + Clone + Send + Sync + 'static,
    R: Future<Output = Response<Full<Bytes>>> + Send + 'static,
{
    let name = config.name.clone();
    let server = build(HttpListener::bind(config).await.unwrap());
    let addr = server.local_addr();
    let counters = server.counters();
    let shutdown = CancellationToken::new();

    let service = tower::service_fn(move |request| {
        let answer = service(request);
        async move { Ok::<_, !>(answer.await) }
    });
    let served = tokio::spawn(server.serve(service, shutdown.clone()));

    Open {
        name,
        addr,
        counters,
        shutdown,
        served,
    }
}

/// Opens a listener that echoes bodies, and says who called in the header `peer`.
pub async fn open(config: ListenerOptions) -> Open {
    open_with(config, echo).await
}

pub async fn echo(request: Request<Incoming>) -> Response<Full<Bytes>> {
    let peer = request
        .extensions()
        .get::<Peer>()
        .expect("every request carries its peer")
        .clone();
    let (host, path) = (
        request.headers().get("host").cloned(),
        request.uri().path().to_owned(),
    );
    let is_health_only = request
        .extensions()
        .get::<consigner_net::HealthOnly>()
        .is_some();
    let body = request.into_body().collect().await.unwrap().to_bytes();

    let mut response = Response::new(Full::new(body));
    response
        .headers_mut()
        .insert("peer", peer.name().as_bytes().try_into().unwrap());
    response
        .headers_mut()
        .insert("address", peer.addr.to_string().parse().unwrap());
    response.headers_mut().insert("path", path.parse().unwrap());
    if is_health_only {
        response
            .headers_mut()
            .insert("health-only", "yes".parse().unwrap());
    }
    if let Some(host) = host {
        response.headers_mut().insert("host-seen", host);
    }

    response
}

pub fn status(status: StatusCode) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::new()));
    *response.status_mut() = status;
    response
}

/// One whole request over a connection of its own: what the server said, protocol version, kind of
/// handshake.
pub async fn visit(
    addr: SocketAddr,
    config: Arc<ClientConfig>,
) -> io::Result<(String, Option<ProtocolVersion>, Option<HandshakeKind>)> {
    visit_over(TcpStream::connect(addr).await?, config).await
}

/// The same over a connection that stands.
pub async fn visit_over(
    stream: TcpStream,
    config: Arc<ClientConfig>,
) -> io::Result<(String, Option<ProtocolVersion>, Option<HandshakeKind>)> {
    let name = ServerName::try_from("localhost").unwrap();
    let mut stream = TlsConnector::from(config).connect(name, stream).await?;

    stream
        .write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        .await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;

    let session = stream.get_ref().1;
    Ok((answer, session.protocol_version(), session.handshake_kind()))
}

/// Memory of this process that is in use, in MiB.
pub fn resident_mib() -> usize {
    let pages = std::fs::read_to_string("/proc/self/statm").unwrap();
    let resident: usize = pages.split(' ').nth(1).unwrap().parse().unwrap();
    resident * 4096 / (1 << 20)
}

/// A text as editors save it: UTF-8 without and with a byte-order mark, and UTF-16.
pub fn encodings(text: &str) -> [Vec<u8>; 3] {
    let marked = format!("\u{feff}{text}");
    [
        text.into(),
        marked.clone().into(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
    ]
}
