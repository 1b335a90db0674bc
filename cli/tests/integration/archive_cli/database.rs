//! Runs docs/runbooks/postgres.md step by step, then checks its commands. All steps share one
//! cluster and one Postgres.

use super::{archive, archive_json, interchange, sign_steps, targets};
use crate::common::{binary, output, start_dev};
use consigner_rules::PublicKey;
use consigner_testkit::manual::block;
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::postgres::Postgres;
use consigner_testkit::process::command;
use consigner_testkit::wait::eventually;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

const ROLES: [&str; 3] = ["archive_owner", "archive_writer", "archive_reader"];

/// The manual's command with the role's certificate, which the test's server asks for.
fn as_role(role: &str, name: &str) -> String {
    let command = block(name).trim_end();
    format!("{command} --db-cert {role}.pem --db-key {role}-key.pem")
}

/// A directory in which the document's commands work unchanged.
struct Place {
    work: tempfile::TempDir,
    postgres: Postgres,
}

impl Place {
    fn new() -> Self {
        let work = tempfile::tempdir().unwrap();
        let (database, place) = (work.path().join("pg"), work.path().join("place"));
        std::fs::create_dir(&database).unwrap();
        std::fs::create_dir_all(place.join("bin")).unwrap();
        // The server's user must be able to reach its directory.
        let open = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        std::fs::set_permissions(work.path(), open).unwrap();

        let postgres = Postgres::start(&database);
        std::os::unix::fs::symlink(binary(), place.join("bin/consigner")).unwrap();

        for role in ROLES {
            postgres.issue(role, role);
            for file in [format!("{role}.pem"), format!("{role}-key.pem")] {
                std::fs::copy(postgres.path(&file), place.join(&file)).unwrap();
            }
        }
        std::fs::copy(postgres.path("ca.pem"), place.join("db-ca.pem")).unwrap();

        Self { work, postgres }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.work.path().join("place").join(name)
    }

    fn text(&self, name: &str) -> String {
        self.path(name).to_str().unwrap().to_owned()
    }

    fn address(&self) -> String {
        format!("localhost:{}", self.postgres.port)
    }

    /// Runs commands and returns their output.
    fn shell(&self, script: &str) -> String {
        let path = format!("{}:{}", self.text("bin"), std::env::var("PATH").unwrap());
        let mut command = command("/bin/sh");
        command
            .args(["-eu", "-c", script])
            .current_dir(self.path(""))
            .env("PATH", path);
        command
            .env("DB", self.address())
            .env("PGHOST", self.postgres.path("data"))
            .env("PGUSER", "postgres");
        let result = command
            .env("PGPORT", self.postgres.port.to_string())
            .output()
            .unwrap();

        let (out, err) = (
            String::from_utf8_lossy(&result.stdout),
            String::from_utf8_lossy(&result.stderr),
        );
        assert!(result.status.success(), "{script}: {out}\n{err}");
        out.into_owned()
    }

    /// The flags that name the database, for the readers' role.
    fn reader(&self) -> Vec<String> {
        let url = format!("postgres://archive_reader@{}/consigner", self.address());
        let files = [
            ("--db-ca", "db-ca.pem"),
            ("--db-cert", "archive_reader.pem"),
            ("--db-key", "archive_reader-key.pem"),
            ("--db-password-file", "archive_reader.password"),
        ];
        let files = files
            .iter()
            .flat_map(|(flag, file)| [(*flag).to_owned(), self.text(file)]);
        ["--url".to_owned(), url].into_iter().chain(files).collect()
    }

    fn on_reader<'a>(reader: &'a [String], before: &[&'a str], after: &[&'a str]) -> Vec<&'a str> {
        let flags = reader.iter().map(String::as_str);
        before
            .iter()
            .copied()
            .chain(flags)
            .chain(after.iter().copied())
            .collect()
    }

    fn dev(&self) -> String {
        self.text("cluster")
    }

    /// Waits until the database has this many votes and no node holds a row any more. A node's row
    /// count may be a second old, and so predate the votes.
    fn until_archived(&self, votes: usize) {
        let (dev, reader) = (self.dev(), self.reader());
        let show = Self::on_reader(
            &reader,
            &["show"],
            &["--kind", "attestation", "--since", "1d", "--json"],
        );
        eventually("votes in the archive", || {
            (archive(&show).1.lines().count() == votes).then_some(())
        });

        let head = self
            .postgres
            .sql("consigner", "SELECT max(last_index) FROM consigner.batches");
        let head: u64 = head.trim().parse().unwrap();

        eventually("an archive that has everything", || {
            let (exit, stdout, _) = archive(&["status", "--dir", &dev, "--json"]);
            let status: Value = serde_json::from_str(&stdout).ok()?;
            let nodes = status["nodes"].as_array()?;
            let empty = |node: &Value| {
                let view = &node["archive"];
                let is_purged = view["outbox"]["since"]
                    .as_u64()
                    .is_some_and(|since| since >= head);
                is_purged && view["outbox"]["rows"] == 0 && view["exporter"]["lag_entries"] == 0
            };
            (exit == 0 && nodes.len() == 3 && nodes.iter().all(empty)).then_some(())
        });
    }
}

