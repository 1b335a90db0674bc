//! `consigner cluster` and a growing `consigner dev`, as an operator uses them: the real binary,
//! real processes.

use crate::common::{STOP, consigner, deployment, mainnet, output, patiently, start_dev};
use consigner_dev::signing::{Duty, Vote};
use consigner_testkit::ports::reserve_nodes;
use consigner_testkit::process::Process;
use consigner_testkit::wait::eventually;
use consigner_wire::{IdleReason, IdleReport};
use rustix::process::Signal;
use serde_json::Value;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::Stdio;

/// Runs `consigner cluster ARGUMENTS --dir DIR`.
fn cluster(dir: &Path, arguments: &[&str]) -> (i32, String, String) {
    let mut all = vec!["cluster"];
    all.extend(arguments);
    all.extend(["--dir", dir.to_str().unwrap()]);
    output(&all)
}

fn json(dir: &Path, arguments: &[&str]) -> Value {
    let mut all = arguments.to_vec();
    all.push("--json");
    let (code, stdout, stderr) = cluster(dir, &all);
    serde_json::from_str(&stdout).unwrap_or_else(|error| {
        panic!("{arguments:?} ended with {code}: {error}: {stdout}{stderr}")
    })
}

fn voters(status: &Value) -> Vec<u64> {
    let known = status["nodes"]
        .as_array()
        .unwrap()
        .iter()
        .find_map(|node| node["status"]["voters"].as_array());
    known
        .unwrap()
        .iter()
        .map(|voter| voter.as_u64().unwrap())
        .collect()
}

#[test]
#[ignore = "slow"]
fn a_development_cluster_grows_and_its_members_are_changed() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let port = reserve_nodes(4).to_string();
    let mut dev = start_dev(
        dir,
        &["--nodes", "1", "--base-port", &port, "--validators", "2"],
    );
    dev.until_ready();
    dev.signal(Signal::TERM);
    assert_eq!(dev.ended(STOP).code(), Some(0));
    drop(dev);

    let mut dev = start_dev(dir, &["--nodes", "3", "--validators", "2"]);
    dev.until_ready();
    assert_eq!(
        deployment(dir)
            .nodes
            .iter()
            .map(|node| node.id)
            .collect::<Vec<_>>(),
        [1, 2, 3]
    );

    // On a loaded machine a slow node is left out of the status, or suspects its leader.
    let status = eventually("a status of all nodes", || {
        let status = json(dir, &["status"]);
        let is_ready =
            |node: &Value| node["status"]["ready"] == true && node["status"]["keys"] == 2;
        status["nodes"]
            .as_array()?
            .iter()
            .all(is_ready)
            .then_some(status)
    });
    assert_eq!(voters(&status), [1, 2, 3]);
    for node in status["nodes"].as_array().unwrap() {
        let status = &node["status"];
        assert_eq!(
            status["description"]["sealers"][0]["error"],
            Value::Null,
            "its own sealer opens the keys: {status}"
        );
        assert!(
            status["description"]["certificate"]["not_after"]
                .as_i64()
                .unwrap()
                > 0,
            "{status}"
        );
        let boots = if node["id"] == 1 { 2 } else { 1 };
        assert_eq!(status["boot_counter"], boots, "{status}");
    }

    join_tokens(dir);
    refusals(dir);
    watch(dir);

    let (from, to) = eventually("a leader", || {
        let status = json(dir, &["status"]);
        let leader = status["nodes"]
            .as_array()?
            .iter()
            .find_map(|node| node["status"]["leader"].as_u64())?;
        Some((leader, leader % 3 + 1))
    });
    // Leadership may move by itself meanwhile.
    let change = eventually("a transfer", || {
        let (code, stdout, _) =
            cluster(dir, &["transfer-leader", "--to", &to.to_string(), "--json"]);
        (code == 0).then(|| serde_json::from_str::<Value>(&stdout).unwrap())
    });
    assert_eq!(
        (
            change["leader"].as_u64(),
            change["voters"].as_array().unwrap().len()
        ),
        (Some(to), 3),
        "from {from}"
    );

    let (code, stdout, stderr) = cluster(dir, &["remove", "--id", "3"]);
    assert_eq!(code, 0, "{stdout}{stderr}");
    assert!(
        stdout.contains("node 3 was removed")
            && stdout.contains("warning: use an odd number of voters: 2 voters"),
        "{stdout}"
    );
    // The supervisor notices, and updates the file that the commands read.
    eventually("two nodes in cluster.json", || {
        (deployment(dir).nodes.len() == 2).then_some(())
    });
    assert_eq!(voters(&json(dir, &["status"])), [1, 2]);

    dev.signal(Signal::TERM);
    assert_eq!(dev.ended(STOP).code(), Some(0));
}

