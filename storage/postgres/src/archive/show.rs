//! Translates a row filter to SQL.

use consigner_rules::archive::ArchiveRow;
use tokio_postgres::types::{ToSql, Type};

use super::filter::{RowFilter, SHOWN_MAX};
use super::numeric::Uint;
use super::project::{Table, escape};
use super::read::saturating_bigint;
use super::rows::{Stored, select};
use super::session::{Parameter, Transaction};
use super::{Archive, ArchiveError, ArchivedCluster};

impl Archive {
    /// The newest rows of a cluster that match the filter, in log order.
    pub async fn show(
        &mut self,
        cluster: &ArchivedCluster,
        filter: &RowFilter,
    ) -> Result<Vec<ArchiveRow>, ArchiveError> {
        let transaction = self.begin_read("show rows").await?;
        newest_rows(&transaction, cluster.id, filter).await
    }
}

async fn newest_rows(
    transaction: &Transaction<'_>,
    cluster: i32,
    filter: &RowFilter,
) -> Result<Vec<ArchiveRow>, ArchiveError> {
    let mut rows = Vec::new();
    for table in Table::ALL {
        let Some(conditions) = Conditions::of(table, cluster, filter) else {
            continue;
        };
        let sql = conditions.select_sql(table);
        for row in transaction.query(&sql, &conditions.parameters()).await? {
            rows.push(Stored::of(table, &row)?);
        }
    }

    rows.sort_by_key(Stored::position);
    let surplus = rows.len().saturating_sub(filter.max.min(SHOWN_MAX));
    rows.into_iter()
        .skip(surplus)
        .map(Stored::into_row_or_error)
        .collect()
}

/// The conditions of one table, with their values.
struct Conditions {
    texts: Vec<String>,
    values: Vec<(Box<dyn ToSql + Sync + Send>, Type)>,
    max: usize,
}

impl Conditions {
    /// `None` if no row of this table can match.
    fn of(table: Table, cluster: i32, filter: &RowFilter) -> Option<Self> {
        if filter
            .tables
            .as_ref()
            .is_some_and(|tables| !tables.contains(&table))
        {
            return None;
        }

        let mut conditions = Self {
            texts: Vec::new(),
            values: Vec::new(),
            max: filter.max.min(SHOWN_MAX),
        };
        conditions.add("t.cluster = ?", cluster, Type::INT4);

        if let Some(key) = &filter.public_key {
            let text =
                "t.validator = (SELECT k.id FROM consigner.validators k WHERE k.public_key = ?)";
            conditions.add(text, key.0.to_vec(), Type::BYTEA);
        }

        if let Some(since) = filter.since_ms {
            conditions.add(
                "t.proposed_at_ms >= ?",
                saturating_bigint(since),
                Type::INT8,
            );
        }

        if let Some(client) = &filter.client {
            if matches!(
                table,
                Table::KeyEvents | Table::PolicyEvents | Table::ClusterEvents
            ) {
                return None;
            }
            conditions.add("t.peer = ?", escape(client).into_owned(), Type::TEXT);
        }

        if let Some(node) = filter.node {
            conditions.add("t.node = ?", node.cast_signed(), Type::INT8);
        }

        if filter.epochs.is_some() || filter.slots.is_some() {
            conditions.add_duty_ranges(table, filter)?;
        }

        Some(conditions)
    }

    /// Adds the condition for the filter's slots and epochs; `None` if no row of this table can
    /// match.
    fn add_duty_ranges(&mut self, table: Table, filter: &RowFilter) -> Option<()> {
        let mut alternatives = Vec::new();
        let (slot, epoch) = match table {
            Table::Blocks => (Some("t.slot"), None),
            Table::Attestations => (None, Some("t.target_epoch")),
            Table::Exits => (None, Some("t.epoch")),
            Table::Refusals => (Some("t.slot"), Some("t.target_epoch")),
            Table::KeyEvents | Table::PolicyEvents | Table::ClusterEvents => return None,
        };

        for (name, range) in [(slot, &filter.slots), (epoch, &filter.epochs)] {
            let (Some(name), Some(range)) = (name, range) else {
                continue;
            };
            let first = self.bind_number(Uint(*range.start()));
            let last = self.bind_number(Uint(*range.end()));
            alternatives.push(format!("{name} BETWEEN {first} AND {last}"));
        }

        if alternatives.is_empty() {
            return None;
        }
        self.texts.push(format!("({})", alternatives.join(" OR ")));
        Some(())
    }

    /// Adds a parameter, and returns its placeholder.
    fn bind_number(&mut self, value: Uint) -> String {
        self.values.push((Box::new(value), Type::NUMERIC));
        format!("${}", self.values.len())
    }

    fn add(&mut self, text: &str, value: impl ToSql + Sync + Send + 'static, kind: Type) {
        self.values.push((Box::new(value), kind));
        self.texts
            .push(text.replace('?', &format!("${}", self.values.len())));
    }

    fn select_sql(&self, table: Table) -> String {
        let conditions = self.texts.join(" AND ");
        let order = "ORDER BY t.log_index DESC, t.ordinal DESC";
        format!(
            "{} WHERE {conditions} {order} LIMIT {}",
            select(table),
            self.max
        )
    }

    fn parameters(&self) -> Vec<Parameter<'_>> {
        self.values
            .iter()
            .map(|(value, kind)| (&**value as &(dyn ToSql + Sync), kind.clone()))
            .collect()
    }
}
