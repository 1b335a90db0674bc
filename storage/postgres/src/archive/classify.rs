//! Turns errors of the Postgres driver into an [`ArchiveError`] that names the cause and the
//! remedy.
//!
//! The driver keeps some of its error kinds private; those are recognised by their text.

use std::error::Error as _;
use std::time::Duration;

use consigner_base::error::one_line;
use rustls::AlertDescription;
use tokio_postgres::Error;
use tokio_postgres::error::SqlState;

use super::error::{ArchiveError, ErrorKind};
use crate::connection::{ConnectFault, certificate_problem};

/// A table, column or function is missing.
const MISSING_OBJECT_STATES: [SqlState; 4] = [
    SqlState::UNDEFINED_TABLE,
    SqlState::INVALID_SCHEMA_NAME,
    SqlState::UNDEFINED_FUNCTION,
    SqlState::UNDEFINED_COLUMN,
];

/// The server or the pooler is unavailable.
const UNAVAILABLE_STATES: [SqlState; 9] = [
    SqlState::ADMIN_SHUTDOWN,
    SqlState::CRASH_SHUTDOWN,
    SqlState::CANNOT_CONNECT_NOW,
    SqlState::TOO_MANY_CONNECTIONS,
    SqlState::CONNECTION_EXCEPTION,
    SqlState::CONNECTION_FAILURE,
    SqlState::CONNECTION_DOES_NOT_EXIST,
    SqlState::INVALID_CATALOG_NAME,
    // PgBouncer's code for its own failures: no server, or one that refuses it.
    SqlState::PROTOCOL_VIOLATION,
];

/// The server hit a time limit of the transaction.
const TIMEOUT_STATES: [SqlState; 3] = [
    SqlState::QUERY_CANCELED,
    SqlState::LOCK_NOT_AVAILABLE,
    SqlState::IDLE_IN_TRANSACTION_SESSION_TIMEOUT,
];

const READ_ONLY: &str =
    "the archive's database is read-only: a standby, or default_transaction_read_only is on";

/// Classifies the error of a statement that was part of `action`.
pub(super) fn query_error(action: &str, limit: Duration, error: &Error) -> ArchiveError {
    let is_unavailable = || match error.code() {
        Some(code) => UNAVAILABLE_STATES.contains(code),
        None => is_connection_lost(error),
    };

    match error.code() {
        Some(&SqlState::READ_ONLY_SQL_TRANSACTION) => {
            with_cause(ErrorKind::ReadOnly, READ_ONLY, error)
        }
        Some(&SqlState::DISK_FULL) => with_cause(
            ErrorKind::Full,
            "the disk of the archive's database is full",
            error,
        ),
        Some(&SqlState::INSUFFICIENT_PRIVILEGE) => {
            let message = format!(
                "the database role lacks the privilege to {action}. The owner of the archive can \
                 grant it with `consigner archive migrate --writer ROLE --reader ROLE`"
            );
            with_cause(ErrorKind::Auth, &message, error)
        }
        Some(code) if MISSING_OBJECT_STATES.contains(code) => {
            ArchiveError::damaged(error.as_db_error().map_or("", |error| error.message()))
        }
        Some(code) if TIMEOUT_STATES.contains(code) => ArchiveError::deadline(action, limit),
        _ if is_unavailable() => with_cause(
            ErrorKind::Address,
            "the archive's database cannot be reached, or closed the connection",
            error,
        ),
        _ => with_cause(
            ErrorKind::Other,
            &format!("the archive's database failed to {action}"),
            error,
        ),
    }
}

pub(super) fn connect_error(fault: ConnectFault, limit: Duration) -> ArchiveError {
    match fault {
        ConnectFault::Url(reason) => ErrorKind::Address.error(format!(
            "the URL of the archive's database is not usable: {reason}"
        )),
        ConnectFault::File { path, problem } => {
            ErrorKind::Tls.error(format!("{}: {problem}", path.display()))
        }
        ConnectFault::Password(reason) => password_error(&reason),
        ConnectFault::Lookup(reason) => ErrorKind::Address.error(format!(
            "the archive's database cannot be reached: {reason}"
        )),
        ConnectFault::Connect(error) => login_error(&error, limit),
        ConnectFault::ReadOnly(error) => with_cause(ErrorKind::ReadOnly, READ_ONLY, &error),
        ConnectFault::Silent(limit) => ArchiveError::deadline("accept a connection", limit),
    }
}

