//! `keys take-over` and `keys hand-back` between Web3Signer's database and holders of shares.

use super::cluster::Cluster;
use crate::history::moves::{create_database, create_moves_table};
use crate::history::web3signer::DATABASE;
use crate::init::front::{Front, Handling, reports_of};
use crate::init::site::assert_says;
use consigner_testkit::postgres::{Postgres, ROLE};
use consigner_wire::path;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Postgres"]
async fn a_take_over_splits_the_keys_and_a_hand_back_stops_their_holders() {
    let server = tempfile::tempdir().unwrap();
    let postgres = Postgres::start(server.path());
    let mut cluster = Cluster::init(3, "--threshold");
    let front = Front::form(&mut cluster).await;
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
    let reports = async || <[_; 3]>::try_from(reports_of(site, key).await).unwrap();

    assert_says(&site.ends(0, &take_over), &["3 moved"]);
    assert_eq!(sql("SELECT count(*) FROM validators WHERE enabled"), "0");
    for report in reports().await {
        let vote = report.watermarks.as_import(key).attestation;
        assert_eq!(vote.unwrap().max_target_epoch, theirs);
    }
    let ours = cluster
        .until_signs_at(2, |target| cluster.vote(key, target, 1))
        .await;

    // One host claims that the vote was the rival which Web3Signer will be asked for.
    // No mechanical change comes upon that root.
    let forged = json!({
        "metadata": {"interchange_format_version": "5", "genesis_validators_root": root},
        "data": [{
            "pubkey": key,
            "signed_blocks": [],
            "signed_attestations": [{
                "source_epoch": (ours - 1).to_string(),
                "target_epoch": ours.to_string(),
                "signing_root": sql("SELECT '0x' || encode(sha256('back'), 'hex')"),
            }],
        }],
    });
    front.meddle(move |call| {
        let forged = forged.to_string();
        Handling::Forward(Box::new(move |mut answer| {
            if call.uri.path() == path::HISTORY_EXPORT {
                answer.body = forged.into();
            } else if call.uri.path() == path::KEYS_DELETE {
                let mut deletion: Value = serde_json::from_slice(&answer.body).unwrap();
                deletion["slashing_protection"] = forged.into();
                answer.body = deletion.to_string().into();
            }
            Some(answer)
        }))
    });
    site.ends(0, &format!("keys hand-back {key} {flags}"));
    front.stop_meddling();
    for report in reports().await {
        assert_eq!(report.record.share, None);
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

    assert_says(&site.ends(0, &take_over), &["1 moved"]);
    let dealings = reports()
        .await
        .map(|report| report.record.share.unwrap().dealing);
    assert_eq!(dealings, [dealings[0]; 3]);

    // The key leaves for a third signer, and one member lists it again.
    site.ends(
        0,
        &format!("keys delete --dir cluster {key} --without-slashing-protection"),
    );
    front.write_to_log(&[key], true).await;
    assert_says(
        &site.ends(1, &format!("keys hand-back {key} {flags}")),
        &["was deleted here"],
    );
    assert_eq!(sql("SELECT count(*) FROM validators WHERE enabled"), "0");
}
