//! Replacing the keys and CAs of a directory of `consigner init`.

use super::site::{Site, assert_says};
use consigner_testkit::need;

const RENEW: &str = "init renew --dir cluster";

fn initialised() -> Site {
    need::program("openssl");
    let site = Site::new();
    site.ends(0, "init --to cluster --network hoodi --host a,b,c");
    site
}

/// Runs a step of replacing a CA, and says that its files are handed out.
fn hand_out(site: &Site, flags: &str) {
    site.ends(0, &format!("{RENEW} {flags}"));
    std::fs::remove_file(site.path("cluster/ca/not-handed-out")).unwrap();
}

/// Whether OpenSSL, and so HAProxy, accepts a certificate by the CAs in a file.
fn is_trusted(site: &Site, certificate: &str, cas: &str) -> bool {
    site.shell(&format!(
        "openssl verify -CAfile {cas} {certificate} || true"
    ))
    .contains(": OK")
}

/// Makes ca/nodes-next.pem and its key with these further arguments of `openssl req`.
fn supply_ca(site: &Site, arguments: &str) {
    site.shell(&format!(
        "openssl req -x509 -nodes -days 3000 -keyout cluster/ca/nodes-next.key -out cluster/ca/nodes-next.pem {arguments}"
    ));
}

#[test]
#[ignore = "needs bash and openssl"]
fn folders_of_neighbouring_steps_trust_each_other() {
    let site = initialised();

    for (group, certificate, cas) in [
        (
            "nodes",
            "node2/tls/node2-api.pem",
            "haproxy/consigner/ca.pem",
        ),
        (
            "clients",
            "clients/validator/cert.pem",
            "node3/tls/clients-ca.pem",
        ),
        ("admins", "admin/cert.pem", "node1/tls/admins-ca.pem"),
    ] {
        site.shell("rm -rf first; cp -r cluster first");

        for step in ["add", "add", "switch", "switch", "drop", "drop"] {
            site.shell("rm -rf before; cp -r cluster before");
            hand_out(&site, &format!("--{step}-ca {group}"));

            for (shown, trusting) in [
                ("before", "cluster"),
                ("cluster", "before"),
                ("cluster", "cluster"),
            ] {
                let is_trusted = is_trusted(
                    &site,
                    &format!("{shown}/{certificate}"),
                    &format!("{trusting}/{cas}"),
                );
                assert!(is_trusted, "{step} {group}: {trusting} refuses {shown}");
            }
        }

        assert!(
            !is_trusted(
                &site,
                &format!("first/{certificate}"),
                &format!("cluster/{cas}")
            ),
            "{group}"
        );
    }

    assert_eq!(
        site.files("cluster/ca")
            .keys()
            .filter(|name| !name.contains("/replaced/"))
            .count(),
        6
    );
}

#[test]
#[ignore = "needs bash and openssl"]
fn a_step_out_of_order_is_refused_and_an_interrupted_one_is_finished() {
    let site = initialised();
    assert_says(
        &site.ends(2, &format!("{RENEW} --switch-ca nodes")),
        &["run --add-ca nodes first"],
    );

    supply_ca(&site, "-newkey ed25519 -subj /CN=next");
    assert_says(
        &site.ends(2, &format!("{RENEW} --switch-ca nodes")),
        &["run --add-ca nodes first"],
    );

    site.ends(0, &format!("{RENEW} --add-ca nodes"));
    assert_says(
        &site.ends(2, &format!("{RENEW} --switch-ca nodes")),
        &["are not handed out yet", "consigner apply --dir cluster"],
    );

    hand_out(&site, "--add-ca nodes");
    assert_says(
        &site.ends(2, &format!("{RENEW} --drop-ca nodes")),
        &["run --switch-ca nodes first"],
    );

    site.shell("cd cluster/ca; mv nodes.pem nodes-previous.pem; mv nodes-next.pem nodes.pem");
    assert_says(
        &site.ends(2, &format!("{RENEW} --drop-ca nodes")),
        &["would be locked out"],
    );

    let leaked = site.read("cluster/node1/tls/node1-peer.key");
    hand_out(&site, "--switch-ca nodes --new-key node1,node2,node3");
    assert_ne!(site.read("cluster/node1/tls/node1-peer.key"), leaked);

    assert_says(
        &site.ends(2, &format!("{RENEW} --add-ca nodes")),
        &["finish that with --drop-ca nodes"],
    );

    site.ends(0, &format!("{RENEW} --drop-ca nodes"));
    assert!(is_trusted(
        &site,
        "cluster/node1/tls/node1-peer.pem",
        "cluster/node2/tls/nodes-ca.pem"
    ));
}

