//! Several pools on one cluster, by the manual's commands.

use super::key_tools::{call, manage};
use super::site::{Site, assert_says};
use super::threshold::cluster::{Cluster, IMPORT};
use super::threshold::life::printed_commands;
use crate::common::binary;
use consigner_dev::signing::public_keys;
use consigner_keys::development::interop_secret;
use consigner_keys::keystore::{Kdf, Keystore, Password};
use consigner_rules::PublicKey;
use consigner_testkit::manual::block;
use consigner_testkit::ports::reserve_port;
use consigner_testkit::wait::{eventually, until};
use http::{Method, StatusCode};
use serde_json::{Value, json};

const FEE_RECIPIENT: &str = "0x1111111111111111111111111111111111111111";
const VAULT: &str = "0x2222222222222222222222222222222222222222";

fn key(index: u64) -> PublicKey {
    interop_secret(index).public_key()
}

fn keystore(index: u64) -> String {
    let keystore = Keystore::encrypt(
        &interop_secret(index),
        &Password::new("secret"),
        "",
        Kdf::Pbkdf2 { c: 2 },
    );
    keystore.unwrap().to_json()
}

/// Three nodes with the key manager API, whose client `validator` has key 0.
fn first_cluster() -> Site {
    let mut site = Site::new();
    site.init_three("");
    site.write("cluster/shared.yaml", "keymanager: {enabled: true}\n");
    site.ends(0, "init update --dir cluster");
    site.form_three();
    site.write_keys(&[interop_secret(0)]);
    site.ends(0, IMPORT);
    site
}

fn follow(site: &Site, name: &str) -> String {
    let program = format!("consigner() {{ '{}' \"$@\"; }}", binary());
    site.shell(&format!(
        "{program}\nFEE_RECIPIENT={FEE_RECIPIENT} VAULT={VAULT}\n{}",
        block(name)
    ))
}

/// Starts the sidecar of the tool `stakewise`, and returns its URL.
fn tools_sidecar(site: &mut Site) -> String {
    let address = format!("127.0.0.1:{}", reserve_port());
    let folder = "cluster/admins/stakewise";
    let line = format!(
        "connect --profile {folder}/profile.yaml --deadline 60s --listen {address} --keymanager-listen {address} \
         --keymanager-cert {folder}/cert.pem --keymanager-key {folder}/key.pem"
    );
    site.spawn("tool", &mut site.command(&line));
    eventually("the sidecar", || {
        site.read("tool.log").contains("listening on").then_some(())
    });
    format!("http://{address}")
}

/// Checks that each client lists exactly these keys at this node.
async fn assert_lists(site: &Site, place: u16, expected: &[(&str, &[u64])]) {
    for (name, indexes) in expected {
        let client = site.client(&format!("clients/{name}"), &site.host(place));
        until("a list of keys", async || {
            public_keys(&client).await.is_ok()
        })
        .await;
        let mut keys: Vec<_> = indexes.iter().copied().map(key).collect();
        keys.sort();
        assert_eq!(public_keys(&client).await.unwrap(), keys, "{name}");
    }
}

/// Checks that the tool signs deposits only for its own key 3 and its vault, and cannot delete key 1.
async fn assert_tool_is_confined(sidecar: &str) {
    for (index, address, status) in [
        (3, VAULT, StatusCode::OK),
        (3, FEE_RECIPIENT, StatusCode::FORBIDDEN),
        (1, VAULT, StatusCode::FORBIDDEN),
    ] {
        let deposit = json!({"type": "DEPOSIT", "deposit": {
            "pubkey": key(index), "withdrawal_credentials": format!("0x02{}{}", "0".repeat(22), &address[2..]),
            "amount": "32000000000", "genesis_fork_version": "0x00000000",
        }});
        let url = format!("{sidecar}/api/v1/eth2/sign/{}", key(index));
        let answer = call(Method::POST, url, deposit.to_string().into()).await;
        assert_eq!(answer.0, status, "{}", answer.1);
    }
    let refused = manage(Method::DELETE, sidecar, &json!({"pubkeys": [key(1)]})).await;
    assert_says(&refused, &["error", "does not grant keymanager.delete"]);
}

