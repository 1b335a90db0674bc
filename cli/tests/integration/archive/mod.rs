//! The archive of a live cluster in a real Postgres: rows arrive once each, whatever happens to the
//! database, its certificates, its tables or the leader; and signing never waits for it.
#![cfg(feature = "postgres")]

use consigner_testkit::postgres;
use consigner_testkit::wait::eventually;
mod site;

use crate::common::output;
use consigner_testkit::pgbouncer::PgBouncer;
use consigner_testkit::postgres::{Postgres, ServerCertificate, WRITER};
use consigner_wire::{MembershipChange, TransferLeader, path};
use serde_json::{Value, json};
use site::Site;
use std::collections::BTreeSet;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Postgres"]
async fn rows_stand_once_whatever_happens_to_the_database() {
    let dir = tempfile::tempdir().unwrap();
    let postgres = Postgres::start(dir.path());
    let mut site = Site::start(
        &postgres,
        &postgres.url(WRITER, postgres.archive("archive")),
        "require",
    )
    .await;

    // Before there are tables, and while they are another cluster's.
    site.sign(1).await;
    site.paused("schema", "run `consigner archive migrate`")
        .await;
    site.migrate().await;
    site.archived().await;
    assert_eq!(site.status().await["insecure"], false);

    // Signing goes on without the database.
    postgres.kill();
    site.sign(3).await;
    site.paused("address", "cannot be reached").await;
    assert!(site.view().await["outbox"]["rows"].is_u64());
    postgres.go();
    site.archived().await;

    certificates(&mut site, &postgres).await;
    rights_and_tables(&mut site, &postgres).await;
    leaders(&mut site).await;
    whole_export(&site);
    lost_database(&mut site, &postgres).await;

    let pooler = PgBouncer::start(&postgres, WRITER);

    site.restart_with(&pooler.url("archive"), "prefer").await;
    site.sign(2).await;
    site.archived().await;
    site.verified().await;

    let standby = postgres.standby();
    failover(&mut site, &postgres, &standby).await;
    drop(site);
}

/// Breaks the server's certificate, then the node's. Each error is reported, and a new file needs
/// no restart.
async fn certificates(site: &mut Site<'_>, postgres: &Postgres) {
    for (shown, reason) in [
        (ServerCertificate::OtherName, "not valid for the host name"),
        (ServerCertificate::Expired, "has expired"),
        (
            ServerCertificate::UnknownCa,
            "not issued by a configured CA",
        ),
    ] {
        postgres.show(shown);
        postgres.end_sessions();
        site.sign(1).await;
        site.paused("tls", reason).await;
        postgres.show(ServerCertificate::Right);
        site.archived().await;
    }

    postgres.issue_foreign(WRITER, WRITER);
    postgres.end_sessions();
    site.sign(1).await;
    site.paused("tls", "does not accept this node's certificate")
        .await;
    postgres.issue(WRITER, WRITER);
    site.archived().await;
}

async fn rights_and_tables(site: &mut Site<'_>, postgres: &Postgres) {
    site.password("another one");
    postgres.end_sessions();
    site.sign(1).await;
    site.paused("auth", "password").await;
    site.password(postgres::PASSWORD);
    site.archived().await;

    postgres.read_only("archive", true);
    site.sign(1).await;
    site.paused("read_only", "read-only").await;
    postgres.read_only("archive", false);
    site.archived().await;

    let newer =
        "INSERT INTO consigner.schema_version (version, name, checksum) VALUES (999, 'later', '')";
    postgres.sql("archive", newer);
    postgres.end_sessions();
    site.sign(1).await;
    site.paused("schema", "run a newer binary").await;
    postgres.sql(
        "archive",
        "DELETE FROM consigner.schema_version WHERE version = 999",
    );
    site.archived().await;

    // Replaces our records with another cluster's.
    postgres.sql(
        "archive",
        "UPDATE consigner.clusters SET cluster_id = decode(repeat('ab', 16), 'hex')",
    );
    postgres.end_sessions();
    site.sign(1).await;
    site.paused("foreign", "another cluster").await;
    site.paused("foreign", "keys that both clusters may sign with: 1 (0x")
        .await;
    let own = site.lineage().await;
    postgres.sql(
        "archive",
        &format!("UPDATE consigner.clusters SET cluster_id = decode('{own}', 'hex')"),
    );
    site.archived().await;
}

