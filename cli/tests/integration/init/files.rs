//! What `consigner init` writes, and what it refuses.

use super::site::{Site, assert_says, ended, objections};
use consigner_directory::certs::{Authority, Key, Validity};
use consigner_testkit::need;
use consigner_testkit::wait::eventually;
use rustix::process::Signal;
use std::process::Command;

const INIT: &str = "init --to cluster --network hoodi";

/// The data directory of a real host is not this test's to look at.
fn checked(site: &Site, command: &str, node: &str) -> Command {
    let mut command = site.command(&format!("{command} --config cluster/{node}/consigner.yaml"));
    command.env("CONSIGNER_NODE_DATA_DIR", site.path("data"));
    command
}

#[test]
fn hosts_of_every_form_get_files_that_pass_the_checks() {
    let site = Site::new();
    let hosts = "Node1.Example.,10.0.0.2:9100,FD00::3,[fd00::4]:9200,https://e.example=203.0.113.5";

    let printed = site.ends(
        0,
        &format!("{INIT} --host {hosts} --client true,007 --balancer Signer.Example:443"),
    );

    assert_says(
        &printed,
        &[
            "/etc/consigner of [fd00::3]:9000",
            "/etc/consigner of node1.example:9000",
            "consigner apply --dir cluster --package",
        ],
    );

    for node in ["node1", "node2", "node3", "node4", "node5"] {
        assert_says(
            &ended(0, &mut checked(&site, "config check", node)),
            &["no problem found"],
        );
        assert!(
            site.read(&format!("cluster/{node}/consigner.yaml"))
                .lines()
                .count()
                <= 27
        );
    }

    let doctor = |node| {
        objections(
            &String::from_utf8(
                checked(&site, "doctor --json", node)
                    .output()
                    .unwrap()
                    .stdout,
            )
            .unwrap(),
        )
    };
    assert_eq!(doctor("node5"), ["warn keys.sealer", "warn tls.revocation"]);
    assert_eq!(
        doctor("node1"),
        [
            "warn keys.sealer",
            "warn tls.revocation",
            "warn access.bind"
        ]
    );

    assert_eq!(
        site.certificate("cluster/node1/tls/node1-api.pem").hosts,
        ["node1.example", "signer.example"]
    );
    assert_says(
        &site.read("cluster/node5/consigner.yaml"),
        &["\"203.0.113.5:9001\"", "\"fc00::/7\", \"203.0.113.5\"]"],
    );
    assert_says(
        &site.read("cluster/admin/profile.yaml"),
        &["4,node4,[fd00::4]:9201,https://[fd00::4]:9200"],
    );
    assert_says(
        &site.read("cluster/haproxy/haproxy.cfg"),
        &[
            "node1.example init-addr none resolvers dns",
            "node1.example init-addr libc,none backup",
            "tcp-ut 2s verifyhost node1.example",
            "\nresolvers dns\n",
            "on-marked-down shutdown-sessions",
        ],
    );
}

#[test]
#[ignore = "needs bash and openssl"]
fn secrets_are_private_and_each_ca_signs_one_group() {
    let site = Site::new();
    site.ends(0, &format!("{INIT} --host 10.0.0.1,10.0.0.2,10.0.0.3"));

    let files = site.files("cluster");
    for (name, (mode, content)) in &files {
        let is_key = String::from_utf8_lossy(content).contains("PRIVATE KEY");
        let is_secret = is_key
            || [".key", ".p12", ".password", ".pass"]
                .iter()
                .any(|end| name.ends_with(end));
        assert_eq!(*mode == 0o600, is_secret, "{name}");
        let copies = files.values().filter(|(_, other)| other == content).count();
        assert!(!is_key || copies == 1, "{name} is in two places");
    }

    assert_eq!(
        site.read("cluster/node1/sealing.key"),
        site.read("cluster/node3/sealing.key")
    );

    need::program("openssl");
    let script = "cd cluster
        for ca in nodes clients admins; do
            for cert in node1/tls/node1-*.pem clients/validator/cert.pem admin/cert.pem haproxy/consigner/health.pem; do
                if openssl verify -x509_strict -CAfile ca/$ca.pem $cert &>/dev/null; then echo $ca $cert; fi
            done
        done
        openssl pkcs12 -in admin/identity.p12 -passin file:admin/identity.password -nokeys |
            openssl x509 | cmp - admin/cert.pem";
    let signed = "nodes node1/tls/node1-api.pem\nnodes node1/tls/node1-peer.pem\nclients clients/validator/cert.pem\n\
                  clients haproxy/consigner/health.pem\nadmins admin/cert.pem\n";
    assert_eq!(site.shell(script), signed);
}

