//! Connects to Postgres: over verified TLS, or in the clear if the operator asked for that
//! explicitly.
//!
//! There is deliberately no mode that uses TLS without checking the certificate, because it would
//! look safe without being so. Files are read on every connect, so a renewed certificate needs no
//! restart.

mod hosts;
mod secrets;
mod tls;
mod url;
mod verifier;

use std::error::Error as _;
use std::path::PathBuf;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::{AbortHandle, JoinHandle};
use tokio_postgres::config::{ChannelBinding as DriverBinding, SslMode, TargetSessionAttrs};
use tokio_postgres::{Client, Config, Connection, NoTls};
use tokio_postgres_rustls::MakeRustlsConnect;
use zeroize::Zeroizing;

use crate::database::{ChannelBinding, PasswordSource, ServerProof};
use verifier::Verify;

/// A server that vanished silently is noticed after about a minute, not after the system's default
/// of two hours.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(30);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_RETRIES: u32 = 3;

/// Where to connect to, and as whom.
pub(crate) struct Target<'a> {
    /// `postgres://USER@HOST:PORT/DATABASE`, without a password.
    pub(crate) url: &'a str,
    pub(crate) password: &'a PasswordSource,
    pub(crate) server: &'a ServerProof,
    pub(crate) channel_binding: ChannelBinding,
    /// The connection's name in `pg_stat_activity`.
    pub(crate) application: &'a str,
    /// The timeout for all addresses together, without the lookups of their names.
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
    /// The password cannot be read, with the reason.
    Password(String),
    /// The host's name does not resolve, with the reason.
    Lookup(String),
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
    url::config(url, server).is_ok_and(|(config, _)| config.get_hosts().len() > 1)
}

pub(crate) async fn connect(target: &Target<'_>) -> Result<Session, ConnectFault> {
    let (mut config, mode) = url::config(target.url, target.server)?;
    if target.writable {
        config.target_session_attrs(TargetSessionAttrs::ReadWrite);
    }

    let source = target.password.clone();
    let server = target.server.clone();
    // The file system may hang, and the async threads must stay free for signing.
    let task = tokio::task::spawn_blocking(move || read_credentials(&source, &server, mode));
    let (password, tls) = task
        .await
        .map_err(|_| ConnectFault::Password("reading it failed".to_owned()))??;

    let open =
        |single_config| connect_to_address(single_config, target, password.as_ref(), tls.clone());
    hosts::connect_to_first(&config, target.deadline, open).await
}

/// Connects to one address.
async fn connect_to_address(
    mut config: Config,
    target: &Target<'_>,
    password: Option<&Zeroizing<String>>,
    tls: Option<MakeRustlsConnect>,
) -> Result<Session, ConnectFault> {
    config.application_name(target.application);
    config
        .keepalives_idle(KEEPALIVE_IDLE)
        .keepalives_interval(KEEPALIVE_INTERVAL);
    config.keepalives_retries(KEEPALIVE_RETRIES);
    if let Some(password) = password {
        config.password(password.as_bytes());
    }

    match tls {
        Some(tls) => {
            // The stricter of the URL and the setting holds.
            let is_required = target.channel_binding == ChannelBinding::Require
                || config.get_channel_binding() == DriverBinding::Require;
            config
                .ssl_mode(SslMode::Require)
                .channel_binding(if is_required {
                    DriverBinding::Require
                } else {
                    DriverBinding::Prefer
                });
            let (client, connection) = config.connect(tls).await.map_err(classify_connect_error)?;
            Ok(spawn_driver(client, connection))
        }
        None => {
            // Without TLS there is no channel to bind to.
            config
                .ssl_mode(SslMode::Disable)
                .channel_binding(DriverBinding::Disable);
            let (client, connection) = config
                .connect(NoTls)
                .await
                .map_err(classify_connect_error)?;
            Ok(spawn_driver(client, connection))
        }
    }
}

/// Only the driver's error text distinguishes a read-only server from an unreachable one.
fn classify_connect_error(error: tokio_postgres::Error) -> ConnectFault {
    let is_read_only = error
        .source()
        .is_some_and(|source| source.to_string() == "database does not allow writes");
    if is_read_only {
        ConnectFault::ReadOnly(error)
    } else {
        ConnectFault::Connect(error)
    }
}

/// Why the server's certificate was refused, if that is the cause of this error.
pub(crate) fn certificate_problem(error: &tokio_postgres::Error) -> Option<&'static str> {
    let io = error.source()?.downcast_ref::<std::io::Error>()?;
    let rustls::Error::InvalidCertificate(fault) = io.get_ref()?.downcast_ref()? else {
        return None;
    };
    Some(verifier::explain(fault))
}

/// Reads password and certificates. Blocking.
fn read_credentials(
    password: &PasswordSource,
    server: &ServerProof,
    mode: Verify,
) -> Result<(Option<Zeroizing<String>>, Option<MakeRustlsConnect>), ConnectFault> {
    let password = secrets::password(password).map_err(ConnectFault::Password)?;
    let ServerProof::Tls { ca, identity } = server else {
        return Ok((password, None));
    };

    if let Some((_, key)) = identity {
        secrets::open_private(key).map_err(|problem| ConnectFault::File {
            path: key.clone(),
            problem,
        })?;
    }

    let identity = identity
        .as_ref()
        .map(|(cert, key)| (cert.as_path(), key.as_path()));
    let tls_config = tls::config(ca, identity, mode)?;
    Ok((password, Some(MakeRustlsConnect::new(tls_config))))
}

fn spawn_driver<S, T>(client: Client, connection: Connection<S, T>) -> Session
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    // A pending query reports the same error, so it is only logged here.
    let driver = tokio::spawn(async move {
        if let Err(error) = connection.await {
            // Released log filters name this target.
            tracing::debug!(target: "consigner_storage::postgres", %error, "the connection to Postgres ended");
        }
    });
    Session { client, driver }
}
