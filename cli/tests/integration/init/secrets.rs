//! What `consigner apply` leaves of the secrets on the hosts' disks.

use super::machines::{Machines, curl_for_a_signature};
use consigner_testkit::need;

fn run_and_sign(script: &str, answers: &[&str]) {
    let machines = Machines::new();
    let curl = curl_for_a_signature();

    machines.run_within(29, &format!("sign() {{ {curl}; }}\n{script}"));

    for file in answers {
        machines.assert_signed(curl.split('\'').nth(1).unwrap(), file);
    }
}

#[test]
#[ignore = "needs root, iproute2, HAProxy, curl, swtpm and systemd"]
fn a_host_with_a_tpm_keeps_no_plain_master_key() {
    need::program("swtpm");
    need::program("systemd-creds");
    run_and_sign(include_str!("tpm.sh"), &["upgraded.json", "restored.json"]);
}

#[test]
#[ignore = "needs root, iproute2, HAProxy and curl"]
fn a_node_that_has_left_loses_its_secrets() {
    run_and_sign(include_str!("removal.sh"), &["signed.json"]);
}

#[test]
#[ignore = "needs root, iproute2, HAProxy and curl"]
fn hosts_are_replaced_and_restored_without_the_keystores() {
    let answers = ["repeated.json", "replaced.json", "restored.json"];
    run_and_sign(include_str!("gathering.sh"), &answers);
}
