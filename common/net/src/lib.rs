//! Sockets, TLS, caller identities and connection limits. No other crate names tokio-rustls.
//!
//! | module | what it owns |
//! |---|---|
//! | [`tls`] | certificates and keys, TLS configurations without session resumption, revocation, hot reload |
//! | [`peer`] | who is at the other end, as the TLS handshake proved it |
//! | [`HttpListener`] | the accept loop: address rules, PROXY headers, limits, idle and slow connections, shutdown |
//! | [`channel`] | one HTTP/2 connection to one other node |
//! | [`client`] | an HTTPS client for the command line, the sidecar and the bench |
//! | [`oauth`] | verification of access tokens (JWT) |
//! | [`BodyReader`] | request bodies within limits on size, time and memory |
//! | [`host`] | the Host header allowlist |
//! | [`prometheus`], [`wire`], [`accept`] | what nodes and the sidecar both serve: metrics, error bodies, signatures |
//!
//! What a request means and who may make it is decided in `rules` and `api`.

pub mod accept;
mod body;
mod budget;
pub mod channel;
pub mod client;
pub mod cross_site;
mod dial;
mod error;
pub mod file_watch;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzzing;
pub mod host;
mod listener;
pub mod oauth;
pub mod peer;
pub mod prometheus;
mod throttle;
pub mod tls;
pub mod wire;

pub use body::{BodyError, BodyReader, BufferedBody};
pub use budget::{Budget, Share};
pub use channel::{ChannelError, Detour, PeerChannel, Tunnel, upgrade_to_tunnel};
pub use client::{ClientError, HttpsClient, Response};
pub use error::Invalid;
pub use host::{HostAllowlist, HostProblem};
pub use listener::{
    AddressRules, Balancers, BindError, Counter, HANDSHAKE_GRACE, Handler, HealthOnly,
    HttpListener, HttpService, IpAllowlist, ListenerCounters, ListenerLimits, ListenerOptions,
    OnRefusal, RefusalKind, RefusedConnection, TunnelAcceptor,
};
pub use peer::{Peer, PeerCertificate};
pub use throttle::LogThrottle;
pub use tls::{
    ClientTls, ReloadableClientTls, ReloadableTls, ServerTls, TlsError, TlsReload, TlsWatcher,
};
