//! Writes a batch in one transaction: its rows, and the row in the table `batches` that links it
//! into the hash chain.
//!
//! Two concurrent writers, such as a deposed leader and its successor, are harmless: each takes a
//! lock and checks the head of the chain, so the second one finds that the head has moved.

use std::collections::BTreeSet;

use consigner_rules::archive::{ArchiveCursor, ArchiveRow};
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::chain::{Append, check_head};
use super::columns::{TableRows, index_to_bigint};
use super::project::{Projection, Table};
use super::read::Range;
use super::session::{Parameter, Transaction, column};
use super::validators::validator_ids;
use super::{Archive, ArchiveError, ArchivedCluster, ErrorKind};

/// The maximum number of rows in one batch: a transaction of about a second, with some ten
/// megabytes of parameters.
///
/// Entries are never split, so a batch ends after the entry that reaches the configured size (at
/// most 50,000). The worst case is 49,999 rows plus one entry of up to 1,024 commands, which seldom
/// have more than two changes each. The limit must exceed that, because the exporter
/// would retry a refused batch for ever.
pub const BATCH_ROWS_MAX: usize = 60_000;

/// Log indices per partition; must match the SQL function `consigner.ensure_partitions`.
const PARTITION_SIZE: u64 = 10_000_000;

const PARTITIONS: &str = "SELECT consigner.ensure_partitions(i) FROM unnest($1::bigint[]) AS i";

impl Archive {
    /// Writes the rows between the cursors `before` and `after`, all or nothing, and records `node`
    /// as their writer. Returns the number of rows that were new, once the batch is durable.
    ///
    /// The call is safe to repeat after any error. After a timeout or a broken connection,
    /// [`Archive::head`] shows whether the batch was written.
    pub async fn write(
        &mut self,
        cluster: &ArchivedCluster,
        before: &ArchiveCursor,
        rows: &[ArchiveRow],
        after: &ArchiveCursor,
        node: u64,
    ) -> Result<u64, ArchiveError> {
        check_batch(before, rows, after)?;

        let transaction = self.begin("write a batch").await?;
        let append = Append::begin(transaction, cluster, *before, *after).await?;
        let range = (cluster.id, append.after_index, append.last_index);
        let inserted = insert_missing(&append.transaction, range, rows).await?;

        append.commit(false, node).await?;
        Ok(inserted)
    }

    /// Compares the stored rows of `(after, upto]` with `rows`, inserts the missing ones, and
    /// returns their number.
    ///
    /// Fails without changing anything if a stored row differs, or if the chain does not end at
    /// `head`. The caller must ensure that `upto` is not beyond `head`.
    pub async fn refill(
        &mut self,
        cluster: &ArchivedCluster,
        head: &ArchiveCursor,
        (after, upto): (u64, u64),
        rows: &[ArchiveRow],
    ) -> Result<u64, ArchiveError> {
        let transaction = self.begin("compare rows").await?;
        check_head(&transaction, cluster, head).await?;

        let range = (cluster.id, index_to_bigint(after)?, index_to_bigint(upto)?);
        let inserted = insert_missing(&transaction, range, rows).await?;

        transaction.commit().await?;
        Ok(inserted)
    }
}

/// Inserts those of `rows` that are not stored yet, and returns their number. Stored rows are never
/// changed: one in `range` that differs from `rows`, or is not among them, is a conflict.
async fn insert_missing(
    transaction: &Transaction<'_>,
    range: Range,
    rows: &[ArchiveRow],
) -> Result<u64, ArchiveError> {
    let (cluster, ..) = range;
    let projected: Vec<_> = rows
        .iter()
        .map(|row| (row, Projection::of(&row.change)))
        .collect();

    create_partitions(transaction, rows).await?;
    let public_keys = projected
        .iter()
        .filter_map(|(_, projection)| projection.public_key())
        .collect();
    let validators = validator_ids(transaction, public_keys).await?;

    // The range is usually empty, and then there is nothing to compare.
    let has_rows = !stored_positions(transaction, range, 1).await?.is_empty();
    let mut inserted = 0;
    for table in Table::ALL {
        let Some(rows) = TableRows::of(table, &projected, &validators)? else {
            continue;
        };

        let parameters = rows.parameters(&cluster);
        inserted += transaction
            .execute(&rows.insert_sql(has_rows), &parameters)
            .await?;
        if has_rows
            && let Some(row) = transaction
                .query(&rows.first_mismatch_sql(), &parameters)
                .await?
                .first()
        {
            return Err(conflict(parse_position(row)?));
        }
    }

    if has_rows {
        check_no_other_rows(transaction, range, rows).await?;
    }

    Ok(inserted)
}

