//! `keys repair --split`, which replaces whole keys with shares.

use super::cluster::{Cluster, IMPORT};
use crate::init::front::{Call, Front, Handling, error, post, reports_of};
use crate::init::site::assert_says;
use consigner_client::keys;
use consigner_rules::{Epoch, PublicKey};
use consigner_testkit::process::Process;
use consigner_wire::{SPLIT, path};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::sync::{Arc, OnceLock};

const SPLIT_ALL: &str = "keys repair --dir cluster --web3signer-config keys --split";

/// A cluster that has turned to threshold keys after it has imported its keys.
async fn with_whole_keys(settings: &str) -> (Cluster, Arc<Front>) {
    let mut cluster = Cluster::init(3, "");
    cluster.site.write("cluster/shared.yaml", settings);
    cluster.site.ends(0, "init update --dir cluster");
    cluster.form();
    cluster.site.ends(0, IMPORT);
    assert_says(
        &cluster.site.ends(2, SPLIT_ALL),
        &["init update --threshold"],
    );
    cluster
        .site
        .ends(0, "init update --dir cluster --threshold");

    for node in cluster.nodes() {
        cluster.kill(&node);
    }
    let front = Front::serve(&cluster.site, &["admin"]).await;
    for node in cluster.nodes() {
        let mut run = front.run_command(&cluster.site, &node);
        cluster.site.spawn(&node, &mut run);
    }
    cluster.until_ready();
    (cluster, front)
}

/// For each key, whether the log has it as shares; `None` if it lacks the key.
async fn are_shared(cluster: &Cluster) -> [Option<bool>; 3] {
    let entries = keys::list(&cluster.admin()).await.unwrap();
    let find = |key| entries.iter().find(|entry| entry.pubkey == key);
    cluster
        .keys()
        .map(|key| find(key).map(|entry| entry.shared))
}

/// At the second host, because the front of the first admits no validator client.
async fn until_votes(cluster: &Cluster, key: PublicKey) -> Epoch {
    cluster
        .until_signs_at(2, |target| cluster.vote(key, target, 1))
        .await
}

fn split_only(cluster: &Cluster, key: PublicKey) -> String {
    cluster.site.write("keys.txt", &key.to_string());
    format!("{SPLIT_ALL} --pubkey-file keys.txt")
}

