//! Keys that leave the key sources of an ordinary cluster.

use super::site::{Site, assert_says, ended};
use crate::common::{mainnet, patiently};
use consigner_dev::signing::{Duty, Signed, public_keys};
use consigner_keys::development::interop_secret;
use consigner_rules::PublicKey;
use consigner_rules::command::RULES_WITH_KEY_SOURCES;
use consigner_testkit::capacity::wait_for_room;
use consigner_testkit::wait::eventually;
use http::StatusCode;
use serde_json::Value;
use std::fs;

fn key(number: u64) -> PublicKey {
    interop_secret(number).public_key()
}

fn put(site: &Site, folder: &str, number: u64) {
    let secret = interop_secret(number).expose_hex();
    let text = format!("type: file-raw\nprivateKey: \"{}\"\n", secret.as_str());
    fs::create_dir_all(site.path(folder)).unwrap();
    site.write(&format!("{folder}/{number}.yaml"), &text);
}

fn take(site: &Site, folder: &str, number: u64) {
    fs::remove_file(site.path(&format!("{folder}/{number}.yaml"))).unwrap();
}

/// Starts a node whose source is the folder with the node's name.
fn start(site: &mut Site, dir: &str, node: &str) {
    start_with_rules(site, dir, node, RULES_WITH_KEY_SOURCES);
}

fn start_with_rules(site: &mut Site, dir: &str, node: &str, rules: u32) {
    let mut run = site.command(&format!("run --config {dir}/{node}/consigner.yaml"));
    run.env("CONSIGNER_KEYS_SOURCE_KEY_CONFIG_PATH", site.path(node))
        .env(
            "CONSIGNER_NODE_DATA_DIR",
            site.path(&format!("{dir}/{node}/data")),
        )
        .env("CONSIGNER_RAFT_RULES_MAX", rules.to_string())
        .env("CONSIGNER_KEYS_SOURCE_POLL_INTERVAL", "200ms");
    site.spawn(node, &mut run);
}

fn until_logged(site: &Site, node: &str, words: &str) {
    eventually(words, || {
        let log = site.read(&format!("{node}.log"));
        log.contains(words).then_some(())
    });
}

fn until_listed(site: &Site, dir: &str, number: u64, sources: &str) {
    eventually(&format!("key {number} to be {sources}"), || {
        let mut list = site.command(&format!("keys list --dir {dir} --json"));
        let list: Value = serde_json::from_slice(&list.output().unwrap().stdout).ok()?;
        let mut keys = list["data"].as_array()?.iter();
        let entry = keys.find(|entry| entry["pubkey"] == key(number).to_string())?;
        (entry["sources"] == sources).then_some(())
    });
}

fn doctor(site: &Site) -> String {
    let mut doctor = site.command("doctor --dir cluster --json");
    String::from_utf8(doctor.output().unwrap().stdout).unwrap()
}

