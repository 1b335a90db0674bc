//! The stand-in for Web3Signer, with the options and the calls of eth-docker and ethereum-package.

use super::beacon::Beacon;
use super::site::{Site, assert_says, ended};
use crate::common::START;
use consigner_base::time::{now_ms, now_secs};
use consigner_dev::signing::{Chain, Vote};
use consigner_keys::development::interop_secret;
use consigner_keys::keystore::{Kdf, Keystore, Password};
use consigner_net::HttpsClient;
use consigner_rules::{Network, PublicKey, Root};
use consigner_testkit::capacity::wait_for_room;
use consigner_testkit::need;
use consigner_testkit::process::Process;
use consigner_testkit::wait::{Deadline, eventually, until};
use http::header::AUTHORIZATION;
use http::{HeaderValue, Method};
use rustix::process::Signal;
use serde_json::json;
use std::fs;
use std::process::Command;

const ETH_DOCKER: &str = "--key-store-path=old-keys --metrics-enabled --metrics-host-allowlist=* \
    --http-host-allowlist=* --logging=info eth2 --network=hoodi --enable-key-manager-api=true \
    --slashing-protection-db-username=postgres --slashing-protection-db-password=hunter2 \
    --slashing-protection-pruning-enabled=true";

const KURTOSIS: &str = "--http-host-allowlist=* --metrics-enabled=true --metrics-host-allowlist=* \
    eth2 --network=config.yaml --keystores-path=teku-keys --keystores-passwords-path=teku-secrets \
    --slashing-protection-enabled=false";

const WITHOUT_SOURCES: &str = "eth2 --network=config.yaml --key-manager-api-enabled=true";

/// Short epochs, so that floors end soon.
const NETWORK: &str = "PRESET_BASE: minimal\nGENESIS_FORK_VERSION: 0x10000038\n\
    SLOT_DURATION_MS: 1000\nSLOTS_PER_EPOCH: 2\n";

const PROTECTION: &str = "CONSIGNER_CLUSTER_DOPPELGANGER_PROTECTION";

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;

const ROOT: Root = Root([7; 32]);
const KEYSTORES: &str = "/eth/v1/keystores";
const PUBLIC_KEYS: &str = "/api/v1/eth2/publicKeys";
const CLUSTER: &str = "--dir volume/cluster";
const REGISTER: &str = "volume/cluster/source-keys.json";

/// The files of both launchers, and a volume. Web3Signer's port is at the site's first place, and
/// the node's at the second.
struct Launcher {
    site: Site,
    chain: Chain,
}

fn key() -> PublicKey {
    interop_secret(0).public_key()
}

fn keystore() -> String {
    let password = Password::new("secret");
    let keystore = Keystore::encrypt(&interop_secret(0), &password, "", Kdf::Pbkdf2 { c: 2 });
    keystore.unwrap().to_json()
}

impl Launcher {
    fn new() -> Self {
        Self::with_chain_of_age(100 * DAY.unsigned_abs())
    }

    fn with_chain_of_age(seconds: u64) -> Self {
        let site = Site::new();
        for folder in ["old-keys", "teku-keys", "teku-secrets"] {
            fs::create_dir(site.path(folder)).unwrap();
        }
        fs::write(site.path(&format!("teku-keys/{}.json", key())), keystore()).unwrap();
        fs::write(site.path(&format!("teku-secrets/{}.txt", key())), "secret").unwrap();

        let genesis = now_secs() - seconds;
        site.write("config.yaml", NETWORK);
        let state = [&genesis.to_le_bytes()[..], &ROOT.0].concat();
        fs::write(site.path("genesis.ssz"), state).unwrap();

        let network = Network::from_yaml(NETWORK, "config").unwrap();
        let chain = Chain::new(network.with_genesis_time(genesis), ROOT);
        Self { site, chain }
    }

