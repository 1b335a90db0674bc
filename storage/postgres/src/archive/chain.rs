//! The chain of batches: its head, and appending a link to it.

use consigner_rules::Root;
use consigner_rules::archive::ArchiveCursor;
use tokio_postgres::types::Type;

use super::columns::index_to_bigint;
use super::read::unsigned;
use super::session::{Parameter, Transaction, column, fixed_bytes_column};
use super::{Archive, ArchiveError, ArchivedCluster, ErrorKind};

/// One writer per cluster at a time. The first key is "CNSG"; this program's other locks have a
/// negative second key.
const LOCK: &str = "SELECT pg_advisory_xact_lock(1129206599, $1)";

const HEAD: &str = "SELECT last_index, rows_after, chain_after
    FROM consigner.batches WHERE cluster = $1 ORDER BY last_index DESC LIMIT 1";

const LINK: &str = "INSERT INTO consigner.batches
    (cluster, after_index, last_index, rows, rows_after, chain_before, chain_after, gap, written_by)
    VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9)";

const NEWEST: &str = "SELECT coalesce((extract(epoch FROM max(written_at)) * 1000)::bigint, 0) FROM consigner.batches";

impl Archive {
    /// The end of this cluster's chain; `None` if nothing was ever written.
    pub async fn head(
        &mut self,
        cluster: &ArchivedCluster,
    ) -> Result<Option<ArchiveCursor>, ArchiveError> {
        let transaction = self.begin("report its chain head").await?;
        read_head(&transaction, cluster).await
    }

    /// Fails with [`ErrorKind::Behind`] unless the chain ends at `expected`.
    pub async fn check_head(
        &mut self,
        cluster: &ArchivedCluster,
        expected: &ArchiveCursor,
    ) -> Result<(), ArchiveError> {
        let transaction = self.begin("report its chain head").await?;
        check_head(&transaction, cluster, expected).await
    }

    /// When any cluster last wrote, in Unix milliseconds by the database's clock; 0 if none has.
    pub async fn newest_ms(&mut self) -> Result<u64, ArchiveError> {
        let newest: i64 = self
            .begin("report its last write time")
            .await?
            .value(NEWEST, &[])
            .await?;
        Ok(u64::try_from(newest).unwrap_or(0))
    }
}

/// A link that is being appended: the transaction holds the cluster's lock, and the head is where
/// the link begins.
pub(super) struct Append<'a> {
    pub(super) transaction: Transaction<'a>,
    pub(super) cluster: i32,
    pub(super) after_index: i64,
    pub(super) last_index: i64,
    before: ArchiveCursor,
    after: ArchiveCursor,
}

impl<'a> Append<'a> {
    pub(super) async fn begin(
        transaction: Transaction<'a>,
        cluster: &ArchivedCluster,
        before: ArchiveCursor,
        after: ArchiveCursor,
    ) -> Result<Self, ArchiveError> {
        let after_index = index_to_bigint(before.index)?;
        let last_index = index_to_bigint(after.index)?;

        transaction
            .query(LOCK, &[(&cluster.id, Type::INT4)])
            .await?;
        // Check the head in a separate statement, so that it sees whatever was committed while this
        // transaction waited for the lock.
        check_head(&transaction, cluster, &before).await?;

        Ok(Self {
            transaction,
            cluster: cluster.id,
            after_index,
            last_index,
            before,
            after,
        })
    }

    /// Inserts the link, written by `node`, and commits.
    pub(super) async fn commit(self, is_gap: bool, node: u64) -> Result<(), ArchiveError> {
        let to_bigint = |count: u64| {
            i64::try_from(count)
                .map_err(|_| ArchiveError::bad_batch("its row count does not fit in 63 bits"))
        };
        let rows_in_link = to_bigint(self.after.rows.saturating_sub(self.before.rows))?;
        let values: [Parameter<'_>; 9] = [
            (&self.cluster, Type::INT4),
            (&self.after_index, Type::INT8),
            (&self.last_index, Type::INT8),
            (&rows_in_link, Type::INT8),
            (&to_bigint(self.after.rows)?, Type::INT8),
            (&self.before.chain.0.as_slice(), Type::BYTEA),
            (&self.after.chain.0.as_slice(), Type::BYTEA),
            (&is_gap, Type::BOOL),
            (&node.cast_signed(), Type::INT8),
        ];

        self.transaction.query(LINK, &values).await?;
        self.transaction.commit().await
    }
}

pub(super) async fn check_head(
    transaction: &Transaction<'_>,
    cluster: &ArchivedCluster,
    expected: &ArchiveCursor,
) -> Result<(), ArchiveError> {
    let head = read_head(transaction, cluster).await?;
    if head.unwrap_or_else(|| ArchiveCursor::begin(&cluster.cluster_id)) == *expected {
        return Ok(());
    }

    let found = match head {
        Some(ArchiveCursor { index, rows, chain }) => {
            format!("at log index {index} with {rows} rows and chain {chain}")
        }
        None => "empty".to_owned(),
    };
    Err(ErrorKind::Behind.error(format!(
        "this batch does not continue the archive's hash chain: the archive's head is {found}"
    )))
}

async fn read_head(
    transaction: &Transaction<'_>,
    cluster: &ArchivedCluster,
) -> Result<Option<ArchiveCursor>, ArchiveError> {
    let rows = transaction
        .query(HEAD, &[(&cluster.id, Type::INT4)])
        .await?;
    let Some(row) = rows.first() else {
        return Ok(None);
    };

    let index = unsigned(column(row, 0)?)?;
    Ok(Some(ArchiveCursor {
        index,
        rows: unsigned(column(row, 1)?)?,
        chain: Root(fixed_bytes_column(row, 2)?),
    }))
}
