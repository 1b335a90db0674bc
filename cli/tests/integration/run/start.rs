//! A start that hangs on a file tells where it is and ends; one that waits for its cluster goes on.

use super::cluster_of_one;
use super::container::health;
use crate::common::consigner;
use consigner_testkit::need;
use consigner_testkit::process::Process;
use consigner_testkit::wait::eventually;
use std::path::Path;

fn run(config: &Path, log: &Path, flags: &[&str]) -> Process {
    let log = std::fs::File::create(log).unwrap();
    Process(
        consigner()
            .args(["run", "--config"])
            .arg(config)
            .args(flags)
            .stderr(log)
            .spawn()
            .unwrap(),
    )
}

fn until_logged(log: &Path, words: &str) {
    eventually(words, || {
        std::fs::read_to_string(log)
            .unwrap()
            .contains(words)
            .then_some(())
    });
}

#[test]
#[ignore = "needs mkfifo"]
fn a_start_that_hangs_says_where_and_is_ended_but_not_one_that_waits_for_its_cluster() {
    let dir = tempfile::tempdir().unwrap();
    cluster_of_one(dir.path());
    let config = dir.path().join("node1/config.yaml");
    let log = dir.path().join("log");

    // Opening a pipe that nobody writes blocks like a dead mount.
    let pipe = dir
        .path()
        .join("node1/data/snapshots/00000000000000000099.snapshot");
    let pipe_too = dir.path().join("network.yaml");
    assert!(
        need::command("mkfifo")
            .args([&pipe, &pipe_too])
            .status()
            .unwrap()
            .success()
    );

    let hung = run(&config, &log, &[]);
    until_logged(&log, "starting: checking the snapshots");
    let code = eventually("the phase in `health`", || {
        let (code, _, printed) = health(&config, &[]);
        printed
            .contains("not ready: the node is starting: checking the snapshots")
            .then_some(code)
    });
    assert_eq!(code, 1);
    drop(hung);

    let other = tempfile::tempdir().unwrap();
    cluster_of_one(other.path());
    std::fs::remove_dir_all(other.path().join("node1/data")).unwrap();
    let other_config = other.path().join("node1/config.yaml");
    let other_log = other.path().join("log");
    let mut waiting = run(&other_config, &other_log, &["--node-start-timeout", "5s"]);
    until_logged(&other_log, "not ready yet: ");

    // A whole timeout passes for all.
    let mut hung = run(&config, &log, &["--node-start-timeout", "5s"]);
    let early_log = dir.path().join("early-log");
    let mut early = run(
        &config,
        &early_log,
        &[
            "--node-start-timeout",
            "5s",
            "--network",
            pipe_too.to_str().unwrap(),
        ],
    );

    assert_eq!(
        eventually("the end of the preflight", || early.0.try_wait().unwrap()).code(),
        Some(1)
    );
    let printed = std::fs::read_to_string(&early_log).unwrap();
    assert!(
        printed.contains("no progress for 5s while reading the files that the configuration names"),
        "{printed}"
    );

    assert_eq!(
        eventually("the end of the start", || hung.0.try_wait().unwrap()).code(),
        Some(1)
    );
    let printed = std::fs::read_to_string(&log).unwrap();
    for part in [
        "no progress for 5s while checking the snapshots",
        "data/snapshots",
        "node.start-timeout",
    ] {
        assert!(printed.contains(part), "{part} in {printed}");
    }

    assert_eq!(
        waiting.0.try_wait().unwrap(),
        None,
        "{}",
        std::fs::read_to_string(&other_log).unwrap()
    );
    assert_eq!(health(&other_config, &["--live"]).0, 0);

    std::fs::remove_file(pipe).unwrap();
    let _cured = run(&config, &log, &[]);
    until_logged(&log, "node ready");
}
