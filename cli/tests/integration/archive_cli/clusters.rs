//! Several clusters in one database: what their exports lack, and which cluster may write beside
//! which.

use super::{DEADLINE, archive, archive_json, interchange, targets};
use crate::archive_db::archive_db;
use consigner_postgres::archive::{Roles, migrate};
use consigner_rules::archive::{ArchiveCursor, archive_rows};
use consigner_rules::command::ClusterIdentity;
use consigner_rules::primitives::ClusterId;
use consigner_rules::{AgreedDuty, Change, PublicKey, Root};
use consigner_testkit::postgres::{OWNER, Postgres, READER, WRITER};
use serde_json::Value;
use std::path::Path;

/// Signs before the restore and after it.
const BUSY: PublicKey = PublicKey([0x61; 48]);

/// Signs only before the restore.
const IDLE: PublicKey = PublicKey([0x62; 48]);

fn identity(byte: u8) -> ClusterIdentity {
    ClusterIdentity {
        cluster_id: ClusterId([byte; 16]),
        network: "mainnet".to_owned(),
        genesis_validators_root: Root([9; 32]),
    }
}

fn voted(public_key: PublicKey, target_epoch: u64) -> Change {
    Change::SignedVia {
        public_key,
        duty: AgreedDuty::Attestation {
            source_epoch: target_epoch - 1,
            target_epoch,
        },
        signing_root: Root([5; 32]),
        peer: "vc".to_owned(),
        node: 1,
    }
}

async fn make_tables(postgres: &Postgres, database: &'static str) {
    postgres.archive(database);
    let mut owner = archive_db(postgres, OWNER, database, DEADLINE)
        .connect()
        .await
        .unwrap();
    let roles = Roles {
        writer: Some(WRITER.to_owned()),
        reader: Some(READER.to_owned()),
    };
    migrate::apply(&mut owner, &roles).await.unwrap();
}

/// Writes as a node of this cluster, an entry for each change.
async fn write(
    postgres: &Postgres,
    database: &str,
    cluster: &ClusterIdentity,
    changes: Vec<Change>,
) {
    let mut writer = archive_db(postgres, WRITER, database, DEADLINE)
        .connect()
        .await
        .unwrap();
    let archived = writer.register_cluster(cluster).await.unwrap();

    let entries = (1..).zip(changes);
    let rows: Vec<_> = entries
        .flat_map(|(index, change)| archive_rows(index, 1_790_000_000_000, vec![change]))
        .collect();
    let before = ArchiveCursor::begin(&archived.cluster_id);
    let mut after = before;
    rows.iter().for_each(|row| after.add(row));

    writer
        .write(&archived, &before, &rows, &after, 1)
        .await
        .unwrap();
}

/// A command on this database, as this role.
fn command(
    postgres: &Postgres,
    name: &str,
    role: &str,
    database: &str,
    more: &[&str],
) -> Vec<String> {
    let file = |name: &str| postgres.path(name).display().to_string();
    let mut arguments = vec![
        name.to_owned(),
        "--url".to_owned(),
        postgres.url(role, database),
    ];
    arguments.extend(["--db-ca".to_owned(), file("ca.pem")]);
    arguments.extend(["--db-cert".to_owned(), file(&format!("{role}.pem"))]);
    arguments.extend(["--db-key".to_owned(), file(&format!("{role}-key.pem"))]);
    arguments.extend(["--db-password-file".to_owned(), file("password")]);
    arguments.extend(more.iter().map(|&text| text.to_owned()));
    arguments
}

fn export(postgres: &Postgres, database: &str, to: &Path, more: &[&str], expected: i32) -> Value {
    let more = [&["--to", to.to_str().unwrap()], more].concat();
    let arguments = command(postgres, "export", READER, database, &more);
    archive_json(
        &arguments.iter().map(String::as_str).collect::<Vec<_>>(),
        expected,
    )
}

#[test]
#[ignore = "needs Postgres"]
fn clusters_that_follow_each_other_are_exported_and_let_in_together() {
    let dir = tempfile::tempdir().unwrap();
    let postgres = Postgres::start(dir.path());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let to = dir.path().join("export.json");
    let first = identity(0x51);
    let restored = identity(0x52);

    // Alone in a database, the restored cluster does not know what was signed before.
    runtime.block_on(async {
        make_tables(&postgres, "alone").await;
        write(&postgres, "alone", &restored, vec![voted(BUSY, 7_301)]).await;
    });
    let report = export(&postgres, "alone", &to, &[], 3);
    let missing = report["missing"][0].as_str().unwrap();
    assert!(
        missing.contains(&BUSY.to_string()) && missing.contains("was restored"),
        "{report}"
    );
    assert_eq!(
        (&report["complete"], targets(&interchange(&to), &BUSY)),
        (&false.into(), [7_301].into())
    );

    runtime.block_on(async {
        make_tables(&postgres, "pair").await;
        let born = Change::ClusterInitialised(first.clone());
        let keys = [Change::KeyAdded(BUSY), Change::KeyAdded(IDLE)];
        let votes = [voted(BUSY, 640), voted(IDLE, 655)];
        write(
            &postgres,
            "pair",
            &first,
            [vec![born], keys.into(), votes.into()].concat(),
        )
        .await;
    });
    adopted(&postgres, &restored.cluster_id);
    runtime.block_on(write(
        &postgres,
        "pair",
        &restored,
        vec![voted(BUSY, 7_301)],
    ));

    let report = export(&postgres, "pair", &to, &[], 0);
    assert_eq!(
        (
            &report["complete"],
            report["missing"].as_array().unwrap().len()
        ),
        (&true.into(), 0),
        "{report}"
    );
    assert!(
        report["notes"][1].as_str().unwrap().contains("2026-09-21T"),
        "until when it knows: {report}"
    );
    let file = interchange(&to);
    assert_eq!(
        (targets(&file, &BUSY), targets(&file, &IDLE)),
        ([640, 7_301].into(), [655].into())
    );

    let alone = restored.cluster_id.to_string();
    let report = export(&postgres, "pair", &to, &["--lineage", &alone], 3);
    assert!(
        report["missing"][0]
            .as_str()
            .unwrap()
            .contains("without --lineage"),
        "{report}"
    );
}

/// A second cluster is adopted into a database that the first has written to.
fn adopted(postgres: &Postgres, cluster: &ClusterId) {
    let cluster = cluster.to_string();
    let arguments = command(postgres, "migrate", OWNER, "pair", &["--adopt", &cluster]);
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let clusters = || {
        postgres
            .sql("pair", "SELECT count(*) FROM consigner.clusters")
            .trim()
            .to_owned()
    };

    let (exit, stdout, stderr) = archive(&arguments);
    assert_eq!((exit, clusters().as_str()), (0, "2"), "{stdout} {stderr}");
    assert!(
        stderr.contains("both clusters may sign with: 2 (") && stderr.contains(&IDLE.to_string()),
        "{stderr}"
    );
    assert!(stderr.contains("must be stopped"), "{stderr}");

    assert_eq!(archive(&arguments).0, 0, "again: it is in already");
}
