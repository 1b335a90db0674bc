//! `keys take-over` and `keys hand-back` between Web3Signer's database and holders of shares.

use super::cluster::Cluster;
use super::relay::Relay;
use crate::history::moves::{create_database, create_moves_table};
use crate::history::web3signer::DATABASE;
use crate::init::site::assert_says;
use consigner_api::wire::path;
use consigner_rules::threshold::command::is_dealt;
use consigner_testkit::postgres::{Postgres, ROLE};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Postgres"]
async fn a_take_over_splits_the_keys_and_a_hand_back_stops_their_holders() {
    let server = tempfile::tempdir().unwrap();
    let postgres = Postgres::start(server.path());
    let mut cluster = Cluster::init(3, "--threshold");
    cluster.form();
    let site = &cluster.site;
    let key = cluster.keys()[0];

    let root = cluster.chain.network().genesis_validators_root().unwrap();
    create_database(&postgres, root, &cluster.keys());
    let sql = |text: &str| postgres.sql(DATABASE, text).trim().to_owned();
    let theirs = cluster.epoch();
    sql(&create_moves_table());
    sql(&format!(
        "CALL attest({}, {theirs}, sha256('theirs'))",
        theirs - 1
    ));

    let flags = format!(
        "--dir cluster --yes --web3signer-db {} --db-ca {1}/ca.pem --db-cert {1}/signer.pem \
         --db-key {1}/signer-key.pem --db-password-file {1}/password",
        postgres.url(ROLE, DATABASE),
        postgres.dir.display()
    );
    let take_over = format!("keys take-over --web3signer-config keys {flags}");
    let admin = cluster.admin();
    let holders = admin.holders().unwrap().unwrap();
    let reports = async || holders.inspect(&[key], false).await.reports(0);

    assert_says(&site.ends(0, &take_over), &["3 moved"]);
    assert_eq!(sql("SELECT count(*) FROM validators WHERE enabled"), "0");
    for report in reports().await {
        let vote = report.unwrap().watermarks.as_import(key).attestation;
        assert_eq!(vote.unwrap().max_target_epoch, theirs);
    }
    let ours = cluster.until_votes(key).await;

    // One host claims that the vote was the rival which Web3Signer will be asked for, and adds a
    // block in the far future.
    let forged = json!({
        "metadata": {"interchange_format_version": "5", "genesis_validators_root": root},
        "data": [{
            "pubkey": key,
            "signed_blocks": [{"slot": "1000000000000"}],
            "signed_attestations": [{
                "source_epoch": (ours - 1).to_string(),
                "target_epoch": ours.to_string(),
                "signing_root": sql("SELECT '0x' || encode(sha256('back'), 'hex')"),
            }],
        }],
    });
    let liar = Relay::to(site, 1).await;
    liar.forged_export.set(forged.to_string().into()).unwrap();
    let profile = site.read("cluster/admin/profile.yaml");
    site.write(
        "cluster/admin/lied-to.yaml",
        &profile.replace(&site.host(1), &liar.address),
    );
    let lied_to = flags.replace("--dir cluster", "--profile cluster/admin/lied-to.yaml");

    site.ends(0, &format!("keys hand-back {key} {lied_to}"));
    assert_says(
        &String::from_utf8_lossy(&liar.bodies.lock().unwrap()),
        &["1000000000000"],
    );
    for report in reports().await {
        assert_eq!(report.unwrap().record.share, None);
    }
    for target in [ours, ours + 1] {
        sql(&format!(
            "CALL attest({}, {target}, sha256('back'))",
            target - 1
        ));
    }
    let signed =
        sql("SELECT target_epoch FROM signed_attestations WHERE signing_root = sha256('back')");
    assert_eq!(signed, (ours + 1).to_string());
    assert_eq!(sql("SELECT max(slot) < 1e12 FROM low_watermarks"), "t");

    assert_says(&site.ends(0, &take_over), &["1 moved"]);
    assert!(is_dealt(&reports().await));

    // The key leaves for a third signer, and one member lists it again.
    site.ends(
        0,
        &format!("keys delete --dir cluster {key} --without-slashing-protection"),
    );
    let entry = json!({"keys": [], "shared": [key], "accept": [key]});
    admin
        .post::<Value>(path::KEYS_IMPORT, &entry)
        .await
        .unwrap();
    assert_says(
        &site.ends(1, &format!("keys hand-back {key} {flags}")),
        &["was deleted here"],
    );
    assert_eq!(sql("SELECT count(*) FROM validators WHERE enabled"), "0");
}
