//! Builds TLS configurations from files and reloads them while connections stay open.
//!
//! ```text
//! files -> settings -> one generation (identity, CAs, revocation lists, known clients) -> listeners, outgoing connections
//!   ^------ watch: polled, SIGHUP, /reload ------'   all of it or nothing       \-> live connections verified again
//! ```
//!
//! The aws-lc-rs provider is passed explicitly, so no process-wide default is needed. TLS 1.2 stays
//! on beside 1.3 because Teku pins `TLSv1.2` and Nimbus offers nothing newer.
//!
//! **Session resumption is off** on both sides. rustls copies the client chain of the first
//! handshake into a resumed session without verifying it again, so a resumed session would outlive
//! a certificate check.

mod alarm;
pub(crate) mod capture;
pub(crate) mod certificates;
mod chain;
pub(crate) mod config;
pub(crate) mod crl;
mod error;
mod expiry;
mod flaws;
pub(crate) mod incoming;
mod info;
pub(crate) mod known_clients;
pub(crate) mod outgoing;
mod own;
pub(crate) mod pkcs12;
pub mod probe;
mod protocol;
pub(crate) mod reload;
mod settings;
pub(crate) mod trust;
mod watch;

pub use chain::{Side, verify_chain};
pub use config::{LoadedClient, anonymous_client, client_config};
pub use error::TlsError;
pub use expiry::{Expiry, ExpiryKind};
pub use incoming::ReloadableTls;
pub use info::{CertificateInfo, last_issued};
pub use known_clients::known_fingerprints;
pub use outgoing::ReloadableClientTls;
pub use own::OwnCertificate;
pub use protocol::{CipherSuites, TlsVersion, TlsVersions};
pub use reload::{Reloadable, TlsSettings};
/// So that other crates can hold a configuration without naming rustls.
pub use rustls::{ClientConfig, ServerConfig};
pub use settings::{
    ClientAuth, ClientTls, ClientTrust, ListenerTls, OutgoingTls, ServerIdentity, ServerTls,
    StaleCrl,
};
pub use watch::{TLS_POLL_INTERVAL, TlsHandle, TlsReload, TlsWatcher};

/// ALPN for listeners that speak to validator clients and operators: HTTP/2 or HTTP/1.1.
pub const ALPN_API: &[&[u8]] = &[b"h2", b"http/1.1"];

/// ALPN between nodes: HTTP/2 only.
pub const ALPN_PEER: &[&[u8]] = &[b"h2"];
