//! The outbox's housekeeping, once a second: purge, spill, apply retention, measure, repair.
//!
//! The disk is only touched on a thread that may block, so applying entries never waits for it.

use super::repair::{OutboxRepair, holes_above};
use super::{OutboxMode, OutboxTaskError, with_outbox_blocking};
use crate::archive::guard::OutboxGuard;
use crate::consensus::Consensus;
use crate::disk::guard::DiskGuard;
use crate::disk::storage::OpenStorage;
use consigner_base::error::one_line;
use consigner_base::time::{Ticker, now_ms};
use consigner_rules::archive::ArchiveCursor;
use consigner_status::{OutboxLevel, OutboxStatus};
use consigner_storage::outbox::{Retention, Size, SpillLimits};
use consigner_storage::{Outbox, OutboxError};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The cursor moves every second or two, and a few hundred rows arrive per second.
const HOUSEKEEPING_INTERVAL: Duration = Duration::from_secs(1);

/// A status lists at most this many faults; more mean a broken disk anyway.
const FAULTS_MAX: usize = 16;

/// Rows are kept at least this long after the archive confirmed them, however old they are. A
/// standby database lags most while a backlog of old rows is being written, so a failover could
/// lose just those.
const SETTLE: Duration = Duration::from_secs(15 * 60);

/// Runs the outbox's housekeeping.
#[derive(Clone)]
pub struct OutboxKeeper {
    pub consensus: Consensus,
    pub disk: Arc<DiskGuard>,
    pub outbox: Arc<OutboxGuard>,
    pub storage: Arc<OpenStorage>,
    pub repair: OutboxRepair,
}

impl OutboxKeeper {
    /// Runs the housekeeping until the node stops.
    pub async fn keep_outbox(self) {
        let mut tick = Ticker::new(HOUSEKEEPING_INTERVAL);
        let mut settled = SettledCursor::new(Instant::now());

        loop {
            tick.tick().await;
            let failure = match self.run_housekeeping(&mut settled).await {
                Ok((status, failure)) => {
                    self.record_outbox_status(status);
                    failure.map(OutboxTaskError::Outbox)
                }
                Err(OutboxTaskError::Stopping(_)) => return,
                Err(error) => Some(error),
            };

            if let Some(error) = failure {
                metrics::counter!("consigner_outbox_failures_total").increment(1);
                tracing::error!(error = one_line(&error), "outbox maintenance failed");
            }

            self.outbox
                .set_repair_status(self.repair.repair_outbox().await);
        }
    }

    /// Returns the outbox's status and the first error.
    async fn run_housekeeping(
        &self,
        settled: &mut SettledCursor,
    ) -> Result<(OutboxStatus, Option<OutboxError>), OutboxTaskError> {
        let cursor = self.consensus.archive_cursor();
        let applied = self.consensus.applied_index();
        let options = &self.outbox.options;
        let confirmed_cursor = purge_limit(&options.mode, cursor, applied);
        let previous_status = self.outbox.status();

        // Keep copies of archived rows only while the disk has room, or while they take less than 1
        // % of the free space and so make no difference.
        let has_room = self.disk.has_room_for_repair()
            || previous_status.kept_bytes < self.disk.status().free_bytes / 100;
        let keeps_confirmed = has_room && !options.keep_confirmed.is_zero();
        let keep_policy = keeps_confirmed.then(|| KeepPolicy {
            age: options.keep_confirmed,
            bytes: self
                .outbox
                .share_bytes(self.disk.status().total_bytes)
                .map(|share| share / 2),
            settled: settled.advance(
                confirmed_cursor.map_or(0, |cursor| cursor.index),
                Instant::now(),
            ),
        });

        let plan = HousekeepingPlan {
            confirmed: confirmed_cursor,
            keep: keep_policy,
            // A segment is written before its rows are removed, so spilling waits while the disk is
            // nearly full.
            spill: (!self.disk.is_starved()).then_some(options.spill),
            // Spill only rows that a durable snapshot covers. Later rows would be written again
            // when the log is replayed after a crash.
            spill_upto: self.storage.durable_index(),
            retention: match &options.mode {
                OutboxMode::Archived => None,
                OutboxMode::Embedded(retention) => Some(*retention),
            },
            now_ms: now_ms(),
            before: previous_status,
        };

        with_outbox_blocking(&self.storage, move |outbox| Ok(plan.run(outbox))).await
    }

