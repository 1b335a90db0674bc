//! `consigner-chaos partition` from the command line: fixed topologies, disasters, and rejected
//! arguments.

use consigner_chaos::binary;
use consigner_testkit::need;
use consigner_testkit::process::async_command;
use serde_json::Value;
use std::path::Path;
use tokio::process::Command;

fn partition(dir: &Path, arguments: &str) -> Command {
    let mut command = async_command(env!("CARGO_BIN_EXE_consigner-chaos"));
    command
        .arg("partition")
        .args(arguments.split(' '))
        .current_dir(dir);
    command.env(
        binary::VARIABLE,
        binary::under_test().unwrap().canonicalize().unwrap(),
    );
    command
}

/// Plays these episodes and asserts every invariant. Returns the report.
async fn holds(nodes: u64, faults: &str) -> Value {
    holds_with(&format!("--nodes {nodes}"), faults).await
}

async fn holds_with(flags: &str, faults: &str) -> Value {
    let dir = tempfile::tempdir().unwrap();
    let output = partition(
        dir.path(),
        &format!("--json --seed 1 {flags} --faults {faults}"),
    )
    .output()
    .await
    .unwrap();

    let journal = String::from_utf8_lossy(&output.stderr);
    if output.status.code() == Some(2) && journal.contains("SKIPPED") {
        need::missing("namespaces", journal.trim());
    }

    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    assert!(
        output.status.success(),
        "{journal}{:#}\n{:#}\n{}",
        report["violations"],
        report["unexpected"],
        report["kept"]
    );

    let played: Vec<_> = report["faults"]
        .as_array()
        .unwrap()
        .iter()
        .map(|fault| fault["name"].as_str().unwrap())
        .collect();
    assert_eq!(played.join(","), faults);
    assert!(
        std::fs::read_to_string(dir.path().join("chaos-1.html"))
            .unwrap()
            .contains("every promise held")
    );

    report
}

#[tokio::test]
#[ignore = "needs root and iproute2"]
async fn a_connected_quorum_signs_in_every_topology() {
    let report = holds(
        5,
        "split,one-way,ring,star,chain,bridge,lone-leader,flap,loss,delay",
    )
    .await;

    // The faults were real.
    let timeline = &report["timeline"];
    assert!(
        timeline["elections"].as_array().unwrap().len() > 1,
        "no cut has cost a leader"
    );
    assert!(
        timeline["seconds"]
            .as_array()
            .unwrap()
            .iter()
            .any(|second| second["latency_ms"]["p50"].as_u64() > Some(36))
    );
}

#[tokio::test]
#[ignore = "needs root and iproute2"]
async fn broken_machines_and_worst_days_sign_nothing_twice() {
    tokio::join!(
        holds(
            3,
            "clock,full-disk,fsync,idle-flood,closed-port+move,freeze+replace,shrink,accept-restart"
        ),
        holds(3, "second-cluster,init-again,restore"),
    );
}

#[tokio::test]
#[ignore = "needs root and iproute2"]
async fn disks_that_are_put_back_sign_nothing_twice() {
    holds(3, "put-back").await;
}

#[tokio::test]
#[ignore = "needs root and iproute2"]
async fn threshold_keys_sign_while_enough_holders_can_and_never_twice() {
    let faults = "split,star,clock,kill-keyholder,put-back,rewind,wipe";

    let report = holds_with("--nodes 4 --threshold", faults).await;

    assert!(
        report.to_string().contains("keys import"),
        "no replaced host has needed new shares"
    );
}

#[tokio::test]
async fn what_cannot_be_played_is_refused_or_skipped_with_the_reason() {
    let dir = tempfile::tempdir().unwrap();
    for (arguments, reason) in [
        ("--nodes 3 --faults ring", "use --nodes 5"),
        (
            "--faults star+meteor",
            "there is no fault \"meteor\"; choose from split",
        ),
        ("--faults star --minutes 1", "cannot be used with"),
        ("--nodes 4", "must be 3 or 5"),
        ("--nodes 3 --threshold", "must be 4 or 5"),
        ("--faults kill-keyholder", "needs --threshold"),
        ("--threshold --faults shrink", "leave out --threshold"),
        ("--keyholder --faults revert", "leave out --keyholder"),
        ("--minutes 0", "1..=60"),
        ("--seed seven", "invalid digit"),
        ("--binary nowhere", "nowhere is not there"),
        ("--inside .", "leave it out"),
        ("--seed 1", "SKIPPED: "),
    ] {
        // With no tools at all.
        let output = partition(dir.path(), arguments)
            .env("PATH", dir.path())
            .output()
            .await
            .unwrap();

        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(2) && stderr.contains(reason),
            "{arguments}: {}: {stderr}",
            output.status
        );
    }

    assert_eq!(
        dir.path().read_dir().unwrap().count(),
        0,
        "a run that did not take place leaves no page"
    );
}
