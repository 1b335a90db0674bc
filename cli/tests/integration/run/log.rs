//! The log of real processes: when nobody reads it, and while a peer is away.

use super::{cluster_of_one, scrape};
use crate::common::{self, END, consigner};
use consigner_client::ClusterClient;
use consigner_dev::deployment::Deployment;
use consigner_dev::dev::signal_pid;
use consigner_dev::signing::{Signed, public_keys};
use consigner_node::config::{LogConfig, LogFormat};
use consigner_node::serve::logging;
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::process::Process;
use consigner_testkit::process::{is_child, this_test};
use consigner_testkit::wait::eventually;
use consigner_testkit::wait::until;
use http::StatusCode;
use rustix::process::Signal;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};

const DROPPED: &str = "consigner_log_lines_dropped_total";

/// Both ends of a socket that is full already, as journald's is when it hangs.
fn full_socket() -> (UnixStream, OwnedFd) {
    let (reader, mut writer) = UnixStream::pair().unwrap();
    writer.set_nonblocking(true).unwrap();
    while writer.write(b"\n").is_ok() {}
    writer.set_nonblocking(false).unwrap();
    (reader, writer.into())
}

/// Starts a command whose output nobody reads.
fn stalled(command: &mut Command) -> (Process, UnixStream) {
    let (reader, writer) = full_socket();
    (
        Process(
            command
                .stdout(writer.try_clone().unwrap())
                .stderr(writer)
                .spawn()
                .unwrap(),
        ),
        reader,
    )
}

async fn until_ready(client: &ClusterClient) {
    until("a ready node", async || {
        client.probe("/ready", END).await == Some(StatusCode::OK)
    })
    .await;
}

async fn signs(client: &ClusterClient, deployment: &Deployment, step: u64) {
    let key = public_keys(&deployment.signer(1).unwrap()).await.unwrap()[0];
    let signed = common::patiently(
        client,
        &common::attestation(&common::mainnet(), key, step, 1),
    )
    .await;
    assert!(matches!(signed, Signed::Signature(_)), "{signed:?}");
}