    /// Any command in the container.
    fn command(&self, line: &str) -> Command {
        let port = |place| self.site.host(place).replace("127.0.0.1:", "");
        let mut command = self.site.command(line);
        command.envs([
            ("CONSIGNER_STAND_IN", "true"),
            ("CONSIGNER_STAND_IN_DIR", "volume"),
            ("CONSIGNER_CONFIG", "absent.yaml"),
            ("CONSIGNER_API_DRAIN_DELAY", "1ms"),
            (PROTECTION, "false"),
            ("WEB3SIGNER_HTTP_LISTEN_HOST", "127.0.0.1"),
            ("WEB3SIGNER_HTTP_LISTEN_PORT", &port(1)),
            ("WEB3SIGNER_METRICS_HOST", "127.0.0.1"),
            ("WEB3SIGNER_METRICS_PORT", &port(5)),
        ]);
        command
    }

    fn spawn(&self, command: &mut Command) -> Process {
        // A command that a killed stand-in had started may still hold the lock.
        if let Ok(volume) = fs::File::open(self.site.path("volume")) {
            volume.lock().unwrap();
            volume.unlock().unwrap();
        }
        let log = fs::File::create(self.site.path("log")).unwrap();
        Process(command.stderr(log).spawn().unwrap())
    }

    fn start(&self, command: &mut Command) -> Process {
        let mut process = self.spawn(command);
        eventually("Web3Signer's port", || {
            let status = process.try_wait().unwrap();
            let log = self.site.read("log");
            assert_eq!(status, None, "{log}");
            log.contains("HAS NO AUTHENTICATION").then_some(())
        });
        process
    }

    fn start_ahead(&self, seconds: i64) -> Process {
        self.start(self.command(KURTOSIS).envs(need::wrong_clock(seconds)))
    }

    fn until_health_says(&self, code: i32, words: &str) {
        eventually(words, || {
            let check = self.command("health").output().unwrap();
            let said = String::from_utf8([check.stdout, check.stderr].concat()).unwrap();
            (check.status.code() == Some(code) && said.contains(words)).then_some(())
        });
    }

    fn until_log_says(&self, words: &str) {
        eventually(words, || {
            self.site.read("log").contains(words).then_some(())
        });
    }

    fn epoch(&self) -> u64 {
        self.chain.network().epoch_at_time(now_ms()).unwrap()
    }

    async fn vote_from_genesis(&self) -> (u16, String) {
        let target = self.epoch();
        let vote = Vote {
            slot: self.chain.first_slot(target),
            source: 0,
            target,
            head: 1,
        };
        self.sign(&self.chain.attestation(&vote)).await
    }

    /// The status and the body of the first answer that is not 503.
    async fn call(&self, method: Method, path: &str, body: &[u8]) -> (u16, String) {
        let url = format!("http://{}{path}", self.site.host(1));
        let headers = [(AUTHORIZATION, HeaderValue::from_static("Bearer NIL"))];
        let http = HttpsClient::plain(1).unwrap();

        let deadline = Deadline::after(START);
        loop {
            let answer = http.request(method.clone(), &url, &headers, body.to_vec().into(), START);
            let answer = answer.await.unwrap();
            let text = String::from_utf8_lossy(&answer.body).into_owned();
            if answer.status != 503 {
                return (answer.status.as_u16(), text);
            }
            deadline.pause(text).await;
        }
    }

    async fn lists_key(&self, path: &str) -> bool {
        let (status, list) = self.call(Method::GET, path, b"").await;
        assert_eq!(status, 200, "{list}");
        list.contains(&key().to_string())
    }

    async fn sign(&self, body: &[u8]) -> (u16, String) {
        let path = format!("/api/v1/eth2/sign/{}", key());
        self.call(Method::POST, &path, body).await
    }

    async fn vote(&self, target: u64, head: u64) -> (u16, String) {
        let vote = Vote {
            slot: self.chain.first_slot(target),
            source: target - 1,
            target,
            head,
        };
        self.sign(&self.chain.attestation(&vote)).await
    }

    /// Votes as soon as no floor is in the way, and returns the epoch.
    async fn vote_now(&self) -> u64 {
        let deadline = Deadline::after(START);
        loop {
            let epoch = self.epoch();
            match self.vote(epoch, 1).await {
                (200, _) => return epoch,
                (_, reason) => deadline.pause(reason).await,
            }
        }
    }
}

