//! A listening socket, and everything between `accept` and the service.
//!
//! ```text
//! accept -> PROXY header -> address -> first byte -> TLS handshake -> slot -> HTTP/1.1 or HTTP/2 -> service
//!                \______ refused: closed, counted, one WARN line (at most 10 per second) ______/
//! ```
//!
//! Each request carries its [`crate::Peer`] in its extensions. Body limits and request deadlines
//! depend on the path, so they belong to the service.

mod addresses;
mod connection;
mod counters;
mod established;
mod handshake;
mod limits;
mod pending;
pub(crate) mod proxy;
mod recheck;
mod refusal;
mod service;
mod shared;
mod timeouts;

pub use addresses::{AddressRules, Balancers, HealthOnly, IpAllowlist};
pub use counters::{Counter, ListenerCounters};
pub use limits::{HANDSHAKE_GRACE, ListenerLimits};
pub use refusal::{OnRefusal, RefusalKind, RefusedConnection};
pub use service::{Handler, HttpService};

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::net::TcpSocket;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::channel::Tunnel;
use crate::tls::ReloadableTls;
use counters::OpenGuard;
use pending::PendingSlot;
use shared::Shared;

/// The pause after an accept error such as a lack of descriptors: trying again at once would burn a
/// core.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// After connections were cut, how long to wait for their tasks to notice.
const CUT_GRACE: Duration = Duration::from_secs(1);

/// Tunnels that wait to be served: a few per member of a cluster.
const TUNNELS_MAX: usize = 16;

/// The settings of a listener.
#[derive(Clone)]
pub struct ListenerOptions {
    /// For logs and metrics: `api`, `peer`, `metrics`.
    pub name: String,
    /// Where to listen; port 0 takes a free one.
    pub addr: SocketAddr,
    /// `None` is plain HTTP, for metrics and the sidecar only.
    pub tls: Option<Arc<ReloadableTls>>,
    /// Connection limits and timeouts.
    pub limits: ListenerLimits,
}

/// Why a listener cannot be bound.
#[derive(Debug, thiserror::Error)]
#[error("the {name} listener cannot listen on {addr}")]
pub struct BindError {
    name: String,
    addr: SocketAddr,
    source: io::Error,
}

/// A bound listening socket.
pub struct HttpListener {
    socket: TcpListener,
    addr: SocketAddr,
    shared: Shared,
    tunnel_acceptor: TunnelAcceptor,
    tunnels: mpsc::Receiver<Tunnelled>,
    stop_accepting: CancellationToken,
}

impl AsFd for HttpListener {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// Passes tunnelled connections to a listener.
#[derive(Clone, Debug)]
pub struct TunnelAcceptor(mpsc::Sender<Tunnelled>);

struct Tunnelled {
    tunnel: Tunnel,
    addr: SocketAddr,
    handshake_timeout: Duration,
}

impl TunnelAcceptor {
    /// Queues a tunnel that comes from `addr`; false if the queue is full.
    pub fn enter(&self, tunnel: Tunnel, addr: SocketAddr, handshake_timeout: Duration) -> bool {
        self.0
            .try_send(Tunnelled {
                tunnel,
                addr,
                handshake_timeout,
            })
            .is_ok()
    }
}

impl HttpListener {
    /// Binds the socket; connections queue in the kernel until [`Self::serve`].
    pub async fn bind(config: ListenerOptions) -> Result<Self, BindError> {
        Self::new(listen(config.addr), config)
    }

    /// Takes a socket that listens already. Call this inside the runtime.
    pub fn on_socket(
        socket: std::net::TcpListener,
        config: ListenerOptions,
    ) -> Result<Self, BindError> {
        let socket = socket
            .set_nonblocking(true)
            .and_then(|()| TcpListener::from_std(socket));
        Self::new(socket, config)
    }

    fn new(socket: io::Result<TcpListener>, config: ListenerOptions) -> Result<Self, BindError> {
        let ListenerOptions {
            name,
            addr,
            tls,
            limits,
        } = config;
        let bind_error = |source| BindError {
            name: name.clone(),
            addr,
            source,
        };

        let socket = socket.map_err(bind_error)?;
        let addr = socket.local_addr().map_err(bind_error)?;

        let (sender, tunnels) = mpsc::channel(TUNNELS_MAX);
        Ok(Self {
            socket,
            addr,
            shared: Shared::new(name, tls, limits),
            tunnel_acceptor: TunnelAcceptor(sender),
            tunnels,
            stop_accepting: CancellationToken::new(),
        })
    }

    /// Closes the socket once this is cancelled, but serves the open connections until the shutdown.
    #[must_use]
    pub fn accept_until(mut self, stop_accepting: CancellationToken) -> Self {
        self.stop_accepting = stop_accepting;
        self
    }

    /// Accepts connections from these addresses only; others are closed before a byte is read.
    #[must_use]
    pub fn with_addresses(mut self, addresses: Arc<AddressRules>) -> Self {
        self.shared.addresses = addresses;
        self
    }

    /// Requires a PROXY header (version 2) from these addresses, and treats the client named in it
    /// as the caller: for [`crate::Peer::addr`], the address rules and the share of open
    /// connections. A header from any other address is refused.
    #[must_use]
    pub fn with_balancers(mut self, balancers: Option<Balancers>) -> Self {
        self.shared.balancers = balancers;
        self
    }

    /// Reports every refusal, for the audit log.
    #[must_use]
    pub fn on_refusal(mut self, on_refusal: OnRefusal) -> Self {
        self.shared.on_refusal = Some(on_refusal);
        self
    }

