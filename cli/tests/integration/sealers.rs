//! Sealers exchanged on a running cluster, against a real KMS API (moto) and a real Vault API
//! (OpenBao): not one signature fails while keys move from a local key file to KMS, to Vault and
//! back, and while Vault is away.
#![cfg(all(feature = "aws", feature = "vault"))]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    reason = "tests"
)]

use crate::common::{
    START, STOP, attestation, deployment, mainnet, output, start_dev, start_dev_with,
};
use consigner_client::ClusterClient;
use consigner_dev::dev::signal_pid;
use consigner_dev::faults;
use consigner_dev::signing::{Chain, Signed, public_keys, sign};
use consigner_node::config::DEV_HEADER;
use consigner_rules::PublicKey;
use consigner_testkit::cluster::Dev;
use consigner_testkit::need;
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::process::command;
use consigner_testkit::server::Server;
use consigner_testkit::wait::Deadline;
use consigner_testkit::wait::eventually;
use http::{Method, StatusCode};
use rustix::process::Signal;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// moto requires credentials but does not check them.
const AWS: [(&str, &str); 3] = [
    ("AWS_ACCESS_KEY_ID", "node"),
    ("AWS_SECRET_ACCESS_KEY", "node"),
    ("AWS_EC2_METADATA_DISABLED", "true"),
];

/// The ARN of a new KMS key.
fn new_kms_key(kms: &Server) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", kms.port)).unwrap();
    let authorization = "AWS4-HMAC-SHA256 Credential=a/20260101/us-east-1/kms/aws4_request, SignedHeaders=host, Signature=00";
    let request = format!(
        "POST / HTTP/1.1\r\nHost: 127.0.0.1:{}\r\nContent-Type: application/x-amz-json-1.1\r\nConnection: close\r\n\
         X-Amz-Target: TrentService.CreateKey\r\nAuthorization: {authorization}\r\nContent-Length: 2\r\n\r\n{{}}",
        kms.port
    );
    stream.write_all(request.as_bytes()).unwrap();

    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let body = &answer
        [answer.find('{').unwrap_or_else(|| panic!("{answer}"))..=answer.rfind('}').unwrap()];
    let value: serde_json::Value = serde_json::from_str(body).unwrap();
    value["KeyMetadata"]["Arn"]
        .as_str()
        .unwrap_or_else(|| panic!("{answer}"))
        .to_owned()
}

fn bao(program: &Path, vault: &Server, arguments: &[&str]) -> bool {
    let mut command = command(program);
    command
        .args(arguments)
        .env("BAO_ADDR", vault.url())
        .env("BAO_TOKEN", "root");
    command
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .unwrap()
        .success()
}

/// OpenBao with the transit key `signer`.
fn start_vault() -> Server {
    let bao_program = need::bao();
    let vault = Server::bao(reserve_nodes(1), &[]);

    eventually("an open vault", || {
        bao(&bao_program, &vault, &["status"]).then_some(())
    });
    assert!(bao(&bao_program, &vault, &["secrets", "enable", "transit"]));
    assert!(bao(
        &bao_program,
        &vault,
        &["write", "-f", "transit/keys/signer"]
    ));

    vault
}

/// Signs all the time through some nodes; every request must be answered with a signature.
struct Load {
    stop: Arc<AtomicBool>,
    signed: Arc<AtomicU64>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
}

impl Load {
    fn start(
        nodes: Vec<ClusterClient>,
        keys: &[PublicKey],
        chain: &Chain,
        first_step: u64,
    ) -> Self {
        let (stop, signed) = (
            Arc::new(AtomicBool::new(false)),
            Arc::new(AtomicU64::new(0)),
        );
        let tasks = keys.iter().enumerate().map(|(place, key)| {
            let (stop, signed, chain, key) = (stop.clone(), signed.clone(), chain.clone(), *key);
            let node = nodes[place % nodes.len()].clone();
            tokio::spawn(async move {
                let mut step = first_step;
                while !stop.load(Ordering::Relaxed) {
                    step += 1;
                    let answer = sign(&node, &attestation(&chain, key, step, 1)).await;
                    assert!(
                        matches!(answer, Ok(Signed::Signature(_))),
                        "through {:?}: {answer:?}",
                        node.endpoints()
                    );
                    signed.fetch_add(1, Ordering::Relaxed);
                }
            })
        });
        let tasks = tasks.collect();

        Self {
            stop,
            signed,
            tasks,
        }
    }

