//! Turns a table row back into the [`ArchiveRow`] that was written.
//!
//! The column `content` is never trusted alone: a change is accepted only if every other column
//! agrees with it.

use consigner_rules::archive::ArchiveRow;
use consigner_rules::{AgreedDuty, Change, PublicKey, Root, codec};
use thiserror::Error;
use tokio_postgres::Row;
use tokio_postgres::types::FromSql;

use super::ArchiveError;
use super::numeric::Uint;
use super::project::{
    EventColumns, Events, Marks, Projection, ProjectionError, RefusedColumns, SignedColumns, Table,
};
use super::session::{column, fixed_bytes_column};

/// The columns before the table's own: log index, ordinal, time, and the validator's id and key.
const COMMON_COLUMNS: usize = 5;

/// A defect in a stored row.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RowFault {
    /// A column holds a value that this program never writes.
    #[error("a column was altered: {0}")]
    Unreadable(String),
    /// It names a validator that `consigner.validators` does not have.
    #[error("it refers to validator number {0}, which is not in the table validators")]
    Validator(i32),
    /// The content is damaged, or contradicts the columns.
    #[error("it was altered: {0}")]
    Altered(#[from] ProjectionError),
}

impl From<ArchiveError> for RowFault {
    fn from(error: ArchiveError) -> Self {
        Self::Unreadable(error.to_string())
    }
}

/// A stored row and its position.
#[derive(Debug)]
pub(super) struct Stored {
    pub(super) table: Table,
    pub(super) index: i64,
    pub(super) ordinal: i32,
    /// Milliseconds; the bits of a `u64`.
    pub(super) proposed_at_ms: i64,
    pub(super) change: Result<Change, RowFault>,
}

impl Stored {
    /// Parses a result row of a query that begins with [`select`].
    pub(super) fn of(table: Table, row: &Row) -> Result<Self, ArchiveError> {
        let index = column(row, 0)?;
        let ordinal = column(row, 1)?;
        let proposed_at_ms = column(row, 2)?;
        Ok(Self {
            table,
            index,
            ordinal,
            proposed_at_ms,
            change: parse_change(table, row),
        })
    }

    pub(super) const fn position(&self) -> (i64, i32) {
        (self.index, self.ordinal)
    }

    /// The row as it was archived.
    pub(super) fn into_archive_row(self) -> Result<ArchiveRow, RowFault> {
        let negative = |_| RowFault::Unreadable("its log index or ordinal is negative".to_owned());
        let index = u64::try_from(self.index).map_err(negative)?;
        let ordinal = u32::try_from(self.ordinal).map_err(negative)?;

        Ok(ArchiveRow {
            index,
            ordinal,
            proposed_at_ms: self.proposed_at_ms.cast_unsigned(),
            change: self.change?,
        })
    }

    /// The row as it was archived, for callers that do not verify: a defect is an error that names
    /// its position.
    pub(super) fn into_row_or_error(self) -> Result<ArchiveRow, ArchiveError> {
        let location = format!(
            "{}, log index {}, ordinal {}",
            self.table.name(),
            self.index,
            self.ordinal
        );
        self.into_archive_row().map_err(|fault| {
            ArchiveError::content(format!(
                "{location}: {fault}; run `consigner archive verify`"
            ))
        })
    }
}

/// The query for the rows `t` of this table, without its conditions. The key comes from a subquery,
/// because a join could lose the index's order.
pub(super) fn select(table: Table) -> String {
    format!(
        "SELECT t.log_index, t.ordinal, t.proposed_at_ms, t.validator,
            (SELECT v.public_key FROM consigner.validators v WHERE v.id = t.validator), {}
         FROM consigner.{} t",
        columns(table),
        table.name()
    )
}

const fn columns(table: Table) -> &'static str {
    match table {
        Table::Blocks => "t.signing_root, t.peer, t.node, t.slot",
        Table::Attestations => "t.signing_root, t.peer, t.node, t.source_epoch, t.target_epoch",
        Table::Exits => "t.signing_root, t.peer, t.node, t.epoch, t.validator_index",
        Table::Refusals => {
            "t.signing_root, t.peer, t.node, t.slot, t.source_epoch, t.target_epoch, t.content, t.duty, t.reason"
        }
        Table::KeyEvents | Table::PolicyEvents | Table::ClusterEvents => {
            "t.kind, t.subject, t.node, t.slot, t.source_epoch, t.target_epoch, t.content"
        }
    }
}

