//! The runbooks as they stand, one after another on one cluster behind HAProxy, while a client signs.

use super::machines::{Machines, block, curl_for_a_signature, first_signature};

const ACCESS: &str = include_str!("../../../../docs/runbooks/clients-and-administrators.md");
const REPLACE_CA: &str = include_str!("../../../../docs/runbooks/replace-a-ca.md");
const EXIT: &str = include_str!("../../../../docs/runbooks/voluntary-exit.md");

/// What the operator would get from a beacon node on Hoodi.
const BEACON_NODE: &str = r#"
INDEX=7
EPOCH=60000
FORK='{"previous_version": "0x60000910", "current_version": "0x70000910", "epoch": "50688"}'
ROOT=0x212f13fc4df078b6cb7db228f1c8307566dcecf900867401a92023d7ba99cb5f
"#;

/// `is_refused FOLDER PATH`: whether the holder of the folder gets 403.
const IS_REFUSED: &str = r#"
is_refused() {
    [ "$(curl -s -o /dev/null -w '%{http_code}' --cacert $1/ca.pem --cert $1/cert.pem --key $1/key.pem https://10.0.0.2:9000$2)" = 403 ]
}
"#;

/// All commands of a runbook, in their order.
fn commands(page: &str) -> String {
    let marks = page.lines().filter_map(|line| line.strip_prefix("<!-- ")?.strip_suffix(" -->"));
    marks.map(|mark| block(page, mark)).collect()
}

/// A validator client with its own copy of its folder. A duty that it cannot get signed in three seconds is lost.
fn client_in_the_background() -> String {
    let duty = curl_for_a_signature().replace("--retry 60", "--retry 3").replace("cluster/clients/validator", "client");
    format!(
        "CLIENT_DIR=client
        cp -r cluster/clients/validator client
        until [ -e done ]; do
            if {duty} >/dev/null; then echo signed; else echo lost; fi
            sleep 0.2
        done >duties &
        client=$!
        "
    )
}

#[test]
#[ignore = "needs root, iproute2, HAProxy and curl; runs alone"]
fn the_runbooks_lose_no_duty() {
    let machines = Machines::new();
    let script = [
        IS_REFUSED,
        BEACON_NODE,
        &first_signature(),
        &client_in_the_background(),
        "cp -r cluster first\n",
        &commands(EXIT),
        "is_refused cluster/clients/exits /api/v1/eth2/publicKeys\n",
        &commands(REPLACE_CA),
        &commands(ACCESS),
        "is_refused cluster/clients/teku /api/v1/eth2/publicKeys
        is_refused cluster/admin /admin/v1/cluster/status
        if curl -s --cacert first/ca/nodes.pem --cert client/cert.pem --key client/key.pem https://10.0.0.1:9000/upcheck; then
            exit 1
        fi
        ssh root@10.0.0.3 cat /etc/consigner/tls/nodes-ca.pem | cmp - cluster/ca/nodes.pem
        # Until the nodes have read the last files, and cut the connections of the old CA.
        sleep 5
        consigner cluster status --profile cluster/admins/admin-2/profile.yaml
        touch done
        wait $client
        ",
    ];

    let output = machines.run(&script.concat());

    let duties = machines.site.read("duties");
    assert!(duties.contains("signed") && !duties.contains("lost"), "{duties}{output}");
    machines.assert_signed(&machines.site.read("exit-request.json"), "exit-signature.json");
}