#[test]
#[ignore = "needs bash"]
fn bad_input_is_named_and_leaves_nothing() {
    let site = Site::new();

    for (flags, message) in [
        ("--host a,b", "1, 3, 5 or 7"),
        ("--host a,b,A", "a:9000 and a:9000 would use the same ports"),
        (
            "--host localhost:9000,127.0.0.1:9002,localhost:9010",
            "at least 3 apart",
        ),
        ("--host a,b,localhost", "cannot reach each other"),
        ("--host a,,b", "neither a DNS name"),
        ("--host 10.0.0.256", "'10.0.0.256'"),
        ("--host a;b", "neither a DNS name"),
        ("--host http://a", "neither a DNS name"),
        ("--host 0.0.0.0", "does not identify a machine"),
        ("--host a:65534", "from 1024 to 65533"),
        ("--host a:x", "\"x\" is not a valid port"),
        ("--host a=b", "only an IP address"),
        (
            "--host a --balancer a:9001",
            "collides with a port of node1",
        ),
        ("--host a --client ../b", "a name has"),
        ("--host a --client b,B", "the name B is taken"),
        ("--host a --client admin", "the name admin is taken"),
        ("--host a --client Node7", "reserved for a node"),
        ("--host a --allow 10.0.0.0/33", "10.0.0.0/33"),
        ("--host a --metrics-from prometheus", "--metrics-from"),
        ("--host a --days 0", "--valid-for"),
        ("--host a --aws-kms alias/a", "--aws-region"),
        (
            "--host a --vault-transit https://v --vault-key k --vault-token-file none",
            "none cannot be read",
        ),
    ] {
        assert_says(&site.ends(2, &format!("{INIT} {flags}")), &[message]);
        assert!(!site.path("cluster").exists(), "{flags}");
    }

    assert_says(
        &site.ends(2, "init --to cluster --network hodi --host a"),
        &["\"hodi\" is not known", "hoodi"],
    );
    assert_says(
        &site.ends(2, "init --to cluster --network minimal --host a"),
        &["genesis-validators-root"],
    );
    assert_says(
        &site.ends(2, "init renew --dir ."),
        &["plan.json cannot be read"],
    );

    assert!(site.files(".").is_empty());
}

#[test]
#[ignore = "needs bash"]
fn no_key_is_ever_overwritten() {
    let site = Site::new();
    site.ends(0, &format!("{INIT} --host a --no-policy"));
    site.shell("mkdir cluster/node2; echo mine > cluster/node2/sealing.key");
    let before = site.files("cluster");

    assert_says(
        &site.ends(2, &format!("{INIT} --host a")),
        &["nothing is overwritten"],
    );
    assert_says(
        &site.ends(2, "init client --dir cluster validator"),
        &["is taken"],
    );
    assert_says(
        &site.ends(2, "init node --dir cluster a"),
        &["the same ports"],
    );
    assert_says(
        &site.ends(2, "init node --dir cluster b --id 1"),
        &["node ids cannot be reused"],
    );
    assert_says(
        &site.ends(2, "init node --dir cluster b --replaces 5"),
        &["--replaces 5"],
    );
    assert_says(
        &site.ends(2, "init node --dir cluster b --replaces 1"),
        &["needs a majority"],
    );
    assert_says(
        &site.ends(1, "init node --dir cluster b"),
        &["node2/sealing.key cannot be written"],
    );

    assert!(site.files("cluster") == before);

    let edited = site.read("cluster/node1/consigner.yaml") + "log: {level: debug}\n";
    site.write("cluster/node1/consigner.yaml", &edited);
    assert_says(
        &site.ends(0, "init client --dir cluster teku"),
        &["was edited", "clients: [\"validator\", \"teku\"]"],
    );
    assert_eq!(site.read("cluster/node1/consigner.yaml"), edited);
}

