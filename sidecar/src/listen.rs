//! Where the sidecar listens: a loopback address or a Unix socket.

use crate::{supervisor, unix};
use consigner_base::error::{Context as _, Result};
use consigner_net::{HttpListener, HttpService, ListenerLimits, ListenerOptions};
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Added to a request's deadline at shutdown, so that its response can be written.
const DRAIN_MARGIN: Duration = Duration::from_secs(1);

/// Where the sidecar listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Listen {
    /// `IP:PORT`; port 0 takes a free one.
    Tcp(SocketAddr),
    /// A socket file, mode 0600.
    Unix(PathBuf),
}

impl Listen {
    /// Whether both addresses mean the same listener. Two addresses with port 0 never do, because
    /// each is assigned its own free port.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self == other && !matches!(self, Self::Tcp(addr) if addr.port() == 0)
    }

    /// Whether only processes of this machine can connect.
    #[must_use]
    pub fn is_private(&self) -> bool {
        match self {
            Self::Tcp(addr) => addr.ip().to_canonical().is_loopback(),
            Self::Unix(_) => true,
        }
    }
}

impl fmt::Display for Listen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(addr) => write!(f, "http://{addr}"),
            Self::Unix(path) => write!(f, "unix:{}", path.display()),
        }
    }
}

/// A bound listener without TLS.
pub(crate) enum Bound {
    Tcp(Box<HttpListener>),
    Unix {
        socket: unix::Socket,
        connections_max: usize,
        drain: Duration,
    },
}

impl Bound {
    pub(crate) async fn new(
        name: &str,
        listen: Listen,
        limits: &ListenerLimits,
        deadline: Duration,
    ) -> Result<Self> {
        match listen {
            Listen::Tcp(addr) => Ok(Self::Tcp(Box::new(
                bind_tcp(name, addr, limits, deadline).await?,
            ))),
            Listen::Unix(ref path) => {
                let socket = unix::Socket::bind(path)
                    .with_context(|| format!("cannot listen on {listen}"))?;
                Ok(Self::Unix {
                    socket,
                    connections_max: limits.connections_max,
                    drain: deadline + DRAIN_MARGIN,
                })
            }
        }
    }

    /// Binds like [`Self::new`], but reuses the TCP socket that systemd has kept, or else gives systemd a copy
    /// of the new one. Also returns whether the port will stay open after this process ends.
    pub(crate) async fn supervised(
        name: &str,
        listen: Listen,
        limits: &ListenerLimits,
        deadline: Duration,
    ) -> Result<(Self, bool)> {
        let Listen::Tcp(addr) = listen else {
            supervisor::inherited_socket(None);
            return Ok((Self::new(name, listen, limits, deadline).await?, false));
        };

        let options = tcp_options(name, addr, limits, deadline);
        if let Some(socket) = supervisor::inherited_socket(Some(addr)) {
            return Ok((
                Self::Tcp(Box::new(HttpListener::on_socket(socket, options)?)),
                true,
            ));
        }
        let listener = HttpListener::bind(options).await?;
        let is_held = addr.port() != 0 && supervisor::store_socket(&listener);
        Ok((Self::Tcp(Box::new(listener)), is_held))
    }

    pub(crate) fn listen(&self) -> Listen {
        match self {
            Self::Tcp(listener) => Listen::Tcp(listener.local_addr()),
            Self::Unix { socket, .. } => Listen::Unix(socket.path.clone()),
        }
    }

    pub(crate) async fn serve(
        self,
        service: impl HttpService,
        closing: CancellationToken,
        stop: CancellationToken,
    ) -> usize {
        match self {
            Self::Tcp(listener) => listener.accept_until(closing).serve(service, stop).await,
            Self::Unix {
                socket,
                connections_max,
                drain,
            } => socket.serve(service, connections_max, stop, drain).await,
        }
    }
}

pub(crate) async fn bind_tcp(
    name: &str,
    addr: SocketAddr,
    limits: &ListenerLimits,
    deadline: Duration,
) -> Result<HttpListener> {
    Ok(HttpListener::bind(tcp_options(name, addr, limits, deadline)).await?)
}

/// Lets a request run until its `deadline`, even at shutdown.
fn tcp_options(
    name: &str,
    addr: SocketAddr,
    limits: &ListenerLimits,
    deadline: Duration,
) -> ListenerOptions {
    let drain_timeout = deadline + DRAIN_MARGIN;
    let stall_timeout = limits.stall_timeout.max(drain_timeout);
    let limits = ListenerLimits {
        drain_timeout,
        stall_timeout,
        ..*limits
    };

    ListenerOptions {
        name: name.to_owned(),
        addr,
        tls: None,
        limits,
    }
}