/// Creates the partitions that `rows` need, unless they exist.
async fn create_partitions(
    transaction: &Transaction<'_>,
    rows: &[ArchiveRow],
) -> Result<(), ArchiveError> {
    let first_indexes: BTreeSet<u64> = rows
        .iter()
        .map(|row| row.index / PARTITION_SIZE * PARTITION_SIZE)
        .collect();
    let first_indexes = first_indexes
        .into_iter()
        .map(index_to_bigint)
        .collect::<Result<Vec<_>, _>>()?;

    transaction
        .query(PARTITIONS, &[(&first_indexes, Type::INT8_ARRAY)])
        .await?;
    Ok(())
}

/// Checks that adding `rows` to the cursor `before` gives the cursor `after`. A wrong link could
/// never be removed from the chain.
fn check_batch(
    before: &ArchiveCursor,
    rows: &[ArchiveRow],
    after: &ArchiveCursor,
) -> Result<(), ArchiveError> {
    if rows.len() > BATCH_ROWS_MAX {
        return Err(ArchiveError::bad_batch("it has too many rows"));
    }
    if after.index <= before.index {
        return Err(ArchiveError::bad_batch(
            "its end cursor is not after its start cursor",
        ));
    }

    let mut cursor = *before;
    // With the highest ordinal, any row of the entry `before.index` counts as out of order.
    let mut previous = (before.index, u32::MAX);
    for row in rows {
        if (row.index, row.ordinal) <= previous {
            return Err(ArchiveError::bad_batch(
                "its rows are not in log order, or precede its start cursor",
            ));
        }
        previous = (row.index, row.ordinal);
        cursor.add(row);
    }

    cursor.pass(after.index);
    if cursor == *after {
        Ok(())
    } else {
        Err(ArchiveError::bad_batch(
            "its end cursor does not match its rows",
        ))
    }
}

/// Fails if the range holds a row that is not among `rows`, or holds one of them in two tables.
pub(super) async fn check_no_other_rows(
    transaction: &Transaction<'_>,
    range: Range,
    rows: &[ArchiveRow],
) -> Result<(), ArchiveError> {
    let mut expected: BTreeSet<(u64, u32)> =
        rows.iter().map(|row| (row.index, row.ordinal)).collect();
    let stored = stored_positions(transaction, range, expected.len() + 1).await?;
    for position in stored {
        if !expected.remove(&position) {
            return Err(conflict(position));
        }
    }
    Ok(())
}

/// Log index and ordinal of up to `max` rows in the range.
async fn stored_positions(
    transaction: &Transaction<'_>,
    (cluster, after, upto): Range,
    max: usize,
) -> Result<Vec<(u64, u32)>, ArchiveError> {
    let select = |table: Table| {
        format!(
            "SELECT log_index, ordinal FROM consigner.{} WHERE cluster = $1 AND log_index > $2 AND log_index <= $3",
            table.name()
        )
    };
    let sql = format!("{} LIMIT {max}", Table::ALL.map(select).join(" UNION ALL "));

    let range: [Parameter<'_>; 3] = [
        (&cluster, Type::INT4),
        (&after, Type::INT8),
        (&upto, Type::INT8),
    ];
    let rows = transaction.query(&sql, &range).await?;
    rows.iter().map(parse_position).collect()
}

/// Reads a log index and an ordinal, which is the row's position within that log entry.
fn parse_position(row: &Row) -> Result<(u64, u32), ArchiveError> {
    Ok((
        column::<i64>(row, 0)?.cast_unsigned(),
        column::<i32>(row, 1)?.cast_unsigned(),
    ))
}

fn conflict((index, ordinal): (u64, u32)) -> ArchiveError {
    ErrorKind::Conflict.error(format!(
        "the archive holds different content at log index {index}, ordinal {ordinal}: the archive \
         was altered, or belongs to another cluster; see `consigner archive verify`"
    ))
}
