//! `consigner run` and `consigner config check`: the errors for bad configurations.

mod alerts;
mod container;
mod log;
mod network;
mod obsolete;
mod start;
mod web3signer;

use crate::common::{self, binary, consigner, output};
use bytes::Bytes;
use consigner_net::HttpsClient;
use consigner_net::tls::{ALPN_API, client_config};
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::process::Process;
use consigner_testkit::process::command;
use consigner_testkit::wait::Deadline;
use consigner_testkit::wait::eventually;
use http::{Method, StatusCode};
use std::time::{Duration, Instant};

const CONFIG: &str = "\
node: {id: 1, name: node1, data-dir: data}
cluster: {id: 000102030405060708090a0b0c0d0e0f}
api:
  clients: [vc]
  tls: {cert: a.pem, key: a-key.pem, client-ca: ca.pem}
peer:
  listen: 127.0.0.1:9001
  tls: {cert: p.pem, key: p-key.pem, ca: ca.pem}
keys: {sealer: {local: {key-file: sealing.key}}}
";

#[test]
fn a_bad_configuration_stops_the_start_with_every_problem() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("consigner.yaml");
    let text = CONFIG
        .replace("id: 1,", "id: one,")
        .replace("listen: 127.0.0.1:9001", "lisen: 127.0.0.1:9001");
    std::fs::write(&file, text).unwrap();

    for command in [&["run"][..], &["config", "check"]] {
        let mut arguments = command.to_vec();
        arguments.extend(["--config", file.to_str().unwrap()]);
        let (code, stdout, stderr) = output(&arguments);
        assert_eq!((code, stdout.as_str()), (2, ""), "{stderr}");

        let line = |number: usize| format!("{}:{number}: ", file.display());
        assert!(
            stderr.contains(&format!(
                "{}peer.lisen: unknown setting; did you mean \"peer.listen\"?",
                line(7)
            )),
            "{stderr}"
        );
        assert!(
            stderr.contains(&format!("{}node.id: \"one\" is invalid", line(1))),
            "{stderr}"
        );
        assert!(stderr.contains("peer.listen: missing"), "{stderr}");
    }
}

#[test]
fn files_that_are_not_there_stop_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("consigner.yaml");
    std::fs::write(&file, CONFIG).unwrap();

    let (code, _, stderr) = output(&["run", "--config", file.to_str().unwrap(), "--dry-run"]);

    assert_eq!(code, 2);
    assert!(
        stderr.contains("api.tls.cert: ") && stderr.contains("a.pem cannot be read"),
        "{stderr}"
    );
}

#[test]
fn config_file_overrides_the_variable_but_conflicts_with_another_config() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["first", "second"] {
        let config = CONFIG.replace("a.pem", &format!("{name}.pem"));
        std::fs::write(dir.path().join(name), config).unwrap();
    }
    std::fs::write(dir.path().join("theirs"), "eth2.network: hoodi").unwrap();
    std::fs::write(dir.path().join("empty"), "").unwrap();

    let conflict = "--config names first, so --config-file can only name Web3Signer's file";
    for (options, expected) in [
        ("--config first --config-file second", conflict),
        ("--config-file=second --config=first eth2", conflict),
        ("--config-file second", "second.pem cannot be read"),
        (
            "--config ./second --config-file second",
            "second.pem cannot",
        ),
        ("--config second --config-file theirs", "second.pem cannot"),
        ("--config second --config-file empty", "is empty: fill it"),
    ] {
        let output = consigner()
            .args(["run", "--dry-run"])
            .args(options.split(' '))
            .env("CONSIGNER_CONFIG", "first")
            .current_dir(&dir)
            .output()
            .unwrap();

        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{options}: {stderr}");
        assert!(stderr.contains(expected), "{options}: {stderr}");
    }
}

