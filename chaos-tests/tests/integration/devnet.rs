//! `consigner-chaos devnet` from the command line.

use consigner_chaos::binary;
use consigner_chaos::devnet::{Client, doppelganger};
use consigner_testkit::need;
use consigner_testkit::process::{async_command, is_child, this_test};
use serde_json::Value;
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

/// Plays a run that must pass, and returns its report.
async fn play(command: &mut Command) -> Value {
    let output = command.arg("--json").output().await.unwrap();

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
    report
}

/// This field of each element of a list.
fn column(list: &Value, field: &str) -> Vec<String> {
    let rows = list.as_array().unwrap().iter();
    rows.map(|row| row[field].as_str().unwrap().to_owned())
        .collect()
}

#[tokio::test]
#[ignore = "needs root, iproute2, Lodestar, HAProxy, Postgres and Prometheus"]
async fn lodestar_finalizes_its_chain_through_every_fault() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = devnet(dir.path());
    command
        .args(["--client", "lodestar", "--upgrade-from"])
        .arg(binary::under_test().unwrap().canonicalize().unwrap());
    command
        .arg("--binary")
        .arg(binary::next_release(dir.path()).unwrap());

    let report = play(&mut command).await;

    assert_eq!(
        column(&report["periods"], "fault").join(","),
        "none,upgrade,kill-leader,kill-keyholder,partition,two-clients,exit,power-cut,none"
    );

    // The rules saw the nodes' metrics.
    let alerts = column(&report["alerts"], "name");
    assert!(
        alerts
            .iter()
            .any(|name| name == "ConsignerExitOrDepositSigned"),
        "{alerts:?}"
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
#[ignore = "needs root, iproute2, Lodestar, HAProxy, Postgres and Prometheus"]
async fn a_standby_performs_the_duties_of_a_killed_client() {
    let dir = tempfile::tempdir().unwrap();
    let arguments = "--client lodestar --standby --faults none,kill-preferred,none";

    let report = play(devnet(dir.path()).args(arguments.split(' '))).await;

    let standby = &report["standby"];
    assert!(standby["none"]["rivals"].as_u64() > Some(0), "{standby}");
    assert!(
        standby["kill-preferred"]["covered"].as_u64() > Some(0),
        "{standby}"
    );
}

#[tokio::test]
#[ignore = "needs root, iproute2 and Lodestar"]
async fn held_keys_attest_only_once_the_chain_has_shown_them_silent() {
    let binary = binary::under_test().unwrap().canonicalize().unwrap();
    if is_child() {
        let dir = std::env::current_dir().unwrap();
        return doppelganger::run(&binary, &dir).await.unwrap();
    }

    if let Err(lack) = doppelganger::check_host().await {
        need::missing("devnet", lack);
    }
    let dir = tempfile::tempdir().unwrap();
    let mut child = doppelganger::in_namespaces(this_test().env(binary::VARIABLE, binary));

    let status = child.current_dir(dir.path()).status().await.unwrap();

    assert!(status.success(), "the logs are in {}", dir.keep().display());
}

#[tokio::test]
#[ignore = "needs root, iproute2, Prysm, geth, HAProxy, Postgres and Prometheus"]
async fn two_prysm_clients_cost_each_other_no_duty() {
    let client = Client::detect().await.unwrap();
    if client == Client::Lodestar {
        need::missing(
            "prysm",
            "put Prysm for the minimal preset and geth on PATH; see docs/internals/devnet.md",
        );
    }
    let dir = tempfile::tempdir().unwrap();
    let arguments = "--standby --no-balancer --faults kill-leader,split,kill-preferred";

    let report = play(devnet(dir.path()).args(arguments.split(' '))).await;

    // With the minimal preset, a subcommittee often has no aggregator; see docs/internals/devnet.md.
    if client == Client::Prysm {
        let sync_messages = &report["faults"]["split"]["sync_messages"];
        assert!(sync_messages["due"].as_u64() > Some(0), "{report}");
        assert_eq!(sync_messages["included"], sync_messages["due"]);
    }

    // The faults were real.
    let standby = &report["standby"];
    assert!(
        standby["split"]["sent_first"].as_u64() > Some(0),
        "{standby}"
    );
    assert!(
        standby["kill-preferred"]["covered"].as_u64() > Some(0),
        "{standby}"
    );
}

#[tokio::test]
async fn what_cannot_be_played_is_refused_or_skipped_with_the_reason() {
    let dir = tempfile::tempdir().unwrap();
    for (arguments, reason) in [
        ("--faults meteor", "possible values: none, upgrade"),
        ("--faults exit,none,exit", "only one validator exits"),
        ("--faults kill-preferred", "needs --standby"),
        ("--standby --faults split", "needs --client prysm"),
        (
            "--no-keyholder --faults kill-keyholder",
            "needs a keyholder",
        ),
        ("--faults replace-host", "needs --threshold"),
        ("--threshold", "needs --client prysm"),
        (
            "--threshold --client prysm --faults shrink,grow",
            "in pairs",
        ),
        ("--threshold --no-keyholder", "cannot be used with"),
        ("--no-preference", "--standby"),
        ("--client prysm", "SKIPPED: `beacon-chain` is not in PATH"),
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