#[test]
#[cfg(all(feature = "aws", feature = "vault"))]
#[ignore = "needs bash"]
fn a_named_sealer_takes_the_place_of_the_key_file() {
    for (flags, setting) in [
        (
            "--aws-kms arn:aws:kms:eu-west-1:111122223333:alias/a",
            "region: \"eu-west-1\"",
        ),
        (
            "--vault-transit http://127.0.0.1:1 --vault-key k --vault-token-file token",
            "token-file: vault-token",
        ),
    ] {
        let site = Site::new();
        site.write("token", "a-token");
        site.ends(
            0,
            &format!("{INIT} --host 10.0.0.1 --metrics-from 10.0.0.9 {flags}"),
        );

        assert_says(
            &site.read("cluster/node1/consigner.yaml"),
            &[setting, "10.0.0.1:9002"],
        );
        assert_says(
            &site.read("cluster/clients/validator/metrics.yaml"),
            &["10.0.0.9"],
        );

        let mut check = checked(&site, "config check", "node1");
        assert_says(
            &ended(0, check.env("AWS_ENDPOINT_URL", "http://127.0.0.1:1")),
            &["no problem found"],
        );

        assert!(
            !site
                .files("cluster")
                .keys()
                .any(|name| name.contains("sealing") || name.contains("credentials"))
        );
    }
}

#[test]
#[ignore = "needs bash"]
fn renewal_tells_of_a_ca_that_ends_or_is_gone() {
    let site = Site::new();
    site.ends(0, &format!("{INIT} --host a"));
    let reissue_ca = |validity| {
        let key = Key::read(&site.path("cluster/ca/nodes.key")).unwrap();
        let name = site.certificate("cluster/ca/nodes.pem").name;
        site.write(
            "cluster/ca/nodes.pem",
            &Authority::create(&name, key, validity).unwrap().1,
        );
    };

    reissue_ca(Validity::days(100));
    assert_says(
        &site.ends(0, "init renew --dir cluster"),
        &["warning: the nodes' CA expires at"],
    );
    let end = |file| site.certificate(file).not_after;
    assert_eq!(
        end("cluster/node1/tls/node1-peer.pem"),
        end("cluster/ca/nodes.pem")
    );

    site.shell("rm -r cluster/clients/validator");
    assert_says(
        &site.ends(3, "init renew --dir cluster"),
        &[
            "could not install a certificate for client-validator:",
            "5 of 6",
        ],
    );

    reissue_ca(Validity {
        from: 1_000_000_000,
        until: 1_100_000_000,
    });
    let before = site.files("cluster/node1");
    assert_says(
        &site.ends(1, "init renew --dir cluster"),
        &["the nodes' CA expired at 2004"],
    );

    site.shell("cp cluster/ca/admins.key cluster/ca/nodes.key");
    assert_says(
        &site.ends(1, "init renew --dir cluster"),
        &["nodes.key is not the key of"],
    );
    assert!(site.files("cluster/node1") == before);
}

#[test]
#[ignore = "slow"]
fn a_sidecars_metrics_open_and_close_with_those_of_the_nodes() {
    let mut site = Site::new();
    site.init_three("");
    let file = "cluster/clients/validator/metrics.yaml";
    assert!(!site.path(file).exists());
    let shared = site.read("cluster/shared.yaml");

    let update = |site: &Site, settings: &str| {
        site.write("cluster/shared.yaml", &format!("{shared}{settings}"));
        site.ends(0, "init update --dir cluster");
    };
    update(&site, "metrics: {ip-allowlist: [127.0.0.1]}\n");
    let port = site.host(5).split_once(':').unwrap().1.to_owned();
    let written = site.read(file);
    assert_says(
        &written,
        &["0.0.0.0:9902", r#"ip-allowlist: ["127.0.0.1"]"#],
    );

    // No test may count on a fixed port.
    let listen = format!("127.0.0.1:{port}");
    site.write(file, &written.replace("0.0.0.0:9902", &listen));
    let line = format!(
        "connect --profile cluster/clients/validator/profile.yaml --listen {}",
        site.host(4)
    );
    site.spawn("sidecar", &mut site.command(&line));
    let is_open = || std::net::TcpStream::connect(&listen).is_ok();
    eventually("the metrics", || is_open().then_some(()));

    site.write(file, &written);
    update(&site, "");
    site.process("sidecar").signal(Signal::HUP);
    eventually("their end", || (!is_open()).then_some(()));
    assert!(!site.has_ended("sidecar"));
}
