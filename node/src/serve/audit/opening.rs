//! Opens the audit log in the background: a disk that fails or hangs must not keep a signer from
//! starting or stopping.

use consigner_rules::AuditEntry;
use consigner_storage::{AuditError, AuditLog, AuditOptions, AuditStats, RealDisk};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, OnceLock, Weak};
use std::thread;
use std::time::Duration;

/// How long startup waits for the log. A file of the default size is read in a second or two, or in
/// ten on a slow disk.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The audit log, once it is open.
pub(super) struct LazyLog {
    log: OnceLock<AuditLog>,
    /// `None` once the log is open or closed.
    pending: Mutex<Option<Pending>>,
    /// The number of lines that were dropped because the log was not open yet.
    left_out: AtomicU64,
    failed_attempts: AtomicU64,
}

struct Pending {
    reason: String,
    /// Dropping this sender stops the thread that keeps trying to open the log.
    _stop: Sender<()>,
}

impl LazyLog {
    /// Opens the log. If that fails, returns anyway and keeps retrying in the background, `pause`
    /// apart. Returns an error only if retrying cannot help.
    pub(super) fn open(options: AuditOptions, pause: Duration) -> Result<Arc<Self>, AuditError> {
        let (stop, stopped) = channel();
        let (report, reports) = channel();
        let lazy = Arc::new(Self {
            log: OnceLock::new(),
            pending: Mutex::new(Some(Pending {
                reason: "the audit log is still being opened".to_owned(),
                _stop: stop,
            })),
            left_out: AtomicU64::new(0),
            failed_attempts: AtomicU64::new(0),
        });

        let weak_log = Arc::downgrade(&lazy);
        let dir = options.dir.display().to_string();
        let retry_loop = move || retry_until_open(&options, &weak_log, &report, &stopped, pause);
        let thread = thread::Builder::new()
            .name("audit-open".to_owned())
            .spawn(retry_loop);
        thread.map_err(|error| {
            AuditError::Failing(format!(
                "cannot start the thread that opens the audit log: {error}"
            ))
        })?;

        match reports.recv_timeout(START_TIMEOUT) {
            Ok(first_attempt) => first_attempt?,
            Err(_) => {
                lazy.failed_attempts.fetch_add(1, Ordering::Relaxed);
                tracing::error!(
                    dir,
                    "the audit log is not open yet; changes are refused until it is"
                );
            }
        }

        Ok(lazy)
    }

    /// The log, or why it is not open.
    pub(super) fn opened(&self) -> Result<&AuditLog, String> {
        if let Some(log) = self.log.get() {
            return Ok(log);
        }

        match &*self.pending.lock() {
            Some(pending) => Err(pending.reason.clone()),
            None => self.log.get().ok_or_else(|| AuditError::Closed.to_string()),
        }
    }

    /// Counts a line that cannot be written.
    pub(super) fn count_dropped_line(&self) {
        self.left_out.fetch_add(1, Ordering::Relaxed);
    }

    /// The log's counters, including failures before it was open.
    pub(super) fn stats(&self) -> AuditStats {
        let mut stats = self.log.get().map_or(
            AuditStats {
                failing: true,
                ..AuditStats::default()
            },
            AuditLog::stats,
        );
        stats.left_out += self.left_out.load(Ordering::Relaxed);
        stats.write_errors += self.failed_attempts.load(Ordering::Relaxed);
        stats
    }

    /// Stops trying to open the log or, if it is open, writes the queued lines and a last
    /// checkpoint. Blocks on the disk.
    pub(super) fn close(&self) {
        self.pending.lock().take();
        if let Some(log) = self.log.get() {
            log.close();
        }
    }

    fn record_failure(&self, error: &AuditError) {
        self.failed_attempts.fetch_add(1, Ordering::Relaxed);
        tracing::error!(%error, "the audit log cannot be opened; changes are refused until a retry succeeds");
        if let Some(pending) = &mut *self.pending.lock() {
            pending.reason = error.to_string();
        }
    }

