//! `run`, `config check` and `doctor` agree about a start, and `run` gives up only on permanent
//! problems.

use super::bad::{CONFIG, Place};
use super::site::{Authority, Site, ran};
use crate::common::output;
use consigner_testkit::need;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{CertificateParams, SanType, date_time_ymd};
use serde_json::Value;
use std::fs::{Permissions, set_permissions};
use std::os::unix::fs::PermissionsExt as _;

const PEER: &str = "cert: certs/node1.pem, key: certs/node1-key.pem, ca:";
const API: &str = "cert: certs/node1.pem, key: certs/node1-key.pem, client-ca:";

/// A certificate of node1 for 127.0.0.1, in files of this stem.
fn issue(
    site: &Site,
    authority: &Authority,
    stem: &str,
    change: impl FnOnce(&mut CertificateParams),
) {
    authority.issue(stem, "node1", |params| {
        params.subject_alt_names = vec![SanType::IpAddress([127, 0, 0, 1].into())];
        change(params);
    });
    set_permissions(site.certificates().key(stem), Permissions::from_mode(0o600)).unwrap();
}

/// The configuration with another certificate in the section of [`PEER`] or [`API`].
fn showing(section: &str, stem: &str) -> String {
    CONFIG.replace(section, &section.replace("node1", stem))
}

fn node(keys: &str) -> String {
    CONFIG.replace("data-dir: data", keys)
}

impl Place {
    fn ask(&self, text: &str, command: &[&str]) -> (i32, String, String) {
        std::fs::write(&self.file, text).unwrap();
        output(&[command, &["--config", self.file.to_str().unwrap()]].concat())
    }

    /// What `config check --json` reports; `doctor` must say the same.
    fn checked(&self, text: &str, flags: &[&str], status: &str) -> String {
        let (code, stdout, stderr) =
            self.ask(text, &[&["config", "check", "--json"], flags].concat());
        let report: Value =
            serde_json::from_str(&stdout).unwrap_or_else(|error| panic!("{error}: {stderr}"));
        let (expected, list) = if status == "FAIL" {
            (2, "problems")
        } else {
            (0, "warnings")
        };
        assert_eq!(
            (code, &report["starts"]),
            (expected, &Value::from(expected == 0)),
            "{text}: {report}"
        );

        let reasons: Vec<&str> = report[list]
            .as_array()
            .unwrap()
            .iter()
            .map(|line| line.as_str().unwrap())
            .collect();
        let reasons = reasons.join("; ");

        let doctor = self.ask(text, &[&["doctor", "--json"], flags].concat()).1;
        let doctor: Value = serde_json::from_str(&doctor).unwrap();
        let valid = doctor["findings"]
            .as_array()
            .unwrap()
            .iter()
            .find(|found| found["id"] == "config.valid")
            .unwrap();
        assert_eq!(
            (valid["status"].as_str(), valid["reason"].as_str()),
            (Some(status), Some(reasons.as_str()))
        );
        reasons
    }
}

#[test]
fn what_run_refuses_the_checks_refuse_and_only_a_lasting_mistake_is_exit_code_2() {
    let place = Place::new();
    let site = &place.site;
    let authority = Authority::of_dev(&place.site);
    issue(site, &authority, "early", |params| {
        params.not_before = date_time_ymd(2999, 1, 1)
    });
    issue(site, &authority, "ended", |params| {
        params.not_after = date_time_ymd(2001, 1, 1)
    });
    site.write("short", "12345");
    site.write("empty", "");
    site.write("network.yaml", "PRESET_BASE: maynet\n");
    let identity = consigner_storage::NodeIdentity {
        node_id: 2,
        cluster_id: std::array::from_fn(|byte| byte as u8),
    };
    let disk = std::sync::Arc::new(consigner_storage::RealDisk);
    drop(consigner_storage::DataDir::open(disk, &site.path("second"), identity).unwrap());

    let with = |more: &str| format!("{CONFIG}{more}\n");
    for (text, code, key, what) in [
        (
            CONFIG.replace("sealing.key", "short"),
            2,
            ":9: keys.sealer.local.key-file",
            "neither 32 raw bytes",
        ),
        (
            CONFIG.replace("sealing.key", "empty"),
            1,
            ":9: keys.sealer.local.key-file",
            "neither 32 raw bytes",
        ),
        (
            CONFIG.replace("sealing.key", "later"),
            1,
            ":9: keys.sealer.local.key-file",
            "cannot be read",
        ),
        (
            with("keymanager: {enabled: true, token-file: short}"),
            2,
            ":10: keymanager.token-file",
            "short",
        ),
        (
            with("network: network.yaml"),
            2,
            ":10: network",
            "network.yaml",
        ),
        (
            with("network: minimal"),
            2,
            ":10: network",
            "set genesis-validators-root",
        ),
        (
            with("raft: {heartbeat: 3ms}"),
            2,
            ":10: raft.heartbeat",
            "at least 4ms",
        ),
        (
            showing(PEER, "early"),
            1,
            ":8: peer.tls.cert",
            "is not valid before",
        ),
        (showing(API, "ended"), 1, ":5: api.tls.cert", "expired on"),
        (
            node("data-dir: data, pid-file: later/pid"),
            1,
            ":1: node.pid-file",
            "does not exist",
        ),
        (
            node("data-dir: data, pid-file: certs"),
            1,
            ":1: node.pid-file",
            "is a directory",
        ),
        (
            node("data-dir: short/data"),
            1,
            ":1: node.data-dir",
            "is not a directory",
        ),
        (
            node("data-dir: second"),
            1,
            ":1: node.data-dir",
            "another node's data: node 2, configured 1",
        ),
    ] {
        let problems = place.checked(&text, &[], "FAIL");
        assert!(
            problems.contains(key) && problems.contains(what),
            "{key}, {what}: {problems}"
        );

        let (exit_code, _, log) = place.ask(&text, &["run", "--log-format", "json"]);
        let line: Value =
            serde_json::from_str(&log).unwrap_or_else(|error| panic!("{error}: {log}"));
        assert_eq!(
            (exit_code, line["level"].as_str(), line["error"].as_str()),
            (code, Some("ERROR"), Some(&*problems))
        );
    }
    assert!(!site.path("data").exists(), "nothing was begun");

    // A permanent problem still gives exit code 2 when there is a transient one too.
    assert_eq!(
        place
            .ask(
                &showing(PEER, "early").replace("sealing.key", "short"),
                &["run"]
            )
            .0,
        2
    );

    assert_eq!(
        output(&["run", "--config", site.path("later.yaml").to_str().unwrap()]).0,
        1
    );
    assert_eq!(place.ask("", &["run"]).0, 1);

    let (code, _, log) = place.ask(&with("log: {format: json}\nlisten: here"), &["run"]);
    assert!(
        code == 2 && serde_json::from_str::<Value>(&log).is_ok(),
        "{log}"
    );
}

