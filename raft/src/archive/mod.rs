//! The cluster's side of the archive: the replicated cursor, and the outbox that is purged up to
//! it.
//!
//! ```text
//! apply -> outbox (rows in the store -> segments) -> exporter, on the leader -> archive -> AdvanceArchive -> cursor
//!              ^-- filled from members                                                     all nodes keep it a while
//! ```
//! The outbox loses no row before the archive has it. Postgres and the exporter are in the crate
//! `node`.

pub mod advance;
pub mod fetch;
pub mod guard;
pub mod keeper;
pub mod repair;
pub mod serve;

pub use advance::AdvanceError;
pub use fetch::{PeerAnswers, PeerRows};

use crate::disk::storage::OpenStorage;
use crate::types::Unavailable;
pub use consigner_storage::outbox::{Retention, SpillLimits};
use consigner_storage::{Outbox, OutboxError};
use std::time::Duration;

/// How a node keeps its outbox.
#[derive(Debug, Clone)]
pub struct OutboxOptions {
    /// Whether the rows go to an external archive.
    pub mode: OutboxMode,
    /// The outbox's share of the data directory's file system, in percent. Unconfirmed rows raise
    /// warnings as they fill it; confirmed rows may use half of it.
    pub share_percent: u8,
    /// How long rows stay after an external archive has confirmed them, in case it loses them
    /// again.
    pub keep_confirmed: Duration,
    /// The size above which the oldest rows in the store move to a segment.
    pub spill: SpillLimits,
}

/// Where rows are archived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutboxMode {
    /// In an external archive: rows are removed only after the replicated cursor has passed them.
    Archived,
    /// On this node: the segments are the archive. Only retention removes them; the cursor is
    /// ignored.
    Embedded(Retention),
}

/// About two hours of rows for a thousand validators. Rows in the store are held in memory and
/// loaded at every startup, whereas segments are not.
const SPILL: SpillLimits = SpillLimits {
    rows: 50_000,
    bytes: 2 * 1024 * 1024,
};

/// With the default disk thresholds (80 and 95 %), a fifth of the file system leaves room for the
/// rest.
const SHARE_PERCENT: u8 = 20;

impl Default for OutboxOptions {
    fn default() -> Self {
        let mode = OutboxMode::Embedded(Retention::default());
        Self {
            mode,
            share_percent: SHARE_PERCENT,
            keep_confirmed: Duration::ZERO,
            spill: SPILL,
        }
    }
}

/// Why work on the outbox failed. The next pass retries; signing continues.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OutboxTaskError {
    /// The node is stopping.
    #[error(transparent)]
    Stopping(#[from] Unavailable),
    /// The outbox failed.
    #[error(transparent)]
    Outbox(#[from] OutboxError),
    /// Too many requests from other members are being answered.
    #[error("too many concurrent requests for outbox rows")]
    Busy,
    /// A bug.
    #[error("an outbox task panicked")]
    Panicked(#[from] tokio::task::JoinError),
}

/// Runs `work` on the outbox on a blocking thread.
async fn with_outbox_blocking<T: Send + 'static>(
    storage: &OpenStorage,
    work: impl FnOnce(&Outbox) -> Result<T, OutboxError> + Send + 'static,
) -> Result<T, OutboxTaskError> {
    let outbox = storage.outbox()?;
    Ok(tokio::task::spawn_blocking(move || work(&outbox)).await??)
}
