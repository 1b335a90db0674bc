//! What a container or systemd gives a node: probes without a certificate, shared secrets, little
//! memory to lock.

use super::cluster_of_one;
use crate::common::{self, consigner, output};
use consigner_dev::dev::signal_pid;
use consigner_testkit::need;
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::process::Process;
use consigner_testkit::process::command;
use consigner_testkit::wait::eventually;
use rustix::process::Signal;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

pub fn health(config: &Path, flags: &[&str]) -> (i32, String, String) {
    output(&[&["health", "--config", config.to_str().unwrap()], flags].concat())
}

/// A whole HTTP response of the metrics listener.
fn get(metrics_url: &str, path: &str, host: &str) -> String {
    let address = metrics_url
        .trim_start_matches("http://")
        .trim_end_matches("/metrics");
    let mut stream = std::net::TcpStream::connect(address).unwrap();
    write!(
        stream,
        "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n"
    )
    .unwrap();

    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn a_node_without_a_quorum_is_live_but_not_ready() {
    let dir = tempfile::tempdir().unwrap();
    let port = reserve_nodes(3).to_string();
    let mut dev = common::start_dev(dir.path(), &["--base-port", &port]);
    dev.until_ready();

    let nodes = common::deployment(dir.path()).nodes;
    let url = &nodes[0].metrics_url;
    let config = dir.path().join("node1/config.yaml");
    let until_health = |code: i32| {
        eventually("a change of health", || {
            Some(health(&config, &[])).filter(|printed| printed.0 == code)
        })
    };

    assert_eq!(until_health(0).1, "ready\n");

    // The kubelet sends the pod's address as the host.
    eventually("a probe", || {
        get(url, "/ready", "10.1.2.3")
            .starts_with("HTTP/1.1 200")
            .then_some(())
    });
    assert!(get(url, "/metrics", "10.1.2.3").starts_with("HTTP/1.1 403"));

    nodes[1..]
        .iter()
        .for_each(|node| signal_pid(node.pid, Signal::STOP));
    // The command also fails if the answer is late, while the node may still be ready.
    let printed = eventually("the node's own refusal", || {
        Some(until_health(1).2).filter(|printed| printed.contains("not ready: "))
    });
    let foreign = get(url, "/ready", "10.1.2.3");
    let live = output(&["health", "--live", "--url", url]);
    nodes[1..]
        .iter()
        .for_each(|node| signal_pid(node.pid, Signal::CONT));

    assert!(
        printed.contains("quorum") || printed.contains("leader"),
        "{printed}"
    );
    assert!(
        foreign.starts_with("HTTP/1.1 503") && foreign.contains("metrics.host-allowlist"),
        "{foreign}"
    );
    assert_eq!((live.0, live.1.as_str()), (0, "live\n"));

    until_health(0);

    dev.signal(Signal::TERM);
    dev.ended(common::STOP);
    assert_eq!(health(&config, &["--live"]).0, 1);

    assert_eq!(health(&dir.path().join("missing.yaml"), &[]).0, 1);
}

/// Starts the node of [`cluster_of_one`] with a memlock limit. Returns its metrics once it is
/// ready, and its log.
fn run_with_memlock(dir: &Path, bytes: usize) -> (String, String) {
    let config = dir.join("node1/config.yaml");
    let log = dir.join("limited.log");
    let mut command = need::command("prlimit");
    command.arg(format!("--memlock={bytes}"));
    if rustix::process::geteuid().is_root() {
        command.args([
            "setpriv",
            "--inh-caps=-ipc_lock",
            "--bounding-set=-ipc_lock",
        ]);
    }
    command
        .arg(consigner().get_program())
        .args(["run", "--config"])
        .arg(&config);

    let _node = Process(
        command
            .stderr(std::fs::File::create(&log).unwrap())
            .spawn()
            .unwrap(),
    );

    eventually("a ready node", || {
        (health(&config, &[]).0 == 0).then_some(())
    });
    let metrics = get(
        &common::deployment(dir).nodes[0].metrics_url,
        "/metrics",
        "localhost",
    );
    (metrics, std::fs::read_to_string(&log).unwrap())
}

#[test]
#[ignore = "needs prlimit"]
fn keys_fit_into_sixteen_locked_pages_and_none_is_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    cluster_of_one(dir.path());

    // With pages of 4 KiB this is 64 KiB, the smallest default of a container runtime.
    let (metrics, log) = run_with_memlock(
        dir.path(),
        usize::try_from(consigner_keys::locked_bytes(0, 16)).unwrap(),
    );
    assert!(
        metrics.contains("consigner_key_memory_locked 1") && !log.contains("memlock"),
        "{log}"
    );

    let (metrics, log) = run_with_memlock(dir.path(), 0);
    assert!(
        metrics.contains("consigner_key_memory_locked 0") && log.contains("memlock limit is 0 KiB"),
        "{log}"
    );
}