    fn record_outbox_status(&self, measured: OutboxStatus) {
        let guard = &self.outbox;
        let limit_bytes = guard
            .share_bytes(self.disk.status().total_bytes)
            .unwrap_or_default();
        let status = OutboxStatus {
            limit_bytes,
            ..measured
        };

        let known_faults = guard.status().faults;
        for fault in status
            .faults
            .iter()
            .filter(|fault| !known_faults.contains(fault))
        {
            tracing::error!(
                fault,
                "the outbox is damaged; fetching the missing rows from other members"
            );
        }

        let (previous_level, level) = guard.record_status(status);
        let status = guard.status();
        if previous_level != level {
            log_level_change(previous_level, &status);
        }

        publish(&status, now_ms());
    }
}

/// How far rows may be purged: up to the cursor as applied here, never further. Without an external
/// archive the rows are the archive, so an old cursor is ignored.
fn purge_limit(
    mode: &OutboxMode,
    cursor: Option<ArchiveCursor>,
    applied: u64,
) -> Option<ArchiveCursor> {
    match mode {
        OutboxMode::Archived => cursor.filter(|cursor| cursor.index <= applied),
        OutboxMode::Embedded(_) => None,
    }
}

/// Trails the cursor by at least [`SETTLE`].
struct SettledCursor {
    index: u64,
    /// The cursor value that `index` will take next, and when it was observed.
    next: (u64, Instant),
}

impl SettledCursor {
    const fn new(now: Instant) -> Self {
        Self {
            index: 0,
            next: (0, now),
        }
    }

    fn advance(&mut self, cursor: u64, now: Instant) -> u64 {
        let (next, seen_at) = self.next;
        if next == self.index || now.duration_since(seen_at) >= SETTLE {
            (self.index, self.next) = (next, (cursor, now));
        }
        self.index
    }
}

/// Which confirmed rows to keep, in case the database loses them in a failover or a restore.
#[derive(Clone, Copy)]
struct KeepPolicy {
    age: Duration,
    /// Their size limit; `None` until the disk has been measured.
    bytes: Option<u64>,
    /// Rows after this log index were confirmed only recently, and do not expire by age.
    settled: u64,
}

/// The work of one housekeeping pass.
struct HousekeepingPlan {
    confirmed: Option<ArchiveCursor>,
    keep: Option<KeepPolicy>,
    spill: Option<SpillLimits>,
    spill_upto: u64,
    retention: Option<Retention>,
    now_ms: u64,
    /// The previous status, for values that cannot be read now.
    before: OutboxStatus,
}

