//! The runbook's rehearsal, and a restore that is taken for one, beside a cluster that signs.

use super::machines::{Machines, curl_for_a_signature, first_signature};
use consigner_testkit::manual::block;

#[test]
#[ignore = "needs root, iproute2, HAProxy and curl"]
fn no_rehearsal_touches_production() {
    let machines = Machines::new();
    let curl = curl_for_a_signature();

    machines.run(&format!(
        "{}open_keys() {{\n{}}}\nplan() {{\n{}}}\nexport -f open_keys plan\n{}{curl} >signed.json",
        first_signature(),
        block("rehearsal: open"),
        block("rehearsal: plan"),
        include_str!("rehearsal.sh")
    ));

    machines.assert_signed(curl.split('\'').nth(1).unwrap(), "signed.json");
}
