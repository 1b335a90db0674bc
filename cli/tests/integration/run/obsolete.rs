//! Settings that have lost their effect still let a node start.

use super::cluster_of_one;
use crate::common::{self, consigner, output};
use consigner_node::config::DEV_HEADER;
use consigner_node::config::tree::Tree;
use consigner_testkit::process::Process;
use consigner_testkit::wait::Deadline;
use http::StatusCode;
use std::path::{Path, PathBuf};
use std::time::Duration;

const NO_EFFECT: &str = "has no effect, because Raft's own timers no longer start elections";
const STRICT: &str = "(accepted even with --strict)";

/// A copy of the first node's configuration, with these settings in the section `raft`.
fn config_with(dir: &Path, raft: &str) -> PathBuf {
    let text = std::fs::read_to_string(dir.join("node1/config.yaml")).unwrap();
    let mut tree = Tree::parse(&text).unwrap();
    tree.merge(Tree::parse(&format!("raft: {{{raft}}}")).unwrap());

    let file = dir.join("node1/changed.yaml");
    let text = serde_json::to_string_pretty(&tree).unwrap();
    std::fs::write(&file, format!("{DEV_HEADER}{text}")).unwrap();
    file
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_asks_for_rafts_own_timers_warns_once_and_is_elected() {
    let dir = tempfile::tempdir().unwrap();
    cluster_of_one(dir.path());

    // Only `builtin` allowed a heartbeat as short as this.
    let config = config_with(dir.path(), "election: builtin, heartbeat: 3ms");
    let log_file = dir.path().join("run.log");
    let _node = consigner()
        .args(["run", "--raft-election-min", "500ms", "--config"])
        .arg(config)
        .env("CONSIGNER_RAFT_ELECTION_MAX", "900ms")
        .stderr(std::fs::File::create(&log_file).unwrap())
        .spawn()
        .map(Process)
        .unwrap();

    let log = || std::fs::read_to_string(&log_file).unwrap();
    let signer = common::deployment(dir.path()).signer(1).unwrap();
    let deadline = Deadline::default();
    while signer.probe("/ready", Duration::from_secs(2)).await != Some(StatusCode::OK)
        || !log().contains(NO_EFFECT)
    {
        deadline.pause(format!("not ready: {}", log())).await;
    }

    let log = log();
    let advice = "remove raft.election, raft.election-min, raft.election-max, and raise \
                  raft.heartbeat to the 4ms";
    assert_eq!(log.matches(NO_EFFECT).count(), 1, "{log}");
    assert!(log.contains(advice), "{log}");
}

#[test]
fn the_check_accepts_obsolete_settings_and_is_silent_about_their_defaults() {
    let dir = tempfile::tempdir().unwrap();
    cluster_of_one(dir.path());

    for (raft, to_remove) in [
        ("election: builtin", Some("raft.election")),
        ("election-max: 2s", Some("raft.election-max")),
        (
            "election: driver, election-min: 350ms, election-max: 400ms",
            None,
        ),
        // The timers do not limit the heartbeat.
        ("heartbeat: 200ms, lease: 1s", None),
    ] {
        let config = config_with(dir.path(), raft).display().to_string();
        let (code, _, stderr) = output(&["config", "check", "--config", &config]);

        assert_eq!(code, 0, "{raft}: {stderr}");
        match to_remove {
            Some(key) => assert!(
                stderr.contains(&format!("{key}: {NO_EFFECT}; remove {key} {STRICT}")),
                "{raft}: {stderr}"
            ),
            None => assert!(!stderr.contains(NO_EFFECT), "{raft}: {stderr}"),
        }
    }
}