/// A new leader continues where the previous one stopped.
async fn leaders(site: &mut Site<'_>) {
    for _ in 0..2 {
        let before = site.leader().await;
        let moved: MembershipChange = site
            .admin()
            .post(path::TRANSFER_LEADER, &TransferLeader { to: None })
            .await
            .unwrap();
        assert_ne!(moved.leader, before);
        site.sign(2).await;
        site.archived().await;
    }
    site.verified().await;
}

/// Every signature is in the complete export, once.
fn whole_export(site: &Site<'_>) {
    let to = site.dir().join("complete.json");
    let arguments = [
        "history",
        "export",
        "--complete",
        "--dir",
        site.text(),
        "--to",
        to.to_str().unwrap(),
    ];
    let (code, stdout, stderr) = output(&arguments);
    assert_eq!(code, 0, "{stdout}{stderr}");

    let file: Value = serde_json::from_slice(&std::fs::read(&to).unwrap()).unwrap();
    let validators = file["data"].as_array().unwrap();
    let votes = validators
        .iter()
        .flat_map(|one| one["signed_attestations"].as_array().unwrap());
    let targets: BTreeSet<&str> = votes
        .map(|vote| vote["target_epoch"].as_str().unwrap())
        .collect();
    assert_eq!(targets.len() as u64, site.signed(), "{stderr}");
}

/// All tables are emptied while the connection stays open and nothing is signed.
async fn lost_database(site: &mut Site<'_>, postgres: &Postgres) {
    postgres.sql(
        "archive",
        "TRUNCATE consigner.batches, consigner.gaps, consigner.baselines, consigner.signed_blocks,
         consigner.signed_attestations, consigner.signed_exits, consigner.refusals, consigner.key_events,
         consigner.policy_events, consigner.cluster_events",
    );
    site.archived().await;
    site.verified().await;
    let (status, text) = site.backfill(false).await;
    assert_eq!(status, 200, "{text}");
    let report: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(
        (&report["rows"], &report["gaps"]),
        (&json!(0), &json!([])),
        "nothing is left to do: {text}"
    );
}

/// A standby is promoted without the last commits, and all nodes restart meanwhile. Nobody runs a
/// command.
async fn failover(site: &mut Site<'_>, primary: &Postgres, standby: &Postgres) {
    let written = primary.sql("postgres", "SELECT pg_current_wal_flush_lsn()");
    let has_replayed = format!("SELECT pg_last_wal_replay_lsn() >= '{}'", written.trim());
    consigner_testkit::wait::eventually("the standby", || {
        (standby.sql("postgres", &has_replayed).trim() == "t").then_some(())
    });
    standby.stop();
    site.sign(3).await;
    site.archived().await;
    primary.kill();
    site.sign(1).await;
    standby.go();
    let url = format!(
        "postgres://{WRITER}@localhost:{},localhost:{}/archive",
        primary.port, standby.port
    );
    site.restart_with(&url, "require").await;
    site.paused("read_only", "a standby").await;
    let votes = || -> u64 {
        let count = standby.sql(
            "archive",
            "SELECT count(DISTINCT target_epoch) FROM consigner.signed_attestations",
        );
        count.trim().parse().unwrap()
    };
    assert_eq!(
        votes(),
        site.signed() - 4,
        "three that were confirmed are lost, one waits"
    );
    standby.promote();
    site.until_status_says("rows were written again").await;
    eventually("every vote", || (votes() == site.signed()).then_some(()));
    let config = site.dir().join("node1/config.yaml");
    let (code, stdout, stderr) = output(&[
        "archive",
        "verify",
        "--config",
        config.to_str().unwrap(),
        "--dir",
        site.text(),
    ]);
    assert!(
        code == 0 && stdout.contains("the live cluster agrees"),
        "{stdout}{stderr}"
    );
}
