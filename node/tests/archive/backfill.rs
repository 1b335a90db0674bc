//! A database that lost rows gets back those that any node still has, and records the rest as a
//! gap.

use crate::site::{LOST, Site};
use crate::support::DEADLINE;
use crate::trouble::{GIB, TINY, disk_of_size};
use consigner_api::ArchiveAccess as _;
use consigner_raft::{Leadership, OutboxMode, OutboxOptions, Recorded, Retention, SpillLimits};
use consigner_testkit::postgres::{Postgres, WRITER};
use consigner_testkit::wait::until;
use consigner_wire::{ExporterState, RecoveredRange};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Outbox options that spill after a few rows.
fn options(mode: OutboxMode) -> OutboxOptions {
    OutboxOptions {
        mode,
        spill: SpillLimits {
            rows: 4,
            bytes: 1 << 20,
        },
        ..OutboxOptions::default()
    }
}

/// A single node that keeps confirmed rows.
pub fn one_that_keeps() -> BTreeMap<u64, OutboxOptions> {
    [(
        1,
        OutboxOptions {
            keep_confirmed: Duration::from_secs(3600),
            ..options(OutboxMode::Archived)
        },
    )]
    .into()
}

/// Two nodes that export to the database, and a third that keeps its rows with this retention.
fn two_and_one(retention: Retention) -> BTreeMap<u64, OutboxOptions> {
    let archived = || options(OutboxMode::Archived);
    [
        (1, archived()),
        (2, archived()),
        (3, options(OutboxMode::Embedded(retention))),
    ]
    .into()
}

/// The number of rows up to log index `upto`.
fn changes(recorded: &[Recorded], upto: u64) -> u64 {
    recorded
        .iter()
        .filter(|entry| entry.index <= upto)
        .map(|entry| entry.changes.len() as u64)
        .sum()
}

/// The leader has purged everything; only a node with another configuration still has the rows.
pub async fn what_a_single_member_still_has_comes_back(postgres: &Postgres) {
    let mut site = Site::start(
        postgres,
        "given",
        two_and_one(Retention::default()),
        &[1, 2],
        None,
    )
    .await;
    site.attest(1, 20).await;
    site.archived(1, &[1, 2]).await;
    site.lab.cluster(3).barrier(DEADLINE).await.unwrap();
    let cursor = site.cluster(1).archive_cursor().unwrap();
    let rows = changes(
        &site.cluster(3).recorded_after(0, 1_000).unwrap(),
        cursor.index,
    );

    // Node 3 is down, so it is unknown who has the rows, and nothing is written.
    site.lab.stop(3).await;
    site.lose();
    site.attest(2, 1).await;
    let reason = site.troubled(1, "behind").await.reason;
    assert!(reason.contains("node 3 may have some"), "{reason}");

    let error = site.backfill(1, false).await.unwrap_err();
    assert!(
        error.contains(&format!("(0, {}]", cursor.index)) && error.contains("--accept-gap"),
        "{error}"
    );
    assert_eq!(site.sql("SELECT count(*) FROM consigner.batches"), "0");

    site.lab.start(3).await;
    site.archived(1, &[1, 2]).await;
    assert!(
        site.troubled(1, "behind")
            .await
            .reason
            .contains(&format!("; {rows} rows were written again"))
    );

    let report = site.verified(1).await;
    assert!(report.gaps.is_empty(), "{report:?}");
    assert_eq!(site.targets(), site.newest());

    a_gap_by_order_is_closed_by_order(&mut site).await;
}

