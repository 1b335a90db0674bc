//! Database failures (a full disk, a hung query, a failed commit), a second exporter, and a forged
//! batch. Signing continues even when the outbox is full, and the export resumes by itself once the
//! database works again.

use crate::backfill::one_that_keeps;
use crate::site::Site;
use consigner_raft::{DiskOptions, OutboxMode, OutboxOptions};
use consigner_rules::archive::archive_rows;
use consigner_status::OutboxLevel;
use consigner_storage::DiskSpace;
use consigner_testkit::postgres::{Postgres, WRITER};
use consigner_testkit::wait::until;
use rustix::process::{Pid, Signal, kill_process};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub const GIB: u64 = 1 << 30;

/// A disk size in bytes, of which a fifth is less than a few rows take.
pub const TINY: u64 = 1_000;

pub async fn a_database_that_hangs_or_is_full_is_waited_for(postgres: &Postgres) {
    let size = Arc::new(AtomicU64::new(100 * GIB));
    let outbox = OutboxOptions {
        mode: OutboxMode::Archived,
        ..OutboxOptions::default()
    };
    let mut site = Site::start(
        postgres,
        "troubles",
        [(1, outbox)].into(),
        &[1],
        Some(disk_of_size(&size)),
    )
    .await;
    site.attest(1, 3).await;
    site.archived(1, &[1]).await;

    // The error that Postgres raises on a full disk.
    site.sql(
        "CREATE FUNCTION full_disk() RETURNS trigger LANGUAGE plpgsql AS
         'BEGIN RAISE EXCEPTION ''no space left on device'' USING ERRCODE = ''53100''; END';
         CREATE TRIGGER full_disk BEFORE INSERT ON consigner.batches FOR EACH ROW EXECUTE FUNCTION full_disk()",
    );
    site.attest(1, 8).await;
    assert!(
        site.troubled(1, "full")
            .await
            .reason
            .contains("disk of the archive's database is full")
    );
    site.attest(1, 1).await;

    // Until the waiting rows fill the outbox's share.
    size.store(TINY, Ordering::Relaxed);
    until("a full outbox", async || {
        site.cluster(1).outbox_status().level == OutboxLevel::Full
    })
    .await;
    site.attest(1, 2).await;
    until("readiness", async || site.cluster(1).ready().is_ok()).await;

    // Space in the database is enough; nothing is restarted.
    site.sql("DROP TRIGGER full_disk ON consigner.batches");
    site.archived(1, &[1]).await;
    size.store(100 * GIB, Ordering::Relaxed);

    // The backend accepts the query and never answers. It was idle when stopped, so it holds no
    // locks.
    let pid =
        site.sql("SELECT pid FROM pg_stat_activity WHERE application_name = 'consigner archive'");
    let stopped = Stopped::new(&pid);
    site.attest(1, 1).await;
    assert!(site.troubled(1, "deadline").await.reason.contains("within"));
    site.archived(1, &[1]).await;
    drop(stopped);

    // Too slow for a whole batch, and fast enough for a smaller one.
    site.exporters.clear();
    site.sql(
        "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS
         'BEGIN PERFORM pg_sleep(600) FROM added HAVING count(*) > 2; RETURN NULL; END';
         CREATE TRIGGER slow AFTER INSERT ON consigner.signed_attestations REFERENCING NEW TABLE AS added
         FOR EACH STATEMENT EXECUTE FUNCTION slow()",
    );
    site.attest(1, 3).await;
    site.export(1);
    site.troubled(1, "deadline").await;
    site.archived(1, &[1]).await;

    let report = site.verified(1).await;
    assert!(report.gaps.is_empty(), "{report:?}");
    assert_eq!(site.targets(), site.newest());
}

pub async fn a_failed_commit_leaves_the_cursor_and_a_lost_answer_doubles_nothing(
    postgres: &Postgres,
) {
    let outbox = OutboxOptions {
        mode: OutboxMode::Archived,
        ..OutboxOptions::default()
    };
    let mut site = Site::start(postgres, "commits", [(1, outbox)].into(), &[1], None).await;
    site.attest(1, 3).await;
    site.archived(1, &[1]).await;

    // Every statement succeeds, and the commit fails.
    site.sql(
        "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS
         'BEGIN RAISE EXCEPTION ''no space left on device'' USING ERRCODE = ''53100''; END';
         CREATE CONSTRAINT TRIGGER refuse AFTER INSERT ON consigner.batches INITIALLY DEFERRED
         FOR EACH ROW EXECUTE FUNCTION refuse()",
    );
    site.attest(1, 3).await;
    site.troubled(1, "full").await;

    site.exporters.clear();
    let cursor = site.cluster(1).archive_cursor().unwrap();
    assert_eq!(
        site.sql("SELECT max(last_index) FROM consigner.batches"),
        cursor.index.to_string()
    );
    site.sql("DROP TRIGGER refuse ON consigner.batches");

    // A leader commits a batch, and dies before it moves the cursor.
    let entry = site
        .cluster(1)
        .recorded_after(cursor.index, 1)
        .unwrap()
        .remove(0);
    let rows: Vec<_> = archive_rows(entry.index, entry.proposed_at_ms, entry.changes).collect();
    let mut head = cursor;
    rows.iter().for_each(|row| head.add(row));

    let mut archive = site.connect(WRITER).await;
    let clusters = archive.clusters().await.unwrap();
    archive
        .write(&clusters[0], &cursor, &rows, &head, 1)
        .await
        .unwrap();

    site.export(1);
    site.archived(1, &[1]).await;
    assert!(site.verified(1).await.gaps.is_empty());
    assert_eq!(site.targets(), site.newest());
}