fn join_tokens(dir: &Path) {
    let file = dir.join("token-of-9");
    let (code, stdout, stderr) = cluster(
        dir,
        &[
            "join-token",
            "--id",
            "9",
            "--expires",
            "10m",
            "--to",
            file.to_str().unwrap(),
        ],
    );
    assert_eq!(code, 0, "{stderr}");

    let text = std::fs::read_to_string(&file).unwrap();
    assert!(
        text.starts_with("cjt_") && !stdout.contains(text.trim()),
        "{stdout}"
    );

    let tokens = json(dir, &["join-token", "--list"]);
    let id = tokens["data"]
        .as_array()
        .unwrap()
        .iter()
        .find(|token| token["node"] == 9)
        .unwrap()["id"]
        .clone();
    assert!(text.contains(id.as_str().unwrap()) && !tokens.to_string().contains(text.trim()));

    assert_eq!(
        json(dir, &["join-token", "--revoke", id.as_str().unwrap()])["status"],
        "revoked"
    );

    let (code, ..) = cluster(dir, &["join-token", "--revoke", id.as_str().unwrap()]);
    assert_eq!(code, 3, "nothing to revoke");
}

fn refusals(dir: &Path) {
    let cases: [(&[&str], i32, &str); 8] = [
        (
            &["add", "--id", "2", "--peer-addr", "127.0.0.1:1"],
            1,
            "node 2 is already a member",
        ),
        (
            &["add", "--id", "9", "--peer-addr", "127.0.0.1:1"],
            1,
            "node 9 does not answer at 127.0.0.1:1",
        ),
        (
            &["remove", "--id", "9"],
            1,
            "node 9 is not a member; members are 1, 2, 3",
        ),
        (
            &["promote", "--id", "2"],
            1,
            "node 2 is already a member (voter)",
        ),
        (
            &["transfer-leader", "--to", "9"],
            1,
            "node 9 is not a member",
        ),
        (&["accept-restart", "--id", "2"], 1, ""),
        (
            &["add", "--id", "9", "--peer-addr", "nowhere"],
            2,
            "not HOST:PORT",
        ),
        (&["join-token"], 2, "--id"),
    ];

    for (arguments, expected, message) in cases {
        // While there is briefly no leader, that is the reason for the refusal.
        eventually("the refusal for its own reason", || {
            let (code, stdout, stderr) = cluster(dir, arguments);
            let is_expected = code == expected && stderr.contains(message);
            let is_transient = stderr.contains("no leader") || stderr.contains("quorum");
            assert!(
                is_expected || is_transient,
                "{arguments:?}: {code}: {stdout}{stderr}"
            );
            is_expected.then_some(())
        });
    }
}

/// `--watch` shows the members repeatedly, and exits with 0 on ctrl-c.
fn watch(dir: &Path) {
    let mut command = consigner();
    command
        .args(["cluster", "status", "--watch", "--dir"])
        .arg(dir)
        .stdout(Stdio::piped());
    let mut child = command.spawn().map(Process).unwrap();

    let lines = BufReader::new(child.stdout.take().unwrap())
        .lines()
        .map_while(Result::ok);
    let tables = lines
        .filter(|line| line.starts_with("NODE") && line.contains("LAG"))
        .take(2)
        .count();
    assert_eq!(tables, 2);

    consigner_dev::dev::signal_pid(child.id(), Signal::INT);
    let status = eventually("the end of the watch", || child.try_wait().unwrap());
    assert_eq!(status.code(), Some(0));
}

