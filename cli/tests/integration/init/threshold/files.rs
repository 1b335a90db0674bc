//! The directory of a cluster with threshold keys, without running nodes.

use crate::init::site::{Site, assert_says};
use consigner_testkit::need;
use consigner_wire::{HolderList, THRESHOLD_MARK};

const WARNING: &str = "can get your validators slashed";

fn init_line(hosts: u8, flags: &str) -> String {
    let hosts: Vec<_> = (1..=hosts)
        .map(|number| format!("127.0.0.{number}"))
        .collect();
    format!(
        "init --to cluster --network hoodi --host {} {flags}",
        hosts.join(",")
    )
}

fn is_marked(site: &Site, folder: &str) -> bool {
    site.client(folder, &site.host(1)).has_threshold_keys()
}

fn listed(site: &Site, folder: &str) -> String {
    let list: HolderList =
        serde_json::from_str(&site.read(&format!("{folder}/holders.json"))).unwrap();
    list.holders
        .into_iter()
        .map(|holder| holder.name.replace("-api", ""))
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn three_to_seven_hosts_are_accepted_and_three_get_a_warning() {
    for hosts in 2..=8 {
        let site = Site::new();
        let line = init_line(hosts, "--threshold");
        if matches!(hosts, 2 | 8) {
            assert_says(&site.ends(2, &line), &["3 to 7 hosts"]);
            assert!(!site.path("cluster").exists());
            continue;
        }

        assert_eq!(site.ends(0, &line).contains(WARNING), hosts == 3);
        let change = match hosts {
            3 => "init update --dir cluster --remove 1",
            7 => "init node --dir cluster 127.0.0.8",
            _ => continue,
        };
        assert_says(&site.ends(2, change), &["3 to 7 hosts"]);
    }
}

#[test]
fn settings_that_do_not_go_with_shares_are_refused_with_the_reason() {
    let site = Site::new();
    site.ends(0, &init_line(4, "--threshold"));
    let enclave = format!(
        "keys.keyholder: {{address: \"vsock:16\", pcr0: [{}]}}",
        "ab".repeat(48)
    );

    for (settings, reason) in [
        ("keys: {keyholder: {address: null}}", "need a keyholder"),
        (&enclave, "an enclave lacks"),
        (
            "keys.source.key-config-path: keys",
            "show this host whole keys",
        ),
        ("keys.threshold.admins: [other]", "manages this setting"),
    ] {
        site.write("cluster/shared.yaml", settings);
        assert_says(
            &site.ends(2, "init update --dir cluster"),
            &["shared.yaml", reason],
        );
    }
}

#[test]
fn marks_lists_and_names_follow_every_change() {
    let site = Site::new();
    site.ends(0, &init_line(4, "--threshold"));
    assert_says(
        &site.read("cluster/admin/profile.yaml"),
        &["min-version: 0.3.0"],
    );
    let config = || site.read("cluster/node1/consigner.yaml");
    let folders = ["admin", "admins/second", "admins/screen"];

    assert_says(
        &site.ends(0, "init admin --dir cluster second"),
        &["restart the nodes"],
    );
    let added = site.ends(0, "init admin --dir cluster screen --role viewer");
    assert!(!added.contains("restart"), "{added}");
    assert_says(&config(), &[r#"threshold: {admins: ["admin", "second"]}"#]);

    for flags in ["--add-ca admins", "--switch-ca admins", "--new-key second"] {
        site.ends(0, &format!("init renew --dir cluster {flags}"));
        assert!(
            folders.iter().all(|folder| is_marked(&site, folder)),
            "{flags}"
        );
    }
    assert!(!is_marked(&site, "clients/validator"));

    for (change, nodes) in [
        ("node 127.0.0.5", "node1 node2 node3 node4 node5"),
        (
            "node 127.0.0.2 --replaces 2",
            "node1 node3 node4 node5 node6",
        ),
        ("update --remove 3", "node1 node4 node5 node6"),
    ] {
        let steps = site.ends(0, &format!("init {change} --dir cluster"));
        assert_says(&steps, &["consigner keys repair"]);
        for folder in folders {
            assert_eq!(listed(&site, &format!("cluster/{folder}")), nodes);
        }
    }
    assert_says(
        &site.ends(0, "init update --dir cluster --remove 4"),
        &[WARNING],
    );

    let retired = site.ends(0, "init update --dir cluster --retire admin");
    assert_says(&retired, &["restart the nodes", "stop node1"]);
    assert_says(&config(), &[r#"threshold: {admins: ["second"]}"#]);

    let restored = site.ends(0, "init restore --dir cluster --to restored");
    assert_says(
        &restored,
        &["consigner restore --dir restored --from validator_keys"],
    );
    assert_eq!(listed(&site, "restored/admins/second"), "node1 node5 node6");
}

#[test]
#[ignore = "needs openssl"]
fn an_outside_ca_must_keep_the_mark() {
    need::program("openssl");
    let site = Site::new();
    site.ends(0, &init_line(3, "--requests"));
    site.shell(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=house -keyout ca.key -out ca.pem
        for ca in nodes clients admins; do cp ca.pem cluster/ca/$ca.pem; done",
    );
    let sign = "for request in cluster/requests/*.csr; do
        openssl x509 -req -in $request -out ${request%csr}pem -CA ca.pem -CAkey ca.key -copy_extensions copy
    done";
    site.shell(sign);
    site.ends(0, "init collect --dir cluster");
    assert!(!is_marked(&site, "admin"));

    let steps = site.ends(0, "init update --dir cluster --threshold");
    assert_says(&steps, &["admin.csr", WARNING]);
    assert_says(
        &site.ends(3, "init collect --dir cluster"),
        &["admin.pem lacks", THRESHOLD_MARK],
    );

    site.shell(sign);
    site.ends(0, "init collect --dir cluster");
    assert!(is_marked(&site, "admin"));
}
