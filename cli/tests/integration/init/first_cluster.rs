//! The commands of docs/INSTALL.md as they stand, on four machines made of namespaces.

use super::site::{Site, VARIABLES, ended, objections};
use crate::common::binary;
use consigner_devnet::signing::{Chain, Duty};
use consigner_rules::Network;
use consigner_testkit::need;
use std::path::Path;

const MANUAL: &str = include_str!("../../../../docs/INSTALL.md");

fn block(name: &str) -> &'static str {
    let (_, rest) = MANUAL.split_once(&format!("<!-- install: {name} -->\n```sh\n")).expect(name);
    rest.split_once("```").unwrap().0
}

fn first_signature() -> String {
    ["nodes", "cluster", "sign"].map(block).concat()
}

/// Each command of a loop or a chain counts, once.
#[test]
fn ten_commands_are_enough() {
    let unquoted: String = first_signature().replace("\\\n", " ").split('\'').step_by(2).collect();
    let parts = unquoted.split(['\n', ';', '&', '|']).filter_map(|part| part.split_whitespace().next());
    let commands: Vec<&str> = parts.filter(|word| !["for", "do", "done"].contains(word)).collect();
    assert!(commands.len() <= 10 && commands.last() == Some(&"curl"), "{commands:?}");
    assert_eq!(MANUAL.matches("<!-- install: ").count(), 4, "a block that no test runs");
}

#[test]
#[ignore = "needs root, iproute2, HAProxy and curl"]
fn the_manual_leads_to_a_signature_through_haproxy() {
    for program in ["haproxy", "curl", "ip", "unshare", "nsenter", "setpriv"] {
        need::program(program);
    }
    let namespaces = ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];
    let is_allowed = need::command("unshare").args(namespaces).arg("true").output().unwrap().status.success();
    if !is_allowed {
        need::missing("namespaces", "run the full suite as root");
    }
    let site = Site::new();
    site.write("password.txt", "a password for the test");
    let files = "--out validator_keys --password-file password.txt --mnemonic-out mnemonic";
    site.ends(0, &format!("keys generate --count 1 --kdf pbkdf2 --network hoodi {files}"));
    let keystore: serde_json::Value = serde_json::from_str(&site.shell("cat validator_keys/keystore*.json")).unwrap();
    let public_key = format!("0x{}", keystore["pubkey"].as_str().unwrap());
    site.write("consigner_0.1.0_amd64.deb", "");
    let curl = &block("sign")[block("sign").find("curl").unwrap()..];
    let script = format!(
        "{}>first.json\n{}{}>second.json
        ssh root@10.0.0.2 cat /etc/consigner/tls/node2-api.pem | cmp - cluster/node2/tls/node2-api.pem
        ssh root@10.0.0.2 test ! -e node2
        ssh root@10.0.0.2 sh /etc/consigner/install.sh
        ssh root@10.0.0.2 consigner doctor --json --config /etc/consigner/consigner.yaml >doctor.json || true
        scp -r cluster/node1 root@10.0.0.2:
        ! ssh root@10.0.0.2 sh node1/install.sh 2>refused",
        first_signature().trim_end(),
        block("renew"),
        curl.trim_end(),
    );
    site.write("script", &script);

    let source = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut machines = need::command("timeout");
    machines
        .args(["-s", "KILL", "300", "unshare"])
        .args(namespaces)
        .arg(source.join("tests/integration/init/machines.sh"));
    machines.arg(binary()).arg(source.join("../deploy/systemd/consigner.service"));
    let said = ended(0, machines.current_dir(site.path("")).envs(VARIABLES).env("PUBKEY", &public_key));
    assert!(said.contains(&public_key), "the import does not print the key: {said}");

    let network = Network::by_name("hoodi").unwrap();
    let chain = Chain::new(network.clone(), network.genesis_validators_root().unwrap());
    let duty = Duty { public_key: public_key.parse().unwrap(), body: curl.split('\'').nth(1).unwrap().into() };
    for file in ["first.json", "second.json"] {
        let answer: serde_json::Value = serde_json::from_str(&site.read(file)).unwrap();
        let signature = answer["signature"].as_str().unwrap_or_else(|| panic!("{answer}")).parse().unwrap();
        assert!(chain.verify(&duty, &signature).unwrap());
    }
    let objections = objections(&site.read("doctor.json"));
    assert!(objections.iter().all(|name| name.starts_with("warn") && !name.contains("files.")), "{objections:?}");
    assert!(site.read("refused").contains("consigner.yaml differs"));
}
