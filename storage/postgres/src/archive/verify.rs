//! Verifies a database: streams its batches and the merged rows of all tables through the walk, in
//! bounded memory.
//!
//! It reads one snapshot in a read-only transaction, so an exporter may keep writing.

use std::collections::{BTreeMap, VecDeque};

use consigner_rules::Root;
use consigner_rules::archive::ArchiveCursor;
use consigner_rules::codec;
use consigner_rules::command::HistoryImport;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::clusters::list_clusters;
use super::numeric::Uint;
use super::project::{Marks, Table};
use super::read::{Gap, gaps, unsigned};
use super::rows::{Stored, select};
use super::session::{Transaction, column, fixed_bytes_column};
use super::verify_report::{RowLocation, VerifyReport};
use super::verify_walk::{Batch, Walk};
use super::{Archive, ArchiveError, ArchivedCluster};

/// Rows of one table that are fetched at one time; seven tables and some hundred bytes per row make
/// a few megabytes.
const FETCH_ROWS: usize = 2_000;

const ACTION: &str = "be verified";

const BATCHES: &str =
    "SELECT after_index, last_index, rows, rows_after, chain_before, chain_after, gap
    FROM consigner.batches t";

const TOTAL: &str =
    "SELECT coalesce(sum(rows), 0)::bigint FROM consigner.batches WHERE cluster = $1";

const BASELINES: &str = "SELECT t.last_index, t.validator,
        (SELECT v.public_key FROM consigner.validators v WHERE v.id = t.validator),
        t.slot, t.source_epoch, t.target_epoch, t.content
    FROM consigner.baselines t";

/// Verifies all rows of a cluster, up to the current end. `confirmed` is the replicated cursor,
/// read before this call so that the archive cannot be behind it.
///
/// Faults in the archive are listed in the report. An `Err` only means that verification could not
/// be completed. The connection's deadline applies per statement.
pub async fn verify(
    archive: &mut Archive,
    cluster: &ArchivedCluster,
    confirmed: Option<ArchiveCursor>,
    mut progress: impl FnMut(u64, u64),
) -> Result<VerifyReport, ArchiveError> {
    let transaction = archive
        .begin_read(ACTION)
        .await?
        .with_deadline_per_statement();
    let total: i64 = transaction
        .value(TOTAL, &[(&cluster.id, Type::INT4)])
        .await?;
    let total = unsigned(total)?;

    let mut batches = Cursor::open(
        &transaction,
        cluster.id,
        "batches",
        BATCHES,
        "last_index, after_index",
    )
    .await?;
    let mut rows = Rows::open(&transaction, cluster.id).await?;

    let mut walk = Walk::new(cluster, confirmed);
    while let Some(batch) = batches.next(parse_batch).await? {
        walk.begin_batch(&batch);
        while let Some(row) = rows.next(batch.end.index.cast_signed()).await? {
            walk.add_row(Some(&batch), row);
            if walk.report.rows.is_multiple_of(FETCH_ROWS as u64) {
                progress(walk.report.rows, total);
            }
        }
        walk.end_batch(&batch);
        progress(walk.report.rows, total);
    }

    while let Some(row) = rows.next(i64::MAX).await? {
        walk.add_row(None, row);
    }

    walk.end_chain(gaps(&transaction, cluster.id).await?);
    check_baselines(&transaction, cluster.id, &mut walk).await?;
    check_unknown_clusters(&transaction, &mut walk).await?;
    Ok(walk.into_report())
}

fn parse_batch(row: &Row) -> Result<Batch, ArchiveError> {
    let number = |index| unsigned(column(row, index)?);
    let end = ArchiveCursor {
        index: number(1)?,
        rows: number(3)?,
        chain: Root(fixed_bytes_column(row, 5)?),
    };
    Ok(Batch {
        after: number(0)?,
        rows: number(2)?,
        chain_before: Root(fixed_bytes_column(row, 4)?),
        end,
        is_gap: column(row, 6)?,
    })
}

/// A server-side cursor, fetched in parts. It ends with the transaction, so it works through a
/// pooler.
struct Cursor<'t> {
    transaction: &'t Transaction<'t>,
    fetch: String,
    rows: VecDeque<Row>,
    is_exhausted: bool,
}

impl<'t> Cursor<'t> {
    /// Opens a cursor over the rows of `query` (aliased `t`) that belong to one cluster.
    async fn open(
        transaction: &'t Transaction<'t>,
        cluster: i32,
        name: &str,
        query: &str,
        order: &str,
    ) -> Result<Self, ArchiveError> {
        let query = format!("{query} WHERE t.cluster = {cluster} ORDER BY {order}");
        transaction
            .script(&format!(
                "DECLARE consigner_{name} NO SCROLL CURSOR FOR {query}"
            ))
            .await?;

        let fetch = format!("FETCH FORWARD {FETCH_ROWS} FROM consigner_{name}");
        Ok(Self {
            transaction,
            fetch,
            rows: VecDeque::new(),
            is_exhausted: false,
        })
    }

    async fn next<T>(
        &mut self,
        parse: impl Fn(&Row) -> Result<T, ArchiveError>,
    ) -> Result<Option<T>, ArchiveError> {
        if self.rows.is_empty() && !self.is_exhausted {
            self.rows = self.transaction.query(&self.fetch, &[]).await?.into();
            self.is_exhausted = self.rows.len() < FETCH_ROWS;
        }
        self.rows.pop_front().as_ref().map(parse).transpose()
    }
}

