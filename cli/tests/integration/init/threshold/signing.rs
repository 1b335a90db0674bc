//! What validator clients get from shares, also while holders fail.

use super::cluster::{Cluster, Frozen, IMPORT};
use super::orders;
use crate::common::{START, patiently};
use crate::init::site::assert_says;
use bytes::Bytes;
use consigner_base::time::now_secs;
use consigner_dev::signing::{Duty, Signed, Vote};
use consigner_net::HttpsClient;
use consigner_rules::{PublicKey, Signature};
use consigner_testkit::wait::until;
use http::{Method, StatusCode};
use serde_json::{Value, json};

/// One cluster serves all steps, because each import costs a floor.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn three_of_four_shares_sign_from_import_to_deletion() {
    let mut cluster = Cluster::init(4, "--threshold");
    let site = &cluster.site;
    site.write("cluster/shared.yaml", "keymanager.enabled: true");
    site.ends(0, "init update --dir cluster");
    // Only the holders are to refuse anything.
    let policy = site.read("cluster/admin/policy.yaml").replace(
        "[duties,",
        "[duties, VOLUNTARY_EXIT, DEPOSIT, COMMIT_BOOST,",
    );
    site.write("cluster/admin/policy.yaml", &policy);
    cluster.form();

    orders::a_wrong_list_of_holders_sends_nothing(&cluster);
    let before = cluster.epoch();
    let imported = cluster.site.ends(0, IMPORT);
    assert_says(&imported, &["3 imported", "signs from epoch"]);
    assert!(!imported.contains("voters"), "{imported}");
    let early = cluster.vote(cluster.keys()[0], before, 1);
    let answer = patiently(&cluster.validator(1), &early).await;
    assert_says(&answer.to_string(), &["412", "floor"]);

    orders::a_repeat_deals_only_what_is_needed(&cluster).await;
    orders::only_named_administrators_give_orders(&cluster).await;
    orders::the_key_manager_api_gives_advice(&cluster).await;
    orders::resume_reaches_the_holders(&cluster, before).await;

    every_route_signs(&mut cluster).await;
    one_frozen_process_stops_nothing(&cluster).await;
    local_limits_hold_until_a_restart_changes_them(&mut cluster).await;
    orders::a_deletion_needs_three_holders(&mut cluster).await;
    orders::a_raise_of_all_keys_doubts_a_history_that_one_holder_has(&cluster).await;
    orders::the_log_does_not_excuse_a_raise_into_the_far_future(&cluster).await;
}

async fn every_route_signs(cluster: &mut Cluster) {
    let sidecar = cluster.site.sidecar("validator", 2, "");
    let chain = &cluster.chain;
    let keys = cluster.keys();
    let mut target = 0;
    for key in keys {
        target = cluster.until_votes(key).await + 1;
    }

    let slot = chain.first_slot(target);
    let vote = Vote {
        slot,
        source: target - 1,
        target,
        head: 1,
    };
    let bodies = [
        chain.attestation(&vote),
        chain.attestation(&vote),
        chain.block(slot, 1),
        chain.randao(slot),
        chain.selection_proof(slot),
        chain.sync_message(slot, 1),
        chain.aggregate_and_proof(&vote, 1, &Signature([0; 96])),
    ];
    for (place, body) in (1..=4).cycle().zip(&bodies) {
        cluster.assert_all_sign(place, body).await;
    }
    let client = cluster.validator(3);
    let rival = patiently(&client, &cluster.vote(keys[0], target, 2)).await;
    assert!(matches!(rival, Signed::Refused(_)), "{rival}");

    let votes = keys.map(|key| cluster.vote(key, target + 1, 1));
    let batch = json!({"identifiers": keys, "signing_request": parse(&votes[0].body)});
    let mut answers = Value::Null;
    until("a batch without 503", async || {
        let answer = client.post("/api/v1/eth2/sign", &batch).await;
        answers = answer.unwrap_or_default();
        (0..keys.len()).all(|index| answers[index]["signature"].is_string())
    })
    .await;
    for (index, duty) in votes.iter().enumerate() {
        cluster.assert_valid(duty, &signature_in(&answers[index]));
    }

    let duty = cluster.vote(keys[0], target + 2, 1);
    let url = format!("{sidecar}/api/v1/eth2/sign/{}", keys[0]);
    let headers = [(http::header::ACCEPT, "application/json".parse().unwrap())];
    let plain = HttpsClient::plain(1).unwrap();
    let answer = plain.request(Method::POST, &url, &headers, duty.body.clone(), START);
    cluster.assert_valid(&duty, &signature_in(&parse(&answer.await.unwrap().body)));
    cluster.site.kill("validator");
}