#[test]
fn the_environment_overrides_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("consigner.yaml");
    std::fs::write(&file, CONFIG).unwrap();

    let mut command = consigner();
    command
        .args(["config", "check", "--config"])
        .arg(&file)
        .env("CONSIGNER_LOG_LEVEL", "loud");
    let stderr = String::from_utf8(command.output().unwrap().stderr).unwrap();

    assert!(
        stderr.contains("environment variable CONSIGNER_LOG_LEVEL: log.level: \"loud\" is invalid"),
        "{stderr}"
    );
}

/// Prepares the files of a one-node cluster with `dev`, then stops it.
fn cluster_of_one(dir: &std::path::Path) {
    let port = reserve_nodes(1).to_string();
    let mut dev = common::start_dev(dir, &["--nodes", "1", "--base-port", &port]);
    dev.until_ready();
    dev.signal(rustix::process::Signal::TERM);
    assert_eq!(dev.ended(common::STOP).code(), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_runs_by_itself_tells_metrics_logs_json_and_stops_on_sigterm() {
    let dir = tempfile::tempdir().unwrap();
    cluster_of_one(dir.path());

    let config = dir.path().join("node1/config.yaml");
    let log = dir.path().join("json-log");
    let mut node = consigner()
        .args([
            "run",
            "--log-format",
            "json",
            "--logging",
            "DEBUG",
            "--config",
        ])
        .arg(&config)
        .stderr(std::fs::File::create(&log).unwrap())
        .spawn()
        .map(Process)
        .unwrap();

    let deployment = common::deployment(dir.path());
    let signer = deployment.signer(1).unwrap();
    let deadline = Deadline::default();
    while signer.probe("/ready", Duration::from_secs(2)).await != Some(StatusCode::OK) {
        deadline
            .pause(format!(
                "not ready: {}",
                std::fs::read_to_string(&log).unwrap()
            ))
            .await;
    }

    let pid_file = dir.path().join("node1/pid");
    assert_eq!(
        std::fs::read_to_string(&pid_file).unwrap().trim(),
        node.id().to_string()
    );
    metrics_answer(&deployment).await;

    consigner_dev::dev::signal_pid(node.id(), rustix::process::Signal::TERM);
    let status = eventually("the end of the node", || node.try_wait().unwrap());
    assert_eq!(status.code(), Some(0));
    assert!(!pid_file.exists());

    let lines = std::fs::read_to_string(&log).unwrap();
    assert!(lines.contains("\"node stopped\""), "{lines}");
    for line in lines.lines() {
        let value: serde_json::Value =
            serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
        assert!(
            value["level"].is_string() && value["timestamp"].is_string(),
            "{line}"
        );
    }
}

/// A full log disk, or a supervisor that closed stderr, must not take the node down line by line.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_log_cannot_be_written_serves_and_stops_in_order() {
    let dir = tempfile::tempdir().unwrap();
    cluster_of_one(dir.path());
    let full = std::fs::File::options()
        .write(true)
        .open("/dev/full")
        .unwrap();
    let mut node = consigner()
        .args(["run", "--config"])
        .arg(dir.path().join("node1/config.yaml"))
        .stderr(full)
        .spawn()
        .map(Process)
        .unwrap();

    let deployment = common::deployment(dir.path());
    let signer = deployment.signer(1).unwrap();
    let until = Instant::now() + common::START;
    while signer.probe("/ready", Duration::from_secs(2)).await != Some(StatusCode::OK) {
        assert!(node.try_wait().unwrap().is_none(), "the node ended");
        assert!(Instant::now() < until, "not ready");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }

    // Each of these writes a WARN in the accept loop.
    let api: std::net::SocketAddr = deployment.nodes[0]
        .api_url
        .trim_start_matches("https://")
        .parse()
        .unwrap();
    for _ in 0..20 {
        use std::io::Write as _;
        std::net::TcpStream::connect(api)
            .unwrap()
            .write_all(b"GET / HTTP/1.1\r\n\r\n")
            .unwrap();
    }

    let until = Instant::now() + common::START;
    while signer.probe("/ready", Duration::from_secs(5)).await != Some(StatusCode::OK) {
        assert!(
            node.try_wait().unwrap().is_none() && Instant::now() < until,
            "the node does not go on"
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }

    consigner_dev::dev::signal_pid(node.id(), rustix::process::Signal::TERM);
    let status = eventually("the end of the node", || node.try_wait().unwrap());
    assert_eq!(status.code(), Some(0));
}

fn client_tls(deployment: &consigner_dev::deployment::Deployment) -> consigner_net::ClientTls {
    let cert = deployment.client_cert.clone();
    let key = deployment.client_key.clone();
    let ca = deployment.ca.clone();
    consigner_net::ClientTls { cert, key, ca }
}

/// The metrics of the first node.
async fn scrape(deployment: &consigner_dev::deployment::Deployment) -> String {
    let client = HttpsClient::new(client_config(&client_tls(deployment), ALPN_API).unwrap(), 1);
    let answer = client
        .request(
            Method::GET,
            &deployment.nodes[0].metrics_url,
            &[],
            Bytes::new(),
            common::START,
        )
        .await;
    String::from_utf8(answer.unwrap().body.to_vec()).unwrap()
}

async fn metrics_answer(deployment: &consigner_dev::deployment::Deployment) {
    let client = HttpsClient::new(client_config(&client_tls(deployment), ALPN_API).unwrap(), 1);
    let url = deployment.nodes[0].metrics_url.clone();
    let get = async |headers: &[(http::HeaderName, http::HeaderValue)]| {
        client
            .request(Method::GET, &url, headers, Bytes::new(), common::START)
            .await
            .unwrap()
    };

    let answer = get(&[]).await;
    assert_eq!(answer.status, StatusCode::OK);
    let text = String::from_utf8(answer.body.to_vec()).unwrap();
    for name in [
        "signing_signers_loaded_count 4",
        "consigner_door_connections_total{door=\"api\"}",
        "# HELP ",
    ] {
        assert!(text.contains(name), "{name} is not in\n{text}");
    }

    let foreign = get(&[(
        http::header::HOST,
        http::HeaderValue::from_static("evil.example"),
    )])
    .await;
    assert_eq!(foreign.status, StatusCode::FORBIDDEN);
    let body: serde_json::Value = serde_json::from_slice(&foreign.body).unwrap();
    assert_eq!(
        (body["code"].as_u64(), body["message"].as_str()),
        (Some(403), Some("Host not authorized."))
    );
}

#[test]
fn a_port_that_is_taken_ends_the_start_with_the_reason() {
    let dir = tempfile::tempdir().unwrap();
    cluster_of_one(dir.path());
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let config = dir.path().join("node1/config.yaml");

    let (code, _, stderr) = output(&[
        "run",
        "--config",
        config.to_str().unwrap(),
        "--http-listen-port",
        &port,
    ]);

    assert_eq!(code, 1, "{stderr}");
    assert!(
        stderr.contains(&format!(
            "the api listener cannot listen on 127.0.0.1:{port}"
        )),
        "{stderr}"
    );
}

#[test]
#[ignore = "needs coreutils and grep"]
fn the_soft_limit_of_open_files_is_raised_to_the_hard_one() {
    // The program waits for its configuration in the pipe, which opens for writing only once it has
    // come that far.
    let script = "mkfifo config; ulimit -Sn 256; ulimit -Hn 512; \"$0\" config check --config config & \
                  timeout 60 sh -c \"exec 3>config; grep 'open files' /proc/$!/limits\"; wait";
    let dir = tempfile::tempdir().unwrap();
    let mut shell = command("/bin/sh");

    let output = shell
        .args(["-c", script, binary()])
        .current_dir(&dir)
        .output()
        .unwrap();

    let words: Vec<&str> = std::str::from_utf8(&output.stdout)
        .unwrap()
        .split_whitespace()
        .take(5)
        .collect();
    assert_eq!(words, ["Max", "open", "files", "512", "512"], "{output:?}");
}