/// An operator does not wait for the member that has the rows; later they turn up after all.
async fn a_gap_by_order_is_closed_by_order(site: &mut Site<'_>) {
    site.lab.stop(3).await;
    let cursor = site.cluster(1).archive_cursor().unwrap();
    site.lose();

    let report = site.backfill(1, true).await.unwrap();
    assert_eq!(
        (report.gaps.as_slice(), report.baseline),
        (&[(0, cursor.index)][..], 1),
        "{report:?}"
    );
    assert!(report.unheard.contains_key(&3), "{report:?}");

    site.attest(1, 1).await;
    site.archived(1, &[1, 2]).await;
    assert_eq!(
        site.exporters[&1].archive.status().gaps,
        [(0, cursor.index)]
    );

    site.lab.start(3).await;
    site.lab.cluster(3).barrier(DEADLINE).await.unwrap();
    let cursor = site.cluster(1).archive_cursor().unwrap();
    site.lose();
    assert!(
        site.troubled(1, "conflict")
            .await
            .reason
            .contains("has the rows of an earlier gap")
    );

    let report = site.backfill(1, true).await.unwrap();
    let rows = changes(
        &site.cluster(3).recorded_after(0, 1_000).unwrap(),
        cursor.index,
    );
    assert_eq!(
        report.given,
        [RecoveredRange {
            nodes: vec![3],
            after: 0,
            upto: cursor.index,
            rows
        }]
    );

    site.archived(1, &[1, 2]).await;
    assert!(site.verified(1).await.gaps.is_empty());
    assert_eq!(site.targets(), site.newest());
}

/// The database is emptied and gets a gap; then a backup turns up that has the rows of the gap.
pub async fn a_backup_from_before_a_gap_needs_no_command(postgres: &Postgres) {
    let size = Arc::new(AtomicU64::new(TINY));
    let mut site = Site::start(
        postgres,
        "backup",
        one_that_keeps(),
        &[1],
        Some(disk_of_size(&size)),
    )
    .await;
    site.attest(1, 40).await;
    site.archived(1, &[1]).await;
    until("old rows leave the node", async || {
        site.cluster(1).outbox_status().since > 0
    })
    .await;

    size.store(100 * GIB, Ordering::Relaxed);
    until("the others stay", async || {
        site.cluster(1).outbox_status().limit_bytes > GIB
    })
    .await;

    let tables: Vec<&str> = LOST
        .split("consigner.")
        .skip(1)
        .map(|table| table.trim().trim_end_matches(','))
        .collect();
    let for_each_table = |sql: &str| {
        tables
            .iter()
            .map(|table| sql.replace('?', table))
            .collect::<String>()
    };
    site.sql(&for_each_table(
        "CREATE TABLE backup_? AS TABLE consigner.?;",
    ));
    let restore = for_each_table("INSERT INTO consigner.? TABLE backup_?;");

    site.lose();
    site.attest(1, 3).await;
    site.archived(1, &[1]).await;
    assert_eq!(site.verified(1).await.gaps.len(), 1);

    let forge = "UPDATE consigner.batches SET chain_after = sha256(chain_after)";
    site.sql(&format!("BEGIN; {LOST}; {restore} {forge}; COMMIT"));
    assert!(
        site.troubled(1, "conflict")
            .await
            .reason
            .contains("different content")
    );

    site.sql(&format!("BEGIN; {LOST}; {restore} COMMIT"));
    site.attest(1, 3).await;
    site.archived(1, &[1]).await;
    assert!(site.verified(1).await.gaps.is_empty());
    assert_eq!(site.targets(), site.newest());
}

/// A cluster that was its own archive, with retention, gets a database.
pub async fn rows_that_retention_removed_before_the_first_export_become_a_gap(postgres: &Postgres) {
    let embedded = options(OutboxMode::Embedded(Retention {
        age: None,
        bytes: Some(1),
    }));
    let mut site = Site::start(postgres, "late", [(1, embedded)].into(), &[], None).await;
    site.attest(1, 40).await;
    until("retention", async || {
        site.cluster(1).outbox_status().since > 0
    })
    .await;

    site.lab.stop(1).await;
    site.lab.outboxes = [(1, options(OutboxMode::Archived))].into();
    site.lab.start(1).await;
    until("it leads", async || {
        site.cluster(1).leadership() == Leadership::This
    })
    .await;
    let since = site.cluster(1).recorded_since().unwrap();

    site.export(1);
    site.attest(1, 1).await;
    site.archived(1, &[1]).await;

    let gaps = site.verified(1).await.gaps;
    assert_eq!(
        gaps.iter()
            .map(|gap| (gap.after, gap.upto, gap.baseline))
            .collect::<Vec<_>>(),
        [(0, since, 1)]
    );
}