fn password_error(reason: &str) -> ArchiveError {
    ErrorKind::Auth.error(format!(
        "the password of the archive's database cannot be used: {reason}"
    ))
}

fn with_cause(kind: ErrorKind, message: &str, cause: &Error) -> ArchiveError {
    kind.error(format!("{message}: {}", one_line(cause)))
}

fn untrusted_server(reason: &str, cause: &Error) -> ArchiveError {
    let message = format!("the archive's database is not trusted: {reason}");
    with_cause(ErrorKind::Tls, &message, cause)
}

fn certificate_rejected(reason: &str, cause: &Error) -> ArchiveError {
    let message =
        format!("the archive's database does not accept this node's certificate: {reason}");
    with_cause(ErrorKind::Tls, &message, cause)
}

fn login_error(error: &Error, limit: Duration) -> ArchiveError {
    let io_error = error
        .source()
        .and_then(|source| source.downcast_ref::<std::io::Error>());
    let tls_error = io_error
        .and_then(std::io::Error::get_ref)
        .and_then(|inner| inner.downcast_ref::<rustls::Error>());
    if let Some(tls) = tls_error {
        if let Some(reason) = certificate_problem(error) {
            return untrusted_server(reason, error);
        }
        if let rustls::Error::AlertReceived(alert) = tls
            && let Some(reason) = alert_reason(*alert)
        {
            return certificate_rejected(reason, error);
        }
        return untrusted_server("the TLS handshake failed", error);
    }

    let cause = error.source().map(ToString::to_string).unwrap_or_default();
    let server_error = error
        .as_db_error()
        .map(|error| (error.code(), error.message()));
    match server_error {
        Some((_, text)) if text.contains("valid client certificate") => certificate_rejected(
            "the server requires a client certificate and received none that it trusts",
            error,
        ),
        // SQLSTATE class 28 is "invalid authorization specification".
        Some((code, text))
            if code.code().starts_with("28") || text.contains("authentication failed") =>
        {
            let message = "the archive's database rejected the login of this role (check the password, or \
                 the name in the client certificate)";
            with_cause(ErrorKind::Auth, message, error)
        }
        None if cause == "server does not support TLS" => {
            untrusted_server("it does not speak TLS", error)
        }
        None if cause == "password missing" => {
            password_error("the server requires a password, but none is configured")
        }
        None if error.to_string() == "authentication error" => {
            let message = "the password exchange with the archive's database failed before the password \
                 was sent. Channel binding may be the cause: PgBouncer does not offer it, and it \
                 does not work with a server certificate that is signed with Ed25519, RSA-PSS or \
                 ECDSA with SHA-512. In those cases, set channel-binding to prefer. Otherwise, \
                 the server asks for a different password authentication method";
            with_cause(ErrorKind::Auth, message, error)
        }
        Some(_) | None => query_error("authenticate this node", limit, error),
    }
}

fn is_connection_lost(error: &Error) -> bool {
    let is_io = error
        .source()
        .is_some_and(|source| source.is::<std::io::Error>());
    is_io || error.is_closed() || error.to_string() == "timeout waiting for server"
}

fn alert_reason(alert: AlertDescription) -> Option<&'static str> {
    [
        (
            AlertDescription::CertificateRequired,
            "the server requires a client certificate and received none",
        ),
        // The TLS 1.2 equivalent.
        (
            AlertDescription::HandshakeFailure,
            "the server requires a client certificate and received none that it trusts",
        ),
        (
            AlertDescription::UnknownCA,
            "it was issued by a CA that the server does not know",
        ),
        (AlertDescription::CertificateExpired, "it has expired"),
        (AlertDescription::CertificateRevoked, "it was revoked"),
        (
            AlertDescription::BadCertificate,
            "the server reports a bad certificate",
        ),
        (
            AlertDescription::UnsupportedCertificate,
            "it is of a kind that the server does not support",
        ),
        (
            AlertDescription::CertificateUnknown,
            "the server does not say why",
        ),
        (
            AlertDescription::AccessDenied,
            "the server denies access with this certificate",
        ),
        (
            AlertDescription::DecryptError,
            "its signature cannot be checked",
        ),
    ]
    .into_iter()
    .find_map(|(known, reason)| (known == alert).then_some(reason))
}
