//! `consigner keys take-over` and `hand-back` between a live Web3Signer database and a cluster:
//! killed at each of their steps, while both signers are asked for the same duties.

use super::dev;
use super::web3signer::{DATABASE, SCHEMA};
use crate::common::{self, START, attestation, consigner, deployment, mainnet, patiently};
use consigner_base::time::now_ms;
use consigner_client::ClusterClient;
use consigner_dev::signing::{Chain, Signed};
use consigner_keys::SecretKey;
use consigner_keys::development::interop_secret;
use consigner_keys::keystore::{Kdf, Keystore, Password};
use consigner_rules::{PublicKey, Root};
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::postgres::{PASSWORD, Postgres, ROLE};
use consigner_testkit::process::Process;
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tempfile::TempDir;

/// Imitates Web3Signer's slashing check, in one transaction per validator: it signs what it has
/// inserted.
const ATTEST: &str = "
CREATE PROCEDURE attest(source numeric, target numeric, root bytea) LANGUAGE plpgsql AS $$
DECLARE validator integer;
BEGIN
    FOR validator IN SELECT id FROM validators ORDER BY id LOOP
        PERFORM pg_advisory_xact_lock(1, validator);
        IF (SELECT enabled FROM validators WHERE id = validator)
            AND NOT EXISTS (SELECT FROM metadata WHERE greatest(source, target) >= high_watermark_epoch)
            AND NOT EXISTS (SELECT FROM low_watermarks WHERE validator_id = validator
                AND (source < source_epoch OR target < target_epoch))
            AND NOT EXISTS (SELECT FROM signed_attestations WHERE validator_id = validator
                AND (target_epoch = target AND signing_root IS DISTINCT FROM root
                    OR source_epoch < source AND target_epoch > target
                    OR source_epoch > source AND target_epoch < target))
        THEN
            INSERT INTO signed_attestations (validator_id, source_epoch, target_epoch, signing_root)
                VALUES (validator, source, target, root) ON CONFLICT DO NOTHING;
            INSERT INTO low_watermarks AS low (validator_id, source_epoch, target_epoch)
                VALUES (validator, source, target)
                ON CONFLICT (validator_id) DO UPDATE SET source_epoch = coalesce(low.source_epoch, source),
                    target_epoch = coalesce(low.target_epoch, target);
        END IF;
        COMMIT;
    END LOOP;
END $$;
GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO signer;
GRANT USAGE ON ALL SEQUENCES IN SCHEMA public TO signer;
REVOKE CREATE ON SCHEMA public FROM PUBLIC;";

/// What Web3Signer is asked to sign; the cluster is asked for something else.
const THEIRS: &str = "sha256('theirs')";

/// The database of a Web3Signer that has these validators.
pub fn create_database(postgres: &Postgres, root: Root, keys: &[PublicKey]) {
    let bytes = |bytes: &[u8]| format!("'\\x{}'", hex::encode(bytes));

    postgres.sql(
        "postgres",
        &format!("CREATE ROLE {ROLE} LOGIN PASSWORD '{PASSWORD}'"),
    );
    postgres.sql("postgres", &format!("CREATE DATABASE {DATABASE}"));
    postgres.sql(DATABASE, SCHEMA);
    postgres.sql(DATABASE, ATTEST);
    postgres.sql(
        DATABASE,
        &format!(
            "INSERT INTO metadata VALUES (1, {})",
            bytes(root.as_bytes())
        ),
    );

    // A statement is one argument of `psql`, which may have 128 KiB.
    for keys in keys.chunks(1_000) {
        let rows: Vec<_> = keys
            .iter()
            .map(|key| format!("({})", bytes(key.as_bytes())))
            .collect();
        postgres.sql(
            DATABASE,
            &format!(
                "INSERT INTO validators (public_key) VALUES {}",
                rows.join(",")
            ),
        );
    }
}

/// Two signers of the same validators.
struct Site {
    dir: String,
    /// Flags that name the keystores.
    source: [String; 4],
    postgres: Postgres,
    signer: ClusterClient,
    chain: Chain,
    keys: Vec<PublicKey>,
    /// The operator's files.
    files: TempDir,
    /// The node's and the database's. Last, so that the database stops first.
    _data: [TempDir; 2],
}

type Duties = BTreeSet<(PublicKey, u64)>;