#[test]
#[ignore = "needs bash and openssl"]
fn a_ca_that_openssl_made_signs_or_is_refused_by_name() {
    let site = initialised();
    let curve = "-newkey ec -pkeyopt ec_paramgen_curve:P-384";

    for (arguments, reason) in [
        (
            format!("{curve} -subj /CN=leaf -addext basicConstraints=CA:FALSE"),
            "CA:TRUE",
        ),
        (
            format!("{curve} -subj /DC=org/DC=example/CN=twice"),
            "repeats an attribute",
        ),
    ] {
        supply_ca(&site, &arguments);
        assert_says(&site.ends(2, &format!("{RENEW} --add-ca nodes")), &[reason]);
    }

    // An intermediate CA with an RSA key in PKCS#1, followed by its root, as Vault exports one.
    site.shell(&format!(
        "openssl req -x509 -nodes -days 3000 {curve} -subj /CN=root -keyout root.key -out root.pem"
    ));
    supply_ca(
        &site,
        "-newkey rsa:2048 -subj /C=DE/O=House/CN=nodes -CA root.pem -CAkey root.key",
    );
    site.shell("cd cluster/ca; cat ../../root.pem >> nodes-next.pem; rm nodes.key");
    site.shell("cd cluster/ca; openssl rsa -traditional -in nodes-next.key -out nodes-next.key");

    for step in ["add", "switch", "drop"] {
        hand_out(&site, &format!("--{step}-ca nodes"));
    }
    assert!(is_trusted(
        &site,
        "cluster/node1/tls/node1-api.pem",
        "cluster/clients/validator/ca.pem"
    ));

    supply_ca(&site, &format!("{curve} -subj /CN=in-place"));
    site.shell("cd cluster/ca; mv nodes-next.pem nodes.pem; mv nodes-next.key nodes.key");
    assert_says(
        &site.ends(0, RENEW),
        &["warning: the nodes' CA is a new one"],
    );
    assert!(is_trusted(
        &site,
        "cluster/node1/tls/node1-api.pem",
        "cluster/clients/validator/ca.pem"
    ));
}

#[test]
#[ignore = "needs bash and openssl"]
fn only_the_named_keys_are_replaced() {
    let site = initialised();
    site.shell("rm -r cluster/clients/validator");
    let before = site.files("cluster");

    assert_says(
        &site.ends(2, &format!("{RENEW} --new-key node4")),
        &["no such certificate", "node3"],
    );

    site.ends(0, &format!("{RENEW} --new-key node2,validator"));

    assert_says(
        &site.ends(2, "init update --dir cluster --revoke node2"),
        &["are not handed out yet"],
    );

    let mut changed = site.files("cluster");
    changed.retain(|name, file| {
        (name.ends_with(".key") || name.ends_with("key.pem")) && before.get(name) != Some(file)
    });
    assert_eq!(
        changed.keys().collect::<Vec<_>>(),
        [
            "cluster/clients/validator/key.pem",
            "cluster/node2/tls/node2-api.key",
            "cluster/node2/tls/node2-peer.key"
        ]
    );
    assert!(changed.values().all(|(mode, _)| *mode == 0o600));

    site.shell(
        "cd cluster/clients/validator
        openssl pkcs12 -in identity.p12 -passin file:identity.password -nokeys | openssl x509 -pubkey -noout |
            cmp - <(openssl pkey -in key.pem -pubout)",
    );
}
