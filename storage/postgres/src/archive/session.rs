//! Transactions with a deadline, and reading their result columns.

use std::error::Error as _;
use std::time::Duration;

use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout_at};
use tokio_postgres::types::{FromSql, ToSql, Type};
use tokio_postgres::{Error, IsolationLevel, Row};

use super::classify::query_error;
use super::{Archive, ArchiveError};

/// Settings are local to the transaction, because a pooler may give the next one to another server
/// process. The commit is synchronous, because the cluster's cursor moves as soon as it is
/// reported.
const LIMITS: &str = "SELECT set_config('statement_timeout', $1, true), set_config('lock_timeout', $1, true),
    set_config('idle_in_transaction_session_timeout', $1, true),
    set_config('synchronous_commit',
        CASE current_setting('synchronous_commit') WHEN 'remote_apply' THEN 'remote_apply' ELSE 'on' END, true)";

/// A statement's parameter and its type.
pub(super) type Parameter<'a> = (&'a (dyn ToSql + Sync), Type);

/// A transaction that must end within the connection's deadline. Dropping it rolls it back.
pub(super) struct Transaction<'a> {
    inner: tokio_postgres::Transaction<'a>,
    deadline: Deadline,
}

struct Deadline {
    /// The action, worded to complete the message "the database failed to ...".
    what: &'static str,
    limit: Duration,
    /// `None`: the limit applies to each statement.
    end: Option<Instant>,
    connection: AbortHandle,
}

impl Deadline {
    /// Closes the connection on a timeout, because the server may still be working on the
    /// statement.
    async fn run<T>(
        &self,
        statement: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, ArchiveError> {
        let end = self.end.unwrap_or_else(|| Instant::now() + self.limit);
        let Ok(result) = timeout_at(end, statement).await else {
            self.connection.abort();
            return Err(ArchiveError::deadline(self.what, self.limit));
        };
        result.map_err(|error| query_error(self.what, self.limit, &error))
    }
}

impl Archive {
    /// Begins a transaction without requesting write access explicitly, so that an operator's
    /// `default_transaction_read_only` still applies.
    pub(super) async fn begin(
        &mut self,
        action: &'static str,
    ) -> Result<Transaction<'_>, ArchiveError> {
        self.start(action, false).await
    }

    /// Begins a read-only transaction on one snapshot.
    pub(super) async fn begin_read(
        &mut self,
        action: &'static str,
    ) -> Result<Transaction<'_>, ArchiveError> {
        self.start(action, true).await
    }

    async fn start(
        &mut self,
        action: &'static str,
        read_only: bool,
    ) -> Result<Transaction<'_>, ArchiveError> {
        let limit = self.deadline;
        let connection = self.session.abort_handle();
        let deadline = Deadline {
            what: action,
            limit,
            end: Some(Instant::now() + limit),
            connection,
        };

        let builder = self.session.client.build_transaction();
        let builder = if read_only {
            builder
                .isolation_level(IsolationLevel::RepeatableRead)
                .read_only(true)
        } else {
            builder.isolation_level(IsolationLevel::ReadCommitted)
        };
        let transaction = Transaction {
            inner: deadline.run(builder.start()).await?,
            deadline,
        };

        // The server treats 0 as no limit, and accepts at most `i32::MAX`.
        let milliseconds = limit
            .as_millis()
            .clamp(1, i32::MAX.cast_unsigned().into())
            .to_string();
        transaction
            .query(LIMITS, &[(&milliseconds, Type::TEXT)])
            .await?;

        Ok(transaction)
    }
}

impl Transaction<'_> {
    /// Gives each statement the whole deadline, for work that grows with the archive.
    pub(super) const fn with_deadline_per_statement(mut self) -> Self {
        self.deadline.end = None;
        self
    }

    /// Uses an unnamed statement: a pooler in transaction mode supports no others.
    pub(super) async fn query(
        &self,
        sql: &str,
        parameters: &[Parameter<'_>],
    ) -> Result<Vec<Row>, ArchiveError> {
        self.deadline
            .run(self.inner.query_typed(sql, parameters))
            .await
    }

    /// The first column of a statement that always returns one row.
    pub(super) async fn value<T: for<'r> FromSql<'r>>(
        &self,
        sql: &str,
        parameters: &[Parameter<'_>],
    ) -> Result<T, ArchiveError> {
        let rows = self.query(sql, parameters).await?;
        let row = rows
            .first()
            .ok_or_else(|| ArchiveError::content("an empty result"))?;
        column(row, 0)
    }

    /// Returns the number of rows changed.
    pub(super) async fn execute(
        &self,
        sql: &str,
        parameters: &[Parameter<'_>],
    ) -> Result<u64, ArchiveError> {
        self.deadline
            .run(self.inner.execute_typed(sql, parameters))
            .await
    }

    /// Runs any number of statements without parameters.
    pub(super) async fn script(&self, sql: &str) -> Result<(), ArchiveError> {
        self.deadline.run(self.inner.batch_execute(sql)).await
    }

    pub(super) async fn commit(self) -> Result<(), ArchiveError> {
        self.deadline.run(self.inner.commit()).await
    }
}

pub(super) fn column<'a, T: FromSql<'a>>(row: &'a Row, index: usize) -> Result<T, ArchiveError> {
    row.try_get(index).map_err(|error| {
        let reason = error
            .source()
            .map_or_else(|| error.to_string(), ToString::to_string);
        let name = row.columns().get(index).map_or("?", |column| column.name());
        ArchiveError::content(format!("{name}: {reason}"))
    })
}

/// A `bytea` column of a fixed length.
pub(super) fn fixed_bytes_column<const N: usize>(
    row: &Row,
    index: usize,
) -> Result<[u8; N], ArchiveError> {
    let bytes: &[u8] = column(row, index)?;
    bytes.try_into().map_err(|_| {
        ArchiveError::content(format!("a column has {} bytes, expected {N}", bytes.len()))
    })
}
