//! The exporter with an in-process cluster and a real Postgres. Tests control which node leads,
//! which rows each has, when the database hangs or is full, and when a node dies during a backfill.
#![cfg(feature = "postgres")]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests"
)]

#[path = "../../../storage/postgres/tests/support/archive_db.rs"]
mod archive_db;
mod backfill;
mod eip3076;
mod site;
mod successor;
#[path = "../../../raft/tests/support/mod.rs"]
mod support;
mod trouble;

use consigner_testkit::postgres::Postgres;

/// The cases share one server; each has its own database.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Postgres"]
async fn the_exporter_beside_a_real_database() {
    let dir = tempfile::tempdir().unwrap();
    let postgres = Postgres::start(dir.path());

    backfill::what_a_single_member_still_has_comes_back(&postgres).await;
    backfill::a_backfill_that_was_cut_off_is_gone_on_with(&postgres).await;
    backfill::what_stands_in_the_database_is_compared(&postgres).await;
    backfill::deleted_rows_come_back_and_altered_ones_are_an_alarm(&postgres).await;
    backfill::missing_tables_are_created_if_the_role_may(&postgres).await;
    trouble::a_database_that_hangs_or_is_full_is_waited_for(&postgres).await;
    successor::a_cluster_that_was_replaced_stops_exporting_and_alarms(&postgres).await;
    backfill::a_backup_from_before_a_gap_needs_no_command(&postgres).await;
    backfill::rows_that_retention_removed_before_the_first_export_become_a_gap(&postgres).await;
    backfill::a_hole_in_the_leaders_outbox_waits_for_every_member(&postgres).await;
    trouble::two_exporters_at_once_write_each_row_once(&postgres).await;
    trouble::the_cursor_does_not_follow_a_forged_batch(&postgres).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Postgres"]
async fn the_mark_moves_only_after_the_rows_are_committed() {
    let dir = tempfile::tempdir().unwrap();
    let postgres = Postgres::start(dir.path());
    trouble::a_failed_commit_leaves_the_cursor_and_a_lost_answer_doubles_nothing(&postgres).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Postgres"]
async fn every_row_is_stored_once_wherever_the_exporter_is_cut_off() {
    let dir = tempfile::tempdir().unwrap();
    let postgres = Postgres::start(dir.path());
    trouble::cut_off_at_random(&postgres, 17).await;
}
