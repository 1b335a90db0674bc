//! Connects to Postgres: over verified TLS, or in the clear if the operator asked for that explicitly.
//!
//! There is no mode with TLS but without checking certificate and name: it would look safe and not be. Files are read
//! on every connect, so a renewed certificate needs no restart.

mod hosts;
mod tls;
mod url;

use std::error::Error as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustls::ClientConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::{AbortHandle, JoinHandle};
pub use tokio_postgres::config::ChannelBinding;
use tokio_postgres::config::{SslMode, TargetSessionAttrs};
use tokio_postgres::{Client, Config, Connection, NoTls};
use tokio_postgres_rustls::MakeRustlsConnect;
use zeroize::Zeroizing;

/// A server that vanished silently is noticed after about a minute, not after the system's default of two hours.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(30);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_RETRIES: u32 = 3;

/// How the server proves who it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServerProof {
    /// TLS: a certificate of one of these CAs for the host of the URL (what libpq calls `verify-full`).
    Tls {
        /// CA certificates, PEM.
        ca: PathBuf,
        /// This side's certificate chain and key, PEM, if the server asks for one.
        identity: Option<(PathBuf, PathBuf)>,
    },
    /// No TLS: anyone on the network path can read and change the traffic.
    None,
}

/// Where to connect to, and as whom.
pub(crate) struct Target<'a> {
    /// `postgres://USER@HOST:PORT/DATABASE`, without a password.
    pub(crate) url: &'a str,
    pub(crate) password: Option<&'a Zeroizing<String>>,
    pub(crate) server: &'a ServerProof,
    pub(crate) channel_binding: ChannelBinding,
    /// The connection's name in `pg_stat_activity`.
    pub(crate) application: &'a str,
    /// The timeout for all addresses together.
    pub(crate) deadline: Duration,
    /// Whether read-only servers are skipped.
    pub(crate) writable: bool,
}

/// Why there is no connection.
pub(crate) enum ConnectFault {
    /// The URL is not a valid Postgres URL, with the reason.
    Url(String),
    /// A CA, certificate or key cannot be used.
    File { path: PathBuf, problem: String },
    /// The server is unreachable, is not the right one, or refuses the login.
    Connect(tokio_postgres::Error),
    /// The server is read-only.
    ReadOnly(tokio_postgres::Error),
    /// No answer came within this time.
    Silent(Duration),
}

/// A client and the task that drives its connection.
pub(crate) struct Session {
    pub(crate) client: Client,
    driver: JoinHandle<()>,
}

impl Session {
    /// Aborting closes the connection at once, and the server rolls back what was not committed.
    pub(crate) fn abort_handle(&self) -> AbortHandle {
        self.driver.abort_handle()
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

/// Checks that [`connect`] can use a URL, without any I/O.
pub(crate) fn check_url(url: &str, server: &ServerProof) -> Result<(), ConnectFault> {
    url::config(url, server).map(drop)
}

/// Whether a URL names more than one server.
pub(crate) fn has_several_hosts(url: &str, server: &ServerProof) -> bool {
    url::config(url, server).is_ok_and(|config| config.get_hosts().len() > 1)
}

pub(crate) async fn connect(target: &Target<'_>) -> Result<Session, ConnectFault> {
    let mut config = url::config(target.url, target.server)?;
    if target.writable {
        config.target_session_attrs(TargetSessionAttrs::ReadWrite);
    }
    let tls = match target.server {
        ServerProof::Tls { ca, identity } => Some(MakeRustlsConnect::new(tls_config(ca, identity.as_ref()).await?)),
        ServerProof::None => None,
    };
    hosts::first_that_answers(&config, target.deadline, |address| open(address, target, tls.clone())).await
}

/// Connects to one address.
async fn open(
    mut config: Config,
    target: &Target<'_>,
    tls: Option<MakeRustlsConnect>,
) -> Result<Session, ConnectFault> {
    config.application_name(target.application);
    config.keepalives_idle(KEEPALIVE_IDLE).keepalives_interval(KEEPALIVE_INTERVAL);
    config.keepalives_retries(KEEPALIVE_RETRIES);
    if let Some(password) = target.password {
        config.password(password.as_bytes());
    }
    match tls {
        Some(tls) => {
            config.ssl_mode(SslMode::Require).channel_binding(target.channel_binding);
            let (client, connection) = config.connect(tls).await.map_err(refused)?;
            Ok(driven(client, connection))
        }
        None => {
            // Without TLS there is no channel to bind to.
            config.ssl_mode(SslMode::Disable).channel_binding(ChannelBinding::Disable);
            let (client, connection) = config.connect(NoTls).await.map_err(refused)?;
            Ok(driven(client, connection))
        }
    }
}

/// Only the driver's error text distinguishes a read-only server from an unreachable one.
fn refused(error: tokio_postgres::Error) -> ConnectFault {
    let is_read_only = error.source().is_some_and(|source| source.to_string() == "database does not allow writes");
    if is_read_only { ConnectFault::ReadOnly(error) } else { ConnectFault::Connect(error) }
}

/// Reads off the async threads, which must stay free for signing.
async fn tls_config(ca: &Path, identity: Option<&(PathBuf, PathBuf)>) -> Result<ClientConfig, ConnectFault> {
    let ca_file = ca.to_owned();
    let identity = identity.cloned();
    let read = tokio::task::spawn_blocking(move || {
        let identity = identity.as_ref().map(|(cert, key)| (cert.as_path(), key.as_path()));
        tls::config(&ca_file, identity)
    });
    let failed = |_| ConnectFault::File { path: ca.to_owned(), problem: "reading it failed".to_owned() };
    read.await.map_err(failed)?
}

fn driven<S, T>(client: Client, connection: Connection<S, T>) -> Session
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    // A pending query reports the same error, so it is only logged here.
    let driver = tokio::spawn(async move {
        if let Err(error) = connection.await {
            tracing::debug!(%error, "the connection to Postgres ended");
        }
    });
    Session { client, driver }
}