impl Site {
    /// Starts the database and the cluster's node, which runs until it is dropped.
    fn start<Node>(start_node: fn(&Path) -> Node) -> (Self, Node) {
        let dir = tempfile::tempdir().unwrap();
        let files = tempfile::tempdir().unwrap();
        let server = tempfile::tempdir().unwrap();
        let postgres = Postgres::start(server.path());
        let node = start_node(dir.path());

        let secrets: Vec<SecretKey> = (0..5)
            .map(|number| interop_secret(2_000 + number))
            .collect();
        let write = |name: &str, text: &str| {
            let file = files.path().join(name);
            std::fs::write(&file, text).unwrap();
            std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
        };
        write("password", "correct horse battery");
        std::fs::create_dir(files.path().join("keys")).unwrap();
        for (number, secret) in secrets.iter().enumerate() {
            let password = Password::new("correct horse battery");
            let keystore = Keystore::encrypt(
                secret,
                &password,
                "m/12381/3600/0/0/0",
                Kdf::Pbkdf2 { c: 2 },
            )
            .unwrap();
            write(&format!("keys/keystore-{number}.json"), &keystore.to_json());
        }

        let keys: Vec<PublicKey> = secrets.iter().map(SecretKey::public_key).collect();
        let chain = mainnet();
        let root = chain.network().genesis_validators_root().unwrap();
        create_database(&postgres, root, &keys);

        let signer = deployment(dir.path())
            .signer(1)
            .unwrap()
            .following_redirects(true);
        let text = |path: &Path| path.to_str().unwrap().to_owned();
        let from = text(&files.path().join("keys"));
        let password = text(&files.path().join("password"));
        let source = [
            "--from".to_owned(),
            from,
            "--password-file".to_owned(),
            password,
        ];
        let site = Self {
            dir: text(dir.path()),
            source,
            postgres,
            signer,
            chain,
            keys,
            files,
            _data: [dir, server],
        };
        (site, node)
    }

    fn command(&self, name: &str, more: &[&str]) -> Command {
        let mut command = consigner();
        command.args([
            "keys",
            name,
            "--dir",
            &self.dir,
            "--web3signer-db",
            &self.postgres.url(ROLE, DATABASE),
        ]);
        for (flag, file) in [
            ("--db-ca", "ca.pem"),
            ("--db-cert", "signer.pem"),
            ("--db-key", "signer-key.pem"),
            ("--db-password-file", "password"),
        ] {
            command.arg(flag).arg(self.postgres.path(file));
        }
        command.args(more).stdin(Stdio::null());
        command
    }

    /// Runs the command; returns its exit code and all output.
    fn run(&self, name: &str, more: &[&str]) -> (i32, String) {
        let output = self.command(name, more).output().unwrap();
        let printed = [output.stdout, output.stderr].concat();
        (
            output.status.code().unwrap_or(-1),
            String::from_utf8(printed).unwrap(),
        )
    }

    /// Asks both signers concurrently to attest in an epoch with every validator. Returns the
    /// duties that the cluster signed.
    async fn attest(self: &Arc<Self>, step: u64) -> Duties {
        let target = self.target(step);
        let site = Arc::clone(self);
        let call = format!("CALL attest({}, {target}, {THEIRS})", target - 1);
        let there = tokio::task::spawn_blocking(move || site.postgres.sql(DATABASE, &call));

        let mut here = Duties::new();
        for key in &self.keys {
            let answer = patiently(&self.signer, &attestation(&self.chain, *key, step, 1)).await;
            if matches!(answer, Signed::Signature(_)) {
                here.insert((*key, target));
            }
        }

        there.await.unwrap();
        here
    }

    /// As [`attestation`] counts.
    fn target(&self, step: u64) -> u64 {
        self.chain.newest_fork_epoch() + 10 + step
    }

    /// All that Web3Signer has signed.
    fn signed_there(&self) -> Duties {
        let question = format!(
            "SELECT encode(public_key, 'hex'), target_epoch FROM signed_attestations
             JOIN validators v ON v.id = validator_id WHERE signing_root = {THEIRS}"
        );
        let rows = self.postgres.sql(DATABASE, &question);
        let row = |line: &str| {
            let (key, target) = line.split_once(',').unwrap();
            (key.parse().unwrap(), target.parse().unwrap())
        };
        rows.lines().map(row).collect()
    }

    /// Every validator's duty of an epoch.
    fn all(&self, step: u64) -> Duties {
        self.keys
            .iter()
            .map(|key| (*key, self.target(step)))
            .collect()
    }

