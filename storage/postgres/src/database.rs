//! Options for connecting to Postgres. Always compiled, because the configuration and the flags use
//! these types even in a build without Postgres.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;
use zeroize::Zeroizing;

/// The address and credentials of the archive's database. Files and variables are read on every
/// connect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchiveDb {
    /// `postgres://USER@HOST:PORT/DATABASE`, without a password, which would show in the process
    /// list.
    pub url: String,
    /// Where the password comes from.
    pub password: PasswordSource,
    /// The CA that the server is checked against, and the client certificate.
    pub server: ServerProof,
    /// Whether SCRAM must be bound to the TLS channel, so that a proxy with a valid certificate
    /// cannot relay it.
    pub channel_binding: ChannelBinding,
    /// The time limit of each call; the server gets the same limit.
    pub deadline: Duration,
    /// The connection's name in `pg_stat_activity`.
    pub application: &'static str,
}

impl ArchiveDb {
    /// The usual name of a connection to the archive.
    pub const APPLICATION: &str = "consigner archive";

    /// The URL without the user: `HOST:PORT/NAME`.
    #[must_use]
    pub fn address(&self) -> String {
        let rest = self
            .url
            .split_once("://")
            .map_or(self.url.as_str(), |(_, rest)| rest);
        let rest = rest.split('?').next().unwrap_or_default();
        rest.rsplit_once('@')
            .map_or(rest, |(_, address)| address)
            .to_owned()
    }
}

/// The source of the password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PasswordSource {
    /// There is none: the certificate is enough.
    None,
    /// The first line of a file. Only its owner and group may read it.
    File(PathBuf),
    /// The value of this environment variable.
    Env(String),
    /// The password itself, as Web3Signer's options have it.
    Given(Password),
}

/// Never shown, and erased when dropped.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(pub Zeroizing<String>);

impl fmt::Debug for Password {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Password(..)")
    }
}

/// How the server proves who it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServerProof {
    /// TLS: the server must present a certificate issued by one of these CAs. The certificate must
    /// name the URL's host, unless the URL has `sslmode=verify-ca`.
    Tls {
        /// CA certificates, PEM.
        ca: PathBuf,
        /// This side's certificate chain and key, PEM, if the server asks for one.
        identity: Option<(PathBuf, PathBuf)>,
    },
    /// No TLS: anyone on the network path can read and change the traffic.
    None,
}

/// Whether the password exchange must be bound to the TLS channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChannelBinding {
    /// Fail without channel binding.
    Require,
    /// Bind if the server supports it.
    Prefer,
}

impl ChannelBinding {
    /// The strictest mode that can work: channel binding needs both TLS and a password.
    #[must_use]
    pub fn strictest(server: &ServerProof, password: &PasswordSource) -> Self {
        if *server == ServerProof::None || *password == PasswordSource::None {
            Self::Prefer
        } else {
            Self::Require
        }
    }
}