#[test]
#[ignore = "needs Postgres"]
fn the_archive_as_its_document_sets_it_up() {
    let place = Place::new();
    place.shell(block("postgres: roles"));
    place.shell(&as_role("archive_owner", "postgres: migrate"));

    // The nodes must keep no copy, or the test could not show what is read from the database and
    // lost with it.
    let section = json!({"postgres": {
        "url": format!("postgres://archive_writer@{}/consigner", place.address()),
        "ca": place.path("db-ca.pem"),
        "cert": place.path("archive_writer.pem"),
        "key": place.path("archive_writer-key.pem"),
        "password-file": place.path("archive_writer.password"),
        "keep-confirmed-hours": 0,
    }});
    std::fs::write(place.path("archive.yaml"), format!("archive: {section}\n")).unwrap();

    let (port, dev_dir, overlay) = (
        reserve_nodes(3).to_string(),
        place.path("cluster"),
        place.text("archive.yaml"),
    );
    let arguments = [
        "--base-port",
        &port,
        "--validators",
        "2",
        "--config-overlay",
        &overlay,
    ];
    let mut dev = start_dev(&dev_dir, &arguments);
    dev.until_ready();
    until_rules_3(&place.dev());

    let key = sign_steps(&dev_dir, 1..=4);
    place.until_archived(4);

    let printed = place.shell(block("postgres: check"))
        + &place.shell(&as_role("archive_reader", "archive: verify"));
    assert!(
        printed.contains("postgres") && printed.contains("the hash chain is intact"),
        "{printed}"
    );
    assert!(printed.contains("the live cluster agrees"), "{printed}");

    shown(&place, key);
    exported(&place, key);
    imported(&place);
    tampered(&place);
    doctored(&place);
    dropped(&place, key);
    replaced(&place);
}

/// A new cluster starts with older rules, under which rows do not name the node that was asked.
fn until_rules_3(dev: &str) {
    eventually("rules that name the node", || {
        let (_, stdout, _) = output(&["cluster", "status", "--dir", dev, "--json"]);
        let status: Value = serde_json::from_str(&stdout).ok()?;
        let nodes = status["nodes"].as_array()?;
        nodes
            .iter()
            .all(|node| node["status"]["rules"].as_u64() >= Some(3))
            .then_some(())
    });
}

/// What was signed, through which node, for which client.
fn shown(place: &Place, key: PublicKey) {
    let reader = place.reader();
    let key = key.to_string();
    let arguments = [
        "--pubkey",
        &key,
        "--kind",
        "attestation",
        "--since",
        "1d",
        "--json",
    ];
    let (exit, stdout, stderr) = archive(&Place::on_reader(&reader, &["show"], &arguments));
    assert_eq!(exit, 0, "{stderr}");

    let rows: Vec<Value> = stdout
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(rows.len(), 4, "{stdout}");
    assert!(
        rows.iter()
            .all(|row| row["what"] == "signed" && row["pubkey"] == key.as_str()),
        "{stdout}"
    );
    assert!(
        rows.iter()
            .all(|row| row["node"].is_u64() && row["client"].is_string()),
        "{stdout}"
    );

    let epoch = rows[2]["target_epoch"].as_str().unwrap();
    let (exit, stdout, _) = archive(&Place::on_reader(&reader, &["show"], &["--epoch", epoch]));
    assert!(
        exit == 0 && stdout.contains("agreed attestation") && stdout.lines().count() == 2,
        "{stdout}"
    );

    // The nodes have purged the row, so this answer comes from the database.
    let (exit, stdout, stderr) = output(&[
        "history",
        "explain",
        "--dir",
        &place.dev(),
        "--pubkey",
        &key,
        "--epoch",
        epoch,
    ]);
    assert!(
        exit == 0 && stdout.contains("Attestation: signed"),
        "{stdout}{stderr}"
    );

    let (exit, _, stderr) = archive(&Place::on_reader(
        &reader,
        &["show"],
        &["--client", "nobody"],
    ));
    assert!(exit == 0 && stderr.contains("no rows match"), "{stderr}");
}