/// The leader lacks rows that were never archived, and the only member that has them is down.
pub async fn a_hole_in_the_leaders_outbox_waits_for_every_member(postgres: &Postgres) {
    let short = || {
        options(OutboxMode::Embedded(Retention {
            age: None,
            bytes: Some(1),
        }))
    };
    let outboxes = [
        (1, short()),
        (2, short()),
        (3, options(OutboxMode::Embedded(Retention::default()))),
    ]
    .into();
    let mut site = Site::start(postgres, "hole", outboxes, &[], None).await;
    site.attest(1, 40).await;
    until("retention", async || {
        [1, 2]
            .into_iter()
            .all(|id| site.cluster(id).outbox_status().since > 0)
    })
    .await;

    site.cluster(3).barrier(DEADLINE).await.unwrap();
    site.lab.stop(1).await;
    site.lab.outboxes.insert(1, options(OutboxMode::Archived));
    site.lab.start(1).await;
    site.lead(1).await;

    site.lab.stop(3).await;
    site.export(1);
    site.troubled(1, "hole").await;
    assert_eq!(site.sql("SELECT count(*) FROM consigner.batches"), "0");
    assert_eq!(site.cluster(1).archive_cursor(), None);

    site.lab.start(3).await;
    site.archived(1, &[1]).await;
    assert!(site.verified(1).await.gaps.is_empty());
    assert_eq!(site.targets(), site.newest());
}

/// A database falls back, and one of its remaining rows was altered, before or after its new head.
pub async fn what_stands_in_the_database_is_compared(postgres: &Postgres) {
    let mut site = Site::start(postgres, "compared", one_that_keeps(), &[1], None).await;
    for which in ["min", "max"] {
        site.attest(1, 12).await;
        site.archived(1, &[1]).await;

        let index = site.sql(&format!(
            "SELECT {which}(log_index) FROM consigner.signed_attestations"
        ));
        let alter = |peer| {
            format!(
                "UPDATE consigner.signed_attestations SET peer = {peer} WHERE log_index = {index}"
            )
        };
        let fall_back = "DELETE FROM consigner.batches WHERE last_index = (SELECT max(last_index) FROM consigner.batches)";

        site.sql(&format!("{}; {fall_back}", alter("peer || '!'")));
        site.failing(1, "conflict", &format!("log index {index}, ordinal"))
            .await;

        site.sql(&alter("rtrim(peer, '!')"));
        site.archived(1, &[1]).await;
        assert!(site.verified(1).await.gaps.is_empty());
    }
}

/// The head of the chain stays where it is, so only a comparison of the rows shows either.
pub async fn deleted_rows_come_back_and_altered_ones_are_an_alarm(postgres: &Postgres) {
    let mut site = Site::start(postgres, "middle", one_that_keeps(), &[1], None).await;
    site.attest(1, 12).await;
    site.archived(1, &[1]).await;

    site.sql("DELETE FROM consigner.signed_attestations WHERE target_epoch IN (2, 9)");
    postgres.end_sessions();
    site.later("the deleted rows", || site.targets() == site.newest())
        .await;
    assert!(
        site.troubled(1, "conflict")
            .await
            .reason
            .contains("had been deleted")
    );
    assert!(site.verified(1).await.gaps.is_empty());

    site.sql("UPDATE consigner.signed_attestations SET peer = 'altered' WHERE target_epoch = 3");
    postgres.end_sessions();
    site.failing(1, "conflict", "different content").await;

    site.attest(1, 1).await;
    site.archived(1, &[1]).await;
    site.failing(1, "conflict", "different content").await;
    assert_eq!(
        site.sql("SELECT DISTINCT peer FROM consigner.signed_attestations WHERE target_epoch = 3"),
        "altered"
    );
}

