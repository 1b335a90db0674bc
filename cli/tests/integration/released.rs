//! Compatibility with releases: the directories and configurations of all open intact, and the commands
//! and metrics of the last one still exist.
//!
//! The fixtures are in `cli/tests/released`. For each release: `RELEASE.tar.xz`, a cluster of
//! `consigner dev` with an `expected.json` of its answers, and `RELEASE.example.yaml`. For the last one
//! also `RELEASE.commands` and `RELEASE.metrics`. A release is named by its commit.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "tests"
)]

mod directory;
mod init_directory;
mod shares;
mod stand_in;

use crate::common;
use crate::common::{START, STOP, deployment, output, patiently, start_dev};
use bytes::Bytes;
use consigner_client::{ClusterClient, admin};
use consigner_dev::deployment::{Deployment, NodeEntry};
use consigner_dev::signing::{Duty, Signed, public_keys};
use consigner_net::tls::{ALPN_API, client_config};
use consigner_net::{ClientTls, HttpsClient};
use consigner_rules::PublicKey;
use consigner_rules::interchange::Interchange;
use consigner_testkit::capacity::wait_for_room;
use consigner_testkit::need;
use consigner_testkit::ports::Reservation;
use consigner_testkit::wait::until;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

const RELEASES: [&str; 6] = [
    "3fdeff2", "babbffb0", "fe570577", "45e3510c", "57e19009", "714ee507",
];

const LAST_RELEASE: &str = RELEASES[RELEASES.len() - 1];

/// Doppelganger protection has replaced the check that these waived. The changelog has the upgrade step.
const REPLACED_FLAGS: [&str; 2] = ["allow-live-keys", "skip-beacon-check"];

/// The members' addresses are part of the stored data, so they lie outside the ports that other
/// tests reserve.
const FIRST_PORT: u16 = 19300;

fn fixture(release: &str, suffix: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/released/{release}{suffix}"))
}

fn unpack(release: &str, suffix: &str) -> tempfile::TempDir {
    need::program("xz");
    let home = tempfile::tempdir().unwrap();
    let unpacked = need::command("tar")
        .arg("-xJf")
        .arg(fixture(release, suffix))
        .arg("-C")
        .arg(home.path())
        .status();
    assert!(unpacked.unwrap().success());
    home
}