    fn install(&self, log: AuditLog) {
        let mut pending = self.pending.lock();
        let Some(Pending { reason, .. }) = pending.take() else {
            return;
        };

        let AuditStats {
            left_out,
            write_errors,
            ..
        } = self.stats();
        if left_out + write_errors > 0 {
            tracing::warn!(left_out, "the audit log is open now");
            log.append(AuditEntry {
                time_ms: consigner_base::time::now_ms(),
                identity: "node".to_owned(),
                proof: "node",
                operation: "audit_open",
                outcome: "done",
                reason: format!(
                    "the audit log was opened late, and {left_out} lines were left out before it \
                     opened: {reason}"
                ),
                ..AuditEntry::default()
            });
        }

        self.log.get_or_init(|| log);
    }
}

/// Keeps trying to open the log, and after each attempt tells startup whether it may continue. If
/// an error is fatal while startup is still waiting, reports that error and stops.
fn retry_until_open(
    options: &AuditOptions,
    weak_log: &Weak<LazyLog>,
    report: &Sender<Result<(), AuditError>>,
    stopped: &Receiver<()>,
    pause: Duration,
) {
    let is_fatal = |error: &AuditError| {
        matches!(
            error,
            AuditError::InUse(_) | AuditError::Foreign(_) | AuditError::Options(_)
        )
    };

    loop {
        let opened = AuditLog::open(Arc::new(RealDisk), options.clone());
        let Some(lazy) = weak_log.upgrade() else {
            return;
        };
        match opened {
            Ok(log) => lazy.install(log),
            Err(error) if is_fatal(&error) && report.send(Err(error.clone())).is_ok() => return,
            Err(error) => lazy.record_failure(&error),
        }
        drop(lazy);

        let _nobody_waits = report.send(Ok(()));
        if stopped.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_storage::audit::read_lines;
    use std::path::Path;
    use std::time::Instant;

    const DEADLINE: Duration = Duration::from_secs(60);

    fn slot(dir: &Path) -> Result<Arc<LazyLog>, AuditError> {
        LazyLog::open(
            AuditOptions::new(dir.to_owned(), 1, [7; 16]),
            Duration::from_millis(5),
        )
    }

    #[test]
    fn a_disk_that_cannot_be_used_is_tried_again_until_it_can() {
        let dir = tempfile::tempdir().unwrap();
        let (volume, record) = (dir.path().join("volume"), dir.path().join("volume/audit"));
        // A file in place of the volume's directory.
        std::fs::write(&volume, "").unwrap();

        let slot = slot(&record).unwrap();
        assert!(
            slot.opened()
                .is_err_and(|reason| reason.contains("creating the directory"))
        );
        slot.count_dropped_line();
        assert!(slot.stats().left_out == 1 && slot.stats().write_errors >= 1);

        std::fs::remove_file(&volume).unwrap();
        std::fs::create_dir(&volume).unwrap();
        let started = Instant::now();
        let (_never_sends, pause) = channel::<()>();
        while slot.opened().is_err() {
            assert!(started.elapsed() < DEADLINE, "it is never opened");
            let _timeout = pause.recv_timeout(Duration::from_millis(5));
        }
        slot.close();

        let mut lines = Vec::new();
        let keep = |line: serde_json::Value, _: &str| {
            lines.push(line);
            std::ops::ControlFlow::Continue(())
        };
        read_lines(&record, None, keep).unwrap();
        lines.retain(|line| line["kind"] == "event");

        assert!(
            lines.len() == 1 && lines[0].to_string().contains("1 lines were left out"),
            "{lines:?}"
        );
    }

    #[test]
    fn the_directory_of_another_process_or_node_ends_a_start() {
        let dir = tempfile::tempdir().unwrap();
        let first = slot(dir.path()).unwrap();
        assert!(matches!(slot(dir.path()), Err(AuditError::InUse(_))));

        first.close();
        drop(first);
        let other = AuditOptions::new(dir.path().to_owned(), 2, [7; 16]);
        assert!(matches!(
            LazyLog::open(other, DEADLINE),
            Err(AuditError::Foreign(_))
        ));
    }

    #[test]
    fn a_close_ends_the_tries() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("volume"), "").unwrap();
        let slot = slot(&dir.path().join("volume/audit")).unwrap();

        slot.close();
        assert_eq!(slot.opened().err(), Some(AuditError::Closed.to_string()));
    }
}