/// The database is dropped and created empty; then only its schema is dropped.
pub async fn missing_tables_are_created_if_the_role_may(postgres: &Postgres) {
    let mut site = Site::start(postgres, "emptied", one_that_keeps(), &[1], None).await;
    site.attest(1, 7).await;
    site.archived(1, &[1]).await;

    postgres.sql("postgres", "DROP DATABASE emptied WITH (FORCE)");
    postgres.archive("emptied");
    site.failing(1, "schema", "GRANT CREATE ON DATABASE").await;

    site.sql(&format!("GRANT CREATE ON DATABASE emptied TO {WRITER}"));
    is_refilled(&mut site).await;

    // A running exporter could deadlock with the drop.
    site.exporters.clear();
    postgres.end_sessions();
    site.sql("DROP SCHEMA consigner CASCADE");
    site.export(1);
    is_refilled(&mut site).await;
}

async fn is_refilled(site: &mut Site<'_>) {
    site.later("the tables", || {
        site.exporters[&1].archive.status().state == ExporterState::Exporting
    })
    .await;

    site.attest(1, 1).await;
    site.archived(1, &[1]).await;
    assert!(site.verified(1).await.gaps.is_empty());
    assert_eq!(site.targets(), site.newest());
}

/// The leader dies between writing the gap and the rows after it.
pub async fn a_backfill_that_was_cut_off_is_gone_on_with(postgres: &Postgres) {
    let retention = Retention {
        age: None,
        bytes: Some(1),
    };
    let mut site = Site::start(postgres, "cut_off", two_and_one(retention), &[1, 2], None).await;
    site.attest(1, 40).await;
    site.archived(1, &[1, 2]).await;

    until("retention", async || {
        site.cluster(3).outbox_status().since > 0
    })
    .await;

    // From now on it keeps what it has: some of what is archived, not all.
    site.lab.stop(3).await;
    site.lab.outboxes = two_and_one(Retention::default());
    site.lab.start(3).await;
    site.lab.cluster(3).barrier(DEADLINE).await.unwrap();

    let begin = site.cluster(3).recorded_since().unwrap();
    let cursor = site.cluster(1).archive_cursor().unwrap();
    let kept = changes(
        &site.cluster(3).recorded_after(0, 1_000).unwrap(),
        cursor.index,
    );
    assert!(
        begin > 0 && begin < cursor.index && kept > 0,
        "{begin} {cursor:?} {kept}"
    );

    // The gap is written; then the first rows hang in the database, and the node stops.
    site.sql(
        "CREATE FUNCTION hang() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(600); RETURN NEW; END';
         CREATE TRIGGER hang BEFORE INSERT ON consigner.signed_attestations FOR EACH ROW EXECUTE FUNCTION hang()",
    );

    site.exporters.remove(&2);
    site.lose();
    site.attest(1, 1).await;
    let hangs =
        || site.sql("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'") != "0";
    site.later("rows that hang", hangs).await;
    assert_eq!(
        site.sql("SELECT after_index, last_index FROM consigner.gaps"),
        format!("0,{begin}")
    );

    site.exporters.remove(&1);
    site.lab.stop(1).await;
    postgres.end_sessions();
    site.sql("DROP TRIGGER hang ON consigner.signed_attestations");

    site.lead(2).await;
    site.export(2);
    site.attest(2, 2).await;
    site.archived(2, &[2]).await;

    let report = site.verified(2).await;
    assert_eq!(
        report
            .gaps
            .iter()
            .map(|gap| (gap.after, gap.upto))
            .collect::<Vec<_>>(),
        [(0, begin)]
    );

    // Nothing is duplicated, and nothing is missing after the gap.
    site.lab.cluster(3).barrier(DEADLINE).await.unwrap();
    let recorded = site.cluster(3).recorded_after(0, 1_000).unwrap();
    assert_eq!(report.rows, changes(&recorded, report.head.unwrap().index));

    // Repeating it changes nothing.
    let again = site.backfill(2, true).await.unwrap();
    assert_eq!(
        (again.rows, again.gaps.len(), again.given.len()),
        (0, 0, 0),
        "{again:?}"
    );
    site.verified(2).await;
}
