//! The API's interface to an archive database: status, reads and backfill.
//!
//! [`ArchiveAccess`] is a trait because `node` implements it, and this crate knows no database.

use consigner_raft::Recorded;
use consigner_rules::{Epoch, HistoryImport, PublicKey, Slot};
use consigner_signer::ReadArchive;
use consigner_wire::{BackfillReport, ExporterStatus};
use std::future::Future;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::Arc;

/// The future of a call to the archive.
pub type ArchiveCall<'a, T> =
    Pin<Box<dyn Future<Output = Result<T, ArchiveAccessError>> + Send + 'a>>;

/// Access to a node's database archive.
pub trait ArchiveAccess: Send + Sync {
    /// The exporter's status. Must not block.
    fn status(&self) -> ExporterStatus;

    /// Reads the records after log index `after` up to and including `upto` from the database:
    /// whole entries in log order, at most about `rows` changes. The result is incomplete only if
    /// that bound was reached.
    ///
    /// Fails if the database is unreachable or holds another archive.
    fn recorded(&self, after: u64, upto: u64, rows: usize) -> ArchiveCall<'_, Vec<Recorded>>;

    /// Reads a validator's blocks in these slots and its attestation for this epoch, whether signed
    /// or refused, from any cluster that wrote to the database.
    fn of_duty(
        &self,
        key: PublicKey,
        slots: RangeInclusive<Slot>,
        epoch: Epoch,
    ) -> ArchiveCall<'_, Vec<Recorded>>;

    /// The log index after which the database has every archived row: the end of its last gap, or
    /// 0.
    fn complete_after(&self) -> ArchiveCall<'_, u64>;

    /// The highest slots and epochs that these validators signed, in any cluster of this chain that
    /// ever wrote to the database. Unknown validators are left out.
    ///
    /// Fails if the database is unreachable or holds another chain.
    fn signed_at_most<'a>(&'a self, keys: &'a [PublicKey]) -> ArchiveCall<'a, Vec<HistoryImport>>;

    /// Repairs a database that lost rows, or an outbox with a hole, so that the export can
    /// continue; the exporter also does this by itself. With `accept_gap`, a gap is written without
    /// waiting for members that do not answer.
    ///
    /// Fails if this node does not lead, the database is unreachable or has other content, or a
    /// member must still answer.
    fn backfill(&self, accept_gap: bool) -> ArchiveCall<'_, BackfillReport>;
}

/// The part of the archive that the signer consults for a new key.
pub fn archive_reader(archive: Arc<dyn ArchiveAccess>) -> ReadArchive {
    Arc::new(move |keys| {
        let archive = Arc::clone(&archive);
        Box::pin(async move { Ok(archive.signed_at_most(&keys).await?) })
    })
}

/// Why a call to the archive failed.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveAccessError {
    /// The database is unreachable, or refuses this node.
    #[error("the archive's database is unavailable: {0}")]
    Away(String),
    /// Only the leader can do it.
    #[error("this node is not the leader; ask the leader: {0}")]
    NotLeader(String),
    /// The current state does not allow it.
    #[error("{0}")]
    Refused(String),
}