impl HousekeepingPlan {
    /// Runs every step even if one fails: a failed spill must not prevent purging or measuring.
    fn run(self, outbox: &Outbox) -> (OutboxStatus, Option<OutboxError>) {
        let mut errors = FirstError(None);
        if let Some(cursor) = &self.confirmed {
            errors.ok_or_record(self.remove_confirmed_rows(outbox, cursor));
        }

        if let Some(limits) = self.spill {
            // One segment per pass, so that a pass stays short.
            errors.ok_or_record(outbox.spill(limits, self.spill_upto));
        }

        if let Some(retention) = self.retention {
            errors.ok_or_record(outbox.retain(retention, self.now_ms));
        }

        let before = self.before;
        let cursor = self.confirmed.map_or(0, |cursor| cursor.index);
        let (oldest_index, oldest_ms) = match errors.ok_or_record(outbox.oldest_after(cursor)) {
            Some(oldest) => oldest.unzip(),
            None => (before.oldest_index, before.oldest_ms),
        };
        let total = Size {
            rows: outbox.rows(),
            bytes: outbox.bytes(),
            segments: outbox.segments(),
        };
        let unconfirmed = errors
            .ok_or_record(outbox.size_after(cursor))
            .unwrap_or(total);

        let status = OutboxStatus {
            rows: unconfirmed.rows,
            bytes: unconfirmed.bytes,
            segments: unconfirmed.segments,
            kept_rows: total.rows.saturating_sub(unconfirmed.rows),
            kept_bytes: total.bytes.saturating_sub(unconfirmed.bytes),
            oldest_index,
            oldest_ms,
            since: errors.ok_or_record(outbox.since()).unwrap_or(before.since),
            holes: errors
                .ok_or_record(outbox.holes())
                .map_or(before.holes, |holes| holes_above(cursor, &holes)),
            faults: outbox
                .faults()
                .iter()
                .take(FAULTS_MAX)
                .map(ToString::to_string)
                .collect(),
            ..OutboxStatus::default()
        };

        (status, errors.0)
    }

    /// Removes the confirmed rows that are not kept any longer. They leave in whole segments,
    /// oldest first.
    fn remove_confirmed_rows(
        &self,
        outbox: &Outbox,
        cursor: &ArchiveCursor,
    ) -> Result<(), OutboxError> {
        let Some(keep) = self.keep else {
            return outbox.purge(cursor).map(drop);
        };

        // Holes below the cursor are never repaired, so purge up to the cursor and start keeping
        // rows afresh. But first wait until the hole has been below the cursor for `SETTLE`: a
        // member that was down may have the only copy of rows that the database lost.
        if outbox
            .holes()?
            .iter()
            .any(|(_, upto)| *upto <= keep.settled.min(cursor.index))
        {
            return outbox.purge(cursor).map(drop);
        }

        let unconfirmed_bytes = outbox.size_after(cursor.index)?.bytes;
        let by_size = Retention {
            age: None,
            bytes: keep
                .bytes
                .map(|bytes| bytes.saturating_add(unconfirmed_bytes)),
        };
        outbox.retain_upto(cursor.index, by_size, self.now_ms)?;

        // Rows do not age while the database is down: it may come back without them.
        let now_ms = outbox
            .oldest_after(cursor.index)?
            .map_or(self.now_ms, |(_, oldest_ms)| oldest_ms.min(self.now_ms));
        let by_age = Retention {
            age: Some(keep.age),
            bytes: None,
        };
        outbox
            .retain_upto(keep.settled.min(cursor.index), by_age, now_ms)
            .map(drop)
    }
}

/// Keeps the first error of several steps.
struct FirstError(Option<OutboxError>);

impl FirstError {
    fn ok_or_record<T>(&mut self, result: Result<T, OutboxError>) -> Option<T> {
        result.map_err(|error| self.0.get_or_insert(error)).ok()
    }
}

fn log_level_change(previous_level: OutboxLevel, status: &OutboxStatus) {
    let OutboxStatus {
        rows,
        bytes,
        limit_bytes,
        level,
        oldest_index,
        ..
    } = *status;
    match level {
        OutboxLevel::Fine => tracing::info!(rows, bytes, limit_bytes, "the outbox has room again"),
        OutboxLevel::Half | OutboxLevel::High if level < previous_level => {
            tracing::info!(rows, bytes, limit_bytes, ?level, "the outbox is shrinking");
        }
        OutboxLevel::Half | OutboxLevel::High => {
            tracing::warn!(
                rows,
                bytes,
                limit_bytes,
                oldest_index,
                ?level,
                "the outbox is filling its share of the disk"
            );
        }
        OutboxLevel::Full => tracing::warn!(
            rows,
            bytes,
            limit_bytes,
            oldest_index,
            "the outbox has outgrown its share of the disk; signing continues until the disk is \
             full"
        ),
    }
}