/// Archives files of `home`, if `CONSIGNER_RELEASE_TO` has the archive's path without the suffix.
fn archive_for_release(home: &Path, suffix: &str, tar_arguments: &[&str]) {
    let Ok(path) = std::env::var("CONSIGNER_RELEASE_TO") else {
        return;
    };
    let packed = need::command("tar")
        .args(["-cJf", &format!("{path}{suffix}"), "-C"])
        .arg(home)
        .args(tar_arguments)
        .status();
    assert!(packed.unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_directory_of_this_version_opens_whole() {
    wait_for_room();
    let _ports = Reservation::wait_for(FIRST_PORT, 3);
    let home = tempfile::tempdir().unwrap();
    let dir = home.path().join("consigner");
    write(&dir).await;

    let arguments = ["--exclude=node?/log", "--exclude=certs", "consigner"];
    archive_for_release(home.path(), ".tar.xz", &arguments);

    opens_whole(&dir, "").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs tar and xz"]
async fn the_directories_of_all_releases_open_whole() {
    let metrics = std::fs::read_to_string(fixture(LAST_RELEASE, ".metrics")).unwrap();
    for release in RELEASES {
        let metrics = if release == LAST_RELEASE {
            &metrics
        } else {
            ""
        };
        archive_opens_whole(release, metrics).await;
    }

    // Not a release, but the first commit that wrote rules 4.
    archive_opens_whole("808980e", "").await;
}

async fn archive_opens_whole(release: &str, metrics: &str) {
    println!("the directory of {release}");
    let home = unpack(release, ".tar.xz");
    let dir = home.path().join("consigner");

    wait_for_room();
    let first_node: http::Uri = deployment(&dir).nodes[0].api_url.parse().unwrap();
    let _ports = Reservation::wait_for(first_node.port_u16().unwrap(), 3);
    opens_whole(&dir, metrics).await;
}

/// `metrics` lists, one in a line, those that the nodes must show.
async fn opens_whole(dir: &Path, metrics: &str) {
    let expected: Value =
        serde_json::from_slice(&std::fs::read(dir.join("expected.json")).unwrap()).unwrap();
    files_are_read(dir);

    // Only a node that has a keyholder says whether it is up.
    let needs_keyholder = metrics.contains("consigner_keyholder_up ");
    let mut dev = start_dev(dir, needs_keyholder.then_some("--keyholder").as_slice());
    dev.until_ready();
    let cluster = deployment(dir);

    keys_and_histories(&cluster, &expected).await;
    policy_holds(dir);

    let identity = ClientTls {
        cert: cluster.client_cert.clone(),
        key: cluster.client_key.clone(),
        ca: cluster.ca.clone(),
    };
    let urls: Vec<_> = cluster
        .nodes
        .iter()
        .map(|node| node.metrics_url.as_str())
        .collect();
    metrics_are_shown(&identity, &urls, metrics).await;

    dev.signal(rustix::process::Signal::TERM);
    assert_eq!(dev.ended(STOP).code(), Some(0));
    files_are_read(dir);
}

/// Reads the backup and the audit logs, whose chains continue under this version.
fn files_are_read(dir: &Path) {
    let text = |name: &str| dir.join(name).display().to_string();
    let mut commands = vec![vec!["cluster", "backup", "verify"]];
    let (backup, pass) = (text("backup.consigner"), text("backup.pass"));
    commands[0].extend([backup.as_str(), "--passphrase-file", &pass]);
    let nodes = [text("node1/data"), text("node2/data"), text("node3/data")];
    commands.extend(
        nodes
            .iter()
            .map(|data| vec!["audit", "verify", "--data-dir", data]),
    );

    for command in commands {
        let (code, stdout, stderr) = output(&command);
        assert_eq!(code, 0, "{command:?}: {stdout}{stderr}");
    }
}

async fn keys_and_histories(cluster: &Deployment, expected: &Value) {
    let (signer, admin) = (cluster.signer(1).unwrap(), cluster.admin().unwrap());
    let keys: BTreeSet<PublicKey> = serde_json::from_value(expected["keys"].clone()).unwrap();
    assert_eq!(
        public_keys(&signer)
            .await
            .unwrap()
            .into_iter()
            .collect::<BTreeSet<_>>(),
        keys
    );

    let exported: Value = serde_json::from_slice(&admin::export(&admin).await.unwrap()).unwrap();
    assert_eq!(by_key(&exported), by_key(&with_roots(&expected["history"])));

    let signed = ["votes", "blocks"]
        .iter()
        .flat_map(|kind| expected[kind].as_array().unwrap());
    let histories = by_key(&exported);
    for entry in signed {
        let public_key: PublicKey = serde_json::from_value(entry[0].clone()).unwrap();
        let duty = |body: &Value| Duty {
            public_key,
            body: Bytes::from(body.to_string()),
        };

        let mut rival = entry[1].clone();
        let head = [
            "/attestation/beacon_block_root",
            "/beacon_block/block_header/body_root",
        ];
        let head = head
            .into_iter()
            .find(|path| rival.pointer(path).is_some())
            .unwrap();
        *rival.pointer_mut(head).unwrap() = Value::String(format!("0x{}", "77".repeat(32)));

        let again = patiently(&signer, &duty(&entry[1])).await;
        let rival = patiently(&signer, &duty(&rival)).await;

        if !keys.contains(&public_key) {
            let is_gone =
                |answer: &Signed| matches!(answer, Signed::Other(http::StatusCode::NOT_FOUND, _));
            assert!(
                is_gone(&again) && is_gone(&rival),
                "{public_key} was deleted: {again:?}, {rival:?}"
            );
            continue;
        }

        assert!(
            matches!(rival, Signed::Refused(_)),
            "{public_key}: {rival:?}"
        );

        // A later history that was imported has no signing roots, which an export gives as zeros.
        let last_vote = &histories[entry[0].as_str().unwrap()]["signed_attestations"][0];
        if last_vote["signing_root"] != format!("0x{}", "00".repeat(32)) {
            let Signed::Signature(signature) = again else {
                panic!("{public_key}: {again:?}")
            };
            assert_eq!(signature.to_string(), entry[2].as_str().unwrap());
        } else {
            assert!(
                matches!(again, Signed::Refused(_)),
                "{public_key}: {again:?}"
            );
        }
    }

    // Every node is asked, because some metrics appear only once a follower has forwarded a duty.
    for (key, node) in keys.into_iter().zip(cluster.nodes.iter().cycle()) {
        let signer = signer_at(cluster, node);
        let next = patiently(
            &signer,
            &common::attestation(&common::mainnet(), key, 50_000, 1),
        )
        .await;
        assert!(matches!(next, Signed::Signature(_)), "{key}: {next:?}");
    }
}

/// A validator client that asks only this node.
fn signer_at(cluster: &Deployment, node: &NodeEntry) -> ClusterClient {
    let one_node = Deployment {
        nodes: vec![node.clone()],
        ..cluster.clone()
    };
    one_node.signer(1).unwrap()
}

/// Up to 0.2.0, an export left out the roots that it did not know.
fn with_roots(interchange: &Value) -> Value {
    let mut file = Interchange::parse(interchange.to_string()).unwrap();
    file.fill_unknown_roots();
    serde_json::from_str(&file.to_json()).unwrap()
}

fn by_key(interchange: &Value) -> BTreeMap<String, Value> {
    let data = interchange["data"].as_array().unwrap().iter();
    data.map(|history| {
        (
            history["pubkey"].as_str().unwrap().to_owned(),
            history.clone(),
        )
    })
    .collect()
}

/// The policy that was applied is the one in the file.
fn policy_holds(dir: &Path) {
    let dir_text = dir.display().to_string();
    let file = dir.join("policy.yaml").display().to_string();
    let (code, stdout, stderr) =
        output(&["policy", "apply", &file, "--dir", &dir_text, "--dry-run"]);
    assert_eq!(code, 0, "{stdout}{stderr}");
    assert!(stdout.contains("no change"), "{stdout}");
}

async fn metrics_are_shown(identity: &ClientTls, urls: &[&str], list: &str) {
    let client = HttpsClient::new(client_config(identity, ALPN_API).unwrap(), 1);

    until("every metric of that release", async || {
        let mut shown = BTreeSet::new();
        for url in urls {
            let answer = client
                .request(http::Method::GET, url, &[], Bytes::new(), START)
                .await
                .unwrap();
            let text = String::from_utf8(answer.body.to_vec()).unwrap();
            let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
            shown.extend(types.map(str::to_owned));
        }

        let missing: Vec<&str> = list.lines().filter(|line| !shown.contains(*line)).collect();
        println!("not shown: {missing:?}");
        missing.is_empty()
    })
    .await;
}

#[test]
fn commands_and_flags_of_the_last_release_are_still_taken() {
    let mut helps = BTreeMap::new();
    let text = std::fs::read_to_string(fixture(LAST_RELEASE, ".commands")).unwrap();
    let missing = text.lines().filter(|line| {
        let (command, flag) = line.split_once(" --").unwrap_or((line, ""));
        let help = helps.entry(command.to_owned()).or_insert_with(|| {
            let mut arguments: Vec<&str> = command.split(' ').skip(1).collect();
            arguments.push("--help");
            let (code, stdout, stderr) = output(&arguments);
            assert_eq!(code, 0, "{command}: {stderr}");
            defined_flags(&stdout)
        });
        !flag.is_empty() && !REPLACED_FLAGS.contains(&flag) && !help.contains(&format!("--{flag}"))
    });

    assert_eq!(missing.collect::<Vec<_>>(), Vec::<&str>::new());
}

/// The flags that begin a line of the help, and their aliases. Elsewhere in a line, an example or
/// a description may still name a flag that has been removed.
fn defined_flags(help: &str) -> BTreeSet<String> {
    let flags = help.lines().flat_map(|line| {
        let aliases = line.split_once("[alias").map_or("", |(_, rest)| rest);
        let names = line
            .split_whitespace()
            .take_while(|word| word.starts_with('-'));
        names.chain(aliases.split_whitespace())
    });
    let names = flags.filter_map(|flag| flag.split(['[', ']', ',', '=']).next());
    names.map(str::to_owned).collect()
}

/// The example has every key that there was; the files that it names are not here.
#[test]
fn the_configuration_of_an_earlier_release_is_still_read() {
    for example in RELEASES.map(|release| fixture(release, ".example.yaml")) {
        let (_, _, stderr) = output(&[
            "config",
            "check",
            "--config",
            &example.display().to_string(),
        ]);
        let other: Vec<&str> = stderr
            .lines()
            .filter(|line| !line.contains("cannot be read"))
            .collect();
        assert_eq!(other, Vec::<&str>::new(), "{}", example.display());
    }
}

/// A cluster that has signed, deleted a key and taken a policy; and what it answered.
async fn write(dir: &Path) {
    let text = |name: &str| dir.join(name).display().to_string();
    let base_port = FIRST_PORT.to_string();
    let mut dev = start_dev(
        dir,
        &[
            "--nodes",
            "3",
            "--validators",
            "8",
            "--base-port",
            &base_port,
        ],
    );
    dev.until_ready();
    let cluster = deployment(dir);
    let chain = common::mainnet();
    let (signer, admin) = (cluster.signer(1).unwrap(), cluster.admin().unwrap());
    let mut keys = public_keys(&signer).await.unwrap();

    let (mut votes, mut blocks) = (Vec::new(), Vec::new());
    for (step, key) in (1..).zip(&keys) {
        let vote = common::attestation(&chain, *key, step, 1);
        let block = Duty {
            public_key: *key,
            body: chain.block(chain.first_slot(chain.newest_fork_epoch()) + step, 1),
        };
        for (duty, signed) in [(vote, &mut votes), (block, &mut blocks)] {
            let Signed::Signature(signature) = patiently(&signer, &duty).await else {
                panic!("not signed")
            };
            signed.push((
                *key,
                serde_json::from_slice::<Value>(&duty.body).unwrap(),
                signature.to_string(),
            ));
        }
    }

    let deleted = keys.pop().unwrap();
    let dir_text = dir.display().to_string();
    let gone = deleted.to_string();
    let pass = text("backup.pass");
    let backup = text("backup.consigner");
    let history = text("deleted.json");
    std::fs::write(&pass, "correct horse battery staple\n").unwrap();
    std::fs::set_permissions(&pass, std::fs::Permissions::from_mode(0o600)).unwrap();
    std::fs::write(text("policy.yaml"), POLICY).unwrap();

    for command in [
        &[
            "keys",
            "delete",
            &gone,
            "--slashing-protection-out",
            &history,
        ][..],
        &["policy", "apply", &text("policy.yaml")],
        &[
            "cluster",
            "backup",
            "--to",
            &backup,
            "--passphrase-file",
            &pass,
        ],
    ] {
        let (code, stdout, stderr) = output(&[command, &["--dir", &dir_text]].concat());
        assert_eq!(code, 0, "{command:?}: {stdout}{stderr}");
    }

    let history: Value = serde_json::from_slice(&admin::export(&admin).await.unwrap()).unwrap();
    let expected = serde_json::json!({
        "keys": keys, "deleted": deleted, "votes": votes, "blocks": blocks, "history": history
    });
    std::fs::write(text("expected.json"), expected.to_string()).unwrap();

    dev.signal(rustix::process::Signal::TERM);
    assert_eq!(dev.ended(STOP).code(), Some(0));
}

const POLICY: &str = "\
version: 1
roles:
  all:
    keys: all
    operations: [duties, list-keys, VOLUNTARY_EXIT, VALIDATOR_REGISTRATION, 'keymanager.*', 'admin.*']
clients:
  - {name: dev-client, certificate: {common-name: dev-client}, roles: [all]}
  - {name: dev-admin, certificate: {common-name: dev-admin}, roles: [all]}
";
