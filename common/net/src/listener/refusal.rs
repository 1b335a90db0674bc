//! Why a caller was refused.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::peer::PeerCertificate;

/// A caller that was refused, or whose connection was cut.
#[derive(Debug, Clone, Copy)]
pub struct RefusedConnection<'a> {
    /// The caller; behind a balancer the client, if it was named.
    pub addr: SocketAddr,
    /// The reason as text.
    pub reason: &'a str,
    /// Subject and fingerprint of the certificate that the caller presented, if it did. The subject
    /// is the caller's claim, with control characters escaped.
    pub certificate: Option<&'a str>,
    /// That certificate, if a trusted CA issued it and its only fault is that it has expired. The
    /// caller has not proved that it holds the key.
    pub expired: Option<&'a PeerCertificate>,
    /// The category of the reason.
    pub kind: RefusalKind,
}

/// Why a caller was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalKind {
    /// Its address is not allowed.
    Address,
    /// Its handshake, certificate or PROXY header was not accepted.
    Unproved,
    /// A connection limit was reached.
    Full,
    /// It was connected, and its certificate or address is no longer accepted.
    Expelled,
}

/// Called for every refusal. It runs on the accepting thread at a rate that callers control, so it
/// must neither block nor use unbounded memory.
pub type OnRefusal = Arc<dyn Fn(&RefusedConnection<'_>) + Send + Sync>;

/// Why a connection does not get as far as HTTP, or is cut.
#[derive(Debug)]
pub(super) struct Refused {
    pub(super) reason: String,
    pub(super) certificate: Option<String>,
    pub(super) expired: Option<Box<PeerCertificate>>,
    /// `None`: the caller left before its first byte, as TCP health checks do.
    pub(super) kind: Option<RefusalKind>,
}

impl Refused {
    pub(super) fn new(kind: RefusalKind, reason: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            certificate: None,
            expired: None,
            kind: Some(kind),
        }
    }

    pub(super) fn handshake_failed(reason: impl Into<String>) -> Self {
        Self::new(RefusalKind::Unproved, reason)
    }

    pub(super) fn closed_early(reason: &str) -> Self {
        Self {
            kind: None,
            ..Self::handshake_failed(reason)
        }
    }
}
