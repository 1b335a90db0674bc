//! Postgres is killed, stopped, made read-only and given new certificates, and leaders die. Signing
//! must continue, and every decision must be archived exactly once. For a larger run, use
//! `consigner-chaos archive`.

use consigner_chaos::archive::{ArchiveOptions, ArchiveReport, ConnectionMode, DatabaseFault, run};
use consigner_chaos::binary;
use consigner_testkit::need;
use consigner_testkit::seed::seed;
use std::time::Duration;

/// Decisions of a run, at least.
const DECISIONS: u64 = 1_500;

async fn proved(way: ConnectionMode, troubles: &[DatabaseFault]) -> ArchiveReport {
    let seed = seed();
    let binary = binary::under_test().unwrap();
    let options = ArchiveOptions {
        seed,
        binary,
        decisions: DECISIONS,
        way,
        troubles: troubles.to_vec(),
        leader_kills: 1,
        committees: 4,
        pause: Duration::from_millis(100),
    };

    let report = need::require(
        "postgres",
        run(&options).await.unwrap(),
        "install postgresql and pgbouncer",
    );
    println!("{report}");

    assert!(report.is_good(), "{report}");
    assert!(report.signed + report.refused >= DECISIONS, "{report}");
    assert!(
        report.refused > 0,
        "rivals were among the requests: {report}"
    );
    assert!(
        report.batches >= troubles.len() as u64,
        "the mark moved after each of them: {report}"
    );

    report
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Postgres and PgBouncer"]
async fn every_decision_is_archived_once_while_postgres_and_leaders_die() {
    let troubles = [
        DatabaseFault::Kill,
        DatabaseFault::ReadOnly,
        DatabaseFault::RotateServer,
        DatabaseFault::KillWithLeader,
    ];

    let report = proved(ConnectionMode::Direct, &troubles).await;
    assert_eq!(report.outages.len(), troubles.len());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Postgres and PgBouncer"]
async fn every_decision_is_archived_once_through_a_pooler() {
    let troubles = [
        DatabaseFault::EndSessions,
        DatabaseFault::Stop,
        DatabaseFault::Untrusted,
    ];

    let report = proved(ConnectionMode::Pgbouncer, &troubles).await;
    assert_eq!(report.outages.len(), troubles.len());
}