fn restore_from_the_backup(site: &mut Site) {
    site.shell("mv cluster lost; rm -r lost/node*/data");
    site.ends(0, "init restore --dir lost --to cluster");
    let restore = "restore --dir cluster --yes --backup BACKUP --passphrase-file PASSPHRASE";
    for _ in 0..2 {
        let said = site.ends(3, restore);
        for start in printed_commands(&said).filter(|line| line.starts_with("run ")) {
            let node = start.split('/').nth(1).unwrap();
            site.start(node);
            site.until_started(node);
        }
    }
    site.ends(0, restore);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs bash"]
async fn pools_stay_apart_across_a_killed_leader_and_a_restore() {
    let mut site = first_cluster();
    site.write("password.txt", "secret");
    site.shell("mkdir lido_keys");
    for index in [1, 2] {
        site.write(
            &format!("lido_keys/keystore-{index}.json"),
            &keystore(index),
        );
    }
    assert_says(
        &follow(&site, "pools: add"),
        &["role validator: keys all -> untagged", "2 imported"],
    );
    follow(&site, "pools: tool");
    assert_says(&site.ends(0, "apply --dir cluster"), &["Nothing to do"]);

    let tool = tools_sidecar(&mut site);
    let upload = json!({"keystores": [keystore(3)], "passwords": ["secret"]});
    assert_says(&manage(Method::POST, &tool, &upload).await, &["imported"]);
    let moved = site.ends(1, &format!("{IMPORT} --set-tag lido"));
    assert_says(&moved, &["without the tag lido", "keys tag"]);

    assert_says(
        &follow(&site, "pools: list"),
        &["2 keys", "history of 2 validators"],
    );
    site.write("moving.txt", &key(2).to_string());
    follow(&site, "pools: move");
    let pools: [(_, &[u64]); 3] = [("validator", &[0]), ("lido", &[1]), ("vault", &[2, 3])];
    assert_lists(&site, 1, &pools).await;
    assert_tool_is_confined(&tool).await;

    let status = site.ends(0, "cluster status --dir cluster");
    let row = status.lines().find(|line| line.starts_with("vault "));
    assert_eq!(
        row.unwrap().split_whitespace().collect::<Vec<_>>(),
        ["vault", "0", "2"]
    );

    site.ends(0, "cluster transfer-leader --dir cluster --to 1");
    site.kill("node1");
    assert_lists(&site, 2, &pools).await;
    site.assert_signs("lido", &site.host(3)).await;
    assert_tool_is_confined(&tool).await;

    site.write("PASSPHRASE", "a passphrase for the test");
    site.ends(
        0,
        "cluster backup --dir cluster --to BACKUP --passphrase-file PASSPHRASE",
    );
    for process in ["node2", "node3", "tool"] {
        site.kill(process);
    }
    restore_from_the_backup(&mut site);
    assert_lists(&site, 1, &pools).await;
    assert_tool_is_confined(&tools_sidecar(&mut site)).await;

    // A repeated deletion still finds the keys, and returns their history.
    for (file, status) in [("first.json", "deleted"), ("second.json", "not_active")] {
        let line =
            format!("keys delete --dir cluster --yes --tag vault --slashing-protection-out {file}");
        assert_eq!(
            site.ends(0, &line).matches(&format!(" {status}")).count(),
            2
        );
        let history: Value = serde_json::from_str(&site.read(file)).unwrap();
        assert_eq!(history["data"].as_array().unwrap().len(), 2);
    }
    assert_lists(&site, 2, &[("lido", &[1]), ("vault", &[])]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs bash"]
async fn the_doctor_names_an_unconfined_tool_until_the_manual_is_followed() {
    let site = first_cluster();
    site.write_keys(&[interop_secret(0), interop_secret(1)]);
    site.ends(0, IMPORT);
    site.ends(0, "init admin --dir cluster key-tool --role key-manager");
    let role = "roles:\n  key-manager: {keys: all, operations: ['keymanager.*']}\n";
    let policy = site.read("cluster/admin/policy.yaml");
    site.write("policy.yaml", &policy.replacen("roles:\n", role, 1));
    site.ends(0, "policy apply --dir cluster policy.yaml");

    let doctor = || {
        String::from_utf8(
            site.command("doctor --dir cluster --all")
                .output()
                .unwrap()
                .stdout,
        )
        .unwrap()
    };
    assert_says(&doctor(), &["client key-tool can delete every key"]);
    site.ends(0, "init pool --dir cluster other --fee-recipient any");
    site.ends(0, "apply --dir cluster --yes");
    assert_says(&doctor(), &["key-tool can delete every untagged key"]);

    site.ends(0, "policy apply --dir cluster --withdraw other");
    assert_says(
        &site.ends(0, "apply --dir cluster"),
        &["--grant other=other-validator"],
    );

    site.write("main.txt", &key(1).to_string());
    follow(&site, "pools: confine");
    assert_says(&doctor(), &["Tools reach only their own keys"]);

    assert_lists(&site, 1, &[("validator", &[0, 1]), ("main", &[1])]).await;
    let tool = site.client("admins/key-tool", &site.host(1));
    let listed: Value = tool.get("/eth/v1/keystores").await.unwrap();
    assert_eq!(
        listed["data"],
        json!([{"readonly": false, "validating_pubkey": key(1)}])
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_key_source_tags_its_keys_in_a_pool_of_the_first_policy() {
    let mut site = Site::new();
    site.init_three("");
    site.ends(0, "init pool --dir cluster lido --fee-recipient any");
    site.write_keys(&[interop_secret(1)]);
    let source =
        json!({"key-config-path": site.path("keys"), "tag": "lido", "poll-interval": "1s"});
    site.write(
        "cluster/shared.yaml",
        &format!("keys: {{source: {source}}}\n"),
    );
    site.ends(0, "init update --dir cluster");
    site.form_three();

    site.assert_signs("lido", &site.host(1)).await;
    assert_lists(&site, 1, &[("validator", &[]), ("lido", &[1])]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn threshold_keys_keep_their_tags_through_a_repair_and_leave_by_tag() {
    let mut cluster = Cluster::init(4, "--threshold");
    cluster.form();
    let site = &cluster.site;
    let [first, second, third] = cluster.keys();
    site.ends(0, "init pool --dir cluster lido");
    site.ends(0, "apply --dir cluster --yes");
    site.write("lido.txt", &format!("{first}\n{second}\n"));
    site.ends(
        0,
        &format!("{IMPORT} --set-tag lido --pubkey-file lido.txt"),
    );
    site.ends(0, &format!("{IMPORT} --yes"));
    site.ends(0, &format!("keys tag --dir cluster {second} --remove"));
    site.ends(
        0,
        "keys repair --dir cluster --web3signer-config keys --fresh-shares --yes",
    );

    let lido = site.client("clients/lido", &site.host(2));
    assert_eq!(public_keys(&lido).await.unwrap(), [first]);
    cluster.until_votes(third).await;

    let said = site.ends(
        0,
        "keys delete --dir cluster --tag lido --yes --without-slashing-protection",
    );
    assert_says(&said, &[&first.to_string(), "Any one host can change tags"]);
    assert_says(&site.ends(0, "keys list --dir cluster"), &["2 keys"]);
}

#[test]
fn a_pool_of_threshold_keys_promises_no_deposits() {
    let site = Site::new();
    site.ends(
        0,
        "init --to cluster --network hoodi --threshold --host a,b,c,d",
    );
    let pool = format!("init pool --dir cluster vault --fee-recipient {VAULT} --tool stakewise");

    let said = site.ends(2, &format!("{pool} --withdrawal-address {VAULT}"));
    assert_says(&said, &["leave out --withdrawal-address"]);
    assert_says(&site.ends(0, &pool), &["keys.threshold.exits"]);
}