/// Runs node `id` of a development cluster's directory, and waits until it listens.
fn run_node(dir: &Path, id: u64, flags: &[&str]) -> Process {
    let log = std::fs::File::options()
        .append(true)
        .open(dir.join(format!("node{id}/log")))
        .unwrap();
    let mut command = consigner();
    command
        .args(["run", "--config"])
        .arg(dir.join(format!("node{id}/config.yaml")))
        .args(flags);
    let node = Process(
        command
            .env("CONSIGNER_ENDPOINT", "elsewhere:1")
            .stderr(log)
            .spawn()
            .unwrap(),
    );

    let url = deployment(dir).node(id).unwrap().api_url.clone();
    eventually("a status", || {
        (by_profile(dir, &["cluster", "status", "--endpoint", &url]).0 != 1).then_some(())
    });
    node
}

/// Runs a command with `DIR/consigner/profile.yaml` as the user's default profile.
fn by_profile(dir: &Path, arguments: &[&str]) -> (i32, String) {
    let output = consigner()
        .args(arguments)
        .env("XDG_CONFIG_HOME", dir)
        .output()
        .unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

/// Repeats a command until it succeeds: an election may intervene.
fn done(dir: &Path, arguments: &[&str]) -> String {
    eventually(&arguments.join(" "), || {
        Some(by_profile(dir, arguments)).filter(|(code, _)| *code == 0)
    })
    .1
}

#[test]
#[ignore = "slow"]
fn a_machine_gets_a_new_disk_while_its_endpoint_is_first_in_the_profile() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let mut dev = start_dev(
        dir,
        &[
            "--base-port",
            &reserve_nodes(3).to_string(),
            "--validators",
            "2",
        ],
    );
    dev.until_ready();

    let (code, _, stderr) = output(&["cluster", "status", "--endpoint", "http://127.0.0.1:1"]);
    assert!(
        code == 2 && stderr.contains("write https://127.0.0.1:1"),
        "{stderr}"
    );

    let endpoints = deployment(dir)
        .endpoints()
        .join(",")
        .replace("https://", "");
    let profile = format!(
        "endpoint: {endpoints}\nca: ../certs/ca.pem\ncert: ../certs/admin.pem\nkey: ../certs/admin-key.pem"
    );
    std::fs::create_dir(dir.join("consigner")).unwrap();
    std::fs::write(dir.join("consigner/profile.yaml"), profile).unwrap();

    let token = dir.join("token-of-4");
    done(
        dir,
        &[
            "cluster",
            "join-token",
            "--id",
            "4",
            "--to",
            token.to_str().unwrap(),
        ],
    );

    dev.signal(Signal::TERM);
    assert_eq!(dev.ended(STOP).code(), Some(0));
    let (code, printed) = by_profile(dir, &["keys", "list"]);
    assert!(code == 1 && !printed.contains("0 keys"), "{printed}");

    // All three vouch for each other before one loses its disk.
    let [one, _two, _three] = [1, 2, 3].map(|id| run_node(dir, id, &[]));
    done(dir, &["cluster", "status"]);
    drop(one);
    std::fs::remove_dir_all(dir.join("node1/data")).unwrap();

    let _four = run_node(
        dir,
        1,
        &[
            "--node-id",
            "4",
            "--cluster-join-token-file",
            token.to_str().unwrap(),
        ],
    );

    let status: Value =
        serde_json::from_str(&by_profile(dir, &["cluster", "status", "--json"]).1).unwrap();
    assert_eq!(voters(&status), [1, 2, 3], "a member answers: {status}");

    let (_, printed) = by_profile(
        dir,
        &[
            "keys",
            "list",
            "--idle",
            "--endpoint",
            endpoints.split(',').next().unwrap(),
        ],
    );
    assert!(
        printed.contains("this node is not in a cluster"),
        "{printed}"
    );

    let printed = done(dir, &["cluster", "replace", "--id", "1", "--with", "4"]);
    assert!(
        printed.contains("node 4 is now a voter, node 1 was removed: voters 2, 3, 4"),
        "{printed}"
    );

    let status: Value = serde_json::from_str(&done(dir, &["cluster", "status", "--json"])).unwrap();
    assert_eq!(voters(&status), [2, 3, 4]);
    assert!(
        !std::fs::read_to_string(dir.join("node1/log"))
            .unwrap()
            .contains("CONSIGNER_ENDPOINT")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_validator_is_named_until_it_attests() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let mut dev = start_dev(
        dir,
        &[
            "--nodes",
            "1",
            "--base-port",
            &reserve_nodes(1).to_string(),
            "--validators",
            "3",
        ],
    );
    dev.until_ready();
    let signer = deployment(dir).signer(1).unwrap();
    let chain = mainnet();

    let idle = |flag: &str| {
        let (code, stdout, stderr) = output(&[
            "keys",
            "list",
            flag,
            "--json",
            "--dir",
            dir.to_str().unwrap(),
        ]);
        assert_eq!(code, 0, "{stderr}");
        serde_json::from_str::<IdleReport>(&stdout).unwrap()
    };

    let before = idle("--idle");
    assert_eq!(
        before
            .data
            .iter()
            .map(|idle| idle.reason)
            .collect::<Vec<_>>(),
        [IdleReason::Never; 3]
    );

    let keys: Vec<_> = before.data.iter().map(|idle| idle.pubkey).collect();
    let gauges = || {
        let metrics = scrape(&deployment(dir).nodes[0].metrics_url);
        metrics
            .lines()
            .filter(|line| line.starts_with("consigner_validator"))
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    let named = |key| format!("consigner_validator_idle{{pubkey=\"{key}\"}} 1");
    assert_eq!(
        gauges(),
        [
            "consigner_validators_idle 3".to_owned(),
            named(keys[0]),
            named(keys[1]),
            named(keys[2])
        ]
    );

    for (key, target) in keys
        .iter()
        .zip([before.epoch, before.epoch - 10, before.epoch + 1_000])
    {
        let vote = Vote {
            slot: chain.first_slot(target),
            source: target - 1,
            target,
            head: 1,
        };
        patiently(
            &signer,
            &Duty {
                public_key: *key,
                body: chain.attestation(&vote),
            },
        )
        .await;
    }

    let after = idle("--idle").data;
    let found: Vec<_> = after
        .iter()
        .map(|idle| (idle.pubkey, idle.reason))
        .collect();
    assert_eq!(
        found,
        [(keys[1], IdleReason::Stopped), (keys[2], IdleReason::Ahead)]
    );
    assert_eq!(after[0].last_epoch, Some(before.epoch - 10));
    assert_eq!(idle("--idle=1d").data, after[1..]);

    let (_, text, _) = output(&["keys", "list", "--idle", "--dir", dir.to_str().unwrap()]);
    assert!(
        text.contains(after[0].last_time.as_ref().unwrap()) && text.contains("2 of 3 validators"),
        "{text}"
    );

    let expected = [
        "consigner_validators_idle 2".to_owned(),
        named(keys[1]),
        named(keys[2]),
    ];
    eventually("the end of a series", || {
        (gauges() == expected).then_some(())
    });
}

fn scrape(url: &str) -> String {
    let authority = url
        .trim_start_matches("http://")
        .trim_end_matches("/metrics");
    let mut stream = std::net::TcpStream::connect(authority).unwrap();
    stream
        .write_all(
            format!("GET /metrics HTTP/1.1\r\nHost: {authority}\r\nConnection: close\r\n\r\n")
                .as_bytes(),
        )
        .unwrap();
    std::io::read_to_string(stream).unwrap()
}

#[test]
fn every_command_explains_itself_with_examples() {
    for command in [
        "add",
        "remove",
        "replace",
        "promote",
        "transfer-leader",
        "join-token",
        "accept-restart",
        "status",
    ] {
        let (code, stdout, _) = output(&["cluster", command, "--help"]);
        assert_eq!(code, 0, "{command}");
        assert!(
            stdout.contains(&format!("consigner cluster {command} --dir")),
            "{command}: {stdout}"
        );
        assert!(stdout.contains("Exit codes: 0"), "{command}: {stdout}");
    }
}
