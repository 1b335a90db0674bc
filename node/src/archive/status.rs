//! Reports the state of the export in `archive status`, metrics and the log.

use consigner_base::time::now_ms;
use consigner_postgres::archive::{ArchiveError, ErrorKind};
use consigner_rules::archive::ArchiveCursor;
use consigner_wire::{CursorView, ExportFailure, ExporterState, ExporterStatus};
use metrics::{counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};
use parking_lot::{Mutex, MutexGuard};
use std::time::Duration;

const LAG_ENTRIES: &str = "consigner_archive_lag_entries";
const LAG_SECONDS: &str = "consigner_archive_lag_seconds";
const CURSOR_INDEX: &str = "consigner_archive_mark_index";
const ROWS: &str = "consigner_archive_rows_total";
const BATCH_ROWS: &str = "consigner_archive_batch_rows";
const WRITE_SECONDS: &str = "consigner_archive_write_seconds";
const ERRORS: &str = "consigner_archive_errors_total";
const STATE: &str = "consigner_archive_state";
const BACKFILLED: &str = "consigner_archive_backfilled_rows_total";
const GAPS: &str = "consigner_archive_gaps_total";

const FOLLOWER_REASON: &str = "another node is the leader and runs the export";

/// Registers the help texts.
fn describe_metrics() {
    describe_gauge!(LAG_ENTRIES, "Log entries waiting to be archived");
    describe_gauge!(
        LAG_SECONDS,
        "How long the oldest unarchived log entry has waited"
    );
    describe_gauge!(
        CURSOR_INDEX,
        "Log index up to which everything is archived, as committed by the cluster"
    );
    describe_counter!(ROWS, "Rows that this node wrote to the archive");
    describe_histogram!(BATCH_ROWS, "Rows per batch");
    describe_histogram!(WRITE_SECONDS, "Time to write a batch");
    describe_counter!(ERRORS, "Failures of the export, by class");

    // Initialise every class to 0. An alert on an increase would otherwise miss the first failure
    // of a class.
    let database_classes = [
        "address",
        "tls",
        "auth",
        "read_only",
        "schema",
        "foreign",
        "conflict",
        "behind",
        "full",
    ];
    for class in
        database_classes
            .into_iter()
            .chain(["deadline", "hole", "cluster", "superseded", "other"])
    {
        counter!(ERRORS, "class" => class).increment(0);
    }

    describe_counter!(
        BACKFILLED,
        "Rows that this node wrote again because the database had lost them"
    );
    describe_counter!(
        GAPS,
        "Gaps that this node wrote: rows that neither the database nor a member had any more"
    );
    counter!(BACKFILLED).increment(0);
    counter!(GAPS).increment(0);

    describe_gauge!(
        STATE,
        "State of the export. 0: another node exports, 1: this node exports, 2: waiting, 3: \
         failing"
    );
}

/// The status that the exporter updates and the admin API reads.
pub(super) struct SharedStatus(Mutex<ExporterStatus>);

