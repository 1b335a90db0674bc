//! `consigner-chaos devnet` from the command line.

use consigner_chaos::binary;
use consigner_chaos::devnet::Fault;
use consigner_testkit::need;
use consigner_testkit::process::async_command;
use serde_json::{Value, json};
use std::path::Path;
use tokio::process::Command;

fn devnet(dir: &Path) -> Command {
    let mut command = async_command(env!("CARGO_BIN_EXE_consigner-chaos"));
    command.arg("devnet").current_dir(dir).env(
        binary::VARIABLE,
        binary::under_test().unwrap().canonicalize().unwrap(),
    );
    command
}

#[tokio::test]
#[ignore = "needs root, iproute2, Lodestar, HAProxy, Postgres, curl and jq; runs alone"]
async fn lodestar_finalizes_its_chain_through_every_fault() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = devnet(dir.path());
    command
        .arg("--json")
        .arg("--upgrade-from")
        .arg(binary::under_test().unwrap().canonicalize().unwrap());
    command
        .arg("--binary")
        .arg(binary::next_release(dir.path()).unwrap());

    let output = command.output().await.unwrap();

    let journal = String::from_utf8_lossy(&output.stderr);
    if output.status.code() == Some(2) && journal.starts_with("SKIPPED") {
        need::missing("devnet", journal.trim());
    }

    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    assert!(
        output.status.success(),
        "{journal}{:#}\n{:#}\n{}",
        report["violations"],
        report["faults"],
        report["kept"]
    );

    let played: Vec<&Value> = report["periods"]
        .as_array()
        .unwrap()
        .iter()
        .map(|period| &period["fault"])
        .collect();
    assert_eq!(
        json!(played),
        json!([Fault::all(), vec![Fault::None]].concat())
    );

    // The faults were real.
    assert!(
        report["faults"]["two-clients"]["refused"].as_u64() > Some(0),
        "no rival block was refused"
    );
    let blocks = &report["faults"]["power-cut"]["blocks"];
    assert!(
        blocks["included"].as_u64().unwrap() + 8 <= blocks["due"].as_u64().unwrap(),
        "{blocks}"
    );

    let page = std::fs::read_to_string(dir.path().join("devnet.html")).unwrap();
    assert!(page.contains("every promise held"));
    assert_eq!(
        page.matches("<title>node 3</title>").count(),
        3,
        "memory, descriptors and disk"
    );
}

#[tokio::test]
async fn what_cannot_be_played_is_refused_or_skipped_with_the_reason() {
    let dir = tempfile::tempdir().unwrap();
    for (arguments, reason) in [
        ("--faults meteor", "possible values: none, upgrade"),
        ("--faults exit,none,exit", "only one validator exits"),
        ("--minutes 121", "0..=120"),
        ("--upgrade-from nowhere", "nowhere is not there"),
        ("--inside .", "leave it out"),
        ("--no-keyholder", "SKIPPED: "),
    ] {
        // With no tools at all.
        let output = devnet(dir.path())
            .args(arguments.split(' '))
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
