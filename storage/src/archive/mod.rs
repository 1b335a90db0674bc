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

/// Where the archive's database is, and how both sides prove who they are. Nothing of it is read before
/// [`ArchiveDb::connect`], and everything is read again by each call of it.
#[derive(Debug, Clone)]
pub struct ArchiveDb {
    /// `postgres://USER@HOST:PORT/DATABASE`, without a password: it would be seen in the list of processes.
    pub url: String,
    /// Where the password comes from.
    pub password: PasswordSource,
    /// The CA that the server is checked against, and the client certificate.
    pub server: ServerProof,
    /// Whether SCRAM must be bound to the TLS channel, so that a proxy with a valid certificate cannot relay it.
    pub channel_binding: ChannelBinding,
    /// The time limit of each call; the server gets the same limit.
    pub deadline: Duration,
    /// What `pg_stat_activity` shows.
    pub application: &'static str,
}

/// Where the password comes from, at each connect anew.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PasswordSource {
    /// There is none: the certificate is enough.
    None,
    /// The content of a file, without the line's end. Nobody but its owner and group may read it.
    File(PathBuf),
    /// The value of this variable of the environment.
    Env(String),
}

/// A connection to the archive.
pub struct Archive {
    session: Session,
    deadline: Duration,
}
