//! The archive: every decision of the cluster in a Postgres database, exactly once, chained in log
//! order.
//!
//! The chain in the table `batches` proves that no row is missing, altered or doubled. Each call is
//! one transaction and leaves no session state behind, so it works through a pooler.
//!
//! A call that misses its deadline closes the connection, and may or may not have taken effect.
//! That is harmless: the head of the chain shows whether it did, and writing the same rows again
//! changes nothing.

mod chain;
mod classify;
mod clusters;
mod columns;
mod connect;
mod error;
pub mod filter;
mod gap;
mod keys;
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

use std::time::Duration;

pub use crate::database::{ArchiveDb, ChannelBinding, PasswordSource, ServerProof};
pub use clusters::{ArchivedCluster, check_network};
pub use error::{ArchiveError, ErrorKind};
pub use keys::OtherWriter;
pub use migrate::{Plan, Roles};
pub use read::Gap;
pub use rows::RowFault;
pub use verify::verify;
pub use verify_report::{RowLocation, VerifyReport};
pub use write::BATCH_ROWS_MAX;

use crate::connection::Session;

/// A connection to the archive.
pub struct Archive {
    session: Session,
    deadline: Duration,
}
