//! The TLS settings of listeners and outgoing connections: file paths and options.

use std::path::PathBuf;

use super::protocol::{CipherSuites, TlsVersions};

/// The files behind a listening TLS socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerTls {
    /// Certificate chain, leaf first, PEM.
    pub cert: PathBuf,
    /// Private key of the leaf, PEM (PKCS#8, PKCS#1 or SEC1), not encrypted.
    pub key: PathBuf,
    /// CA certificates that may issue client certificates, PEM. Only these: no system store.
    pub client_ca: PathBuf,
}

/// Whether a listener insists on a client certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientAuth {
    /// The handshake fails without a valid certificate.
    Required,
    /// A client may present none and is then anonymous until it authenticates otherwise (with a
    /// token). A certificate that is presented must be valid.
    Optional,
}

/// The files behind an outgoing TLS connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientTls {
    /// Certificate chain, leaf first, PEM.
    pub cert: PathBuf,
    /// Private key of the leaf, PEM (PKCS#8, PKCS#1 or SEC1), not encrypted.
    pub key: PathBuf,
    /// CA certificates that may issue server certificates, PEM. Only these: no system store.
    pub ca: PathBuf,
}

/// All TLS settings of a listener. Build it from [`ServerTls`] and override fields:
/// `ListenerTls { crls, ..files.into() }`.
#[derive(Debug, Clone, PartialEq)]
pub struct ListenerTls {
    /// The certificate that the listener shows.
    pub identity: ServerIdentity,
    /// Which client certificates are accepted.
    pub trust: ClientTrust,
    /// A second CA bundle, PEM, whose certificates are accepted as administrators:
    /// [`crate::PeerCertificate::from_admin_ca`]. A CA that is in both bundles makes all its
    /// clients administrators.
    pub admin_ca: Option<PathBuf>,
    /// Whether a client certificate is required.
    pub client_auth: ClientAuth,
    /// Revocation lists of all client CAs, PEM, one or more per file. If there are none, nothing is
    /// revoked. Otherwise the clients of a CA without a list are refused (their status is unknown).
    /// The newest list of each CA counts; a CA that was renewed with a new key needs one for each
    /// key.
    pub crls: Vec<PathBuf>,
    /// What an expired list means.
    pub stale_crl: StaleCrl,
    /// Protocol versions.
    pub versions: TlsVersions,
    /// Cipher suites.
    pub suites: CipherSuites,
}

/// Where a listener's own certificate and key come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServerIdentity {
    /// Two PEM files: the chain, leaf first, and the key (PKCS#8, PKCS#1 or SEC1), not encrypted.
    Pem {
        /// Certificate chain.
        cert: PathBuf,
        /// Private key of the leaf.
        key: PathBuf,
    },
    /// A PKCS#12 file with one key and its chain (Web3Signer's `--tls-keystore-file`).
    Pkcs12 {
        /// The key store.
        file: PathBuf,
        /// A file whose first line is its password.
        password_file: PathBuf,
    },
}

/// Which client certificates a listener accepts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientTrust {
    /// Those issued by a CA in this PEM bundle. Only these: no system store.
    Ca(PathBuf),
    /// Those named in this file, by common name and SHA-256 fingerprint, whoever issued them
    /// (Web3Signer's `--tls-known-clients-file`).
    KnownClients(PathBuf),
    /// Those accepted by either the CA bundle or the known-clients file. A revoked certificate is
    /// refused even if the file names it.
    Both {
        /// CA bundle, PEM.
        ca: PathBuf,
        /// Known clients.
        known_clients: PathBuf,
    },
}

/// What happens when a revocation list is past its `nextUpdate`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum StaleCrl {
    /// The list stays in force, and an ERROR is logged daily. This is the default: a late list says
    /// nothing new about any client, and locking out every validator client costs duties.
    #[default]
    Warn,
    /// Every client of its CA is refused until a new list comes; an expired list is refused when it
    /// is loaded.
    Refuse,
}

/// All TLS settings of outgoing connections. Built from [`ClientTls`] as [`ListenerTls`] is from
/// [`ServerTls`].
#[derive(Debug, Clone, PartialEq)]
pub struct OutgoingTls {
    /// Own certificate and key, CA bundle of the servers.
    pub files: ClientTls,
    /// As [`ListenerTls::crls`], for server certificates.
    pub crls: Vec<PathBuf>,
    /// As [`ListenerTls::stale_crl`].
    pub stale_crl: StaleCrl,
    /// Protocol versions.
    pub versions: TlsVersions,
    /// Cipher suites.
    pub suites: CipherSuites,
}

impl From<ServerTls> for ListenerTls {
    fn from(
        ServerTls {
            cert,
            key,
            client_ca,
        }: ServerTls,
    ) -> Self {
        Self {
            identity: ServerIdentity::Pem { cert, key },
            trust: ClientTrust::Ca(client_ca),
            admin_ca: None,
            client_auth: ClientAuth::Required,
            crls: Vec::new(),
            stale_crl: StaleCrl::default(),
            versions: TlsVersions::default(),
            suites: CipherSuites::default(),
        }
    }
}

impl From<ClientTls> for OutgoingTls {
    fn from(files: ClientTls) -> Self {
        Self {
            files,
            crls: Vec::new(),
            stale_crl: StaleCrl::default(),
            versions: TlsVersions::default(),
            suites: CipherSuites::default(),
        }
    }
}

impl ClientTrust {
    /// The CA bundle, if there is one.
    pub const fn ca(&self) -> Option<&PathBuf> {
        match self {
            Self::Ca(ca) | Self::Both { ca, .. } => Some(ca),
            Self::KnownClients(_) => None,
        }
    }

    /// The known-clients file, if there is one.
    pub const fn known_clients(&self) -> Option<&PathBuf> {
        match self {
            Self::KnownClients(known_clients) | Self::Both { known_clients, .. } => {
                Some(known_clients)
            }
            Self::Ca(_) => None,
        }
    }
}