/// Merges the rows of all tables in log order.
struct Rows<'t>(Vec<(Table, Cursor<'t>, Option<Stored>)>);

impl<'t> Rows<'t> {
    async fn open(transaction: &'t Transaction<'t>, cluster: i32) -> Result<Self, ArchiveError> {
        let mut tables = Vec::new();
        for table in Table::ALL {
            let query = select(table);
            let cursor = Cursor::open(
                transaction,
                cluster,
                table.name(),
                &query,
                "t.log_index, t.ordinal",
            )
            .await?;
            tables.push((table, cursor, None));
        }
        Ok(Self(tables))
    }

    /// The next row, unless its log index is above `upto`.
    async fn next(&mut self, upto: i64) -> Result<Option<Stored>, ArchiveError> {
        for (table, cursor, next) in &mut self.0 {
            if next.is_none() {
                *next = cursor.next(|row| Stored::of(*table, row)).await?;
            }
        }

        let candidates = self
            .0
            .iter_mut()
            .map(|(_, _, next)| next)
            .filter(|next| next.is_some());
        let first = candidates.min_by_key(|next| next.as_ref().map(Stored::position));
        Ok(first.and_then(|next| next.take_if(|row| row.index <= upto)))
    }
}

/// Reports rows whose cluster number is not registered, once per table and number. Such rows are in
/// no chain, yet appear in every view. Other registered clusters are verified separately.
async fn check_unknown_clusters(
    transaction: &Transaction<'_>,
    walk: &mut Walk<'_>,
) -> Result<(), ArchiveError> {
    let clusters = list_clusters(transaction).await?;
    let tables = Table::ALL
        .map(Table::name)
        .into_iter()
        .chain(["batches", "gaps", "baselines"]);

    for table in tables {
        // Skips from number to number through the index, without reading the rows in between.
        let sql = format!("SELECT min(cluster) FROM consigner.{table} WHERE cluster >= $1");
        let mut next_lower_bound = Some(i32::MIN);
        while let Some(lower_bound) = next_lower_bound {
            let Some(number) = transaction
                .value::<Option<i32>>(&sql, &[(&lower_bound, Type::INT4)])
                .await?
            else {
                break;
            };

            if !clusters.iter().any(|cluster| cluster.id == number) {
                let message = format!(
                    "there are rows with the cluster number {number}, which the table clusters \
                     does not have"
                );
                walk.report_fault(
                    RowLocation {
                        table: Some(table),
                        ..RowLocation::default()
                    },
                    message,
                );
            }

            if walk.verifier.more_findings > 0 {
                return Ok(());
            }
            next_lower_bound = number.checked_add(1);
        }
    }

    Ok(())
}

/// Baselines are not in the chain, so they are checked against their own content and the gaps.
async fn check_baselines(
    transaction: &Transaction<'_>,
    cluster: i32,
    walk: &mut Walk<'_>,
) -> Result<(), ArchiveError> {
    let mut cursor = Cursor::open(
        transaction,
        cluster,
        "baselines",
        BASELINES,
        "t.last_index, t.validator",
    )
    .await?;

    let gap_starts: BTreeMap<u64, u64> = walk
        .report
        .gaps
        .iter()
        .map(|gap: &Gap| (gap.upto, gap.after))
        .collect();

    while let Some((upto, validator, fault)) = cursor.next(parse_baseline).await? {
        let gap_range = u64::try_from(upto)
            .ok()
            .and_then(|upto| Some((*gap_starts.get(&upto)?, upto)));
        let fault = if gap_range.is_none() {
            Some("there is no such gap".to_owned())
        } else {
            fault
        };

        if let Some(reason) = fault {
            let location = RowLocation {
                table: Some("baselines"),
                index: Some(upto),
                ordinal: None,
                batch: gap_range,
            };
            walk.report_fault(
                location,
                format!("the baseline of validator number {validator} was altered: {reason}"),
            );
        }
    }

    Ok(())
}

/// Returns the last index, the validator, and the fault if there is one.
fn parse_baseline(row: &Row) -> Result<(i64, i32, Option<String>), ArchiveError> {
    let upto = column(row, 0)?;
    let validator = column(row, 1)?;

    let fault = match baseline_matches_content(row) {
        Ok(true) => None,
        Ok(false) => Some("its columns do not agree with its content".to_owned()),
        Err(error) => Some(error.to_string()),
    };
    Ok((upto, validator, fault))
}

/// Whether the public key and the marks of a baseline row match its encoded history.
fn baseline_matches_content(row: &Row) -> Result<bool, ArchiveError> {
    let key: Option<&[u8]> = column(row, 2)?;
    let marks = Marks {
        slot: optional_number(row, 3)?,
        source_epoch: optional_number(row, 4)?,
        target_epoch: optional_number(row, 5)?,
    };
    let content: &[u8] = column(row, 6)?;
    let decoded: Result<HistoryImport, _> = codec::decode(content);
    let history = decoded.map_err(|error| ArchiveError::content(error.to_string()))?;
    Ok(key == Some(history.public_key.0.as_slice()) && marks == Marks::of_history(&history))
}

fn optional_number(row: &Row, index: usize) -> Result<Option<u64>, ArchiveError> {
    let number: Option<Uint> = column(row, index)?;
    Ok(number.map(|number| number.0))
}
