//! `consigner-chaos duties` from the command line, with few enough keys for a debug build.

use consigner_chaos::binary;
use consigner_testkit::need;
use consigner_testkit::process::async_command;
use serde_json::Value;

#[tokio::test]
#[ignore = "needs root, iproute2 and HAProxy"]
async fn a_frozen_leader_costs_duties_only_without_the_sidecar() {
    let arguments =
        "duties --json --validators 512 --keys whole --events frozen --rounds 1 --victims leader";
    let mut command = async_command(env!("CARGO_BIN_EXE_consigner-chaos"));
    command
        .args(arguments.split(' '))
        .arg("--binary")
        .arg(binary::under_test().unwrap());
    let output = command.output().await.unwrap();

    let journal = String::from_utf8_lossy(&output.stderr);
    if output.status.code() == Some(2) && journal.contains("SKIPPED") {
        need::missing("namespaces", journal.trim());
    }
    assert!(output.status.success(), "{journal}");

    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let cells = report["rows"][0]["cells"].as_array().unwrap();
    let losers = cells
        .iter()
        .filter(|cell| cell["lost"] != 0)
        .map(|cell| &cell["route"]);
    assert_eq!(Vec::from_iter(losers), ["haproxy"], "{report}");
}