/// Kills the command once the first host has followed such a call.
fn kill_after(cluster: &Cluster, front: &Front, line: &str, is_last: fn(&Call) -> bool) {
    let pid = Arc::new(OnceLock::new());
    let command = Arc::clone(&pid);
    front.meddle(move |call| {
        let command = Arc::clone(&command);
        Handling::Forward(Box::new(move |answer| {
            if is_last(&call) {
                kill_process(*command.wait(), Signal::KILL).unwrap();
            }
            Some(answer)
        }))
    });

    let mut process = Process(cluster.site.command(line).spawn().unwrap());
    pid.set(Pid::from_child(&process)).unwrap();
    assert_eq!(process.ended(), None);
    front.stop_meddling();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_key_stays_whole_until_its_keystore_opens_and_every_holder_has_a_share() {
    let (mut cluster, front) = with_whole_keys("").await;
    let [first, missing, broken] = cluster.keys();
    let signed = until_votes(&cluster, first).await;

    front.meddle(|call| {
        if call.body["accept"].is_object() {
            return Handling::Answer(Some(error(http::StatusCode::CONFLICT)));
        }
        Handling::Forward(Box::new(Some))
    });
    cluster.site.ends(3, &split_only(&cluster, first));
    front.stop_meddling();
    assert_eq!(are_shared(&cluster).await, [Some(false); 3]);

    let site = &cluster.site;
    site.shell("cp -rp keys all; rm keys/1.yaml; echo 'type: none' >keys/2.yaml");
    assert_says(
        &site.ends(3, SPLIT_ALL),
        &[
            &format!("{missing} was not found, so it stays whole"),
            &format!("{broken} was not found, so it stays whole"),
            "1 imported",
        ],
    );
    let one_is_split = [Some(true), Some(false), Some(false)];
    assert_eq!(are_shared(&cluster).await, one_is_split);
    for report in reports_of(site, first).await {
        assert_eq!(report.watermarks.attestation.unwrap().max_target, signed);
    }
    cluster.assert_all_sign(2, &cluster.chain.randao(1)).await;

    site.shell("cp -p all/* keys");
    cluster.kill("node3");
    assert_says(
        &cluster.site.ends(1, SPLIT_ALL),
        &["nothing was sent", "node3"],
    );
    cluster.site.start("node3");
    cluster.until_ready();
    assert_eq!(are_shared(&cluster).await, one_is_split);

    assert_says(
        &cluster.site.ends(0, SPLIT_ALL),
        &["2 imported, 1 duplicate"],
    );
    assert_eq!(are_shared(&cluster).await, [Some(true); 3]);
    until_votes(&cluster, missing).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_split_that_is_killed_loses_no_key_and_revives_none() {
    let (cluster, front) = with_whole_keys("").await;
    let site = &cluster.site;
    let [kept, deleted, deleted_in_log] = cluster.keys();

    let line = split_only(&cluster, kept);
    let steps: [fn(&Call) -> bool; 4] = [
        |call| call.body["stop"].is_object(),
        |call| call.body["accept"].is_object(),
        |call| call.body["shared"].is_array(),
        |call| call.uri.path() == path::DATA_KEYS_REMOVE,
    ];
    for is_last in steps {
        kill_after(&cluster, &front, &line, is_last);
        until_votes(&cluster, kept).await;
    }
    assert_says(&site.ends(0, &line), &["1 duplicate"]);

    // This is the call of the key manager API, which stops no holder.
    let node = front.node("admin");
    let delete_in_log = async |key: PublicKey| {
        let answer = post(&node, path::KEYS_DELETE, &json!({"pubkeys": [key]})).await;
        answer["data"][0]["status"].clone()
    };
    assert_eq!(delete_in_log(deleted_in_log).await, "deleted");
    kill_after(&cluster, &front, &split_only(&cluster, deleted), steps[1]);
    assert_eq!(delete_in_log(deleted).await, "error");
    site.ends(
        0,
        &format!("keys delete --dir cluster {deleted} --without-slashing-protection"),
    );

    assert_says(
        &site.ends(3, &split_only(&cluster, deleted)),
        &["not a key of this cluster"],
    );
    assert_says(
        &site.ends(0, &format!("{SPLIT_ALL} --yes")),
        &["0 imported, 1 duplicate, 0 error, 2 skipped"],
    );
    // As from a split that the deletion has overtaken.
    let late = json!({"keys": [], "shared": [deleted_in_log], "accept": [deleted_in_log]});
    post(&node, &format!("{}?{SPLIT}", path::KEYS_IMPORT), &late).await;
    assert_eq!(are_shared(&cluster).await, [Some(true), None, None]);
    site.ends(0, "keys list --dir cluster");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn at_rules_7_a_key_is_split_only_by_a_deletion_and_an_import() {
    let (cluster, _front) = with_whole_keys("raft: {rules-max: 7}\n").await;
    let site = &cluster.site;
    let key = cluster.keys()[0];
    until_votes(&cluster, key).await;

    let refusal = site.ends(3, &split_only(&cluster, key));
    assert_says(&refusal, &["needs rules version 8"]);
    assert_eq!(are_shared(&cluster).await, [Some(false); 3]);
    site.ends(0, "keys list --dir cluster");

    for line in [
        "keys delete --dir cluster --pubkey-file keys.txt --slashing-protection-out out.json",
        &format!("{IMPORT} --pubkey-file keys.txt --slashing-protection out.json --yes"),
        "keys rewrap --dir cluster --force-new-data-key",
    ] {
        site.ends(0, line);
    }
    assert_eq!(
        are_shared(&cluster).await,
        [Some(true), Some(false), Some(false)]
    );
    until_votes(&cluster, key).await;
}
