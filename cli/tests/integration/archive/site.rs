//! A development cluster that archives to the test's Postgres, with helpers to query both.

use crate::archive_db::archive_db;
use crate::common::{START, STOP, attestation, deployment, mainnet, output, start_dev};
use consigner_client::ClusterClient;
use consigner_dev::faults;
use consigner_dev::signing::{Chain, Signed, public_keys, sign};
use consigner_postgres::archive::{Archive, Roles, migrate, verify};
use consigner_rules::PublicKey;
use consigner_testkit::cluster::Dev;
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::postgres::{OWNER, PASSWORD, Postgres, READER, WRITER};
use consigner_testkit::wait::Deadline;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long anything may take on a loaded machine; pauses between the exporter's tries are part of
/// it.
pub const DEADLINE: Duration = Duration::from_secs(120);

/// The target of the first `common::attestation`, counted from the newest fork.
const FIRST_TARGET: u64 = 10;

pub struct Site<'p> {
    postgres: &'p Postgres,
    dir: tempfile::TempDir,
    dev: Dev,
    chain: Chain,
    key: PublicKey,
    /// Attestations that were acknowledged.
    signed: u64,
}

impl<'p> Site<'p> {
    pub async fn start(postgres: &'p Postgres, url: &str, binding: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        secret(&postgres.path("archive-password"), PASSWORD);
        let overlay = overlay(postgres, dir.path(), url, binding);

        let port = reserve_nodes(3).to_string();
        let arguments = [
            "--base-port",
            &port,
            "--validators",
            "1",
            "--config-overlay",
            overlay.to_str().unwrap(),
        ];
        let cluster = dir.path().join("cluster");
        let mut dev = start_dev(&cluster, &arguments);
        dev.until_ready();

        let keys = public_keys(
            &deployment(&cluster)
                .signer(2)
                .unwrap()
                .following_redirects(true),
        )
        .await
        .unwrap();
        Self {
            postgres,
            dir,
            dev,
            chain: mainnet(),
            key: keys[0],
            signed: 0,
        }
    }

    /// Restarts the cluster with another database connection.
    pub async fn restart_with(&mut self, url: &str, binding: &str) {
        self.dev.signal(Signal::TERM);
        assert_eq!(
            self.dev.ended(STOP).code(),
            Some(0),
            "{:#?}",
            self.dev.printed
        );

        let overlay = overlay(self.postgres, self.dir.path(), url, binding);
        self.dev = start_dev(
            &self.dir(),
            &["--config-overlay", overlay.to_str().unwrap()],
        );
        self.dev.until_ready();
    }

    pub fn dir(&self) -> PathBuf {
        self.dir.path().join("cluster")
    }

