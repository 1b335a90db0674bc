//! The commands of docs/getting-started/install.md as they stand.

use super::machines::{Machines, curl_for_a_signature, curl_through_haproxy, first_signature};
use super::site::objections;
use consigner_testkit::manual::{block, steps};

/// Each command of a loop or a chain counts, once.
#[test]
fn five_commands_are_enough() {
    let unquoted: String = first_signature()
        .replace("\\\n", " ")
        .split('\'')
        .step_by(2)
        .collect();
    let parts = unquoted
        .split(['\n', ';', '&', '|'])
        .filter_map(|part| part.split_whitespace().next());
    let commands: Vec<&str> = parts
        .filter(|word| !["for", "do", "done"].contains(word))
        .collect();

    assert!(
        commands.len() <= 5 && commands.last() == Some(&"ssh"),
        "{commands:?}"
    );
    assert_eq!(steps("install").len(), 5, "a block that no test runs");
}

#[test]
#[ignore = "needs root, iproute2, HAProxy and curl"]
fn the_manual_leads_to_a_signature_through_the_sidecar_and_haproxy() {
    let machines = Machines::new();
    let curl = curl_for_a_signature();
    let script = format!(
        "{}>first.json\n{}
        sidecar=$(ssh root@10.0.0.8 cat /run/consigner-connect.pid)
        {}{}>second.json
        {}>balanced.json
        kill -0 $sidecar
        ssh root@10.0.0.8 cat /etc/consigner-connect/cert.pem | cmp - cluster/clients/validator/cert.pem
        grep -rl 'PRIVATE KEY' machines/10.0.0.8 >secrets
        consigner init --to other --network hoodi --host 10.0.0.4 --fee-recipient any --no-doppelganger-protection
        scp -r other/clients/validator root@10.0.0.8:
        if ssh root@10.0.0.8 sh validator/install.sh --update; then exit 1; fi
        ssh root@10.0.0.2 cat /etc/consigner/tls/node2-api.pem | cmp - cluster/node2/tls/node2-api.pem
        ssh root@10.0.0.2 test ! -e node2
        ssh root@10.0.0.2 sh /etc/consigner/install.sh
        ssh root@10.0.0.2 consigner doctor --json --config /etc/consigner/consigner.yaml >doctor.json || true
        scp -r cluster/node1 root@10.0.0.2:
        ! ssh root@10.0.0.2 sh node1/install.sh 2>refused",
        first_signature().trim_end(),
        block("install: haproxy"),
        block("install: renew"),
        curl,
        curl_through_haproxy("cluster/clients/validator"),
    );

    let output = machines.run(&script);

    assert!(
        output.contains(&machines.public_key),
        "the import does not print the key: {output}"
    );
    assert_eq!(
        machines.site.read("secrets"),
        "machines/10.0.0.8/etc/consigner-connect/key.pem\n"
    );
    for file in ["first.json", "second.json", "balanced.json"] {
        machines.assert_signed(curl.split('\'').nth(1).unwrap(), file);
    }

    let objections = objections(&machines.site.read("doctor.json"));
    assert!(
        objections
            .iter()
            .all(|name| name.starts_with("warn") && !name.contains("files.")),
        "{objections:?}"
    );

    assert!(
        machines
            .site
            .read("refused")
            .contains("consigner.yaml differs")
    );
}