async fn dropped(deployment: &Deployment) -> u64 {
    let text = scrape(deployment).await;
    text.lines()
        .find_map(|line| line.strip_prefix(DROPPED))
        .unwrap()
        .trim()
        .parse()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_signs_while_nobody_reads_its_log_and_tells_afterwards_what_it_dropped() {
    let dir = tempfile::tempdir().unwrap();
    cluster_of_one(dir.path());
    let config = dir.path().join("node1/config.yaml");
    let run = [
        "run",
        "--log-format",
        "json",
        "--log-level",
        "debug",
        "--config",
    ];
    let (mut node, log) = stalled(consigner().args(run).arg(config));
    let deployment = common::deployment(dir.path());
    let signer = deployment.signer(1).unwrap();
    until_ready(&signer).await;

    // The line about each answer holds the path.
    let long = format!("/{}", "x".repeat(8_000));
    until("a full queue", async || {
        for _ in 0..100 {
            signer.probe(&long, END).await;
        }
        dropped(&deployment).await > 0
    })
    .await;

    signs(&signer, &deployment, 0).await;

    log.set_read_timeout(Some(END)).unwrap();
    let lines = BufReader::new(log)
        .lines()
        .map(Result::unwrap)
        .filter(|line| !line.is_empty());
    let mut lines = lines.map(|line| serde_json::from_str::<serde_json::Value>(&line).unwrap());
    let notice = lines.find(|line| {
        line["message"]
            .as_str()
            .is_some_and(|text| text.contains("lines were dropped"))
    });
    assert_eq!(notice.unwrap()["count"], dropped(&deployment).await);

    signal_pid(node.0.id(), Signal::TERM);
    assert!(
        lines.any(|line| line["message"] == "node stopped"),
        "the last line is written"
    );
    assert_eq!(node.ended(), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_log_that_nobody_reads_keeps_no_node_and_no_sidecar_from_serving_or_ending() {
    let dir = tempfile::tempdir().unwrap();
    cluster_of_one(dir.path());
    let run = || {
        stalled(
            consigner()
                .args(["run", "--config"])
                .arg(dir.path().join("node1/config.yaml")),
        )
    };
    let (mut node, _unread) = run();
    let deployment = common::deployment(dir.path());
    until_ready(&deployment.signer(1).unwrap()).await;

    let listen = format!("127.0.0.1:{}", reserve_nodes(1));
    let connect = [
        "connect",
        "--log-level",
        "debug",
        "--deadline",
        "60s",
        "--listen",
        &listen,
        "--dir",
    ];
    let connect = || stalled(consigner().args(connect).arg(dir.path()));
    let (mut sidecar, _unread) = connect();
    let through = ClusterClient::new(
        vec![format!("http://{listen}")],
        &super::client_tls(&deployment),
        1,
    )
    .unwrap();
    signs(&through, &deployment, 0).await;

    // A second instance of each fails, and has a last line to write.
    for (mut second, _unread) in [run(), connect()] {
        assert_eq!(second.ended(), Some(1));
    }

    std::fs::write(dir.path().join("bad.yaml"), "nod: {}").unwrap();
    let (mut refused, _unread) = stalled(
        consigner()
            .args(["run", "--config"])
            .arg(dir.path().join("bad.yaml")),
    );
    assert_eq!(refused.ended(), Some(2));

    for process in [&mut sidecar, &mut node] {
        signal_pid(process.0.id(), Signal::TERM);
        assert_eq!(process.ended(), Some(0));
    }
}

/// Runs itself as a child: the log and the panic hook belong to a whole process.
#[test]
fn a_panic_is_logged_and_a_stalled_log_does_not_hold_its_thread() {
    if is_child() {
        logging::start(&LogConfig {
            level: "error".to_owned(),
            format: LogFormat::Json,
        });
        std::thread::spawn(|| panic!("on purpose"))
            .join()
            .unwrap_err();
        return logging::finish();
    }

    let mut child = this_test();
    child.stdout(Stdio::null());
    let line: serde_json::Value = serde_json::from_slice(&child.output().unwrap().stderr).unwrap();
    assert!(
        line["message"].as_str().unwrap().contains("on purpose"),
        "{line}"
    );

    let (_unread, full) = full_socket();
    assert_eq!(
        Process(child.stderr(full).spawn().unwrap()).ended(),
        Some(0)
    );
}

/// Thaws a process, after a failed test too.
struct Frozen(u32);

impl Drop for Frozen {
    fn drop(&mut self) {
        signal_pid(self.0, Signal::CONT);
    }
}

#[test]
fn a_peer_that_goes_and_returns_is_named_and_failed_calls_are_not_logged() {
    let dir = tempfile::tempdir().unwrap();
    let port = reserve_nodes(3).to_string();
    let mut dev = common::start_dev(
        dir.path(),
        &["--nodes", "3", "--validators", "1", "--base-port", &port],
    );
    dev.until_ready();

    let logs = || {
        [1, 2].map(|node| {
            std::fs::read_to_string(dir.path().join(format!("node{node}/log"))).unwrap()
        })
    };
    let both_say_last = |words: &str| {
        let ends_with_words = |log: &String| {
            log.lines()
                .rfind(|line| line.contains("node 3 (node3)"))
                .is_some_and(|line| line.contains(words))
        };
        eventually(words, || logs().iter().all(ends_with_words).then_some(()));
    };

    let frozen = Frozen(common::deployment(dir.path()).nodes[2].pid);
    signal_pid(frozen.0, Signal::STOP);
    both_say_last("WARN consigner_raft::status::warnings: node 3 (node3) does not answer");

    drop(frozen);
    both_say_last("node 3 (node3) answers again after");

    for log in logs() {
        assert!(
            !log.contains("openraft::replication") && !log.contains("WARN openraft"),
            "{log}"
        );
    }
}