/// Exports the complete interchange, although no node has its rows: from the cluster, and from the
/// database alone.
fn exported(place: &Place, key: PublicKey) {
    let (dev, reader) = (place.dev(), place.reader());
    let (live, alone) = (place.text("live.json"), place.text("alone.json"));
    let (exit, stdout, stderr) = output(&[
        "history",
        "export",
        "--dir",
        &dev,
        "--complete",
        "--to",
        &live,
        "--json",
    ]);
    assert_eq!(exit, 0, "{stdout} {stderr}");
    let live_report: Value = serde_json::from_str(&stdout).unwrap();
    assert_eq!(
        (
            &live_report["complete"],
            &live_report["complete_from_log_index"]
        ),
        (&true.into(), &"1".into())
    );

    let database_report = archive_json(
        &Place::on_reader(&reader, &["export"], &["--to", &alone]),
        0,
    );
    assert_eq!(
        (
            &database_report["complete"],
            database_report["missing"].as_array().unwrap().len()
        ),
        (&true.into(), 0)
    );

    let (live, alone) = (
        interchange(Path::new(&live)),
        interchange(Path::new(&alone)),
    );
    assert_eq!(
        targets(&live, &key).len(),
        4,
        "every one, not only the newest"
    );
    assert_eq!(targets(&live, &key), targets(&alone, &key));
    assert_eq!(live.reduce(), alone.reduce());

    let (file, pubkey) = (place.text("one.json"), key.to_string());
    let flags = ["--to", &file, "--pubkey", &pubkey];
    archive_json(&Place::on_reader(&reader, &["export"], &flags), 0);
    let one = interchange(Path::new(&file));
    assert_eq!(one.validators().len(), 1);
    assert_eq!(one.validators()[&key], alone.validators()[&key]);
}

/// Imports the views as if they were Web3Signer's database; the cluster already knows all their
/// records.
fn imported(place: &Place) {
    let (dev, reader) = (place.dev(), place.reader());
    let url = format!("{}?options=-csearch_path%3Dweb3signer", reader[1]);
    let mut arguments = vec!["history", "import", "--dir", &dev, "--web3signer-db", &url];
    arguments.extend(reader[2..].iter().map(String::as_str));

    let (exit, stdout, stderr) = output(&arguments);
    assert_eq!(exit, 0, "{stdout} {stderr}");
    assert!(
        stdout
            .lines()
            .filter(|line| line.contains("0x"))
            .all(|line| line.contains("unchanged")),
        "{stdout}"
    );
}

/// Alters a number in one row and a word in another. Both are detected and named, then undone.
fn tampered(place: &Place) {
    let (dev, reader) = (place.dev(), place.reader());
    let arguments = Place::on_reader(&reader, &["verify"], &["--dir", &dev]);
    let change = |table: &str, what: &str| {
        let first = format!("(SELECT min(log_index) FROM consigner.{table})");
        let set = format!(
            "UPDATE consigner.{table} SET {what} WHERE log_index = {first} RETURNING log_index"
        );
        place
            .postgres
            .sql("consigner", &set)
            .lines()
            .next()
            .unwrap()
            .trim()
            .to_owned()
    };

    let broken = || {
        let (exit, stdout, stderr) = archive(&arguments);
        assert_eq!(exit, 1, "{stdout} {stderr}");
        assert!(
            stdout.contains("BROKEN") && stdout.contains("is DAMAGED"),
            "{stdout}"
        );
        stdout
    };

    change(
        "signed_attestations",
        "target_epoch = target_epoch + 1000000",
    );
    let findings = broken();
    // Such a row consists only of its columns: the chain identifies the altered batch, and the
    // cluster the validator.
    assert!(
        findings.contains("batch (")
            && findings.contains("INVENTED")
            && findings.contains("target epoch"),
        "{findings}"
    );
    change(
        "signed_attestations",
        "target_epoch = target_epoch - 1000000",
    );

    let index = change("key_events", "kind = kind || '!'");
    let findings = broken();
    assert!(
        findings.contains("key_events") && findings.contains(&index),
        "{index}: {findings}"
    );
    change("key_events", "kind = rtrim(kind, '!')");

    let (exit, stdout, stderr) = archive(&arguments);
    assert_eq!(exit, 0, "{stdout} {stderr}");
}

