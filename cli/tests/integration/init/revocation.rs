//! Revocation lists of `consigner init` on running nodes, and changes that would lock everybody
//! out.

use super::running::formed_alone;
use super::site::{Site, assert_says};
use crate::common::START;
use consigner_testkit::need;
use consigner_testkit::wait::until;

const UPDATE: &str = "init update --dir cluster";

async fn connects(site: &Site, folder: &str) -> bool {
    site.client(folder, &site.host(1))
        .probe("/upcheck", START)
        .await
        .is_some()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs bash and openssl"]
async fn every_certificate_of_a_replaced_key_is_revoked_and_no_other() {
    need::program("openssl");
    let mut site = Site::new();
    site.init_three("--client teku,nimbus");

    assert_says(
        &site.ends(2, &format!("{UPDATE} --revoke teku")),
        &["--new-key teku"],
    );

    site.shell(
        "cp -r cluster/clients/teku cluster/first; cp -r cluster/clients/nimbus cluster/bystander",
    );
    site.shell("cp cluster/node3/tls/node3-peer.pem leaked-node.pem");

    site.ends(0, "init renew --dir cluster");
    site.shell("cp -r cluster/clients/teku cluster/renewed");
    site.ends(0, "init renew --dir cluster --new-key teku,node3");
    assert_says(
        &site.ends(0, &format!("{UPDATE} --revoke teku,node3")),
        &["restart"],
    );

    site.form_three();
    for (folder, is_accepted) in [
        ("first", false),
        ("renewed", false),
        ("clients/teku", true),
        ("bystander", true),
    ] {
        assert_eq!(connects(&site, folder).await, is_accepted, "{folder}");
    }

    let verify = "openssl verify -crl_check -CAfile cluster/ca/nodes.pem -CRLfile cluster/node1/tls/peer-crl.pem";
    assert_says(
        &site.shell(&format!("{verify} leaked-node.pem || true")),
        &["certificate revoked"],
    );

    let later = site.ends(0, &format!("{UPDATE} --retire nimbus --revoke nimbus"));
    assert!(!later.contains("restart"), "{later}");
    until("the nodes to load the list", async || {
        !connects(&site, "clients/nimbus").await
    })
    .await;
    assert!(!connects(&site, "bystander").await);

    // A CA needs a list from the moment that it is trusted, also one whose key is lost.
    site.shell("rm cluster/ca/clients.key; cp -r cluster/clients/teku cluster/of-old-ca");
    for step in ["add", "switch"] {
        site.ends(0, &format!("init renew --dir cluster --{step}-ca clients"));
    }

    until("the nodes to accept the new CA", async || {
        connects(&site, "clients/teku").await
    })
    .await;
    assert!(connects(&site, "of-old-ca").await && !connects(&site, "first").await);

    site.ends(0, "init restore --dir cluster --to restored");
    assert_eq!(
        site.files("restored/ca/revoked").len(),
        site.files("cluster/ca/revoked").len()
    );
    assert_eq!(
        site.read("restored/node2/tls/api-crl.pem"),
        site.read("cluster/node2/tls/api-crl.pem")
    );
}

#[test]
#[ignore = "needs bash"]
fn an_administrator_is_revoked_only_once_the_cluster_obeys_another() {
    let site = formed_alone("", |_| {});
    let revoke = format!("{UPDATE} --retire admin --revoke admin");
    site.ends(0, "init admin --dir cluster second");

    assert_says(
        &site.ends(2, &revoke),
        &[
            "would lock out the last administrator",
            "--grant second=operator",
        ],
    );

    // Reading the policy is not enough.
    let policy = site
        .read("cluster/admin/policy.yaml")
        .replace("[admin.status]", "[admin.policy-read]");
    site.write(
        "policy.yaml",
        &policy.replace(
            r#""second"}, roles: [operator]"#,
            r#""second"}, roles: [viewer]"#,
        ),
    );
    site.ends(0, "policy apply --dir cluster policy.yaml");

    site.ends(
        0,
        "policy show --profile cluster/admins/second/profile.yaml",
    );
    assert_says(
        &site.ends(2, &revoke),
        &["would lock out the last administrator"],
    );

    site.ends(0, "policy apply --dir cluster --grant second=operator");
    // The test has edited it, for a data directory of its own.
    std::fs::remove_file(site.path("cluster/node1/consigner.yaml")).unwrap();
    assert!(!site.ends(0, &revoke).contains("could not be queried"));
}

#[test]
#[ignore = "needs bash"]
fn a_cluster_without_a_policy_keeps_its_clients_and_an_administrator() {
    let site = formed_alone("--no-policy", |_| {});
    site.ends(0, "init admin --dir cluster second");
    assert_says(
        &site.ends(2, &format!("{UPDATE} --retire admin --revoke admin")),
        &["would lock out"],
    );

    site.write("cluster/shared.yaml", "api: {admins: [third]}\n");
    assert_says(&site.ends(2, UPDATE), &["lacks the administrator admin"]);

    site.write("cluster/shared.yaml", "api: {clients: [\"@policy\"]}\n");
    assert_says(
        &site.ends(2, UPDATE),
        &["the cluster has no policy, so all signing would stop"],
    );
}