fn publish(status: &OutboxStatus, now_ms: u64) {
    gauge("consigner_outbox_rows", status.rows);
    gauge("consigner_outbox_bytes", status.bytes);
    gauge("consigner_outbox_kept_bytes", status.kept_bytes);
    gauge("consigner_outbox_segments", status.segments);
    gauge("consigner_outbox_limit_bytes", status.limit_bytes);
    gauge("consigner_outbox_level", status.level as u64);
    gauge(
        "consigner_outbox_oldest_index",
        status.oldest_index.unwrap_or_default(),
    );

    let age = status
        .oldest_ms
        .map_or(0, |since| now_ms.saturating_sub(since) / 1_000);
    gauge("consigner_outbox_oldest_age_seconds", age);
    gauge("consigner_outbox_holes", status.holes.len() as u64);
    gauge("consigner_outbox_faults", status.faults.len() as u64);
}

#[expect(clippy::cast_precision_loss, reason = "gauges are floating point")]
fn gauge(name: &'static str, value: u64) {
    metrics::gauge!(name).set(value as f64);
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_rules::primitives::ClusterId;
    use consigner_rules::{Change, Root, codec};
    use consigner_storage::StateStore;
    use std::sync::Arc;

    fn cursor(index: u64) -> Option<ArchiveCursor> {
        Some(ArchiveCursor {
            index,
            rows: 1,
            chain: Root([1; 32]),
        })
    }

    #[test]
    fn nothing_leaves_that_the_archive_did_not_confirm() {
        let archived = OutboxMode::Archived;
        assert_eq!(purge_limit(&archived, None, 100), None);
        assert_eq!(purge_limit(&archived, cursor(40), 100), cursor(40));
        assert_eq!(
            purge_limit(&archived, cursor(101), 100),
            None,
            "what is not applied here cannot have been archived"
        );
        let embedded = OutboxMode::Embedded(Retention::default());
        assert_eq!(
            purge_limit(&embedded, cursor(40), 100),
            None,
            "the rows are the archive"
        );
    }

    #[test]
    fn a_cursor_settles_only_after_it_has_stood_a_while() {
        let start = Instant::now();
        let mut settled = SettledCursor::new(start);
        assert_eq!(settled.advance(0, start + SETTLE), 0);
        assert_eq!(
            settled.advance(50, start + SETTLE * 2),
            0,
            "it was just confirmed"
        );
        assert_eq!(settled.advance(70, start + SETTLE * 5 / 2), 0);
        assert_eq!(settled.advance(90, start + SETTLE * 3), 50);
        assert_eq!(settled.advance(90, start + SETTLE * 4), 90);
    }

    const HOUR: Duration = Duration::from_secs(3600);
    const HOUR_MS: u64 = 3_600_000;

    /// Entry `n` was proposed in hour `n`. Segments end at 10, 20 and 30; the store has 31 to 40.
    fn forty_hours(dir: &std::path::Path) -> (Arc<StateStore>, Outbox) {
        let store = Arc::new(StateStore::open(&dir.join("state")).unwrap().0);
        store.begin_outbox_coverage(0).unwrap();
        for index in 1..=40 {
            store
                .outbox_put(
                    index,
                    &codec::encode(&(index * HOUR_MS, Vec::<Change>::new())),
                )
                .unwrap();
        }

        let outbox =
            Outbox::open(Arc::clone(&store), &dir.join("archive"), ClusterId([7; 16])).unwrap();
        for upto in [10, 20, 30] {
            outbox
                .spill(SpillLimits { rows: 0, bytes: 0 }, upto)
                .unwrap();
        }
        (store, outbox)
    }

    /// One turn, long after the last entry.
    fn turn(outbox: &Outbox, confirmed: u64, keep: Option<KeepPolicy>) -> OutboxStatus {
        let now_ms = 1_000 * HOUR_MS;
        let before = OutboxStatus::default();
        let plan = HousekeepingPlan {
            confirmed: cursor(confirmed),
            keep,
            spill: None,
            spill_upto: 0,
            retention: None,
            now_ms,
            before,
        };
        let (status, failure) = plan.run(outbox);
        assert!(failure.is_none(), "{failure:?}");
        status
    }

    #[test]
    fn confirmed_rows_stay_until_they_are_old_or_too_many() {
        let dir = tempfile::tempdir().unwrap();
        let (_, outbox) = forty_hours(dir.path());
        let keep = KeepPolicy {
            age: HOUR * 12,
            bytes: None,
            settled: 0,
        };

        let status = turn(&outbox, 35, Some(keep));
        assert_eq!(
            (status.since, status.kept_rows),
            (0, 35),
            "old, but confirmed a moment ago"
        );
        assert_eq!(
            (status.rows, status.segments, status.oldest_index),
            (5, 0, Some(36)),
            "kept rows do not wait"
        );

        let keep = KeepPolicy {
            settled: 40,
            ..keep
        };
        assert_eq!(
            turn(&outbox, 20, Some(keep)).since,
            0,
            "the database has been away since hour 21"
        );
        assert_eq!(turn(&outbox, 25, Some(keep)).since, 10);

        let none = Some(KeepPolicy {
            bytes: Some(0),
            settled: 0,
            ..keep
        });
        assert_eq!(
            turn(&outbox, 25, none).since,
            20,
            "a segment with a row that waits stays"
        );

        let status = turn(&outbox, 35, None);
        assert_eq!(
            (status.since, status.rows, status.kept_rows),
            (35, 5, 0),
            "without room nothing is kept"
        );
    }

    #[test]
    fn keeping_begins_behind_a_hole_and_outlasts_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let (store, outbox) = forty_hours(dir.path());
        let reopen = || {
            Outbox::open(
                Arc::clone(&store),
                &dir.path().join("archive"),
                ClusterId([7; 16]),
            )
            .unwrap()
        };

        // A node that keeps nothing does not record how far it purged the store.
        turn(&outbox, 30, None);
        turn(&outbox, 32, None);
        let outbox = reopen();
        let keep = Some(KeepPolicy {
            age: HOUR,
            bytes: None,
            settled: 0,
        });

        assert_eq!(outbox.holes().unwrap(), [(30, 32)]);
        let status = turn(&outbox, 33, keep);
        assert_eq!(
            (status.holes, outbox.holes().unwrap()),
            (Vec::new(), vec![(30, 32)]),
            "nothing is purged yet"
        );

        turn(
            &outbox,
            33,
            keep.map(|keep| KeepPolicy {
                settled: 32,
                ..keep
            }),
        );
        assert_eq!(outbox.holes().unwrap(), []);
        assert_eq!(turn(&outbox, 36, keep).kept_rows, 3);

        let status = turn(&reopen(), 40, keep);
        assert_eq!(
            (status.since, status.kept_rows, status.rows, status.holes),
            (33, 7, 0, Vec::new())
        );
    }

    #[test]
    fn what_cannot_be_spilled_hides_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = StateStore::open(&dir.path().join("state")).unwrap();
        store.begin_outbox_coverage(0).unwrap();
        for index in 1..=3 {
            store
                .outbox_put(index, &codec::encode(&(index, Vec::<Change>::new())))
                .unwrap();
        }

        let archive = dir.path().join("archive");
        let outbox = Outbox::open(Arc::new(store), &archive, ClusterId([7; 16])).unwrap();
        std::fs::remove_dir_all(&archive).unwrap();

        let plan = HousekeepingPlan {
            confirmed: None,
            keep: None,
            spill: Some(SpillLimits { rows: 1, bytes: 1 }),
            spill_upto: 3,
            retention: Some(Retention::default()),
            now_ms: 9,
            before: OutboxStatus::default(),
        };

        let (status, failure) = plan.run(&outbox);
        assert!(failure.is_some(), "there is no directory to spill into");
        assert_eq!(
            (status.rows, status.oldest_index, status.since),
            (3, Some(1), 0)
        );
    }
}
