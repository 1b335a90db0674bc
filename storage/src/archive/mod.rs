//! The archive: every decision of the cluster in a Postgres database, exactly once, chained in log order.
//!
//! The chain in the table `batches` proves that no row is missing, altered or doubled. Each call is one transaction
//! and leaves no session state behind, so it works through a pooler.
//!
//! A call that misses its deadline closes the connection, and may or may not have taken effect. That is harmless: the
//! head shows which, and writing the same rows again changes nothing.

mod chain;
mod classify;
mod columns;
mod connect;
mod error;
pub mod filter;
mod gap;
mod keys;
mod lineage;
mod maxima;
pub mod migrate;
mod migrations;
mod numeric;
pub mod project;
mod read;
mod rows;
mod session;
mod show;
mod text;
mod validators;
mod verify;
mod verify_report;
mod verify_walk;
mod write;

use std::path::PathBuf;
use std::time::Duration;

pub use crate::postgres::{ChannelBinding, ServerProof};
pub use error::{ArchiveError, ErrorKind};
pub use keys::OtherWriter;
pub use lineage::{ArchivedCluster, check_network};
pub use migrate::{Plan, Roles};
pub use read::Gap;
pub use rows::RowFault;
pub use verify::verify;
pub use verify_report::{RowLocation, VerifyReport};
pub use write::{BATCH_ROWS_MAX, Written};

use crate::postgres::Session;

/// The address and credentials of the archive's database. Files and variables are read only by [`ArchiveDb::connect`],
/// again on every call.
#[derive(Debug, Clone)]
pub struct ArchiveDb {
    /// `postgres://USER@HOST:PORT/DATABASE`, without a password, which would show in the process list.
    pub url: String,
    /// Where the password comes from.
    pub password: PasswordSource,
    /// The CA that the server is checked against, and the client certificate.
    pub server: ServerProof,
    /// Whether SCRAM must be bound to the TLS channel, so that a proxy with a valid certificate cannot relay it.
    pub channel_binding: ChannelBinding,
    /// The time limit of each call; the server gets the same limit.
    pub deadline: Duration,
    /// The connection's name in `pg_stat_activity`.
    pub application: &'static str,
}

/// The source of the password, read on every connect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PasswordSource {
    /// There is none: the certificate is enough.
    None,
    /// The content of a file, without the line ending. Only its owner and group may read it.
    File(PathBuf),
    /// The value of this environment variable.
    Env(String),
}

/// A connection to the archive.
pub struct Archive {
    session: Session,
    deadline: Duration,
}