    pub fn text(&self) -> &'static str {
        // Leaks only a few strings per test.
        Box::leak(self.dir().to_str().unwrap().to_owned().into_boxed_str())
    }

    pub fn admin(&self) -> ClusterClient {
        deployment(&self.dir()).admin().unwrap()
    }

    pub const fn signed(&self) -> u64 {
        self.signed
    }

    pub fn password(&self, text: &str) {
        secret(&self.postgres.path("archive-password"), text);
    }

    /// Signs `count` attestations; each must succeed, with or without a database.
    pub async fn sign(&mut self, count: u64) {
        let signer = deployment(&self.dir())
            .signer(2)
            .unwrap()
            .following_redirects(true);
        for _ in 0..count {
            let duty = attestation(&self.chain, self.key, self.signed, 1);
            let until = Instant::now() + START;
            loop {
                match sign(&signer, &duty).await {
                    Ok(Signed::Signature(_)) => break,
                    // While leadership moves.
                    Ok(_) | Err(_) if Instant::now() < until => {
                        tokio::time::sleep(Duration::from_millis(50)).await
                    }
                    other => panic!("not signed: {other:?}"),
                }
            }
            self.signed += 1;
        }
    }

    /// Waits until `consigner archive status` succeeds and prints this text.
    pub async fn until_status_says(&self, text: &str) {
        let deadline = Deadline::default();
        loop {
            let (code, stdout, stderr) = output(&["archive", "status", "--dir", self.text()]);
            if code == 0 && stdout.contains(text) {
                return;
            }
            deadline
                .pause(format!("no {text:?}: {stdout}{stderr}"))
                .await;
        }
    }

    pub async fn leader(&self) -> u64 {
        faults::leader(&self.admin()).await.unwrap()
    }

    /// `GET /admin/v1/archive` of the leader.
    pub async fn view(&self) -> Value {
        let deadline = Deadline::default();
        loop {
            let admin = self.admin();
            for endpoint in admin.endpoints() {
                let Ok(answer) = admin
                    .only(endpoint)
                    .get_json("/admin/v1/archive", START)
                    .await
                else {
                    continue;
                };
                let Ok(view) = answer.json::<Value>() else {
                    continue;
                };
                if view["leader"] == true {
                    return view;
                }
            }
            deadline.pause("no leader").await;
        }
    }

    pub async fn status(&self) -> Value {
        self.view().await["exporter"].clone()
    }

    /// Waits until the leader reports why it does not export.
    pub async fn paused(&self, class: &str, reason: &str) {
        let deadline = Deadline::default();
        loop {
            let status = self.status().await;
            let text = status["trouble"]["reason"].as_str().unwrap_or_default();
            if status["trouble"]["class"] == class && text.contains(reason) {
                assert_eq!(status["state"], "paused");
                return;
            }
            deadline
                .pause(format!("no trouble {class} with {reason:?}: {status:#}"))
                .await;
        }
    }

    /// Waits until everything that was signed is in the database, once, and the cluster agrees.
    pub async fn archived(&self) {
        let deadline = Deadline::default();
        loop {
            // The database is read first: rows arrive there before the exporter reports them, and
            // before the cursor moves.
            let head = self.holds_all().then(|| self.head()).flatten();
            let view = self.view().await;
            let status = &view["exporter"];
            let is_agreed = head.is_some_and(|head| view["mark"]["index"] == head);
            if is_agreed && status["state"] == "exporting" && status["head"] == view["mark"] {
                return;
            }

            let found = self.found();
            deadline
                .pause(format!(
                    "{found:?} of {} attestations are there: {view:#}",
                    self.signed
                ))
                .await;
        }
    }

    /// The log index up to which the database has everything.
    fn head(&self) -> Option<u64> {
        self.postgres
            .try_sql("archive", "SELECT max(last_index) FROM consigner.batches")
            .ok()?
            .trim()
            .parse()
            .ok()
    }

    /// Every attestation has a target of its own, one higher than the one before.
    fn holds_all(&self) -> bool {
        let Some((count, targets)) = self.found() else {
            return false;
        };
        // A request that was sent twice may be recorded twice. The verification shows that no row
        // is duplicated.
        let newest = self.signed == targets.1 + 1 - self.first_target()
            && count == targets.1 + 1 - targets.0;
        newest && count == self.signed
    }

    fn first_target(&self) -> u64 {
        self.chain.newest_fork_epoch() + FIRST_TARGET
    }

    /// The number of attestations, and their lowest and highest target.
    fn found(&self) -> Option<(u64, (u64, u64))> {
        let question = "SELECT count(DISTINCT target_epoch), min(target_epoch), max(target_epoch) FROM consigner.signed_attestations";
        let text = self.postgres.try_sql("archive", question).ok()?;
        let mut numbers = text.trim().split(',').map(|number| number.parse().ok());
        Some((numbers.next()??, (numbers.next()??, numbers.next()??)))
    }

    pub async fn lineage(&self) -> String {
        let text = std::fs::read_to_string(self.dir().join("node1/config.yaml")).unwrap();
        let line = text
            .lines()
            .skip_while(|line| !line.starts_with("cluster:"))
            .find(|line| line.contains("id:"));
        line.unwrap()
            .split(':')
            .nth(1)
            .unwrap()
            .trim()
            .trim_matches(['"', '\''])
            .trim_start_matches("0x")
            .to_owned()
    }

    /// Creates the tables.
    pub async fn migrate(&self) {
        let roles = Roles {
            writer: Some(WRITER.to_owned()),
            reader: Some(READER.to_owned()),
        };
        migrate::apply(&mut self.connect(OWNER).await, &roles)
            .await
            .unwrap();
    }

    /// Asserts that nothing is missing, altered or duplicated, and that the archive is at the
    /// cluster's cursor.
    pub async fn verified(&self) {
        let mut archive = self.connect(READER).await;
        let lineages = archive.clusters().await.unwrap();
        let deadline = Deadline::default();
        // Nodes anchor their audit logs at any time, so head and cursor can move between the two
        // reads.
        loop {
            let report = verify(&mut archive, &lineages[0], None, |_, _| ())
                .await
                .unwrap();
            assert!(report.is_complete(), "{report:#?}");

            let head = report.head.unwrap();
            let view = self.view().await;
            if view["mark"]["index"] == head.index {
                assert_eq!(head.chain.to_string(), view["mark"]["chain"], "{view:#}");
                return;
            }
            deadline
                .pause(format!("the archive ends at {head:?}: {view:#}"))
                .await;
        }
    }

    /// `POST /admin/v1/archive/backfill` at the leader: status and body.
    pub async fn backfill(&self, accept_gap: bool) -> (u16, String) {
        let deadline = Deadline::default();
        loop {
            for endpoint in self.admin().endpoints() {
                let body = json!({ "accept_gap": accept_gap }).to_string();
                let result = self
                    .admin()
                    .only(endpoint)
                    .post_json("/admin/v1/archive/backfill", body, START)
                    .await;
                let Ok(answer) = result else { continue };
                if answer.response.status != 503 {
                    let text = String::from_utf8_lossy(&answer.response.body).into_owned();
                    return (answer.response.status.as_u16(), text);
                }
            }
            deadline.pause("no leader fills it").await;
        }
    }

    async fn connect(&self, role: &str) -> Archive {
        archive_db(self.postgres, role, "archive", DEADLINE)
            .connect()
            .await
            .unwrap()
    }
}

fn overlay(postgres: &Postgres, dir: &Path, url: &str, binding: &str) -> PathBuf {
    let file = |name: &str| postgres.path(name).display().to_string();
    let text = format!(
        "archive:\n  postgres:\n    url: \"{url}\"\n    ca: {ca}\n    cert: {cert}\n    key: {key}\n    \
         password-file: {password}\n    channel-binding: {binding}\n    flush-interval: 200ms\n",
        ca = file("ca.pem"),
        cert = file(&format!("{WRITER}.pem")),
        key = file(&format!("{WRITER}-key.pem")),
        password = file("archive-password"),
    );
    let overlay = dir.join("overlay.yaml");
    std::fs::write(&overlay, text).unwrap();
    overlay
}

fn secret(path: &Path, text: &str) {
    std::fs::write(path, text).unwrap();
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600)).unwrap();
}
