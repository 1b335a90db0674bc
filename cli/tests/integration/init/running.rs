//! Real nodes on the folders of `consigner init`.

use super::site::{PROFILE, Site, assert_says, ended};
use crate::common::START;
use consigner_keys::LocalSealer;
use consigner_testkit::need;
use consigner_testkit::process::Process;
use consigner_testkit::process::command;
use consigner_testkit::wait::eventually;
use http::StatusCode;

const IMPORT: &str = "keys import --web3signer-config keys";

/// A raw key, because a keystore takes seconds to open.
fn write_key(site: &Site) {
    std::fs::create_dir(site.path("keys")).unwrap();
    site.write(
        "keys/key.yaml",
        &format!("type: file-raw\nprivateKey: \"0x{}\"\n", "11".repeat(32)),
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs HAProxy"]
async fn a_cluster_is_formed_once_and_a_lost_node_is_replaced() {
    let mut site = Site::new();
    let hosts = [1, 2, 3].map(|place| site.host(place));
    let balancer = format!("--balancer {} --proxy-from 127.0.21.5", site.host(5));
    site.ends(
        0,
        &format!(
            "init --to cluster --network mainnet --host {} {balancer}",
            hosts.join(",")
        ),
    );
    write_key(&site);
    site.start("node1");
    site.start("node2");

    assert_says(
        &site.ends(1, &format!("cluster init {PROFILE} --wait 1s")),
        &["could not form a cluster within 1 s"],
    );

    wait_for(&site, &hosts[0]);
    assert_says(
        &site.ends(
            1,
            &format!("cluster init {PROFILE} --member {}", first_member(&site)),
        ),
        &["so no new cluster was formed: start every node"],
    );

    let form = format!("cluster init {PROFILE} --wait 2m");
    let mut waiting = site.command(&form).spawn().map(Process).unwrap();
    site.start("node3");
    assert!(waiting.wait().unwrap().success());

    assert_says(
        &site.ends(0, &form),
        &["of 3 members was initialised before"],
    );
    assert_says(
        &site.ends(1, &format!("cluster init {PROFILE}")),
        &["already belongs to an initialised cluster"],
    );
    assert_says(
        &site.ends(1, &format!("{form} --member 9,node9,127.0.0.1:1")),
        &["node9", "is not among them"],
    );

    ended(
        0,
        site.command(IMPORT)
            .env("CONSIGNER_PROFILE", "cluster/admin/profile.yaml"),
    );

    let haproxy = need::program("haproxy");
    site.spawn(
        "haproxy",
        command(haproxy)
            .arg("-f")
            .arg(site.path("cluster/haproxy/haproxy.cfg")),
    );
    site.assert_signs("validator", &site.host(5)).await;

    site.kill("node1");
    site.shell("rm -r cluster/node1/data");
    site.start("node1");
    no_second_cluster_beside_an_empty_node(&site, &form);
    site.kill("node1");

    site.ends(0, "init client --dir cluster teku");
    let steps = site.ends(
        0,
        &format!("init node --dir cluster {} --replaces 1", hosts[0]),
    );
    let printed = |start: &str| {
        steps.lines().find_map(|line| {
            line.strip_prefix("  consigner ")
                .filter(|line| line.starts_with(start))
        })
    };

    site.ends(0, printed("cluster join-token").unwrap());
    site.start("node4");
    wait_for(&site, &hosts[0]);
    site.ends(0, printed("cluster replace").unwrap());

    site.ends(0, &format!("policy apply {PROFILE} --grant teku=validator"));
    site.assert_signs("teku", &hosts[0]).await;

    assert_says(
        &site
            .ends(0, &format!("{form} --json"))
            .replace([' ', '\n'], ""),
        &["\"members\":[2,3,4]"],
    );
}

fn no_second_cluster_beside_an_empty_node(site: &Site, form: &str) {
    let first = site.host(1);
    wait_for(site, &first);
    let status = site.ends(0, &format!("{form} --endpoint {first}"));
    assert_says(&status, &["was initialised before"]);

    let alone = first_member(site);
    assert_says(
        &site.ends(1, &format!("cluster init {PROFILE} --member {alone}")),
        &["initialised cluster, so no new cluster was formed"],
    );
}

fn first_member(site: &Site) -> String {
    let profile = site.read("cluster/admin/profile.yaml");
    profile
        .lines()
        .find_map(|line| line.strip_prefix("  - "))
        .unwrap()
        .trim_matches('"')
        .to_owned()
}

/// Waits until a node that is in no cluster answers.
fn wait_for(site: &Site, host: &str) {
    let mut status = site.command(&format!("cluster status --endpoint {host} --json"));
    status.envs(
        [("CA", "ca"), ("CERT", "cert"), ("KEY", "key")].map(|(variable, file)| {
            (
                format!("CONSIGNER_{variable}"),
                format!("cluster/admin/{file}.pem"),
            )
        }),
    );

    eventually("an answer", || {
        (!status.output().unwrap().stdout.is_empty()).then_some(())
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs openssl"]
async fn a_running_node_serves_renewed_certificates() {
    need::program("openssl");
    let site = formed_alone("--days 20", |_| ());
    let host = site.host(1);
    let before = site.files("cluster");
    let serial = "openssl x509 -noout -serial -in cluster/admin/cert.pem";
    let first_serial = site.shell(serial);
    let first_certificate = site.certificate("cluster/admin/cert.pem");

    site.ends(0, "init renew --dir cluster --days 200");
    let mut after =
        site.files("cluster/ca cluster/node1/tls cluster/clients cluster/admin cluster/haproxy");

    // The former certificates are kept, so that they can be revoked.
    let replaced = site.files("cluster/ca/replaced");
    assert_eq!(replaced.len(), 6);
    assert!(
        replaced
            .values()
            .any(|(_, der)| *der == first_certificate.der)
    );
    after.retain(|name, _| !replaced.contains_key(name));

    let changed = after
        .iter()
        .filter(|(name, file)| before[*name] != **file)
        .map(|(name, _)| name.rsplit('/').next().unwrap());
    let certificates = "cert.pem identity.p12 cert.pem identity.p12 revisions cert.pem health.pem node1-api.pem node1-peer.pem";
    assert_eq!(changed.collect::<Vec<_>>().join(" "), certificates);
    assert_ne!(site.shell(serial), first_serial);

    let shown =
        format!("openssl s_client -connect {host} </dev/null 2>/dev/null | openssl x509 || true");
    let renewed = site.read("cluster/node1/tls/node1-api.pem");
    eventually("the new certificate", || {
        (site.shell(&shown) == renewed).then_some(())
    });
    site.assert_signs("validator", &host).await;

    let as_client = site
        .client("clients/validator", &host)
        .probe("/admin/v1/cluster/status", START)
        .await;
    assert_eq!(as_client, Some(StatusCode::FORBIDDEN));

    let as_balancer = site
        .client("haproxy/consigner", &host)
        .probe("/api/v1/eth2/publicKeys", START)
        .await;
    assert_eq!(as_balancer, Some(StatusCode::FORBIDDEN));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs openssl"]
async fn the_operators_own_ca_signs_the_requests() {
    need::program("openssl");
    let site = formed_alone("--requests", |site| {
        assert_says(
            &site.ends(2, "config check --config cluster/node1/consigner.yaml"),
            &["node1-api.pem"],
        );
        assert_says(
            &site.ends(2, "init collect --dir cluster"),
            &["ca/nodes.pem"],
        );
        assert_says(&site.ends(2, "init renew --dir cluster"), &["init collect"]);

        let sign = "sign() { openssl x509 -req -in cluster/requests/$1.csr -out cluster/requests/$1.pem -days 90 \
                    -CA ca.pem -CAkey ca.key -copy_extensions $2; }";
        site.shell(&format!(
            "{sign}
            openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=house -days 100 \
                -keyout ca.key -out ca.pem
            for ca in nodes clients admins; do cp ca.pem cluster/ca/$ca.pem; done
            sign node1-api none; sign admin copy; sign admin-daily-backup copy; sign balancer copy
            cp cluster/requests/admin.pem cluster/requests/client-validator.pem; cat ca.key >> cluster/requests/balancer.pem"
        ));

        assert_says(
            &site.ends(3, "init collect --dir cluster"),
            &[
                "node1-api.pem is not valid for 127.0.0.1",
                "could not install a certificate for node1-peer (127.0.0.1)",
                "client-validator.pem is for another key",
                "balancer.pem holds a private key",
            ],
        );

        site.shell(&format!(
            "{sign}; for name in node1-api node1-peer client-validator balancer; do sign $name copy; done"
        ));
        site.shell(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=other -keyout other.key \
                -out cluster/ca/nodes.pem",
        );

        assert_says(
            &site.ends(3, "init collect --dir cluster"),
            &["ca/nodes.pem would refuse", "node1-api", "node1-peer"],
        );

        // Joined without a line end, as Vault's certificates are.
        site.shell("(head -c -1 ca.pem; cat ca.pem) > cluster/ca/nodes.pem");
        site.shell(
            "cd cluster/requests; truncate -s -1 client-validator.pem; cat ../../ca.pem >> client-validator.pem",
        );
        assert_says(
            &site.ends(0, "init collect --dir cluster"),
            &["Install the cluster"],
        );
        assert!(
            !site
                .ends(0, "init collect --dir cluster")
                .contains("Install the cluster"),
            "a renewal starts no nodes"
        );
        site.shell("cd cluster/clients/validator; openssl verify -CAfile ca.pem -untrusted cert.pem cert.pem");
    });

    site.assert_signs("validator", &site.host(1)).await;
}

#[test]
#[ignore = "needs bash"]
fn a_backup_names_its_master_key_and_is_tried_with_it() {
    let site = formed_alone("", |_| ());
    site.write("pass", "a passphrase for the test");
    site.write("other.key", &"0123456789abcdef".repeat(4));
    let fingerprint = LocalSealer::from_key_file(&site.path("cluster/sealing.key"))
        .unwrap()
        .fingerprint();

    let created = site.ends(0, "cluster backup --to backup --passphrase-file pass");
    assert_says(&created, &[&format!("{fingerprint} (local), not tried")]);

    let verify = "cluster backup verify backup --passphrase-file pass";
    let opened = site.ends(0, &format!("{verify} --key-file cluster/sealing.key"));
    assert_says(&opened, &[&format!("{fingerprint} (local), opens them")]);

    let report = site.ends(
        0,
        &format!("{verify} --config cluster/node1/consigner.yaml --json"),
    );
    assert_says(
        &report.replace([' ', '\n'], ""),
        &[
            "\"keys_opened\":true",
            &format!("\"name\":\"{fingerprint}\""),
        ],
    );

    let refused = site.ends(1, &format!("{verify} --key-file other.key"));
    assert_says(
        &refused,
        &["cannot be decrypted with this master key", &fingerprint],
    );
    assert!(!refused.contains("is good"), "{refused}");
}

/// A running cluster of one node with one key. `prepare` comes between `init` and the start.
pub fn formed_alone(flags: &str, prepare: impl FnOnce(&Site)) -> Site {
    let mut site = Site::new();
    site.ends(
        0,
        &format!(
            "init --to cluster --network mainnet --host {} {flags}",
            site.host(1)
        ),
    );

    site.shell("sed -i 's|/var/lib/consigner|../../data|' cluster/node1/consigner.yaml");
    prepare(&site);
    site.start("node1");
    write_key(&site);

    // The administrator's folder as the default profile.
    site.shell("cp -r cluster/admin consigner");
    let order = flags.split(' ').find(|flag| *flag == "--no-policy");
    site.ends(
        0,
        &format!("cluster init --wait 2m {}", order.unwrap_or_default()),
    );
    site.ends(0, IMPORT);
    site
}