async fn one_frozen_process_stops_nothing(cluster: &Cluster) {
    let key = cluster.keys()[0];
    for pid in cluster.pids("node2") {
        let _frozen = Frozen::new(pid);
        cluster.until_votes(key).await;
    }

    // With their nodes frozen too, Raft would refuse before any holder is asked.
    cluster.until_ready();
    let _frozen = ["node3", "node4"].map(|node| Frozen::new(cluster.pids(node)[1]));
    cluster
        .until_unavailable(key, &["too few holders", "node3", "node4"])
        .await;
    let client = cluster.validator(1);
    until("node 1 to be not ready", async || {
        client.probe("/ready", START).await == Some(StatusCode::SERVICE_UNAVAILABLE)
    })
    .await;
}

async fn local_limits_hold_until_a_restart_changes_them(cluster: &mut Cluster) {
    let [leaving, staying, _] = cluster.keys();
    let root = format!("0x{}", "01".repeat(32));
    let exit = json!({
        "type": "VOLUNTARY_EXIT",
        "fork_info": parse(&cluster.chain.randao(1))["fork_info"],
        "voluntary_exit": {"epoch": "1", "validator_index": "1"},
    });
    let commitment = json!({"type": "COMMIT_BOOST", "object_root": root});
    let deposit = json!({"type": "DEPOSIT", "deposit": {
        "pubkey": leaving, "withdrawal_credentials": root, "amount": "32000000000", "genesis_fork_version": "0x000000f1",
    }});
    let registration = |time: u64| {
        json!({"type": "VALIDATOR_REGISTRATION", "validator_registration": {
            "pubkey": leaving, "fee_recipient": root[..42], "gas_limit": "30000000", "timestamp": time.to_string(),
        }})
    };

    cluster.until_ready();
    assert_forbidden(cluster, leaving, &exit, "keys.threshold.exits").await;
    assert_forbidden(cluster, leaving, &commitment, "keys.threshold.commit-boost").await;
    assert_forbidden(cluster, leaving, &registration(now_secs() + 3600), "future").await;

    let settings = format!("keys.threshold: {{exits: [\"{leaving}\"], commit-boost: true}}");
    cluster.site.write("cluster/shared.yaml", &settings);
    // The edited policy is left as it is.
    cluster.site.ends(3, "init update --dir cluster");
    cluster.restart();

    for message in [&exit, &commitment, &registration(now_secs())] {
        let duty = duty(leaving, message);
        cluster.assert_valid(&duty, &patiently(&cluster.validator(1), &duty).await);
    }
    assert_forbidden(cluster, staying, &exit, "keys.threshold.exits").await;
    assert_forbidden(cluster, leaving, &deposit, "no deposit").await;
}

async fn assert_forbidden(cluster: &Cluster, key: PublicKey, message: &Value, advice: &str) {
    let answer = patiently(&cluster.validator(1), &duty(key, message)).await;
    let Signed::Other(StatusCode::FORBIDDEN, reason) = answer else {
        panic!("{answer}: {message}")
    };
    assert_says(&reason, &[advice]);
}

fn duty(public_key: PublicKey, message: &Value) -> Duty {
    Duty {
        public_key,
        body: message.to_string().into(),
    }
}

fn parse(body: &Bytes) -> Value {
    serde_json::from_slice(body).unwrap()
}

fn signature_in(answer: &Value) -> Signed {
    let text = answer["signature"]
        .as_str()
        .unwrap_or_else(|| panic!("{answer}"));
    Signed::Signature(text.parse().unwrap())
}