    /// Runs the command while both signers are asked for one epoch after another. Kills it after
    /// one line of output, then after two, and so on, until it ends by itself. Returns what the
    /// cluster signed, and the next epoch.
    async fn through_kills(
        self: &Arc<Self>,
        step: u64,
        name: &str,
        more: &[&str],
    ) -> (Duties, u64) {
        let ended = Arc::new(AtomicBool::new(false));
        let stop = Arc::clone(&ended);
        let site = Arc::clone(self);
        let duties = tokio::spawn(async move {
            let mut signed = Duties::new();
            let mut step = step;
            while !stop.load(Ordering::Relaxed) {
                signed.extend(site.attest(step).await);
                step += 1;
            }
            (signed, step)
        });

        for lines in 1.. {
            let mut child = self
                .command(name, more)
                .stdout(Stdio::null())
                .stderr(Stdio::piped())
                .spawn()
                .unwrap();
            let printed = BufReader::new(child.stderr.take().unwrap()).lines();
            let printed: Vec<String> = printed.take(lines).map(Result::unwrap).collect();
            let _over_already = child.kill();
            // No code: it was killed.
            if let Some(code) = child.wait().unwrap().code() {
                assert_eq!(code, 0, "{name}: {printed:#?}");
                break;
            }
        }

        ended.store(true, Ordering::Relaxed);
        tokio::time::timeout(START, duties).await.unwrap().unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Postgres"]
async fn validators_move_over_and_back_through_kills_and_nobody_signs_twice() {
    let (site, _node) = Site::start(dev);
    let site = Arc::new(site);
    let source: Vec<&str> = site.source.iter().map(String::as_str).collect();
    let take_over = [&source[..], &["--yes"]].concat();

    let mut here = site.attest(0).await;
    assert_eq!((here.len(), site.signed_there()), (0, site.all(0)));

    let dry_run = [&source[..], &["--dry-run"]].concat();
    let (code, printed) = site.run("take-over", &dry_run);
    assert_eq!(code, 1, "{printed}");
    let cure = printed
        .lines()
        .find_map(|line| Some(line.split_once("this once: ")?.1))
        .unwrap();

    site.postgres.sql(DATABASE, cure);
    let (code, printed) = site.run("take-over", &dry_run);
    assert!(code == 0 && printed.contains("5 moves"), "{code} {printed}");

    let (code, printed) = site.run("take-over", &source);
    assert!(
        code == 2 && printed.contains("--yes"),
        "nobody can be asked: {code} {printed}"
    );

    assert!(
        site.attest(1).await.is_empty() && site.signed_there().is_superset(&site.all(1)),
        "nothing has moved"
    );

    let (signed, step) = site.through_kills(2, "take-over", &take_over).await;
    here.extend(signed);
    let last = site.attest(step).await;
    assert_eq!(last, site.all(step), "every validator signs here");
    assert!(site.signed_there().is_disjoint(&last), "and none there");
    here.extend(last);

    // As if the answer to an import had been lost a moment ago.
    let insert_moves = format!(
        "INSERT INTO consigner_moves (validator_id, cluster, asked_at) SELECT id, '{}', now() FROM validators
         ON CONFLICT (validator_id) DO UPDATE SET asked_at = now()",
        site.signer.instance().unwrap()
    );
    site.postgres.sql(DATABASE, &insert_moves);

    let names: Vec<String> = site.keys.iter().map(ToString::to_string).collect();
    let hand_back: Vec<&str> = names.iter().map(String::as_str).chain(["--yes"]).collect();
    let (code, printed) = site.run("hand-back", &hand_back);
    assert!(
        code == 1 && printed.contains("may still deliver this key to the cluster"),
        "{code} {printed}"
    );

    assert_eq!(
        site.attest(step + 1).await,
        site.all(step + 1),
        "they sign on here"
    );
    here.extend(site.all(step + 1));

    site.postgres.sql(
        DATABASE,
        "UPDATE consigner_moves SET asked_at = asked_at - interval '10 minutes'",
    );

    let (signed, step) = site.through_kills(step + 2, "hand-back", &hand_back).await;
    here.extend(signed);
    assert!(site.attest(step).await.is_empty(), "none signs here");
    assert!(
        site.signed_there().is_superset(&site.all(step)),
        "and every one there"
    );

    let (code, printed) = site.run("take-over", &take_over);
    assert!(
        code == 0 && printed.contains("5 moved"),
        "over once more: {code} {printed}"
    );

    let unfinished = site.postgres.sql(
        DATABASE,
        "SELECT count(*) FROM consigner_moves WHERE off_since IS NOT NULL",
    );
    assert_eq!(unfinished.trim(), "0");

    here.extend(site.attest(step + 1).await);
    assert!(here.is_superset(&site.all(step + 1)));

    let both: Vec<_> = site.signed_there().intersection(&here).copied().collect();
    assert!(both.is_empty(), "signed in both places: {both:?}");

    keys_that_do_not_move_get_their_history(&site, step + 2, &take_over, &hand_back).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Postgres"]
async fn only_keys_that_this_command_has_disabled_move_without_a_floor() {
    let (site, _node) = Site::start(production_node);

    let epoch = site.chain.network().epoch_at_time(now_ms()).unwrap();
    let (_, ids, _) = common::output(&["cluster", "status", "--dir", &site.dir, "--wait", "2min"]);
    let (_, instance) = ids.rsplit_once("instance ").unwrap();
    let instance = instance.split_whitespace().next().unwrap();
    for statement in [
        format!("CALL attest({}, {}, {THEIRS})", epoch - 2, epoch - 1),
        create_moves_table(),
        // What a command leaves behind that was killed, or whose cluster has lost the import.
        format!(
            "UPDATE validators SET enabled = false WHERE id <= 2;
             INSERT INTO consigner_moves SELECT id, '{instance}', now() FROM validators WHERE id <= 2"
        ),
    ] {
        site.postgres.sql(DATABASE, &statement);
    }

    let source = site.source.iter().map(String::as_str);
    let mut flags: Vec<_> = source.chain(["--yes"]).collect();
    let (code, printed) = site.run("take-over", &flags);
    assert_eq!(code, 0, "{printed}");

    for (number, key) in site.keys.iter().enumerate() {
        let line = printed.lines().find(|line| line.contains(&key.to_string()));
        let expected = if number < 2 {
            "signs from epoch"
        } else {
            "signs at once"
        };
        assert!(line.unwrap().contains(expected), "{printed}");
    }

    // Two keys go to another signer before they have signed here. One is enabled again by mistake,
    // and the move of the other, which has no floor, was killed at its very end.
    let [first, last] = [0, 4].map(|number| site.keys[number].to_string());
    let history = site.files.path().join("history.json");
    let out = format!("--slashing-protection-out={}", history.display());
    common::output(&["keys", "delete", "--dir", &site.dir, &first, &last, &out]);
    site.postgres.sql(
        DATABASE,
        &format!(
            "UPDATE validators SET enabled = true WHERE id = 1;
         DELETE FROM consigner_moves;
         INSERT INTO consigner_moves VALUES (5, '{instance}', now())"
        ),
    );
    let (code, printed) = site.run("take-over", &flags);
    assert_eq!(
        (code, printed.matches("was deleted here").count()),
        (3, 2),
        "{printed}"
    );

    flags.extend(["--accept", &first, "--accept", &last]);
    let (code, printed) = site.run("take-over", &flags);
    assert!(code == 0 && printed.contains("2 moved"), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Postgres"]
async fn a_move_refuses_another_chain_and_ends_signing_in_both_places() {
    let (site, _node) = Site::start(dev);
    let site = Arc::new(site);
    let sql = |statement: &str| site.postgres.sql(DATABASE, statement);
    let enabled = || sql("SELECT count(*) FROM validators WHERE enabled");
    let flags: Vec<_> = site
        .source
        .iter()
        .map(String::as_str)
        .chain(["--yes"])
        .collect();
    sql(&create_moves_table());

    let our_root = sql("SELECT genesis_validators_root FROM metadata");
    sql("UPDATE metadata SET genesis_validators_root = sha256('another chain')");
    let (code, printed) = site.run("take-over", &flags);
    assert!(
        code == 1 && printed.contains("database belongs to the chain"),
        "{code} {printed}"
    );
    assert_eq!(enabled().trim(), "5");

    sql(&format!(
        "UPDATE metadata SET genesis_validators_root = '{}'",
        our_root.trim()
    ));
    let (code, printed) = site.run("take-over", &flags);
    assert_eq!(code, 0, "{printed}");

    // Somebody enables a key by hand, and both sign a different vote with it.
    sql("UPDATE validators SET enabled = true WHERE id = 1");
    assert_eq!(site.attest(0).await, site.all(0));
    let (_, printed) = site.run("take-over", &flags);
    for warning in ["CAN SIGN IN BOTH PLACES NOW", "two signers ran"] {
        assert!(printed.contains(warning), "{printed}");
    }

    site.attest(1).await;
    assert!(site.signed_there().is_disjoint(&site.all(1)), "{printed}");
}

/// Somebody enables the last validator again while its import is under way. The first attempt of
/// each batch then fails at its end, when the cluster has the keys. A retry deletes no row.
const SPOIL_FIRST_ATTEMPTS: &str = "
CREATE FUNCTION spoil() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF TG_OP = 'DELETE' THEN
        RAISE 'the database fails';
    END IF;
    UPDATE validators SET enabled = true WHERE id = 5;
    RETURN NULL;
END $$;
CREATE TRIGGER spoil AFTER UPDATE OF asked_at OR DELETE ON consigner_moves EXECUTE FUNCTION spoil()";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Postgres"]
async fn after_an_attempt_with_an_unknown_outcome_the_cluster_may_have_every_key() {
    let (site, _node) = Site::start(dev);
    let sql = |statement: &str| site.postgres.sql(DATABASE, statement);
    sql(&create_moves_table());
    sql(SPOIL_FIRST_ATTEMPTS);

    let flags: Vec<_> = site
        .source
        .iter()
        .map(String::as_str)
        .chain(["--yes"])
        .collect();
    let (code, printed) = site.run("take-over", &flags);

    assert!(code == 3 && printed.contains("4 moved"), "{code} {printed}");
    let enabled_key = site.keys[4].to_string();
    let line = printed.lines().find(|line| line.contains(&enabled_key));
    assert!(line.unwrap().contains("MAY SIGN IN BOTH"), "{printed}");

    // A hand-back reads these, and waits for an import that may still arrive.
    let asked = sql("SELECT count(asked_at) FROM consigner_moves");
    assert_eq!(asked.trim(), "5");
}

/// What the owner of the database runs before the first move.
pub fn create_moves_table() -> String {
    format!(
        "CREATE TABLE consigner_moves (validator_id integer PRIMARY KEY, cluster text NOT NULL,
             off_since timestamptz, asked_at timestamptz);
         GRANT ALL ON consigner_moves TO {ROLE}"
    )
}

/// A single node without keys, which is no development node.
fn production_node(dir: &Path) -> Process {
    let port = reserve_nodes(1).to_string();
    let flags = ["--nodes", "1", "--validators", "0", "--base-port", &port];
    let mut dev = common::start_dev(dir, &flags);
    dev.until_ready();
    dev.signal(Signal::TERM);
    assert_eq!(dev.ended(common::STOP).code(), Some(0));

    let config = dir.join("node1/config.yaml");
    let text = std::fs::read_to_string(&config).unwrap();
    let (before, after) = text.split_once("  import:\n").unwrap();
    let (_count, after) = after.split_once('\n').unwrap();
    std::fs::write(&config, format!("{before}{after}")).unwrap();

    let mut run = consigner();
    run.args(["run", "--config"]).arg(config);
    Process(run.stderr(Stdio::null()).spawn().unwrap())
}

/// Starts with all keys in the cluster. They are then switched on and off in Web3Signer by hand.
async fn keys_that_do_not_move_get_their_history(
    site: &Arc<Site>,
    step: u64,
    take_over: &[&str],
    hand_back: &[&str],
) {
    let enable = |is_on: bool| {
        site.postgres.sql(
            DATABASE,
            &format!("UPDATE validators SET enabled = {is_on}"),
        )
    };

    let target = site.target(step);
    enable(true);
    site.postgres.sql(
        DATABASE,
        &format!("CALL attest({}, {target}, {THEIRS})", target - 1),
    );
    enable(false);

    let (code, printed) = site.run("take-over", take_over);
    assert!(
        code == 0 && printed.contains("5 unchanged"),
        "{code} {printed}"
    );
    assert!(
        site.attest(step).await.is_empty(),
        "Web3Signer has voted in this epoch"
    );

    assert_eq!(site.attest(step + 1).await, site.all(step + 1));

    let mut delete = consigner();
    delete
        .args(["keys", "delete", "--dir", &site.dir])
        .args(site.keys.iter().map(ToString::to_string));
    delete
        .arg("--slashing-protection-out")
        .arg(Path::new(&site.dir).join("deleted.json"));
    assert!(delete.output().unwrap().status.success());
    enable(true);

    let (code, printed) = site.run("hand-back", hand_back);
    assert!(
        code == 0 && printed.contains("5 unchanged"),
        "{code} {printed}"
    );
    site.attest(step + 1).await;
    assert!(
        site.signed_there().is_disjoint(&site.all(step + 1)),
        "the cluster has voted in this epoch"
    );
}