#[test]
#[ignore = "slow"]
fn what_others_will_refuse_is_a_warning() {
    let place = Place::new();
    let site = &place.site;
    let authority = Authority::of_dev(&place.site);
    issue(site, &authority, "server", |params| {
        params.extended_key_usages = vec![ServerAuth]
    });
    issue(site, &authority, "caller", |params| {
        params.extended_key_usages = vec![ClientAuth]
    });
    issue(site, &Authority::new(site, "other"), "foreign", |_| {});
    issue(site, &authority, "nameless", |params| {
        params.subject_alt_names.clear()
    });
    issue(site, &authority, "enciphers", |params| {
        params.key_usages = vec![rcgen::KeyUsagePurpose::KeyEncipherment]
    });
    issue(site, &authority, "revoked", |params| {
        params.serial_number = Some(7.into())
    });
    site.write("own.crl", authority.revoked(&[7]));
    site.write("other.crl", Authority::new(site, "third").revoked(&[]));
    site.write("join-token", "");

    let suites = "cipher-suites: [TLS_AES_256_GCM_SHA384, TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384]";
    let api = |more: &str| CONFIG.replace("  clients:", &format!("  {more}\n  clients:"));

    let (code, stdout, _) = place.ask(
        &node("data-dir: new/data, pid-file: new/pid"),
        &["config", "check", "--strict"],
    );
    assert!(
        code == 0 && stdout.contains("no problem found"),
        "the node makes these directories: {stdout}"
    );

    let (code, _, stderr) = place.ask(&showing(API, "foreign"), &["config", "check", "--strict"]);
    assert!(
        code == 0 && stderr.contains("comes without its issuer CN=other"),
        "that may be a root: {code} {stderr}"
    );

    for (text, what) in [
        (
            showing(PEER, "server"),
            ":8: peer.tls.cert: the certificate of node1 lacks clientAuth",
        ),
        (
            showing(PEER, "caller"),
            ":8: peer.tls.cert: the certificate of node1 lacks serverAuth",
        ),
        (
            showing(API, "caller"),
            ":5: api.tls.cert: the certificate of node1 lacks serverAuth",
        ),
        (
            showing(API, "nameless"),
            ":5: api.tls.cert: the certificate of node1 has no subjectAltName",
        ),
        (
            showing(PEER, "enciphers"),
            ":8: peer.tls.cert: the certificate CN=node1 lacks digitalSignature",
        ),
        (
            showing(API, "revoked").replace("client-ca:", "crl: [own.crl], client-ca:"),
            "node1 is on one of this node's revocation lists",
        ),
        (
            showing(PEER, "foreign"),
            "ca.pem refuse the certificate of node1",
        ),
        (
            CONFIG.replace("name: node1", "name: one"),
            "node.name: is one, but the common name of peer.tls.cert is node1",
        ),
        (
            CONFIG.replace("127.0.0.1:9001", "127.0.0.2:9001"),
            "peer.advertise: 127.0.0.2 is not among",
        ),
        (
            api("advertise-url: https://signer.example"),
            "api.advertise-url: signer.example is not among",
        ),
        (
            api("advertise-url: https://signer.example"),
            "api.host-allowlist: does not include the host of api.advertise",
        ),
        (
            api("listen: 0.0.0.0:9000"),
            "api.host-allowlist: holds only localhost and 127.0.0.1",
        ),
        (
            api("balancers: [10.0.0.5]\n  ip-allowlist: [10.1.0.0/16]"),
            "leaves out the balancer 10.0.0.5",
        ),
        (
            api("balancers: [10.0.0.5]\n  ip-allowlist: [10.0.0.5]"),
            ":5: api.ip-allowlist: the list holds only balancers",
        ),
        (
            CONFIG.replace(API, &format!("{suites}, {API}")),
            "api.tls.cipher-suites: no suite of TLS 1.2 works",
        ),
        (
            CONFIG.replace(API, &format!("crl: [other.crl], {API}")),
            "api.tls: this CA has no revocation list",
        ),
        (
            CONFIG.replace("cluster: {", "cluster: {join-token-file: join-token, "),
            "join-token is empty",
        ),
    ] {
        let warnings = place.checked(&text, &[], "WARN");
        assert!(warnings.contains(what), "{what}: {warnings}");

        let (code, stdout, stderr) = place.ask(&text, &["config", "check", "--strict"]);
        assert!(
            code == 2 && stdout.contains("would start, with") && stderr.contains(what),
            "{stdout}{stderr}"
        );
    }
}