impl SharedStatus {
    pub(super) fn new(database: String, insecure: bool) -> Self {
        describe_metrics();
        Self(Mutex::new(ExporterStatus {
            reason: Some(FOLLOWER_REASON.to_owned()),
            database,
            insecure,
            ..Default::default()
        }))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, ExporterStatus> {
        self.0.lock()
    }

    pub(super) fn set_following(&self) {
        let mut status = self.lock();
        // Only the leader reads these from the database.
        status.head = None;
        status.gaps.clear();
        set_state(
            &mut status,
            ExporterState::Following,
            Some(FOLLOWER_REASON.to_owned()),
        );
    }

    pub(super) fn set_exporting(&self) {
        let mut status = self.lock();
        if let Some(trouble) = &status.trouble {
            tracing::info!(class = trouble.class, "the archive accepts records again");
        }

        set_state(&mut status, ExporterState::Exporting, None);
    }

    pub(super) fn record_failure(&self, error: &ArchiveError, now_ms: u64) {
        let class = error.class();
        let reason = error.message.clone();
        let mut status = self.lock();

        if error.kind == ErrorKind::NotReady {
            return set_state(&mut status, ExporterState::Waiting, Some(reason));
        }

        counter!(ERRORS, "class" => class).increment(1);
        if error.kind == ErrorKind::Superseded {
            // Logged on every attempt, because two clusters with the same keys must not go
            // unnoticed.
            tracing::error!(
                class,
                reason,
                "another cluster has replaced this cluster as the archive's writer"
            );
        } else if status
            .trouble
            .as_ref()
            .is_none_or(|trouble| trouble.reason != reason)
        {
            tracing::warn!(
                class,
                reason,
                "cannot write to the archive; signing continues and records wait in the outbox"
            );
        }

        let same_class_failure = status.trouble.take_if(|trouble| trouble.class == class);
        let (since_ms, times) = match same_class_failure {
            Some(previous) => (previous.since_ms, previous.times + 1),
            None => (now_ms, 1),
        };
        set_state(&mut status, ExporterState::Paused, Some(reason.clone()));
        status.trouble = Some(ExportFailure {
            class: class.to_owned(),
            reason,
            since_ms,
            last_ms: now_ms,
            times,
        });
    }

    #[expect(
        clippy::cast_precision_loss,
        reason = "a batch has at most 60,000 rows"
    )]
    pub(super) fn record_write(&self, rows: usize, elapsed: Duration, head: &ArchiveCursor) {
        counter!(ROWS).increment(rows as u64);
        histogram!(BATCH_ROWS).record(rows as f64);
        histogram!(WRITE_SECONDS).record(elapsed.as_secs_f64());
        self.lock().head = Some(CursorView::from(head));
    }

    pub(super) fn record_gap(&self, after: u64, head: &ArchiveCursor) {
        counter!(GAPS).increment(1);
        let upto = head.index;
        tracing::error!(
            after,
            upto,
            "the archive has a gap: no member has these records any more; the export continues"
        );

        let mut status = self.lock();
        status.gaps.push((after, upto));
        status.head = Some(CursorView::from(head));
    }

    /// Records that a database which had been rolled back from `cursor` to `head` is up to date
    /// again. The incident stays visible as the last failure.
    pub(super) fn record_backfill(&self, head: u64, cursor: u64, rows: u64) {
        counter!(BACKFILLED).increment(rows);
        let reason = format!(
            "the database had been rolled back from log index {cursor} to {head}; {rows} rows \
             were written again"
        );
        tracing::info!(reason, "the archive accepts records again");

        let mut status = self.lock();
        set_state(&mut status, ExporterState::Exporting, None);
        status.last_trouble = Some(new_failure("behind", reason));
    }

    /// Records that rows were missing from the middle of the archive and were written again. This
    /// counts as a conflict, because no failover or restore removes such rows.
    pub(super) fn record_refill(&self, (after, upto): (u64, u64), rows: u64) {
        counter!(BACKFILLED).increment(rows);
        let reason = format!(
            "{rows} rows for log indexes ({after}, {upto}] had been deleted, and were written \
             again"
        );
        self.lock().last_trouble = Some(report_conflict(reason));
    }

    /// Records that an archived row differs from this node's copy. The export continues, and this
    /// remains the current failure until the exporter reconnects.
    pub(super) fn record_altered_row(&self, error: ArchiveError) {
        self.lock().trouble = Some(report_conflict(error.message));
    }

    #[expect(clippy::cast_precision_loss, reason = "gauges are floating point")]
    pub(super) fn record_lag(&self, cursor: u64, entries: u64, seconds: u64) {
        gauge!(CURSOR_INDEX).set(cursor as f64);
        gauge!(LAG_ENTRIES).set(entries as f64);
        gauge!(LAG_SECONDS).set(seconds as f64);

        let mut status = self.lock();
        status.lag_entries = entries;
        status.lag_seconds = seconds;
    }
}

/// Counts and logs a conflict that does not stop the export.
fn report_conflict(reason: String) -> ExportFailure {
    counter!(ERRORS, "class" => "conflict").increment(1);
    tracing::error!(
        reason,
        "rows of the archive were changed after they were written"
    );
    new_failure("conflict", reason)
}

fn new_failure(class: &str, reason: String) -> ExportFailure {
    let now_ms = now_ms();
    ExportFailure {
        class: class.to_owned(),
        reason,
        since_ms: now_ms,
        last_ms: now_ms,
        times: 1,
    }
}

/// Changes the state; the current failure, if any, becomes the last one.
fn set_state(status: &mut ExporterStatus, state: ExporterState, reason: Option<String>) {
    status.last_trouble = status.trouble.take().or_else(|| status.last_trouble.take());
    status.reason = reason;
    status.state = state;
    gauge!(STATE).set(match state {
        ExporterState::Following => 0.0,
        ExporterState::Exporting => 1.0,
        ExporterState::Waiting => 2.0,
        ExporterState::Paused => 3.0,
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_of_one_class_count_as_one_series() {
        let shared = SharedStatus::new("db:5432/archive".to_owned(), false);
        assert_eq!(shared.lock().clone().state, ExporterState::Following);

        shared.record_failure(&ErrorKind::Tls.error("expired"), 10);
        shared.record_failure(&ErrorKind::Tls.error("expired still"), 20);
        let status = shared.lock().clone();
        let trouble = status.trouble.unwrap();
        assert_eq!(
            (trouble.since_ms, trouble.last_ms, trouble.times),
            (10, 20, 2)
        );
        assert_eq!(
            (status.state, status.reason.as_deref()),
            (ExporterState::Paused, Some("expired still"))
        );

        shared.record_failure(&ErrorKind::Auth.error("password"), 30);
        assert_eq!(shared.lock().clone().last_trouble.unwrap().class, "tls");

        shared.set_exporting();
        let status = shared.lock().clone();
        assert_eq!(
            (status.state, status.trouble, status.reason),
            (ExporterState::Exporting, None, None)
        );
        assert_eq!(
            status.last_trouble.unwrap().class,
            "auth",
            "it stays to be seen"
        );

        shared.record_failure(&ErrorKind::NotReady.error("older rules"), 40);
        let status = shared.lock().clone();
        assert_eq!(
            (status.state, status.trouble),
            (ExporterState::Waiting, None),
            "nobody's fault"
        );
    }
}