    /// The handle for passing in tunnelled connections.
    pub fn tunnel_acceptor(&self) -> TunnelAcceptor {
        self.tunnel_acceptor.clone()
    }

    /// The bound address, with the actual port.
    pub fn local_addr(&self) -> SocketAddr {
        self.addr
    }

    /// The counters, which stay valid after [`Self::serve`] has consumed the listener.
    pub fn counters(&self) -> Arc<ListenerCounters> {
        self.shared.counters.clone()
    }

    /// Serves until `shutdown` is cancelled, then stops listening, lets requests in flight finish
    /// within [`ListenerLimits::drain_timeout`], cuts the rest, and returns how many connections
    /// were cut.
    pub fn serve(
        self,
        service: impl Into<Handler>,
        shutdown: CancellationToken,
    ) -> BoxFuture<'static, usize> {
        Box::pin(self.serve_until(service.into(), shutdown))
    }

    async fn serve_until(mut self, service: Handler, shutdown: CancellationToken) -> usize {
        self.shared.draining = shutdown;
        let shared = Arc::new(self.shared);
        let tasks = TaskTracker::new();

        loop {
            let accepted = tokio::select! {
                biased;
                () = shared.draining.cancelled() => break,
                () = self.stop_accepting.cancelled() => break,
                Some(tunnelled) = self.tunnels.recv() => {
                    tasks.spawn(serve_tunnel(shared.clone(), tunnelled, service.clone()));
                    continue;
                }
                accepted = self.socket.accept() => accepted,
            };
            let (stream, addr) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    handle_accept_error(&shared, &error).await;
                    continue;
                }
            };

            // Convert IPv4-mapped addresses, so that allowlists, logs and the audit log all see
            // plain IPv4.
            let addr = SocketAddr::new(addr.ip().to_canonical(), addr.port());
            let open_guard = OpenGuard::new(shared.counters.clone());
            if let Err(refused) = shared.check_source(addr) {
                shared.report_refusal(addr, &refused);
                continue;
            }

            // This pool has no grace period, so it never waits.
            let waiting_slot = shared.waiting.acquire_slot(addr.ip()).await;
            tasks.spawn(serve_tcp(
                shared.clone(),
                stream,
                addr,
                waiting_slot,
                open_guard,
                service.clone(),
            ));
        }

        drop(self.socket);
        shared.draining.cancelled().await;
        drain(&shared, &tasks).await
    }
}

async fn serve_tcp(
    shared: Arc<Shared>,
    stream: TcpStream,
    mut addr: SocketAddr,
    waiting_slot: PendingSlot,
    _open: OpenGuard,
    service: Handler,
) {
    // Fails only on a socket that is already gone, which the wait for a byte will notice.
    let _nodelay_result = stream.set_nodelay(true);
    let handshake = handshake::over_tcp(&shared, stream, &mut addr, waiting_slot);
    let Some(established) = shared.draining.run_until_cancelled(handshake).await else {
        return;
    };

    let result = match established {
        Ok(established) => connection::serve(&shared, established, service).await,
        Err(refused) => Err(refused),
    };
    if let Err(refused) = result {
        shared.report_refusal(addr, &refused);
    }
}

async fn serve_tunnel(shared: Arc<Shared>, tunnelled: Tunnelled, service: Handler) {
    let Tunnelled {
        tunnel,
        addr,
        handshake_timeout,
    } = tunnelled;
    let handshake = handshake::over_tunnel(&shared, tunnel, addr, handshake_timeout);
    let Some(established) = shared.draining.run_until_cancelled(handshake).await else {
        return;
    };

    let result = match established {
        Ok(established) => connection::serve(&shared, established, service).await,
        Err(refused) => Err(refused),
    };
    let Err(refused) = result else {
        return;
    };

    if refused.certificate.is_none() && refused.kind != Some(RefusalKind::Address) {
        // A tunnel that was opened and never used is not a failed login.
        tracing::debug!(door = %shared.name, %addr, reason = refused.reason, "a tunnel ended");
    } else {
        shared.report_refusal(addr, &refused);
    }
}

async fn handle_accept_error(shared: &Shared, error: &io::Error) {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset, Interrupted};
    if matches!(
        error.kind(),
        ConnectionAborted | ConnectionRefused | ConnectionReset | Interrupted
    ) {
        return; // Only that caller is affected.
    }

    shared.counters.accept_errors.increment();
    if shared.overflow_log.may_write() {
        tracing::warn!(door = %shared.name, %error, "cannot accept connections; trying again");
    }

    let _draining_or_due = timeout(ACCEPT_PAUSE, shared.draining.cancelled()).await;
}

async fn drain(shared: &Shared, tasks: &TaskTracker) -> usize {
    tasks.close();
    if timeout(shared.limits.drain_timeout, tasks.wait())
        .await
        .is_ok()
    {
        return 0;
    }

    let cut_count = tasks.len();
    tracing::warn!(door = %shared.name, connections = cut_count, "forcibly closing connections that did not finish in time");
    shared.cut.cancel();
    let _stuck = timeout(CUT_GRACE, tasks.wait()).await;
    cut_count
}

/// Like `TcpListener::bind`, whose queue is too short for a client that opens all its connections at
/// once. The kernel lowers this length to `net.core.somaxconn`.
fn listen(addr: SocketAddr) -> std::io::Result<TcpListener> {
    const ACCEPT_QUEUE: u32 = 4096;

    let socket = if addr.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    socket.listen(ACCEPT_QUEUE)
}
