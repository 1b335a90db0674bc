//! `consigner-chaos duties` from the command line, with few enough keys for a debug build.

use consigner_chaos::binary;
use consigner_testkit::need;
use consigner_testkit::process::async_command;
use serde_json::Value;

/// Returns the rows of a run that has kept the manual's promises.
async fn play(flags: &str) -> Vec<Value> {
    let arguments = format!("duties --json --keys whole --rounds 1 {flags}");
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
    report["rows"].as_array().unwrap().clone()
}

#[tokio::test]
#[ignore = "needs root, iproute2 and HAProxy"]
async fn a_frozen_leader_costs_duties_only_without_the_sidecar() {
    let rows = play("--validators 512 --events frozen --victims leader").await;
    let cells = rows[0]["cells"].as_array().unwrap();
    let losers = cells
        .iter()
        .filter(|cell| cell["lost"] != 0)
        .map(|cell| &cell["route"]);
    assert_eq!(
        losers.into_iter().collect::<Vec<_>>(),
        ["haproxy"],
        "{rows:?}"
    );
}

#[tokio::test]
#[ignore = "needs root, iproute2 and HAProxy"]
async fn across_sites_neither_a_refusing_node_nor_a_restart_of_the_sidecar_costs_a_duty() {
    let rows =
        play("--sites --validators 64 --events refuses,sidecar-restart --victims follower").await;
    let counts = rows
        .iter()
        .map(|row| &row["cells"][0])
        .map(|cell| [&cell["duties"], &cell["lost"]]);
    assert_eq!(
        counts.into_iter().collect::<Vec<_>>(),
        [[10, 0], [15, 0]],
        "{rows:?}"
    );
}

/// With this lease, a slow write counts as stalled, but no follower misses its leader.
#[tokio::test]
#[ignore = "needs root, iproute2 and HAProxy"]
async fn a_leader_steps_aside_only_for_a_voter_with_a_quicker_disk() {
    let flags = "--validators 64 --routes sidecar --victims leader --lease 560";
    let rows = play(&format!("{flags} --events slow-disk,slow-storage")).await;
    let new_leaders: Vec<_> = rows
        .iter()
        .map(|row| row["successions"].as_array().unwrap().len())
        .collect();
    assert_eq!(new_leaders, [1, 0], "{rows:?}");
}

#[tokio::test]
#[ignore = "needs root, iproute2 and HAProxy"]
async fn a_leader_that_freezes_during_an_upload_costs_no_payload() {
    let rows = play("--payloads --validators 64 --events frozen --victims leader").await;
    let cell = &rows[0]["cells"][0];
    assert_eq!([&cell["duties"], &cell["lost"]], [18, 0], "{rows:?}");
}