/// Whether the node at this place signs a message that no floor holds back.
async fn signs(site: &Site, place: u16, number: u64) -> bool {
    let client = site.client("clients/validator", &site.host(place));
    let duty = Duty {
        public_key: key(number),
        body: mainnet().randao(1),
    };
    let answer = patiently(&client, &duty).await;
    if matches!(answer, Signed::Signature(_)) {
        return true;
    }

    assert!(
        matches!(answer, Signed::Other(StatusCode::FORBIDDEN, _)),
        "{answer:?}"
    );
    assert_says(&format!("{answer:?}"), &["no longer in the key sources"]);
    assert!(!public_keys(&client).await.unwrap().contains(&key(number)));
    false
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_key_stops_on_every_node_once_all_of_its_sources_lack_it() {
    wait_for_room();
    let mut site = Site::new();
    site.init_three("");
    let nodes = ["node1", "node2", "node3"];
    for node in nodes {
        put(&site, node, 0);
        put(&site, node, 1);
        start(&mut site, "cluster", node);
    }
    site.succeeds(site.operator.form());
    for node in nodes {
        until_logged(&site, node, "key sources reported");
    }
    put(&site, "other", 2);
    site.ends(0, "keys import --dir cluster --web3signer-config other");

    take(&site, "node1", 0);
    until_listed(&site, "cluster", 0, "leaving");
    assert!(signs(&site, 1, 0).await);

    // Neither a damaged file nor a missing folder shows that the key has left.
    site.write("node2/0.yaml", "damaged");
    fs::rename(site.path("node3"), site.path("unmounted")).unwrap();
    until_logged(&site, "node2", "not read in full");
    until_logged(&site, "node3", "not read in full");
    take(&site, "node2", 0);
    until_logged(&site, "node2", "signs on while another source offers it");
    assert!(signs(&site, 2, 0).await);

    let absent = format!("no key source offers them: {};", key(2));
    let leaving = format!("another one offers them: {}", key(0));
    assert_says(&doctor(&site), &[&absent, &leaving]);

    take(&site, "unmounted", 0);
    fs::rename(site.path("unmounted"), site.path("node3")).unwrap();
    for (place, node) in (1..).zip(nodes) {
        until_logged(&site, node, "no longer in the key sources");
        assert!(!signs(&site, place, 0).await);
        assert!(signs(&site, place, 1).await && signs(&site, place, 2).await);
    }

    // A node without sources withholds it too.
    site.kill("node3");
    site.start("node3");
    site.ends(0, "cluster status --dir cluster --wait 2min");
    assert!(!signs(&site, 3, 0).await);
    assert!(signs(&site, 3, 1).await);

    put(&site, "node2", 0);
    until_listed(&site, "cluster", 0, "offered");
    assert!(signs(&site, 1, 0).await);

    take(&site, "node2", 0);
    until_listed(&site, "cluster", 0, "withheld");
    put(&site, "other", 0);
    let report = site.ends(0, "keys import --dir cluster --web3signer-config other");
    assert_says(&report, &["1 imported, 1 duplicate"]);
    until_listed(&site, "cluster", 0, "absent");
    assert!(signs(&site, 1, 0).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn neither_a_restart_nor_a_restore_signs_with_a_key_that_has_left() {
    wait_for_room();
    let mut site = Site::new();
    site.succeeds(site.operator.init(
        &[site.host(1)],
        "--network mainnet --fee-recipient any --no-doppelganger-protection",
    ));
    (0..3).for_each(|number| put(&site, "node1", number));
    start(&mut site, "cluster", "node1");
    site.succeeds(site.operator.form());
    until_listed(&site, "cluster", 2, "offered");

    site.kill("node1");
    take(&site, "node1", 0);
    start(&mut site, "cluster", "node1");
    until_logged(&site, "node1", "key sources read");
    assert!(!signs(&site, 1, 0).await);

    site.write("pass", "a long passphrase for the backup");
    site.ends(
        0,
        "cluster backup --dir cluster --to backup --passphrase-file pass",
    );
    site.kill("node1");
    take(&site, "node1", 1);

    site.ends(0, "init restore --dir cluster --to restored");
    let mut restore = site.command(
        "cluster restore --config restored/node1/consigner.yaml --yes --backup backup \
         --passphrase-file pass",
    );
    ended(
        0,
        restore.env("CONSIGNER_NODE_DATA_DIR", site.path("restored/node1/data")),
    );
    start(&mut site, "restored", "node1");
    for (number, sources) in (0..).zip(["withheld", "withheld", "offered"]) {
        until_listed(&site, "restored", number, sources);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_key_that_was_absent_before_the_upgrade_signs_on_and_the_doctor_names_it() {
    wait_for_room();
    let mut site = Site::new();
    site.succeeds(site.operator.init(
        &[site.host(1)],
        "--network mainnet --fee-recipient any --no-doppelganger-protection",
    ));
    (0..2).for_each(|number| put(&site, "node1", number));
    start_with_rules(&mut site, "cluster", "node1", RULES_WITH_KEY_SOURCES - 1);
    site.succeeds(site.operator.form());
    until_logged(&site, "node1", "key sources read");
    take(&site, "node1", 0);
    assert!(signs(&site, 1, 0).await);

    site.kill("node1");
    start(&mut site, "cluster", "node1");
    until_listed(&site, "cluster", 1, "offered");
    assert!(signs(&site, 1, 0).await);
    let absent = format!("no key source offers them: {}", key(0));
    assert_says(&doctor(&site), &[&absent]);

    take(&site, "node1", 1);
    until_listed(&site, "cluster", 1, "withheld");
    assert!(signs(&site, 1, 0).await && !signs(&site, 1, 1).await);
}