#[test]
fn a_new_stand_in_on_a_public_network_needs_a_beacon_node_or_the_opt_out() {
    let launcher = Launcher::new();
    let mut command = launcher.command("eth2 --network=hoodi");
    command.env_remove(PROTECTION);
    assert_says(
        &ended(2, command.env("CONSIGNER_BEACON_URL", "")),
        &["CONSIGNER_BEACON_URL", PROTECTION],
    );
    assert_says(
        &ended(2, command.env("CONSIGNER_BEACON_URL", "consensus:5052")),
        &["must begin with http://"],
    );
    assert!(!launcher.site.path("volume").exists());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_live_key_from_a_source_is_blocked_and_the_health_check_says_so() {
    let launcher = Launcher::new();
    let beacon = Beacon {
        network: Some(
            launcher
                .chain
                .network()
                .clone()
                .with_genesis_validators_root(ROOT),
        ),
        validators: vec![key()],
        ..Beacon::default()
    };
    beacon.other_signer.lock().unwrap().insert(key());
    let mut command = launcher.command(KURTOSIS);
    command
        .env_remove(PROTECTION)
        .env("CONSIGNER_BEACON_URL", beacon.clone().serve());
    let _process = launcher.start(&mut command);

    launcher.until_health_says(1, "doppelganger protection");
    let (status, reason) = launcher.vote(launcher.epoch(), 1).await;
    assert!(status == 412 && reason.contains("is blocked"), "{reason}");

    beacon.other_signer.lock().unwrap().clear();
    ended(0, &mut launcher.command("cluster resume"));
    launcher.vote_now().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_restarted_stand_in_signs_while_new_keystores_are_being_opened() {
    let launcher = Launcher::new();
    let site = &launcher.site;
    let process = launcher.start(&mut launcher.command(KURTOSIS));
    launcher.vote_now().await;
    stop(process);

    // On one thread, their key derivations outlast the test.
    for new in (1..200).map(interop_secret) {
        let keystore = Keystore::encrypt(&new, &Password::new("secret"), "", Kdf::Pbkdf2 { c: 2 });
        let mut keystore: serde_json::Value = keystore.unwrap().to_json().parse().unwrap();
        keystore["crypto"]["kdf"]["params"]["c"] = json!(1 << 24);
        site.write(
            &format!("teku-keys/{}.json", new.public_key()),
            &keystore.to_string(),
        );
        site.write(&format!("teku-secrets/{}.txt", new.public_key()), "secret");
    }

    let mut command = launcher.command(KURTOSIS);
    let process = launcher.start(command.env("CONSIGNER_KEYS_DECRYPT_THREADS", "1"));
    let http = HttpsClient::plain(1).unwrap();
    for path in [PUBLIC_KEYS, "/upcheck"] {
        let url = format!("http://{}{path}", site.host(1));
        let answer = http.request(Method::GET, &url, &[], Vec::new().into(), START);
        assert_eq!(answer.await.unwrap().status, 503, "{path}");
    }
    launcher.vote_now().await;
    assert!(!site.read("log").contains("does not list its keys"));

    // Nor does a key whose keystore has left sign meanwhile.
    drop(process);
    fs::remove_file(site.path(&format!("teku-keys/{}.json", key()))).unwrap();
    let _process = launcher.start(&mut command);
    let (status, reason) = launcher.vote(launcher.epoch() + 1, 1).await;
    assert!(
        reason.contains("no longer in the key sources"),
        "{status}: {reason}"
    );
}

fn stop(mut process: Process) {
    process.signal(Signal::TERM);
    assert_eq!(process.ended(), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn under_kurtosis_a_rival_is_refused_after_a_kill_and_in_a_stand_in_that_has_grown() {
    wait_for_room();
    let mut launcher = Launcher::new();
    let process = launcher.start(&mut launcher.command(KURTOSIS));
    assert_says(&launcher.site.read("log"), &["protection stays on"]);
    assert!(launcher.lists_key(PUBLIC_KEYS).await);

    let epoch = launcher.vote_now().await;
    assert_eq!(launcher.vote(epoch, 2).await.0, 412);
    assert_eq!(launcher.sign(&launcher.chain.exit(epoch)).await.0, 403);

    drop(process);
    let mut moved = launcher.command(KURTOSIS);
    let process = launcher.start(moved.env("CONSIGNER_STAND_IN_HOST", "127.0.0.2"));
    assert_eq!(launcher.vote(epoch, 2).await.0, 412);

    // The stand-in refuses to grow, so its node does that as an ordinary one.
    stop(process);
    fs::remove_file(launcher.site.path(REGISTER)).unwrap();
    let ordinary = "run --config volume/cluster/node1/consigner.yaml";
    let process = launcher.spawn(&mut launcher.site.command(ordinary));
    let status = format!("cluster status {CLUSTER} --wait 2m");
    launcher.site.ends(0, &status);
    for place in [3, 4] {
        let line = format!("init node {CLUSTER} {}", launcher.site.host(place));
        let steps = ended(0, &mut launcher.command(&line));
        for step in steps.lines().map(str::trim) {
            let line = step.split(" 2>>").next().unwrap();
            let mut command = launcher.command(line.trim_start_matches("consigner "));
            if step.starts_with("consigner run ") {
                launcher.site.spawn(&format!("place{place}"), &mut command);
            } else if step.starts_with("consigner cluster ") {
                ended(0, &mut command);
            }
        }
    }

    stop(process);
    let process = launcher.start(&mut launcher.command(KURTOSIS));
    assert_says(
        &launcher.site.read("log"),
        &["make-a-grown-stand-in-ordinary"],
    );
    assert!(
        !launcher
            .site
            .read("volume/cluster/node2/consigner.yaml")
            .contains("pause-after")
    );
    assert_says(&launcher.site.ends(0, &status), &["node2", "node3"]);
    assert_eq!(launcher.vote(epoch, 2).await.0, 412);

    launcher
        .site
        .ends(0, &format!("cluster join-token {CLUSTER} --id 9"));

    let file = launcher.site.path(&format!("teku-keys/{}.json", key()));
    fs::remove_file(&file).unwrap();
    launcher.until_log_says("no longer in the key sources");
    assert_eq!(launcher.vote(launcher.epoch(), 1).await.0, 403);
    fs::write(&file, keystore()).unwrap();
    until("the key", async || launcher.lists_key(PUBLIC_KEYS).await).await;

    stop(process);
    let _process = launcher.start(&mut launcher.command(WITHOUT_SOURCES));
    launcher.site.ends(0, &status);
    launcher.site.kill("place3");
    launcher.vote_now().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_stand_in_neither_grows_nor_serves_a_key_manager_unasked() {
    wait_for_room();
    let launcher = Launcher::new();
    let site = &launcher.site;
    let _process = launcher.start(&mut launcher.command(KURTOSIS));

    let delete = json!({"pubkeys": [key()]}).to_string();
    let (status, refusal) = launcher
        .call(Method::DELETE, KEYSTORES, delete.as_bytes())
        .await;
    assert_eq!(status, 404, "{refusal}");
    assert_says(&refusal, &["--key-manager-api-enabled=true"]);
    assert!(launcher.lists_key(PUBLIC_KEYS).await);

    let host = site.host(3);
    for (code, line) in [
        (2, format!("init node {host}")),
        (1, "cluster join-token --id 2".to_owned()),
        (1, format!("cluster add --id 2 --peer-addr {host}")),
        (
            1,
            format!("cluster replace --id 1 --with 2 --peer-addr {host}"),
        ),
    ] {
        let refusal = site.ends(code, &format!("{line} {CLUSTER}"));
        assert_says(&refusal, &["cannot get more nodes", "Install a cluster"]);
    }
    assert!(!site.path("volume/cluster/node2").exists());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs faketime"]
async fn a_power_cut_ends_by_itself_but_an_idle_volume_waits_however_often_it_starts() {
    wait_for_room();
    let launcher = Launcher::new();
    for ahead in [0, 23 * HOUR] {
        let _killed = launcher.start_ahead(ahead);
        launcher.until_health_says(0, "ready");
    }

    for ahead in [2 * DAY, 2 * DAY, 0] {
        let _killed = launcher.start_ahead(ahead);
        launcher.until_health_says(1, "the cluster is paused");
        launcher.until_log_says("cluster resume");
    }

    let _process = launcher.start_ahead(0);
    ended(0, &mut launcher.command("cluster resume --at-epoch now"));
    launcher.vote_now().await;
    launcher.until_health_says(0, "ready");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs faketime"]
async fn neither_the_certificates_nor_the_floor_of_a_fast_clock_outlast_it() {
    wait_for_room();
    let launcher = Launcher::new();
    let process = launcher.start_ahead(0);
    let epoch = launcher.vote_now().await;
    stop(process);

    let process = launcher.start_ahead(8 * HOUR);
    launcher.until_health_says(0, "ready");
    stop(process);

    // A first start under that clock would have dated the CAs too.
    for group in ["nodes", "clients", "admins"] {
        for step in ["add", "switch", "drop"] {
            let mut renew = launcher.command(&format!("init renew {CLUSTER} --{step}-ca {group}"));
            ended(0, renew.envs(need::wrong_clock(8 * HOUR)));
        }
    }

    let _process = launcher.start_ahead(0);
    assert!(launcher.vote_now().await > epoch);
    assert_eq!(launcher.vote(epoch, 2).await.0, 412);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_young_chain_gets_votes_from_genesis_and_an_old_one_a_failing_health_check() {
    wait_for_room();
    let young = Launcher::with_chain_of_age(100);
    let process = young.start(&mut young.command(KURTOSIS));
    until("a vote", async || young.vote_from_genesis().await.0 == 200).await;
    stop(process);

    let old = Launcher::new();
    let _process = old.start(&mut old.command(KURTOSIS));
    until("a refusal of the source", async || {
        let (status, reason) = old.vote_from_genesis().await;
        assert_eq!(status, 412, "{reason}");
        reason.contains("is below the floor")
    })
    .await;
    old.until_health_says(1, "cluster resume");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_key_from_a_file_signs_only_while_the_file_is_there() {
    wait_for_room();
    let launcher = Launcher::new();
    let site = &launcher.site;
    let file = site.path(&format!("teku-keys/{}.json", key()));
    let assert_withheld = async || {
        let (status, reason) = launcher.vote(launcher.epoch(), 1).await;
        assert_eq!(status, 403, "{reason}");
        assert_says(&reason, &["keys delete"]);
        assert!(!launcher.lists_key(PUBLIC_KEYS).await);
        launcher.until_log_says(&format!("validator={}", key()));
    };

    let process = launcher.start(&mut launcher.command(KURTOSIS));
    fs::remove_file(&file).unwrap();
    launcher.until_log_says("no longer in the key sources");
    assert_withheld().await;
    drop(process);

    // A backup has the key, but its restore must leave it out.
    site.ends(0, "init restore --dir volume/cluster --to restored");
    assert_says(&site.read("restored/restore.json"), &[&key().to_string()]);

    let process = launcher.start(&mut launcher.command(KURTOSIS));
    assert_withheld().await;
    let absent_in = launcher.epoch();
    fs::write(&file, keystore()).unwrap();
    until("the key", async || launcher.lists_key(PUBLIC_KEYS).await).await;
    let (status, reason) = launcher.vote(absent_in, 1).await;
    assert_eq!(status, 412, "{reason}");
    assert_says(&reason, &["when the key was imported"]);
    launcher.vote_now().await;
    stop(process);

    let process = launcher.start(&mut launcher.command(WITHOUT_SOURCES));
    assert_withheld().await;
    let delete = format!(
        "keys delete --pubkey {} --without-slashing-protection",
        key()
    );
    ended(0, &mut launcher.command(&delete));

    let import = json!({"keystores": [keystore()], "passwords": ["secret"]}).to_string();
    let import = async || {
        launcher
            .call(Method::POST, KEYSTORES, import.as_bytes())
            .await
            .1
    };
    let variable = "CONSIGNER_STAND_IN_ACCEPT_DELETED";
    assert_says(&import().await, &["error", variable]);
    stop(process);

    let _process = launcher.start(launcher.command(WITHOUT_SOURCES).env(variable, "true"));
    assert_says(&import().await, &["imported"]);
    launcher.vote_now().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_stand_in_withholds_by_itself_until_the_rules_of_its_cluster_do() {
    wait_for_room();
    let launcher = Launcher::new();
    let site = &launcher.site;
    let file = site.path(&format!("teku-keys/{}.json", key()));
    let start = |rules: &str| {
        let mut command = launcher.command(KURTOSIS);
        launcher.start(command.env("CONSIGNER_RAFT_RULES_MAX", rules))
    };
    let assert_withheld = async || {
        assert_eq!(launcher.vote(launcher.epoch(), 1).await.0, 403);
        launcher.until_log_says("no longer in the key sources");
    };

    let process = start("7");
    fs::remove_file(&file).unwrap();
    launcher.until_log_says("no longer in the key sources");
    assert_withheld().await;
    fs::write(&file, keystore()).unwrap();
    launcher.vote_now().await;
    stop(process);

    // As on a volume of 0.4.0.
    fs::remove_file(site.path(REGISTER)).unwrap();
    fs::remove_file(&file).unwrap();
    let process = start("7");
    assert_withheld().await;
    assert_says(&site.read(REGISTER), &[&key().to_string()]);
    stop(process);

    for _start in 0..2 {
        let process = start("8");
        eventually("an empty register", || {
            (site.read(REGISTER) == "{}").then_some(())
        });
        assert_withheld().await;
        stop(process);
    }

    fs::write(&file, keystore()).unwrap();
    let _process = start("8");
    launcher.vote_now().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn eth_docker_manages_keys_but_imports_none_while_web3signer_has_some() {
    wait_for_room();
    let launcher = Launcher::new();
    let site = &launcher.site;
    let options = with_database(&site.host(4));
    let import = json!({"keystores": [keystore()], "passwords": ["secret"]}).to_string();
    let import = async || {
        launcher
            .call(Method::POST, KEYSTORES, import.as_bytes())
            .await
    };

    let secret = interop_secret(0).expose_hex();
    let key_file = format!("type: file-raw\nprivateKey: \"{}\"\n", secret.as_str());
    site.write("old-keys/0.yaml", &key_file);
    let unprotected = format!("{options} --slashing-protection-enabled=false");
    let process = launcher.start(&mut launcher.command(&unprotected));
    let (status, refusal) = import().await;
    assert_eq!(status, 409, "{refusal}");
    assert_says(&refusal, &["keys take-over"]);
    assert!(!launcher.lists_key(KEYSTORES).await);
    assert!(!site.read("log").contains("hunter2"));
    assert_says(&ended(1, &mut launcher.command(&options)), &["in use"]);
    stop(process);

    fs::remove_file(site.path("old-keys/0.yaml")).unwrap();
    site.ends(0, &format!("init renew {CLUSTER} --valid-for 9d"));
    let _process = launcher.start(&mut launcher.command(&options));
    let renewed = site.certificate("volume/cluster/clients/validator/cert.pem");
    assert!(renewed.not_after - renewed.not_before > 300 * 86_400);

    assert_says(&import().await.1, &["imported"]);
    assert!(launcher.lists_key(KEYSTORES).await);
    assert_eq!(launcher.call(Method::GET, "/healthcheck", b"").await.0, 200);
    eventually("a health check that passes", || {
        let check = launcher.command("health").output().unwrap();
        check.status.success().then_some(())
    });

    let delete = json!({"pubkeys": [key()]}).to_string();
    let (_, deleted) = launcher
        .call(Method::DELETE, KEYSTORES, delete.as_bytes())
        .await;
    assert_says(&deleted, &["deleted", "slashing_protection"]);
}

fn with_database(address: &str) -> String {
    format!("{ETH_DOCKER} --slashing-protection-db-url=jdbc:postgresql://{address}/postgres")
}

#[cfg(feature = "postgres")]
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Postgres"]
async fn an_empty_key_folder_does_not_hide_the_validators_of_the_database() {
    wait_for_room();
    let server = tempfile::tempdir().unwrap();
    let postgres = consigner_testkit::postgres::Postgres::start(server.path());
    let rules = postgres.sql("postgres", "SHOW hba_file");
    let plain = "host all all 127.0.0.1/32 scram-sha-256\n";
    fs::write(
        rules.trim(),
        plain.to_owned() + &fs::read_to_string(rules.trim()).unwrap(),
    )
    .unwrap();
    postgres.restart();
    let port = postgres.sql("postgres", "SHOW port");
    let options = with_database(&format!("127.0.0.1:{}", port.trim()));

    let launcher = Launcher::new();
    let import = json!({"keystores": [keystore()], "passwords": ["secret"]}).to_string();
    for (statement, expected) in [
        ("ALTER ROLE postgres PASSWORD 'another'", "cannot be read"),
        ("ALTER ROLE postgres PASSWORD 'hunter2'", "\"imported\""),
        (
            "CREATE TABLE validators AS SELECT true AS enabled",
            "has enabled validators",
        ),
        ("UPDATE validators SET enabled = false", "duplicate"),
    ] {
        postgres.sql("postgres", statement);
        let process = launcher.start(&mut launcher.command(&options));
        let (_, answer) = launcher
            .call(Method::POST, KEYSTORES, import.as_bytes())
            .await;
        assert_says(&answer, &[expected]);
        stop(process);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_interrupted_first_start_is_finished_but_a_used_volume_is_never_formed_again() {
    wait_for_room();
    let launcher = Launcher::new();
    let site = &launcher.site;
    let start_until = |file: &str| {
        let process = launcher.spawn(&mut launcher.command(KURTOSIS));
        eventually(file, || site.path(file).exists().then_some(()));
        process
    };

    stop(start_until("volume"));
    fs::rename(
        site.path("volume/cluster"),
        site.path("volume/cluster.unfinished"),
    )
    .unwrap();
    let _written_if_the_start_was_faster = fs::remove_file(site.path("volume/health-url"));
    drop(start_until("volume/cluster"));
    drop(start_until("volume/cluster/node1/data/initialized"));
    let process = launcher.start(&mut launcher.command(KURTOSIS));
    assert!(launcher.lists_key(PUBLIC_KEYS).await);
    stop(process);

    for script in ["hand-out.sh", "join.sh", "scripts"] {
        assert!(!site.path("volume/cluster").join(script).exists());
    }

    let refusal = |line| ended(2, &mut launcher.command(line));
    assert_says(&refusal(ETH_DOCKER), &["another chain"]);

    fs::rename(site.path("volume/cluster/node1/data"), site.path("data")).unwrap();
    assert_says(&refusal(KURTOSIS), &["has lost the keys"]);

    fs::remove_dir_all(site.path("volume")).unwrap();
    fs::rename(site.path("data"), site.path("volume")).unwrap();
    assert_says(&refusal(KURTOSIS), &["ordinary node's volume"]);
}

#[test]
fn wrong_options_and_other_commands_leave_the_volume_alone() {
    let launcher = Launcher::new();
    for (code, line, message) in [
        (2, "run", "needs Web3Signer's command line"),
        (2, "eth2 --netwrok=hoodi", "did you mean --network?"),
        (2, "eth2 --network=minimal", "CONSIGNER_GENESIS_TIME"),
        (2, "--tls-keystore-file=a.p12 eth2", "only plain HTTP"),
        (2, "--http-listen-port=x eth2", "--http-listen-port"),
        (2, "eth2 export --to file", "consigner history export"),
        (0, "--data-path=tmp eth2 --dry-run", "fit for a stand-in"),
        (1, "run --config other.yaml", "other.yaml"),
        (1, "health", "has not opened"),
    ] {
        assert_says(&ended(code, &mut launcher.command(line)), &[message]);
    }

    let mut without_opt_in = launcher.command(KURTOSIS);
    let refusal = ended(2, without_opt_in.env("CONSIGNER_STAND_IN", "false"));
    assert_says(&refusal, &["slashing protection is always on"]);
    assert!(!launcher.site.path("volume").exists());
}

#[test]
fn init_leaves_its_steps_out_for_compose() {
    let line = "init --to cluster --host node1,node2,node3 --no-steps --network hoodi";
    let printed = Site::new().ends(0, line);
    assert_says(&printed, &["sealing.key"]);
    assert!(!printed.contains("cluster init"), "{printed}");
}