#[test]
fn a_cluster_of_one_serves_with_a_certificate_for_servers_only_and_says_so() {
    let mut site = Site::new();
    issue(&site, &Authority::of_dev(&site), "server", |params| {
        params.extended_key_usages = vec![ServerAuth]
    });

    site.start("peer: {tls: {cert: ../certs/server.pem, key: ../certs/server-key.pem}}");
    site.stop();

    assert_eq!(
        site.lines_with(&["WARN", "peer.tls.cert", "lacks clientAuth"])
            .len(),
        1,
        "{}",
        site.log()
    );
}

#[test]
fn what_the_user_of_the_node_cannot_read_is_said() {
    let place = Place::new();
    let site = &place.site;
    set_permissions(site.path(""), Permissions::from_mode(0o755)).unwrap();

    let problems = place.checked(CONFIG, &["--user", "54321"], "FAIL");
    assert!(
        problems.contains("sealing.key cannot be read by user 54321 (named by --user)"),
        "{problems}"
    );
    assert!(problems.contains("has mode 600"), "{problems}");
}

#[test]
#[ignore = "needs root"]
fn files_are_checked_for_the_owner_of_the_data_directory() {
    need::root();
    let place = Place::new();
    let site = &place.site;
    set_permissions(site.path(""), Permissions::from_mode(0o755)).unwrap();

    std::fs::create_dir(site.path("data")).unwrap();
    let give = |name: &str| std::os::unix::fs::chown(site.path(name), Some(54321), Some(54321));
    give("data").unwrap();

    assert!(
        place
            .checked(CONFIG, &[], "FAIL")
            .contains("sealing.key cannot be read by user 54321 (the owner of")
    );

    give("sealing.key")
        .and_then(|()| give("certs/node1-key.pem"))
        .unwrap();
    site.write("join-token", "cjt_00_11");
    let joining = CONFIG.replace("cluster: {", "cluster: {join-token-file: join-token, ");
    assert!(
        place
            .checked(&joining, &[], "WARN")
            .contains("join-token cannot be read by user 54321")
    );

    site.write("data/lock", "");
    assert!(
        place
            .checked(CONFIG, &[], "FAIL")
            .contains("lock cannot be written by user 54321")
    );

    assert_eq!(
        place.ask(CONFIG, &["config", "check", "--user", "root"]).0,
        0
    );
}

#[test]
#[ignore = "needs openssl"]
fn a_certificate_of_version_1_is_called_so() {
    let openssl = need::program("openssl");
    let place = Place::new();
    let path = |name: &str| place.site.path(name).display().to_string();
    let request = path("old.csr");
    let key = path("certs/node1-key.pem");
    let cert = path("old.pem");

    assert!(
        ran(
            &openssl,
            &[
                "req",
                "-new",
                "-key",
                &key,
                "-subj",
                "/CN=node1",
                "-out",
                &request
            ]
        )
        .0
    );
    assert!(
        ran(
            &openssl,
            &[
                "x509", "-req", "-in", &request, "-signkey", &key, "-out", &cert
            ]
        )
        .0
    );

    // OpenSSL 3.2 and later make version 3 by themselves.
    if ran(&openssl, &["x509", "-in", &cert, "-noout", "-text"])
        .1
        .contains("Version: 1")
    {
        let problems = place.checked(
            &CONFIG.replacen("certs/node1.pem", "old.pem", 1),
            &[],
            "FAIL",
        );
        assert!(
            problems.contains("api.tls.cert: ") && problems.contains("X.509 version 1"),
            "{problems}"
        );
    }
}
