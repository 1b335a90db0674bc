//! `consigner history explain` on a cluster of `init`, by the real clock.

use super::site::{Site, assert_says};
use crate::common::{mainnet, patiently};
use consigner_base::time::now_ms;
use consigner_dev::signing::{Duty, Signed, Vote};
use consigner_keys::development::interop_secret;
use consigner_rules::PublicKey;
use consigner_testkit::wait::eventually;
use serde_json::{Value, json};

fn slot_now() -> u64 {
    mainnet().network().slot_at_time(now_ms()).unwrap()
}

/// Imports three keys. Only the first comes without a floor.
async fn import_keys(site: &Site, epoch: u64) -> [PublicKey; 3] {
    let secrets = [0, 1, 2].map(interop_secret);
    site.take_over(&secrets[0], epoch).await;
    site.write_keys(&secrets);
    site.ends(0, "keys import --dir cluster --web3signer-config keys");
    secrets.map(|secret| secret.public_key())
}

/// Asks until the attestation has this outcome, because audit lines reach the disk a moment after
/// the answer.
fn explained(site: &Site, key: PublicKey, slot: u64, outcome: &str) -> Value {
    eventually(&format!("the outcome {outcome}"), || {
        let output = site
            .command(&format!(
                "history explain --dir cluster --pubkey {key} --slot {slot} --json"
            ))
            .output()
            .unwrap();
        let report: Value = serde_json::from_slice(&output.stdout).ok()?;
        (report["duties"][0]["outcome"] == outcome).then_some(report)
    })
}

fn summary(report: &Value) -> &str {
    report["duties"][0]["summary"].as_str().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_fate_of_a_duty_is_explained_from_the_records_of_all_nodes() {
    let mut site = Site::new();
    site.init_three("--client teku,nimbus,exits");
    site.form_three();
    site.ends(
        0,
        "policy apply --dir cluster --withdraw exits --grant exits=exits",
    );

    let chain = mainnet();
    let slot = slot_now();
    let epoch = chain.network().epoch_at_slot(slot);
    let [known, new, silent] = import_keys(&site, epoch).await;
    let stranger = interop_secret(3).public_key();
    let vote = async |client: &str, node: u16, public_key, head| {
        let body = chain.attestation(&Vote {
            slot,
            source: epoch - 1,
            target: epoch,
            head,
        });
        patiently(
            &site.client(&format!("clients/{client}"), &site.host(node)),
            &Duty { public_key, body },
        )
        .await
    };

    assert!(matches!(
        vote("teku", 2, known, 1).await,
        Signed::Signature(_)
    ));
    assert!(matches!(
        vote("nimbus", 3, known, 2).await,
        Signed::Refused(_)
    ));

    let report = explained(&site, known, slot, "signed");
    assert_eq!(
        (&report["duties"][0]["client"], &report["duties"][0]["node"]),
        (&json!("teku"), &json!(2))
    );

    let text = site.ends(
        0,
        &format!("history explain --dir cluster --pubkey {known} --epoch {epoch}"),
    );
    assert_says(
        &text,
        &[
            "Attestation: signed",
            "client nimbus through node 3",
            "It conflicts with",
            "Block: never asked for",
        ],
    );

    assert!(matches!(vote("teku", 1, new, 1).await, Signed::Refused(_)));
    assert_says(
        summary(&explained(&site, new, slot, "failed")),
        &["the floor", "when the key was imported"],
    );

    // Only the audit log of node 3 knows of these two, and the command asks node 1.
    vote("teku", 3, stranger, 1).await;
    assert_says(
        summary(&explained(&site, stranger, slot, "failed")),
        &["node 3", "no key"],
    );

    vote("exits", 3, stranger, 1).await;
    assert_says(
        summary(&explained(&site, stranger, slot, "refused")),
        &["node 3", "client exits"],
    );

    explained(&site, silent, slot + 320, "not_asked");

    let readiness =
        "audit show --config cluster/node1/consigner.yaml --operation readiness --last 1";
    eventually("node 1 to record that it is ready", || {
        site.ends(0, readiness).contains("DONE").then_some(())
    });

    site.kill("node2");
    site.kill("node3");
    eventually("node 1 to record the outage", || {
        site.ends(0, readiness).contains("FAILED").then_some(())
    });
    let slot_of_outage = slot_now() + 1;

    assert_says(
        &site.ends(
            1,
            &format!("history explain --dir cluster --pubkey {silent}"),
        ),
        &["consigner cluster status"],
    );

    // Only an outage of a third of the slot counts as the cause.
    let slot_ago = |ms: u64| chain.network().slot_at_time(now_ms() - ms).unwrap();
    eventually("a long enough outage", || {
        (slot_ago(4_500) >= slot_of_outage).then_some(())
    });

    site.start("node2");
    site.start("node3");
    site.ends(0, "cluster status --dir cluster --wait 2min");

    assert_says(
        summary(&explained(&site, silent, slot_of_outage, "failed")),
        &["No request arrived", "quorum", "crashed"],
    );
    assert_says(
        &site.read("node1.log"),
        &["the node cannot sign", "a leader was elected"],
    );
}