/// Reads a table-specific column; `index` counts from the end of the common columns.
fn table_column<'a, T: FromSql<'a>>(row: &'a Row, index: usize) -> Result<T, ArchiveError> {
    column(row, COMMON_COLUMNS + index)
}

fn parse_change(table: Table, row: &Row) -> Result<Change, RowFault> {
    let public_key = parse_public_key(row)?;
    let number = |index| table_column::<Uint>(row, index).map(|number| number.0);

    let projection = match table {
        Table::Blocks => {
            let duty = AgreedDuty::Block { slot: number(3)? };
            Projection::Signed(parse_signed_columns(row, public_key, duty)?)
        }
        Table::Attestations => {
            let duty = AgreedDuty::Attestation {
                source_epoch: number(3)?,
                target_epoch: number(4)?,
            };
            Projection::Signed(parse_signed_columns(row, public_key, duty)?)
        }
        Table::Exits => {
            let duty = AgreedDuty::VoluntaryExit {
                epoch: number(3)?,
                validator_index: number(4)?,
            };
            Projection::Signed(parse_signed_columns(row, public_key, duty)?)
        }
        Table::Refusals => parse_refusal(row, public_key)?,
        Table::KeyEvents => parse_event(Events::Key, row, public_key)?,
        Table::PolicyEvents => parse_event(Events::Policy, row, public_key)?,
        Table::ClusterEvents => parse_event(Events::Cluster, row, public_key)?,
    };
    Ok(projection.change()?)
}

fn parse_public_key(row: &Row) -> Result<Option<PublicKey>, RowFault> {
    let (number, key): (Option<i32>, Option<&[u8]>) = (column(row, 3)?, column(row, 4)?);
    match (number, key) {
        (None, _) => Ok(None),
        (Some(number), None) => Err(RowFault::Validator(number)),
        (Some(_), Some(_)) => Ok(Some(PublicKey(fixed_bytes_column(row, 4)?))),
    }
}

fn parse_signed_columns(
    row: &Row,
    public_key: Option<PublicKey>,
    duty: AgreedDuty,
) -> Result<SignedColumns, RowFault> {
    let public_key =
        public_key.ok_or_else(|| RowFault::Unreadable("it names no validator".to_owned()))?;
    let signing_root = Root(fixed_bytes_column(row, COMMON_COLUMNS)?);
    let peer = table_column(row, 1)?;
    Ok(SignedColumns {
        public_key,
        duty,
        signing_root,
        peer,
        node: parse_node(row)?,
    })
}

fn parse_node(row: &Row) -> Result<Option<u64>, RowFault> {
    Ok(table_column::<Option<i64>>(row, 2)?.map(i64::cast_unsigned))
}

fn parse_marks(row: &Row) -> Result<Marks, RowFault> {
    let mark = |index| {
        table_column::<Option<Uint>>(row, index).map(|number| number.map(|number| number.0))
    };
    Ok(Marks {
        slot: mark(3)?,
        source_epoch: mark(4)?,
        target_epoch: mark(5)?,
    })
}

/// Reads a refusal. The duty comes from the `content` column, because the other columns cannot hold
/// all fields of an exit. All other columns must agree with `content`.
fn parse_refusal(row: &Row, public_key: Option<PublicKey>) -> Result<Projection, RowFault> {
    let content: Vec<u8> = table_column(row, 6)?;
    let decoded: Result<Change, _> = codec::decode(&content);
    let change = decoded.map_err(|error| ProjectionError::Content(error.to_string()))?;
    let duty = change
        .refused()
        .map(|refused| refused.duty)
        .ok_or(ProjectionError::Columns)?;

    let request = parse_signed_columns(row, public_key, duty)?;
    let kind = table_column(row, 7)?;
    let reason = table_column(row, 8)?;
    Ok(Projection::Refused(RefusedColumns {
        asked: request,
        kind,
        marks: parse_marks(row)?,
        reason,
        content,
    }))
}

fn parse_event(
    events: Events,
    row: &Row,
    public_key: Option<PublicKey>,
) -> Result<Projection, RowFault> {
    let kind = table_column(row, 0)?;
    let subject = table_column(row, 1)?;
    let content = table_column(row, 6)?;
    let columns = EventColumns {
        kind,
        public_key,
        node: parse_node(row)?,
        subject,
        marks: parse_marks(row)?,
        content,
    };
    Ok(Projection::Event(events, columns))
}