fn doctored(place: &Place) {
    let (_, stdout, _) = output(&["doctor", "--dir", &place.dev(), "--json"]);
    let report: Value = serde_json::from_str(&stdout).unwrap();
    let findings = report["findings"].as_array().unwrap();
    for id in [
        "tls.archive",
        "archive.kept",
        "archive.equal",
        "archive.lag",
    ] {
        let finding = findings
            .iter()
            .find(|finding| finding["id"] == id)
            .unwrap_or_else(|| panic!("{id}: {stdout}"));
        assert_eq!(finding["status"], "PASS", "{finding}");
    }
}

/// The database is lost. Rows that the nodes dropped after its confirmation become a gap, which is
/// always reported and still protected.
fn dropped(place: &Place, key: PublicKey) {
    let (dev, reader) = (place.dev(), place.reader());
    place
        .postgres
        .sql("consigner", "DROP TABLE consigner.refusals CASCADE");
    let (exit, stdout, stderr) = archive(&["backfill", "--dir", &dev]);
    assert!(
        exit == 1 && stderr.contains("table consigner.refusals is missing; restore"),
        "{stdout} {stderr}"
    );

    place
        .postgres
        .sql("postgres", "DROP DATABASE consigner WITH (FORCE)");
    sign_steps(&place.path("cluster"), 5..=5);
    place
        .postgres
        .sql("postgres", "CREATE DATABASE consigner OWNER archive_owner");
    place.shell(&as_role("archive_owner", "postgres: migrate"));
    eventually("a word about what is missing", || {
        let (exit, stdout, _) = archive(&["status", "--dir", &dev]);
        (exit == 0 && stdout.contains("GAP: the rows for log indexes 1 to")).then_some(())
    });

    let report = archive_json(&["backfill", "--dir", &dev, "--accept-gap"], 0);
    assert_eq!(
        report["done"]["gaps"].as_array().unwrap().len(),
        0,
        "it is not written twice: {report}"
    );

    sign_steps(&place.path("cluster"), 6..=6);
    place.until_archived(2);
    let (exit, stdout, stderr) = archive(&Place::on_reader(&reader, &["verify"], &["--dir", &dev]));
    assert_eq!(exit, 3, "{stdout} {stderr}");
    assert!(
        stdout.contains("GAP") && stdout.contains("the live cluster agrees"),
        "{stdout}"
    );

    let alone = place.text("after.json");
    let report = archive_json(
        &Place::on_reader(&reader, &["export"], &["--to", &alone]),
        3,
    );
    assert_eq!(report["missing"].as_array().unwrap().len(), 1, "{report}");

    let (live, minimal) = (place.text("live.json"), place.text("minimal.json"));
    assert_eq!(
        output(&[
            "history",
            "export",
            "--dir",
            &dev,
            "--complete",
            "--to",
            &live
        ])
        .0,
        3,
        "and says so"
    );
    assert_eq!(
        output(&["history", "export", "--dir", &dev, "--to", &minimal]).0,
        0
    );

    let minimal = interchange(Path::new(&minimal));
    for file in [&live, &alone] {
        let file = interchange(Path::new(file));
        assert_eq!(
            targets(&file, &key).last(),
            targets(&minimal, &key).last(),
            "nothing below the newest is open"
        );
    }
}

/// Another cluster was adopted and writes, and this one still runs.
fn replaced(place: &Place) {
    place.postgres.sql(
        "consigner",
        "INSERT INTO consigner.clusters (cluster_id, network, genesis_validators_root, adopted)
             SELECT decode(repeat('2e', 16), 'hex'), network, genesis_validators_root, true FROM consigner.clusters;
         INSERT INTO consigner.batches
             (cluster, after_index, last_index, rows, rows_after, chain_before, chain_after, written_by)
             SELECT id, 0, 1, 0, 0, chain, chain, 1
             FROM consigner.clusters, sha256('consigner archive 1'::bytea || cluster_id) AS chain WHERE adopted",
    );

    let (exit, stdout, stderr) = archive(&Place::on_reader(
        &place.reader(),
        &["verify"],
        &["--dir", &place.dev()],
    ));
    assert!(
        exit == 1 && stdout.contains("REPLACED") && stdout.contains(&"2e".repeat(16)),
        "{stdout} {stderr}"
    );
    assert!(!stdout.contains("BROKEN"), "{stdout}");
}
