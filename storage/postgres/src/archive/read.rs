//! Reads rows and gaps back, in log order and in whole entries.
//!
//! Each call is one read-only transaction on one snapshot. Only [`super::verify()`] proves that
//! nothing is missing.

use consigner_rules::PublicKey;
use consigner_rules::archive::ArchiveRow;
use serde::Serialize;
use tokio_postgres::types::Type;

use super::project::Table;
use super::rows::{Stored, select};
use super::session::{Parameter, Transaction, column};
use super::{Archive, ArchiveError, ArchivedCluster};

const GAPS: &str = "SELECT g.after_index, g.last_index, g.reason, g.written_by,
        (extract(epoch FROM g.written_at) * 1000)::bigint,
        (SELECT count(*) FROM consigner.baselines b WHERE b.cluster = g.cluster AND b.last_index = g.last_index)
    FROM consigner.gaps g WHERE g.cluster = $1 ORDER BY g.last_index";

/// Uses each table's index by validator.
const OF_VALIDATORS: &str = "t.validator = ANY (ARRAY(SELECT k.id FROM consigner.validators k WHERE k.public_key = ANY ($5)))";

/// Entries whose rows are lost on all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Gap {
    /// The log index before the first lost entry.
    pub after: u64,
    /// The last lost entry.
    pub upto: u64,
    /// Why they are lost.
    pub reason: String,
    /// The node that recorded the gap.
    pub node: u64,
    /// When, by the database's clock, in milliseconds since the Unix epoch.
    pub written_at_ms: u64,
    /// The number of validators with a baseline that replaces the lost rows.
    pub baseline: u64,
}

impl Archive {
    /// The first rows of the entries `(after, upto]`, in log order: whole entries with at most
    /// `max` rows, but at least one entry. Empty only if the range has no rows.
    pub async fn rows_after(
        &mut self,
        cluster: &ArchivedCluster,
        after: u64,
        upto: u64,
        max: usize,
    ) -> Result<Vec<ArchiveRow>, ArchiveError> {
        self.rows_for(cluster, None, after, upto, max).await
    }

    /// Like [`Self::rows_after`], but without the rows of other validators than `validators`, if there is a list.
    /// Events that name no validator are returned, because they can concern all.
    pub async fn rows_for(
        &mut self,
        cluster: &ArchivedCluster,
        validators: Option<&[PublicKey]>,
        after: u64,
        upto: u64,
        max: usize,
    ) -> Result<Vec<ArchiveRow>, ArchiveError> {
        let range = (
            cluster.id,
            saturating_bigint(after),
            saturating_bigint(upto),
        );
        let transaction = self.begin_read("read rows").await?;
        read_whole_entries(&transaction, range, validators, max.max(1)).await
    }

    /// The gaps of a cluster, in log order.
    pub async fn gaps(&mut self, cluster: &ArchivedCluster) -> Result<Vec<Gap>, ArchiveError> {
        gaps(&self.begin_read("list its gaps").await?, cluster.id).await
    }
}

/// Converts a log index to `bigint`, saturating: no stored index is higher.
pub(super) fn saturating_bigint(index: u64) -> i64 {
    i64::try_from(index).unwrap_or(i64::MAX)
}

/// Converts a column that is never negative.
pub(super) fn unsigned(number: i64) -> Result<u64, ArchiveError> {
    u64::try_from(number)
        .map_err(|_| ArchiveError::content("a stored number is unexpectedly negative"))
}

pub(super) async fn gaps(
    transaction: &Transaction<'_>,
    cluster: i32,
) -> Result<Vec<Gap>, ArchiveError> {
    let rows = transaction.query(GAPS, &[(&cluster, Type::INT4)]).await?;
    let gap = |row| {
        Ok(Gap {
            after: unsigned(column(row, 0)?)?,
            upto: unsigned(column(row, 1)?)?,
            reason: column(row, 2)?,
            node: column::<i64>(row, 3)?.cast_unsigned(),
            written_at_ms: unsigned(column(row, 4)?)?,
            baseline: unsigned(column(row, 5)?)?,
        })
    };
    rows.iter().map(gap).collect()
}

/// Cluster number, after, upto.
pub(super) type Range = (i32, i64, i64);

async fn read_whole_entries(
    transaction: &Transaction<'_>,
    range: Range,
    validators: Option<&[PublicKey]>,
    max: usize,
) -> Result<Vec<ArchiveRow>, ArchiveError> {
    let mut rows =
        read_first_rows(transaction, range, validators, Some(max.saturating_add(1))).await?;
    if let Some(first_omitted_index) = rows.get(max).map(|row| row.index) {
        // The rows that were read may end in the middle of an entry. Drop that entry, or read all
        // of it if it is the only one.
        let complete_len = rows.partition_point(|row| row.index < first_omitted_index);
        if complete_len == 0 {
            let (cluster, _, _) = range;
            rows = read_first_rows(
                transaction,
                (cluster, first_omitted_index - 1, first_omitted_index),
                validators,
                None,
            )
            .await?;
        } else {
            rows.truncate(complete_len);
        }
    }

    rows.into_iter().map(Stored::into_row_or_error).collect()
}

/// The first rows across all tables, merged from the first rows of each.
async fn read_first_rows(
    transaction: &Transaction<'_>,
    (cluster, after, upto): Range,
    validators: Option<&[PublicKey]>,
    max: Option<usize>,
) -> Result<Vec<Stored>, ArchiveError> {
    let limit = max.map(|max| i64::try_from(max).unwrap_or(i64::MAX));
    let keys: Vec<&[u8]> = validators
        .into_iter()
        .flatten()
        .map(|key| &key.0[..])
        .collect();
    let values: [Parameter<'_>; 5] = [
        (&cluster, Type::INT4),
        (&after, Type::INT8),
        (&upto, Type::INT8),
        (&limit, Type::INT8),
        (&keys, Type::BYTEA_ARRAY),
    ];

    let mut rows = Vec::new();
    for table in Table::ALL {
        let has_events = matches!(
            table,
            Table::KeyEvents | Table::PolicyEvents | Table::ClusterEvents
        );
        let (condition, values) = match validators {
            None => (String::new(), &values[..4]),
            Some(_) if has_events => (
                format!("AND (t.validator IS NULL OR {OF_VALIDATORS})"),
                &values[..],
            ),
            Some(_) => (format!("AND {OF_VALIDATORS}"), &values[..]),
        };
        let sql = format!(
            "{} WHERE t.cluster = $1 AND t.log_index > $2 AND t.log_index <= $3 {condition} \
             ORDER BY t.log_index, t.ordinal LIMIT $4",
            select(table)
        );
        for row in transaction.query(&sql, values).await? {
            rows.push(Stored::of(table, &row)?);
        }
    }

    rows.sort_by_key(Stored::position);
    rows.truncate(max.unwrap_or(usize::MAX));
    Ok(rows)
}