#[test]
fn a_credential_stands_in_only_for_the_sealing_key_of_its_name() {
    let dir = tempfile::tempdir().unwrap();
    cluster_of_one(dir.path());
    let credentials = dir.path().join("credentials");
    std::fs::create_dir(&credentials).unwrap();
    std::fs::rename(
        dir.path().join("sealing.key"),
        credentials.join("sealing.key"),
    )
    .unwrap();

    let starts_with_key = |name: &str| {
        let mut command = consigner();
        command
            .args(["config", "check", "--config"])
            .arg(dir.path().join("node1/config.yaml"));
        command
            .env("CREDENTIALS_DIRECTORY", &credentials)
            .env("CONSIGNER_KEYS_SEALER_LOCAL_KEY_FILE", name);
        command.output().unwrap().status.success()
    };

    assert!(starts_with_key("sealing.key"));
    assert!(!starts_with_key("next.key"));
}

/// The access control list that systemd puts on a credential of root: one user may read it.
fn credential_acl(uid: u32) -> Vec<u8> {
    let entries = [
        (0x01_u16, 4_u16, u32::MAX),
        (0x02, 4, uid),
        (0x04, 0, u32::MAX),
        (0x10, 4, u32::MAX),
        (0x20, 0, u32::MAX),
    ];
    let entry = |(tag, bits, id): (u16, u16, u32)| {
        [
            &tag.to_le_bytes()[..],
            &bits.to_le_bytes(),
            &id.to_le_bytes(),
        ]
        .concat()
    };
    2_u32
        .to_le_bytes()
        .into_iter()
        .chain(entries.into_iter().flat_map(entry))
        .collect()
}

#[test]
#[ignore = "needs root"]
fn the_sealing_key_may_be_shared_with_the_node_alone() {
    const NODE: u32 = 54321;
    need::root();

    let dir = tempfile::tempdir().unwrap();
    cluster_of_one(dir.path());

    // The build directory may be closed to other users.
    let binary = dir.path().join("consigner");
    assert!(
        need::command("cp")
            .arg(consigner().get_program())
            .arg(&binary)
            .status()
            .unwrap()
            .success()
    );
    assert!(
        need::command("chown")
            .args(["-R", &format!("{NODE}:{NODE}")])
            .arg(dir.path())
            .status()
            .unwrap()
            .success()
    );

    let key = dir.path().join("sealing.key");
    let share = |group: u32, mode: u32| {
        std::os::unix::fs::chown(&key, Some(0), Some(group)).unwrap();
        std::fs::set_permissions(&key, std::fs::Permissions::from_mode(mode)).unwrap();
    };
    let check = || {
        use std::os::unix::process::CommandExt as _;
        let mut command = command(&binary);
        command
            .uid(NODE)
            .gid(NODE)
            .args(["config", "check", "--config"])
            .arg(dir.path().join("node1/config.yaml"));
        let output = command.output().unwrap();
        (
            output.status.success(),
            String::from_utf8(output.stderr).unwrap(),
        )
    };

    share(NODE, 0o440);
    let (passes, stderr) = check();
    assert!(passes, "{stderr}");

    let config = dir.path().join("node1/config.yaml");
    let as_root = |user| {
        output(&[
            "config",
            "check",
            "--config",
            config.to_str().unwrap(),
            "--user",
            user,
        ])
        .0
    };
    assert_eq!(["54321:54321", "root"].map(as_root), [0, 2]);

    share(NODE, 0o444);
    let (passes, stderr) = check();
    assert!(
        !passes && stderr.contains("sealing.key has mode 444"),
        "{stderr}"
    );

    share(0, 0o400);
    let flags = rustix::fs::XattrFlags::empty();
    if let Err(error) = rustix::fs::setxattr(
        &key,
        "system.posix_acl_access",
        &credential_acl(NODE),
        flags,
    ) {
        need::missing(
            "acl",
            format!("this file system has no access control lists: {error}"),
        );
    }
    let (passes, stderr) = check();
    assert!(passes, "{stderr}");
}
