//! What the commands say while holders lack shares or refuse, and what a repair does about it.

use super::cluster::{Cluster, IMPORT};
use super::relay::Relay;
use crate::common::{START, patiently};
use crate::init::site::assert_says;
use consigner_base::error::one_line;
use consigner_client::keys::{self, IdleFor};
use consigner_dev::signing::{Duty, Vote, sign};
use consigner_keys::keyholder::shares::{LISTED_KEYS_MAX, Order};
use consigner_rules::PublicKey;
use consigner_testkit::wait::until;
use consigner_wire::{HOLDERS_STOPPED, path};
use serde_json::{Value, json};

const REPAIR: &str = "keys repair --dir cluster --web3signer-config keys";
const STATUS: &str = "cluster status --dir cluster";
const LIST: &str = "keys list --dir cluster";

/// A cluster that has only these of the keys in its folder.
fn cluster_with(count: usize) -> Cluster {
    let mut cluster = Cluster::init(4, "--threshold");
    cluster.form();
    cluster
        .site
        .write("keys.txt", &json!(cluster.keys()[..count]).to_string());
    cluster
        .site
        .ends(0, &format!("{IMPORT} --pubkey-file keys.txt"));
    cluster
}

/// For each holder, whether it has a share of the key, and whether it knows of its deletion.
async fn at_holders(cluster: &Cluster, key: PublicKey) -> Vec<(bool, bool)> {
    let admin = cluster.admin();
    let reports = admin
        .holders()
        .unwrap()
        .unwrap()
        .inspect(&[key], false)
        .await
        .reports(0);
    let records = reports.into_iter().map(|report| report.unwrap().record);
    records
        .map(|record| (record.share.is_some(), record.deleted_at_ms().is_some()))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_repair_adds_no_key_whatever_the_folder_and_the_log_have() {
    let mut cluster = cluster_with(2);
    let [own, deleted, foreign] = cluster.keys();
    let delete = "keys delete --dir cluster --without-slashing-protection";
    // The other keys fill the first page of the holders' lists.
    let others: String = (0..LISTED_KEYS_MAX)
        .map(|number| format!("0x{number:096x}\n"))
        .collect();
    cluster.site.write("keys.txt", &others);
    cluster
        .site
        .ends(3, &format!("{delete} {deleted} --pubkey-file keys.txt"));
    assert_says(
        &cluster.site.ends(0, STATUS),
        &["3 of 4 holders must sign", "node1, node2, node3, node4"],
    );

    cluster.renew_holder("node4").await;
    let site = &cluster.site;
    assert_says(
        &site.ends(3, &format!("{STATUS} --wait 1s")),
        &["node4 lacks shares", "keys repair"],
    );
    site.shell("mv keys/0.yaml keys/1.yaml .");
    assert_says(
        &site.ends(3, REPAIR),
        &[&format!("the keystore of {own} was not found")],
    );
    assert_eq!(at_holders(&cluster, deleted).await, [(false, true); 4]);
    site.shell("mv 0.yaml 1.yaml keys");
    assert_says(
        &site.ends(0, REPAIR),
        &["1 imported, 0 duplicate, 0 error, 2 skipped"],
    );
    cluster.until_ready();

    let admin = cluster.admin();
    let forged = json!({"keys": [], "shared": [foreign]});
    admin
        .post::<Value>(path::KEYS_IMPORT, &forged)
        .await
        .unwrap();
    let said = site.ends(3, &format!("{REPAIR} --old-holders-stopped"));
    for said in [said, site.ends(3, LIST)] {
        assert_says(&said, &["too few holders confirm this key"]);
    }
    assert_eq!(at_holders(&cluster, foreign).await, [(false, false); 4]);

    let route = format!("{}?{HOLDERS_STOPPED}", path::KEYS_DELETE);
    admin
        .post::<Value>(&route, &json!({"pubkeys": [own, foreign]}))
        .await
        .unwrap();
    for command in [LIST, STATUS, REPAIR] {
        assert_says(&site.ends(3, command), &[&own.to_string(), "the log lacks"]);
    }
    site.ends(0, &format!("{delete} {own}"));
    assert_says(&site.ends(0, LIST), &["0 keys"]);

    cluster.kill("node4");
    until("a list from the others", async || {
        keys::list(&admin).await.is_ok()
    })
    .await;
    assert_says(
        &cluster.site.ends(3, LIST),
        &["the number of keys is unknown", "node4"],
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_holder_and_its_copy_do_not_count_as_two() {
    let cluster = cluster_with(1);
    let site = &cluster.site;
    let copy = Relay::posing_as(site, 4, 3).await;
    let host = site.host(4);
    site.shell(&format!(
        "sed -i s/{host}/{}/ cluster/admin/*",
        copy.address
    ));

    let refused = site.ends(1, IMPORT);
    assert_says(
        &refused,
        &["nothing was sent", "replace the host that is a copy"],
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_restarted_holder_reports_nothing_until_others_vouch_for_its_disk() {
    let mut cluster = cluster_with(1);
    let key = cluster.keys()[0];
    for node in cluster.nodes() {
        cluster.kill(&node);
    }

    cluster.site.start("node1");
    let admin = cluster.admin();
    let inspection = Order::Inspect {
        keys: vec![key],
        rewrap: false,
    };
    until("the reason for its silence", async || {
        let answer = admin.post::<Value>(path::HOLDER, &inspection).await;
        one_line(&answer.unwrap_err()).contains("vouch for its disk")
    })
    .await;

    for node in &cluster.nodes()[1..] {
        cluster.site.start(node);
    }
    cluster.until_ready();
    assert_eq!(at_holders(&cluster, key).await, [(true, false); 4]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn new_holders_go_by_the_log_only_on_the_operators_word() {
    let mut cluster = cluster_with(2);
    let foreign = cluster.keys()[2];
    for node in cluster.nodes() {
        cluster.renew_holder(&node).await;
    }

    let site = &cluster.site;
    assert_says(
        &site.ends(3, REPAIR),
        &["0 imported", "--old-holders-stopped"],
    );
    let repair = format!("{REPAIR} --old-holders-stopped");
    assert_says(&site.ends(2, &repair), &["the log alone", "give --yes"]);
    let repair = format!("{repair} --yes");
    site.shell("mv keys/0.yaml .");
    assert_says(&site.ends(3, &repair), &["the log alone", "1 imported"]);
    site.shell("mv 0.yaml keys");
    assert_says(
        &site.ends(0, &repair),
        &["1 imported, 1 duplicate, 0 error, 1 skipped"],
    );

    cluster.renew_holder("node4").await;
    let site = &cluster.site;
    let warning = [
        "repairs 2 keys, and also adds the 1 keys",
        &foreign.to_string(),
    ];
    let binary = crate::common::binary();
    let declined = site.shell(&format!(
        "! echo no | script -qec '{binary} {IMPORT}' /dev/null"
    ));
    assert_says(&declined, &warning);
    assert_says(&site.ends(2, IMPORT), &warning);
    assert_eq!(at_holders(&cluster, foreign).await, [(false, false); 4]);
    assert_says(&site.ends(0, &format!("{IMPORT} --yes")), &warning);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn reports_count_only_what_the_holders_sign() {
    let mut cluster = cluster_with(1);
    let public_key = cluster.keys()[0];
    let justified = cluster.epoch() - 1_000;
    let stalled_vote = |cluster: &Cluster, target| {
        let vote = Vote {
            slot: cluster.chain.first_slot(target),
            source: justified,
            target,
            head: 1,
        };
        Duty {
            public_key,
            body: cluster.chain.attestation(&vote),
        }
    };

    let resume = format!("cluster resume --dir cluster --justified-epoch {justified}");
    cluster.kill("node4");
    patiently(
        &cluster.validator(1),
        &stalled_vote(&cluster, justified + 1),
    )
    .await;
    cluster.site.ends(3, &resume);
    cluster
        .until_signs(|target| stalled_vote(&cluster, target))
        .await;
    cluster.site.start("node4");
    cluster.until_status_says("no holder to spare").await;
    let signed = cluster
        .until_signs(|target| stalled_vote(&cluster, target))
        .await;
    cluster
        .until_status_says("node4 refuses attestations")
        .await;
    cluster.site.ends(3, STATUS);
    cluster.site.ends(0, &resume);
    cluster.until_ready();

    cluster.renew_holder("node3").await;
    cluster.renew_holder("node4").await;
    let unsigned = stalled_vote(&cluster, cluster.epoch());
    until("a vote that only the log has", async || {
        let answer = sign(&cluster.validator(2), &unsigned).await;
        answer.is_ok_and(|signed| signed.to_string().contains("too few holders have signed"))
    })
    .await;
    for place in 1..=4 {
        let admin = cluster.site.client("admin", &cluster.site.host(place));
        until("the last signature in the report", async || {
            let report = keys::idle(&admin, IdleFor::Epochs(1), None).await.unwrap();
            report
                .data
                .first()
                .is_some_and(|validator| validator.last_epoch == Some(signed))
        })
        .await;
    }

    let page = cluster
        .admin()
        .get_json(path::STATUS_PAGE, START)
        .await
        .unwrap()
        .response
        .body;
    assert_says(
        &String::from_utf8_lossy(&page),
        &["2 of 4 holders can sign", "node3: 0 shares for 1 key"],
    );
}
