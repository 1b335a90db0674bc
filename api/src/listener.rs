//! The kinds of HTTP listener, and which credentials each accepts.

/// The listener that a router serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ListenerKind {
    /// `api.listen`: the handshake requires a certificate; a token may be presented in addition.
    Api,
    /// `keymanager.listen`; `certificate` is whether the handshake requires one.
    KeyManager { certificate: bool },
    /// `admin.listen`; `certificate` is whether the handshake requires one.
    Admin { certificate: bool },
    /// `token-door.listen`: signing with a token of the cluster, which may come as a Basic
    /// password. No access tokens.
    Token,
}

impl ListenerKind {
    /// The listener's name in the audit log.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Api => "api",
            Self::KeyManager { .. } => "keymanager",
            Self::Admin { .. } => "admin",
            Self::Token => "token-door",
        }
    }

    pub(crate) const fn requires_certificate(self) -> bool {
        match self {
            Self::Api => true,
            Self::KeyManager { certificate } | Self::Admin { certificate } => certificate,
            Self::Token => false,
        }
    }
}
