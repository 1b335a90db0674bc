//! The rows of one table as one statement, with an array parameter per column.
//!
//! `COPY` would need a named statement, which a pooler in transaction mode may give to another
//! client.

use std::collections::HashMap;
use std::error::Error;

use bytes::BytesMut;
use consigner_rules::archive::ArchiveRow;
use consigner_rules::{AgreedDuty, PublicKey};
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};

use super::ArchiveError;
use super::numeric::Uint;
use super::project::{Marks, Projection, SignedColumns, Table};
use super::session::Parameter;

/// The rows of one table, column by column.
pub(super) struct TableRows<'a> {
    table: Table,
    columns: Vec<Column<'a>>,
}

struct Column<'a> {
    name: &'static str,
    array_type: Type,
    values: Vec<Value<'a>>,
}

/// A value of any type; the driver checks it against its column's.
#[derive(Debug)]
struct Value<'a>(Box<dyn ToSql + Sync + Send + 'a>);

impl ToSql for Value<'_> {
    fn to_sql(
        &self,
        kind: &Type,
        out: &mut BytesMut,
    ) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        self.0.to_sql_checked(kind, out)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    to_sql_checked!();
}

impl<'a> TableRows<'a> {
    /// The `rows` that belong to this table; `None` if there are none.
    pub(super) fn of(
        table: Table,
        rows: &'a [(&ArchiveRow, Projection)],
        ids: &HashMap<PublicKey, i32>,
    ) -> Result<Option<Self>, ArchiveError> {
        let mut table_rows = Self {
            table,
            columns: Vec::new(),
        };

        for (row, projection) in rows
            .iter()
            .filter(|(_, projection)| projection.table() == table)
        {
            let ordinal = i32::try_from(row.ordinal).map_err(|_| {
                ArchiveError::bad_batch("a change's ordinal does not fit in 31 bits")
            })?;

            table_rows.push("log_index", Type::INT8_ARRAY, index_to_bigint(row.index)?);
            table_rows.push("ordinal", Type::INT4_ARRAY, ordinal);
            table_rows.push(
                "proposed_at_ms",
                Type::INT8_ARRAY,
                row.proposed_at_ms.cast_signed(),
            );
            let validator_id = projection
                .public_key()
                .and_then(|key| ids.get(key).copied());
            table_rows.push("validator", Type::INT4_ARRAY, validator_id);
            table_rows.push_projection(projection);
        }

        let has_rows = !table_rows.columns.is_empty();
        Ok(has_rows.then_some(table_rows))
    }

    fn push_projection(&mut self, projection: &'a Projection) {
        match projection {
            Projection::Signed(signed) => {
                self.push_request(signed);
                self.push_duty(signed.duty);
            }
            Projection::Refused(refused) => {
                self.push_request(&refused.asked);
                self.push_marks(refused.marks);
                self.push("duty", Type::TEXT_ARRAY, &refused.kind);
                self.push("reason", Type::TEXT_ARRAY, &refused.reason);
                self.push("content", Type::BYTEA_ARRAY, &refused.content);
            }
            Projection::Event(_, event) => {
                self.push_marks(event.marks);
                self.push("kind", Type::TEXT_ARRAY, &event.kind);
                self.push("node", Type::INT8_ARRAY, event.node.map(u64::cast_signed));
                self.push("subject", Type::TEXT_ARRAY, &event.subject);
                self.push("content", Type::BYTEA_ARRAY, &event.content);
            }
        }
    }

    fn push_request(&mut self, request: &'a SignedColumns) {
        self.push(
            "signing_root",
            Type::BYTEA_ARRAY,
            request.signing_root.0.as_slice(),
        );
        self.push("peer", Type::TEXT_ARRAY, &request.peer);
        self.push("node", Type::INT8_ARRAY, request.node.map(u64::cast_signed));
    }

    fn push_duty(&mut self, duty: AgreedDuty) {
        match duty {
            AgreedDuty::Block { slot } => self.push("slot", Type::NUMERIC_ARRAY, Uint(slot)),
            AgreedDuty::Attestation {
                source_epoch,
                target_epoch,
            } => {
                self.push("source_epoch", Type::NUMERIC_ARRAY, Uint(source_epoch));
                self.push("target_epoch", Type::NUMERIC_ARRAY, Uint(target_epoch));
            }
            AgreedDuty::VoluntaryExit {
                epoch,
                validator_index,
            } => {
                self.push("epoch", Type::NUMERIC_ARRAY, Uint(epoch));
                self.push(
                    "validator_index",
                    Type::NUMERIC_ARRAY,
                    Uint(validator_index),
                );
            }
        }
    }

    fn push_marks(&mut self, marks: Marks) {
        self.push("slot", Type::NUMERIC_ARRAY, marks.slot.map(Uint));
        self.push(
            "source_epoch",
            Type::NUMERIC_ARRAY,
            marks.source_epoch.map(Uint),
        );
        self.push(
            "target_epoch",
            Type::NUMERIC_ARRAY,
            marks.target_epoch.map(Uint),
        );
    }

    fn push(&mut self, name: &'static str, array_type: Type, value: impl ToSql + Sync + Send + 'a) {
        let value = Value(Box::new(value));
        match self.columns.iter_mut().find(|column| column.name == name) {
            Some(column) => column.values.push(value),
            None => self.columns.push(Column {
                name,
                array_type,
                values: vec![value],
            }),
        }
    }

    /// The statement that inserts all rows; with `skip_known`, rows whose key already exists are
    /// skipped.
    pub(super) fn insert_sql(&self, skip_known: bool) -> String {
        let conflict = if skip_known {
            " ON CONFLICT (cluster, log_index, ordinal) DO NOTHING"
        } else {
            ""
        };

        format!(
            "INSERT INTO consigner.{} (cluster, {}) SELECT $1, * FROM unnest({}){conflict}",
            self.table.name(),
            self.column_names(""),
            self.array_placeholders()
        )
    }

    /// The query for the first of these rows that is missing or stored with different content.
    pub(super) fn first_mismatch_sql(&self) -> String {
        format!(
            "SELECT o.log_index, o.ordinal FROM unnest({}) AS o ({})
             LEFT JOIN consigner.{} t ON t.cluster = $1 AND t.log_index = o.log_index AND t.ordinal = o.ordinal
             WHERE ({}) IS DISTINCT FROM ({}) ORDER BY 1, 2 LIMIT 1",
            self.array_placeholders(),
            self.column_names(""),
            self.table.name(),
            self.column_names("o."),
            self.column_names("t.")
        )
    }

    /// The parameters of both statements: the cluster's number, then the columns.
    pub(super) fn parameters<'s>(&'s self, cluster: &'s i32) -> Vec<Parameter<'s>> {
        let mut parameters: Vec<Parameter<'s>> = vec![(cluster, Type::INT4)];
        parameters.extend(
            self.columns
                .iter()
                .map(|column| (&column.values as _, column.array_type.clone())),
        );
        parameters
    }

    fn array_placeholders(&self) -> String {
        (2..)
            .zip(&self.columns)
            .map(|(number, _)| format!("${number}"))
            .collect::<Vec<_>>()
            .join(", ")
    }

    fn column_names(&self, prefix: &str) -> String {
        self.columns
            .iter()
            .map(|column| format!("{prefix}{}", column.name))
            .collect::<Vec<_>>()
            .join(", ")
    }
}

/// A log index as the tables store it.
pub(super) fn index_to_bigint(index: u64) -> Result<i64, ArchiveError> {
    i64::try_from(index).map_err(|_| ArchiveError::bad_batch("a log index has more than 63 bits"))
}