    /// Waits for this many more signatures.
    async fn more(&self, count: u64) {
        let goal = self.signed.load(Ordering::Relaxed) + count;
        let until = Instant::now() + START;
        while self.signed.load(Ordering::Relaxed) < goal {
            assert!(
                Instant::now() < until && self.tasks.iter().all(|task| !task.is_finished()),
                "signing stopped"
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn end(self) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        for task in self.tasks {
            task.await.unwrap();
        }
        self.signed.load(Ordering::Relaxed)
    }
}

/// Rewraps all keys, and checks that they are under the right sealer.
fn rewrap(dir: &Path, to: &str, keys: usize) {
    let dir = dir.to_str().unwrap();
    let (code, stdout, stderr) = output(&["keys", "rewrap", "--dir", dir, "--to", to, "--json"]);
    assert_eq!(code, 0, "to {to}: {stdout}{stderr}");
    let report: serde_json::Value = serde_json::from_str(&stdout).unwrap();
    assert_eq!(
        (report["moved"].as_u64(), report["remaining"].as_u64()),
        (Some(keys as u64), Some(0)),
        "{report}"
    );

    let open_everywhere =
        |entry: &serde_json::Value| entry["open_on"].as_array().unwrap().len() == 3;
    // A slow node is left out of the list.
    eventually("every key open on every node", || {
        let (code, stdout, _) = output(&["keys", "list", "--dir", dir, "--json"]);
        let list: serde_json::Value = serde_json::from_str(&stdout).unwrap();
        let entries = list["data"].as_array().unwrap();
        assert_eq!((code, entries.len()), (0, keys));
        assert!(entries.iter().all(|entry| entry["sealer"] == to), "{list}");
        entries.iter().all(open_everywhere).then_some(())
    });
}

async fn ready(node: &ClusterClient) -> Result<(), String> {
    let answer = node
        .call(
            Method::GET,
            "/ready",
            &[],
            bytes::Bytes::new(),
            Duration::from_secs(5),
        )
        .await;
    match answer {
        Ok(answer) if answer.response.status == StatusCode::OK => Ok(()),
        Ok(answer) => Err(answer.message()),
        Err(error) => Err(error.to_string()),
    }
}

async fn until_ready_is(node: &ClusterClient, good: impl Fn(&Result<(), String>) -> bool) {
    let deadline = Deadline::default();
    loop {
        let readiness = ready(node).await;
        if good(&readiness) {
            return;
        }
        deadline.pause(format!("{readiness:?}")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs moto and OpenBao"]
async fn keys_move_between_all_sealers_while_they_sign_and_a_sealer_may_be_away() {
    let work = tempfile::tempdir().unwrap();
    let home = tempfile::tempdir().unwrap();
    let kms = Server::moto();
    let vault = start_vault();

    let overlay = overlay(home.path(), &new_kms_key(&kms), &kms, &vault);
    let port = reserve_nodes(3).to_string();
    let arguments = [
        "--validators",
        "4",
        "--config-overlay",
        overlay.to_str().unwrap(),
    ];
    let first: Vec<&str> = ["--base-port", &port]
        .into_iter()
        .chain(arguments)
        .collect();
    let mut dev = start_dev_with(work.path(), &first, &AWS);
    dev.until_ready();

    let (chain, dir) = (mainnet(), work.path());
    let nodes = || -> Vec<ClusterClient> {
        let signer = deployment(dir).signer(4).unwrap().following_redirects(true);
        signer
            .endpoints()
            .iter()
            .map(|url| signer.only(url))
            .collect()
    };
    let keys = public_keys(&nodes()[0]).await.unwrap();

    let load = Load::start(nodes(), &keys, &chain, 0);
    load.more(20).await;
    rewrap(dir, "aws-kms", keys.len());
    load.more(20).await;
    let signed = load.end().await;

    // All nodes restart with keys that only KMS can unseal.
    dev.signal(Signal::TERM);
    assert_eq!(dev.ended(STOP).code(), Some(0));
    drop(dev);
    let mut dev = start_dev_with(dir, &arguments, &AWS);
    dev.until_ready();

    let leader = faults::leader(&deployment(dir).admin().unwrap())
        .await
        .unwrap();
    let follower = deployment(dir)
        .nodes
        .iter()
        .find(|node| node.id != leader)
        .unwrap()
        .clone();

    let others = nodes()
        .into_iter()
        .filter(|node| !node.endpoints().contains(&follower.api_url))
        .collect();
    let load = Load::start(others, &keys, &chain, signed);
    rewrap(dir, "vault-transit", keys.len());
    load.more(20).await;

    // Vault hangs. Running nodes keep signing; a node that starts now waits and reports why.
    vault.signal(Signal::STOP);
    load.more(20).await;
    signal_pid(follower.pid, Signal::KILL);
    let node = deployment(dir).signer(1).unwrap().only(&follower.api_url);
    until_ready_is(&node, |readiness| {
        readiness
            .as_ref()
            .is_err_and(|reason| reason.contains("of sealer vault-transit: "))
    })
    .await;
    load.more(20).await;

    vault.signal(Signal::CONT);
    until_ready_is(&node, Result::is_ok).await;

    rewrap(dir, "local", keys.len());
    load.more(20).await;
    load.end().await;

    dev.signal(Signal::TERM);
    assert_eq!(dev.ended(STOP).code(), Some(0));
}

#[test]
#[ignore = "needs moto and OpenBao"]
fn holders_warn_of_a_master_key_that_would_not_open_their_shares_again() {
    let work = tempfile::tempdir().unwrap();
    let home = tempfile::tempdir().unwrap();
    let kms = Server::moto();
    let vault = start_vault();
    let overlay = overlay(home.path(), &new_kms_key(&kms), &kms, &vault);
    let settings = std::fs::read_to_string(&overlay).unwrap() + "    use: vault-transit\n";
    std::fs::write(&overlay, settings).unwrap();
    let port = reserve_nodes(4).to_string();
    let arguments = [
        "--threshold",
        "--validators",
        "2",
        "--base-port",
        &port,
        "--config-overlay",
        overlay.to_str().unwrap(),
    ];
    let mut dev = start_dev_with(work.path(), &arguments, &AWS);
    dev.until_ready();

    let dir = work.path().to_str().unwrap();
    let is_failing = || {
        output(&["cluster", "status", "--dir", dir])
            .1
            .contains("a sealer is failing")
    };
    assert!(!is_failing());

    for change in [
        ["write", "-f", "transit/keys/signer/rotate"],
        [
            "write",
            "transit/keys/signer/config",
            "min_decryption_version=2",
        ],
    ] {
        assert!(bao(&need::bao(), &vault, &change));
    }
    eventually("a holder's warning", || {
        let log = std::fs::read_to_string(work.path().join("node1/log")).unwrap();
        (log.contains("could not unseal its shares after a restart") && is_failing()).then_some(())
    });

    let (code, stdout, stderr) = output(&["keys", "rewrap", "--dir", dir]);
    assert_eq!(code, 0, "{stdout}{stderr}");
    eventually("the end of the warning", || (!is_failing()).then_some(()));

    dev.signal(Signal::TERM);
    assert_eq!(dev.ended(STOP).code(), Some(0));
    drop(dev);
    let mut dev = start_dev_with(work.path(), &arguments, &AWS);
    dev.until_ready();
}

fn overlay(home: &Path, kms_key: &str, kms: &Server, vault: &Server) -> PathBuf {
    use std::os::unix::fs::OpenOptionsExt as _;
    let token = home.join("token");
    let mut file = std::fs::OpenOptions::new()
        .create_new(true)
        .write(true)
        .mode(0o600)
        .open(&token)
        .unwrap();
    file.write_all(b"root\n").unwrap();

    let text = format!(
        "keys:\n  sealer:\n    aws-kms: {{key-id: \"{kms_key}\", region: us-east-1, endpoint: \"{}\"}}\n    \
         vault-transit: {{address: \"{}\", key: signer, token-file: {}}}\n",
        kms.url(),
        vault.url(),
        token.display()
    );
    let overlay = home.join("overlay.yaml");
    std::fs::write(&overlay, text).unwrap();
    overlay
}

/// Three nodes, each of which gets its master key by itself.
struct Rotation {
    work: tempfile::TempDir,
    _dev: Dev,
}

impl Rotation {
    fn start() -> Self {
        let work = tempfile::tempdir().unwrap();
        let mut dev = start_dev(
            work.path(),
            &[
                "--base-port",
                &reserve_nodes(3).to_string(),
                "--validators",
                "2",
            ],
        );
        dev.until_ready();
        std::fs::copy(work.path().join("sealing.key"), work.path().join("old.key")).unwrap();
        consigner_keys::LocalSealer::create_key_file(&work.path().join("new.key")).unwrap();
        Self { work, _dev: dev }
    }

    /// Exit code and everything printed.
    fn run(&self, arguments: &[&str]) -> (i32, String) {
        let (code, stdout, stderr) =
            output(&[arguments, &["--dir", self.work.path().to_str().unwrap()]].concat());
        (code, stdout + &stderr)
    }

    /// Restarts a node with these keys of `keys.sealer.local`, and waits until `/ready` says what
    /// it should.
    async fn restart(&self, id: usize, local: &str, is_ready: bool) {
        let dir = self.work.path();
        let file = dir.join(format!("node{id}/config.yaml"));
        let mut config: serde_json::Value =
            serde_saphyr::from_str(&std::fs::read_to_string(&file).unwrap()).unwrap();
        config["keys"]["sealer"]["local"] = serde_saphyr::from_str(local).unwrap();
        std::fs::write(&file, format!("{DEV_HEADER}{config}")).unwrap();

        let before = deployment(dir).nodes[id - 1].clone();
        signal_pid(before.pid, Signal::TERM);
        eventually("the restart", || {
            (deployment(dir).nodes[id - 1].pid != before.pid).then_some(())
        });

        let node = deployment(dir).signer(1).unwrap().only(&before.api_url);
        let is_closed = |reason: &String| reason.contains("fingerprint");
        until_ready_is(&node, |readiness| {
            if is_ready {
                readiness.is_ok()
            } else {
                readiness.as_ref().is_err_and(is_closed)
            }
        })
        .await;
    }

    /// Imports one new key through node 1.
    fn import(&self, number: u64) -> (i32, String) {
        let dir = self.work.path().join(format!("import{number}"));
        let secret = consigner_keys::development::interop_secret(1_000 + number);
        std::fs::create_dir_all(&dir).unwrap();
        std::fs::write(
            dir.join("key.yaml"),
            format!("type: file-raw\nprivateKey: \"{}\"\n", *secret.expose_hex()),
        )
        .unwrap();
        self.run(&[
            "keys",
            "import",
            "--web3signer-config",
            dir.to_str().unwrap(),
        ])
    }

    fn until_open_everywhere(&self, keys: u64) {
        eventually("every key open on every node", || {
            let status: serde_json::Value =
                serde_json::from_str(&self.run(&["cluster", "status", "--json"]).1).ok()?;
            let has_all =
                |node: &serde_json::Value| node["status"]["description"]["keys_open"] == keys;
            status["nodes"]
                .as_array()?
                .iter()
                .all(has_all)
                .then_some(())
        });
    }

    /// A command leaves out a node that answers late.
    fn until_said(&self, command: &[&str], words: &str) {
        eventually(words, || self.run(command).1.contains(words).then_some(()));
    }

    fn metrics(&self, id: usize) -> String {
        let url = deployment(self.work.path()).nodes[id - 1]
            .metrics_url
            .clone();
        let address = url
            .trim_start_matches("http://")
            .trim_end_matches("/metrics");
        let mut stream = TcpStream::connect(address).unwrap();
        write!(
            stream,
            "GET /metrics HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n"
        )
        .unwrap();
        std::io::read_to_string(stream).unwrap()
    }
}

const BOTH: &str = "{key-file: ../new.key, previous-key-files: [../old.key]}";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn no_mistake_in_a_change_of_the_master_key_closes_a_key_in_silence() {
    let cluster = Rotation::start();
    let metrics = cluster.metrics(2);
    assert!(
        metrics.contains("consigner_sealer_up{sealer=\"local\"} 1")
            && metrics.contains("consigner_keys_closed 0")
    );

    // Node 1 has the new master key, and the line for the old one was forgotten.
    cluster.restart(1, "{key-file: ../new.key}", false).await;
    let metrics = cluster.metrics(1);
    assert!(
        metrics.contains("consigner_sealer_up{sealer=\"local\"} 0")
            && metrics.contains("consigner_keys_closed 2")
    );

    let (code, printed) = cluster.import(0);
    assert!(
        code == 1 && printed.contains("node 1 cannot open data key"),
        "{code}: {printed}"
    );
    assert_eq!(cluster.run(&["cluster", "status"]).0, 3);

    // With that line, imports go under the old master key, and nothing moves.
    cluster.restart(1, BOTH, true).await;
    let (code, printed) = cluster.import(0);
    assert!(
        code == 0 && printed.contains("1 imported"),
        "{code}: {printed}"
    );
    cluster.until_open_everywhere(3);

    let (code, printed) = cluster.run(&["keys", "rewrap"]);
    assert!(
        code == 1 && printed.contains("disagree on the master key") && !printed.contains("0 left"),
        "{code}: {printed}"
    );

    for command in [&["cluster", "status"][..], &["doctor"]] {
        cluster.until_said(command, "disagree on the master key: node 1 has local ");
    }

    // Once all nodes have it, a new key goes under it. A node without the old one is not ready
    // while most keys are sealed.
    cluster.restart(2, BOTH, true).await;
    cluster.restart(3, BOTH, true).await;
    cluster.until_open_everywhere(3);
    assert_eq!(cluster.import(1).0, 0);
    cluster.until_open_everywhere(4);

    cluster.restart(1, "{key-file: ../new.key}", false).await;
    cluster.restart(1, BOTH, true).await;
    assert_eq!((cluster.import(2).0, cluster.import(3).0), (0, 0));
    cluster.until_open_everywhere(6);

    cluster.restart(1, "{key-file: ../new.key}", true).await;
    let printed = cluster.run(&["cluster", "status"]).1;
    assert!(
        printed.contains("node 1: 3 of 6 keys are not decrypted") && !printed.contains("disagree"),
        "{printed}"
    );

    let first = deployment(cluster.work.path()).nodes[0].api_url.clone();
    let first = deployment(cluster.work.path())
        .signer(1)
        .unwrap()
        .only(&first);
    assert_eq!(public_keys(&first).await.unwrap().len(), 6);

    // The old master key is lost. The others have its data key open, so the keys are saved through
    // them.
    std::fs::remove_file(cluster.work.path().join("old.key")).unwrap();
    let (code, printed) = cluster.run(&["keys", "rewrap"]);
    assert!(
        code == 0 && printed.contains("3 keys rewrapped") && printed.contains("0 left"),
        "{code}: {printed}"
    );
    cluster.until_open_everywhere(6);

    assert!(
        cluster
            .metrics(2)
            .contains("consigner_sealer_up{sealer=\"local\"} 0"),
        "it would not start"
    );
    cluster.until_said(
        &["doctor"],
        "node 2, sealer local: cannot read the key file",
    );

    let log = eventually("a line about it", || {
        std::fs::read_to_string(cluster.work.path().join("node2/log"))
            .ok()
            .filter(|log| log.contains("a sealer is failing"))
    });
    assert_eq!(log.matches("a sealer is failing").count(), 1, "{log}");
}