/// In each round, either the server kills the session after some row, after the link or during the
/// commit, or the exporter is replaced wherever it is, which cuts its connection.
pub async fn cut_off_at_random(postgres: &Postgres, mut seed: u64) {
    let mut below = |bound: u64| {
        seed = seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) % bound
    };

    let mut site = Site::start(postgres, "cuts", one_that_keeps(), &[], None).await;
    // A sequence counts on when a transaction is rolled back.
    site.sql(
        "CREATE SEQUENCE countdown MINVALUE -100 START 1;
         GRANT USAGE ON SEQUENCE countdown TO PUBLIC;
         CREATE FUNCTION cut() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
             IF nextval('public.countdown') = 0 THEN PERFORM pg_terminate_backend(pg_backend_pid()); END IF;
             RETURN NULL;
         END $$;
         CREATE TRIGGER cut AFTER INSERT ON consigner.signed_attestations FOR EACH ROW EXECUTE FUNCTION cut();
         CREATE TRIGGER cut AFTER INSERT ON consigner.batches FOR EACH ROW EXECUTE FUNCTION cut();
         CREATE CONSTRAINT TRIGGER cut_commit AFTER INSERT ON consigner.batches INITIALLY DEFERRED
         FOR EACH ROW EXECUTE FUNCTION cut()",
    );

    site.export(1);
    for _ in 0..16 {
        let count = 1 + below(8);
        if below(3) == 0 {
            site.sql(&format!("SELECT setval('countdown', -{count})"));
            site.attest(1, count).await;
            site.later("the cut", || {
                site.sql("SELECT last_value >= 0 FROM countdown") == "t"
            })
            .await;
            site.archived(1, &[1]).await;
        } else {
            site.attest(1, count).await;
            site.export(1);
        }
    }
    site.archived(1, &[1]).await;

    assert!(site.verified(1).await.gaps.is_empty());

    let recorded = site
        .cluster(1)
        .recorded_after(0, 1_000)
        .unwrap()
        .into_iter();
    let rows: Vec<_> = recorded
        .flat_map(|entry| archive_rows(entry.index, entry.proposed_at_ms, entry.changes))
        .collect();
    let mut archive = site.connect(WRITER).await;
    let clusters = archive.clusters().await.unwrap();
    assert_eq!(
        archive
            .rows_after(&clusters[0], 0, u64::MAX, 10_000)
            .await
            .unwrap(),
        rows
    );
    assert_eq!(site.targets(), site.newest());
}

/// Both exporters run on the leader, so neither ever learns that it should stop, like a deposed
/// leader that is cut off.
pub async fn two_exporters_at_once_write_each_row_once(postgres: &Postgres) {
    let outbox = OutboxOptions {
        mode: OutboxMode::Archived,
        ..OutboxOptions::default()
    };
    let mut site = Site::start(postgres, "rivals", [(1, outbox)].into(), &[], None).await;
    site.attest(1, 30).await;

    site.export(1);
    let rival = site.exporters.remove(&1);
    site.export(1);
    site.attest(1, 30).await;
    site.archived(1, &[1]).await;
    drop(rival);

    assert!(site.verified(1).await.gaps.is_empty());
    assert_eq!(site.targets(), site.newest());
}

/// The forged batch is consistent in itself and continues the chain; only its rows are not the
/// cluster's.
pub async fn the_cursor_does_not_follow_a_forged_batch(postgres: &Postgres) {
    let outbox = OutboxOptions {
        mode: OutboxMode::Archived,
        ..OutboxOptions::default()
    };
    let mut site = Site::start(postgres, "forged", [(1, outbox)].into(), &[1], None).await;
    site.attest(1, 3).await;
    site.archived(1, &[1]).await;

    site.exporters.clear();
    let mut archive = site.connect(WRITER).await;
    let clusters = archive.clusters().await.unwrap();
    site.attest(1, 3).await;

    let cursor = site.cluster(1).archive_cursor().unwrap();
    let entry = site
        .cluster(1)
        .recorded_after(cursor.index, 1)
        .unwrap()
        .remove(0);
    let rows: Vec<_> = archive_rows(entry.index, entry.proposed_at_ms + 1, entry.changes).collect();
    let mut head = cursor;
    rows.iter().for_each(|row| head.add(row));
    archive
        .write(&clusters[0], &cursor, &rows, &head, 1)
        .await
        .unwrap();

    site.export(1);
    site.troubled(1, "conflict").await;
    assert!(
        site.backfill(1, true)
            .await
            .unwrap_err()
            .contains("different content")
    );
    assert_eq!(site.cluster(1).archive_cursor(), Some(cursor));
}

/// A process that is suspended until this is dropped.
struct Stopped(Pid);

impl Stopped {
    fn new(pid: &str) -> Self {
        let pid = Pid::from_raw(pid.parse().unwrap()).unwrap();
        kill_process(pid, Signal::STOP).unwrap();
        Self(pid)
    }
}

impl Drop for Stopped {
    fn drop(&mut self) {
        let _over_already = kill_process(self.0, Signal::CONT);
    }
}

/// A disk of so many bytes, of which nothing is used.
pub fn disk_of_size(total: &Arc<AtomicU64>) -> DiskOptions {
    let total = Arc::clone(total);
    let probe = move |_: &Path| {
        Ok(DiskSpace {
            total: total.load(Ordering::Relaxed),
            used: 0,
            free: GIB,
        })
    };
    DiskOptions {
        probe: Arc::new(probe),
        ..DiskOptions::default()
    }
}
