//! Writes a batch: its rows and the link that joins it to the batch before, in one transaction.
//!
//! Two concurrent writers, such as a deposed leader and its successor, are harmless: each takes a
//! lock and checks the head of the chain, so the second one finds that the head has moved.

use std::collections::BTreeSet;

use consigner_rules::archive::{ArchiveCursor, ArchiveRow};
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::chain::{Append, check_head};
use super::columns::{TableRows, signed_index};
use super::project::{Projection, Table};
use super::read::Range;
use super::session::{Parameter, Transaction, column};
use super::validators::validator_ids;
use super::{Archive, ArchiveError, ArchivedCluster, ErrorKind};

/// The maximum rows of one batch: a transaction of about a second, with some ten megabytes of
/// parameters.
///
/// Entries are never split, so a batch ends after the entry that reaches the configured size (at
/// most 50,000). The worst case is 49,999 rows plus one entry of up to 1,024 commands, which seldom
/// have more than two changes each. A batch that is refused here would be refused for ever.
pub const BATCH_ROWS_MAX: usize = 60_000;

/// Log indices per partition; `consigner.ensure_partitions` has the same number.
const PARTITION_SIZE: u64 = 10_000_000;

const PARTITIONS: &str = "SELECT consigner.ensure_partitions(i) FROM unnest($1::bigint[]) AS i";

impl Archive {
    /// Writes the rows of `(before, after]` as `node`, all or nothing; durable once this returns.
    /// Returns how many were not stored yet.
    ///
    /// It is safe to repeat after any error. After a timeout or a broken connection, the head shows
    /// whether it was written.
    pub async fn write(
        &mut self,
        cluster: &ArchivedCluster,
        before: &ArchiveCursor,
        rows: &[ArchiveRow],
        after: &ArchiveCursor,
        node: u64,
    ) -> Result<u64, ArchiveError> {
        check(before, rows, after)?;

        let append =
            Append::begin(self.begin("write a batch").await?, cluster, *before, *after).await?;
        let inserted = insert_missing(
            &append.transaction,
            (cluster.id, append.after_index, append.last_index),
            rows,
        )
        .await?;

        append.commit(false, node).await?;
        Ok(inserted)
    }

    /// Compares the stored rows of `(after, upto]` with `rows`, inserts the missing ones, and
    /// returns their number.
    ///
    /// Changes nothing if a row differs, or if the chain does not end at `head`, which must not be
    /// before `upto`.
    pub async fn refill(
        &mut self,
        cluster: &ArchivedCluster,
        head: &ArchiveCursor,
        (after, upto): (u64, u64),
        rows: &[ArchiveRow],
    ) -> Result<u64, ArchiveError> {
        let transaction = self.begin("compare rows").await?;
        check_head(&transaction, cluster, head).await?;

        let inserted = insert_missing(
            &transaction,
            (cluster.id, signed_index(after)?, signed_index(upto)?),
            rows,
        )
        .await?;

        transaction.commit().await?;
        Ok(inserted)
    }
}

/// Makes the range hold exactly these rows, by inserting only. Returns how many were missing.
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

    let partitions: BTreeSet<u64> = rows
        .iter()
        .map(|row| row.index / PARTITION_SIZE * PARTITION_SIZE)
        .collect();
    let partitions = partitions
        .into_iter()
        .map(signed_index)
        .collect::<Result<Vec<_>, _>>()?;
    transaction
        .query(PARTITIONS, &[(&partitions, Type::INT8_ARRAY)])
        .await?;

    let ids = validator_ids(
        transaction,
        projected
            .iter()
            .filter_map(|(_, row)| row.public_key())
            .collect(),
    )
    .await?;

    let has_rows = !stored_places(transaction, range, 1).await?.is_empty();
    let mut inserted = 0;
    for table in Table::ALL {
        let Some(rows) = TableRows::of(table, &projected, &ids)? else {
            continue;
        };

        let parameters = rows.parameters(&cluster);
        inserted += transaction
            .execute(&rows.insert(has_rows), &parameters)
            .await?;
        if has_rows
            && let Some(row) = transaction
                .query(&rows.differing(), &parameters)
                .await?
                .first()
        {
            return Err(conflict(place(row)?));
        }
    }

    if has_rows {
        check_no_other_rows(transaction, range, rows).await?;
    }

    Ok(inserted)
}

/// Checks that the rows lead from `before` to `after`, because a wrong link would stay in the chain
/// for ever.
fn check(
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
    let mut last = (before.index, u32::MAX);
    for row in rows {
        if (row.index, row.ordinal) <= last {
            return Err(ArchiveError::bad_batch(
                "its rows are not in log order, or begin before it",
            ));
        }
        last = (row.index, row.ordinal);
        cursor.add(row);
    }

    cursor.pass(after.index);
    if cursor == *after {
        Ok(())
    } else {
        Err(ArchiveError::bad_batch(
            "the cursor after it does not follow from its rows",
        ))
    }
}

/// Fails if the range holds any rows but these, or one of them in two tables.
pub(super) async fn check_no_other_rows(
    transaction: &Transaction<'_>,
    range: Range,
    rows: &[ArchiveRow],
) -> Result<(), ArchiveError> {
    let mut expected: BTreeSet<(u64, u32)> =
        rows.iter().map(|row| (row.index, row.ordinal)).collect();
    let stored = stored_places(transaction, range, expected.len() + 1).await?;
    stored
        .into_iter()
        .find(|place| !expected.remove(place))
        .map_or(Ok(()), |other| Err(conflict(other)))
}

/// Log index and ordinal of up to `max` rows in the range.
async fn stored_places(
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
    transaction
        .query(&sql, &range)
        .await?
        .iter()
        .map(place)
        .collect()
}

fn place(row: &Row) -> Result<(u64, u32), ArchiveError> {
    Ok((
        column::<i64>(row, 0)?.cast_unsigned(),
        column::<i32>(row, 1)?.cast_unsigned(),
    ))
}

fn conflict((index, ordinal): (u64, u32)) -> ArchiveError {
    ErrorKind::Conflict.error(format!(
        "the archive holds different content at log index {index}, place {ordinal}: it was \
         altered, or belongs to another cluster; see `consigner archive verify`"
    ))
}
