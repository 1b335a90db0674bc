//! What the clients of a cluster from `consigner init` may do.

use super::running::formed_alone;
use super::site::{PROFILE, Site, assert_says, ended};
use crate::common::{mainnet, patiently};
use consigner_client::CallError;
use consigner_dev::signing::{Duty, Signed, public_keys};
use consigner_testkit::need;
use consigner_testkit::wait::until;
use http::StatusCode;
use serde_json::{Value, json};

/// The status that a client gets for a voluntary exit.
async fn exit_status(site: &Site, client: &str) -> StatusCode {
    let public_key = public_keys(&site.client("admin", &site.host(1)))
        .await
        .unwrap()[0];
    let randao: Value = serde_json::from_slice(&mainnet().randao(1)).unwrap();
    let body = json!({
        "type": "VOLUNTARY_EXIT",
        "fork_info": randao["fork_info"],
        "voluntary_exit": {"epoch": "0", "validator_index": "1"},
    });

    let client = site.client(&format!("clients/{client}"), &site.host(1));
    match patiently(
        &client,
        &Duty {
            public_key,
            body: body.to_string().into(),
        },
    )
    .await
    {
        Signed::Signature(_) => StatusCode::OK,
        Signed::Other(status, _) => status,
        refused @ (Signed::Refused(_) | Signed::Redirect(_)) => panic!("{refused:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs bash"]
async fn exits_need_a_role_of_their_own() {
    let site = formed_alone("", |site| {
        drop(site.ends(0, "init client --dir cluster early"))
    });

    site.assert_signs("validator", &site.host(1)).await;
    site.assert_signs("early", &site.host(1)).await;
    assert_eq!(exit_status(&site, "validator").await, StatusCode::FORBIDDEN);

    site.ends(0, "policy apply --grant validator=exits");
    assert_eq!(exit_status(&site, "validator").await, StatusCode::OK);

    // Forming the cluster again, as a deployment does at each start, must not bring the first
    // policy back.
    site.ends(0, "policy apply --withdraw validator");
    site.ends(0, "cluster init --wait 1m");
    let withdrawn = public_keys(&site.client("clients/validator", &site.host(1))).await;
    assert_says(&withdrawn.unwrap_err().to_string(), &["403"]);

    assert_says(
        &site.ends(1, "policy apply --withdraw admin"),
        &["would lock you out"],
    );

    assert_says(
        &site.ends(2, "policy apply policy.yaml --withdraw early"),
        &["cannot be used with"],
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs bash"]
async fn a_cluster_without_a_policy_keeps_its_rights() {
    let site = formed_alone("--no-policy", |_| ());
    site.assert_signs("validator", &site.host(1)).await;

    site.ends(0, "init --to other --network mainnet --host a");
    let repeated = site.ends(0, "cluster init --wait 1m --policy other/admin/policy.yaml");

    assert_says(
        &repeated,
        &["the initial policy was not applied, because the cluster already holds keys"],
    );
    assert_eq!(exit_status(&site, "validator").await, StatusCode::OK);

    assert_says(
        &site.ends(1, "policy apply --withdraw validator"),
        &["has no policy to change"],
    );
}

#[test]
#[ignore = "needs bash"]
fn the_order_to_have_no_policy_is_given_once() {
    let mut site = Site::new();
    let host = site.host(1);
    site.ends(
        0,
        &format!("init --to cluster --network mainnet --host {host} --no-policy"),
    );
    site.shell("sed -i 's|/var/lib/consigner|../../data|' cluster/node1/consigner.yaml");
    site.start("node1");

    site.ends(0, "cluster init --dir cluster --wait 2m");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs bash"]
async fn no_client_is_admitted_until_an_interrupted_start_is_repeated() {
    let mut site = Site::new();
    site.ends(
        0,
        &format!(
            "init --to cluster --network mainnet --host {}",
            site.host(1)
        ),
    );
    site.shell("sed -i 's|/var/lib/consigner|../../data|' cluster/node1/consigner.yaml");
    site.shell("grep -v ^policy: cluster/admin/profile.yaml > cluster/admin/without-policy.yaml");
    site.start("node1");
    let client = site.client("clients/validator", &site.host(1));

    let by_hand = "cluster init --profile cluster/admin/without-policy.yaml --wait 2m";
    assert_says(&site.ends(2, by_hand), &["--policy FILE", "--no-policy"]);
    let formed = site.ends(0, &format!("{by_hand} --no-policy"));
    assert_says(&formed, &["is initialised"]);
    assert_says(&site.ends(0, by_hand), &["was initialised before"]);

    let is_refusal = |error: CallError| error.to_string().contains("consigner policy apply");
    until("a refusal that names the cure", async || {
        public_keys(&client).await.is_err_and(is_refusal)
    })
    .await;

    site.ends(0, &format!("cluster init {PROFILE} --wait 2m"));
    until("the list of keys", async || {
        public_keys(&client).await.is_ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs bash, curl and faketime"]
async fn the_status_names_a_client_that_calls_with_an_expired_certificate() {
    need::program("curl");
    let site = formed_alone("", |_| ());
    site.shell("cp -r cluster past");
    let mut renew = site.command("init renew --dir past --valid-for 1d");
    ended(0, renew.envs(need::wrong_clock(-2 * 86_400)));
    let is_named = || {
        let status = site.command("cluster status").output().unwrap();
        String::from_utf8_lossy(&status.stdout).contains("validator: client certificate")
    };

    // Our own client would not show an expired certificate.
    site.shell(&format!(
        "cd past/clients/validator; ! curl -s --cacert ca.pem --cert cert.pem --key key.pem https://{}/upcheck",
        site.host(1)
    ));
    until("the status to name the client", async || is_named()).await;

    site.assert_signs("validator", &site.host(1)).await;
    assert!(!is_named());
}
