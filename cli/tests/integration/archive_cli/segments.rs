//! A node's own archive: read beside the running node, and after its stop.

use super::{archive, archive_json, interchange, sign_steps, targets};
use crate::common::{END, deployment, start_dev};
use consigner_raft::restore::{NewNode, Source, write};
use consigner_rules::command::{ClusterIdentity, Floor};
use consigner_rules::primitives::ClusterId;
use consigner_rules::state::RestoreInput;
use consigner_rules::{CommandBatch, PublicKey, State};
use consigner_status::Member;
use consigner_storage::backup::Restored;
use consigner_storage::outbox::SpillLimits;
use consigner_storage::{Outbox, StateStore, identity_of};
use consigner_testkit::need;
use consigner_testkit::ports::reserve_nodes;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

/// Makes segments of all rows of a stopped node: a node does so from 50,000 rows on.
fn spill(data_dir: &Path) {
    let cluster_id = ClusterId(identity_of(data_dir).unwrap().cluster_id);
    let store = Arc::new(StateStore::open(&data_dir.join("state")).unwrap().0);
    let outbox = Outbox::open(Arc::clone(&store), &data_dir.join("archive"), cluster_id).unwrap();
    let last = store.outbox_last().unwrap().expect("rows").0;

    outbox
        .spill(SpillLimits { rows: 1, bytes: 1 }, last)
        .unwrap();
    assert!(outbox.segment_bytes() > 0);

    drop(outbox);
    // Not a clean stop, so the node rebuilds its state from snapshot and log, and keeps the
    // segments.
    drop(store);
}

fn rows(data_dir: &str) -> usize {
    let (exit, stdout, stderr) = archive(&[
        "show",
        "--data-dir",
        data_dir,
        "--kind",
        "attestation",
        "--json",
    ]);
    assert_eq!(exit, 0, "{stderr}");

    let rows: Vec<Value> = stdout
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    rows.len()
}

#[test]
#[ignore = "needs cp"]
fn a_node_is_its_own_archive() {
    let work = tempfile::tempdir().unwrap();
    let (dir, port) = (work.path().join("dev"), reserve_nodes(1).to_string());
    let arguments = ["--nodes", "1", "--base-port", &port, "--validators", "2"];
    let mut dev = start_dev(&dir, &arguments);
    dev.until_ready();
    let key = sign_steps(&dir, 1..=3);
    let data = deployment(&dir).nodes[0].data_dir.clone();
    let (data_dir, dev_dir) = (data.to_str().unwrap(), dir.to_str().unwrap());

    let (exit, _, stderr) = archive(&["show", "--data-dir", data_dir]);
    assert!(
        exit == 0 && stderr.contains("the node is running"),
        "{stderr}"
    );

    let (exit, stdout, stderr) = archive(&["status", "--dir", dev_dir]);
    assert!(
        exit == 0 && stdout.contains("keeps its own"),
        "{stdout} {stderr}"
    );

    assert_eq!(
        archive(&["backfill", "--dir", dev_dir]).0,
        1,
        "there is no database to fill"
    );

    dev.signal(rustix::process::Signal::INT);
    assert!(dev.ended(END).success());
    drop(dev);
    assert_eq!(rows(data_dir), 3, "out of the store of a stopped node");

    spill(&data);
    assert_eq!(rows(data_dir), 3, "out of segments");

    let to = work.path().join("all.json");
    let report = archive_json(
        &[
            "export",
            "--data-dir",
            data_dir,
            "--to",
            to.to_str().unwrap(),
        ],
        0,
    );
    let all = targets(&interchange(&to), &key);
    assert_eq!((&report["complete"], all.len()), (&true.into(), 3));

    let newest = *all.last().unwrap();
    lost_in_part(&data, work.path(), key, newest);
    restored(&data, work.path(), key, newest);

    let mut dev = start_dev(&dir, &arguments);
    dev.until_ready();
    sign_steps(&dir, 4..=4);
    assert_eq!(
        rows(data_dir),
        3,
        "the fourth is in the store of the running node"
    );

    let report = archive_json(
        &[
            "export",
            "--data-dir",
            data_dir,
            "--to",
            to.to_str().unwrap(),
        ],
        3,
    );
    assert_eq!(
        (&report["complete"], targets(&interchange(&to), &key).len()),
        (&false.into(), 3),
        "{report}"
    );

    let verification = archive_json(&["verify", "--data-dir", data_dir, "--dir", dev_dir], 0);
    let lineage = &verification["lineages"][0];
    assert_eq!(
        (
            &verification["ok"],
            &lineage["live"]["missing"],
            &lineage["details"]["segments"]
        ),
        (&true.into(), &Value::Array(vec![]), &1.into())
    );

    damaged(&data, work.path());
}

/// Exports a data directory. Returns the report, and the targets of one validator.
fn exported(data_dir: &Path, key: PublicKey, expected: i32) -> (Value, BTreeSet<u64>) {
    let to = data_dir.with_extension("json");
    let report = archive_json(
        &[
            "export",
            "--data-dir",
            data_dir.to_str().unwrap(),
            "--to",
            to.to_str().unwrap(),
        ],
        expected,
    );
    assert_eq!(report["complete"], expected == 0, "{report}");
    (report, targets(&interchange(&to), &key))
}

/// Copies of the disk, one without its log and one without its rows: either has what the other
/// lost.
fn lost_in_part(data: &Path, work: &Path, key: PublicKey, newest: u64) {
    let copy_without = |part: &str| {
        let copy = work.join(format!("without-{part}"));
        assert!(
            need::command("cp")
                .arg("-r")
                .arg(data)
                .arg(&copy)
                .status()
                .unwrap()
                .success()
        );
        std::fs::remove_dir_all(copy.join(part)).unwrap();
        copy
    };

    let (report, all) = exported(&copy_without("log"), key, 3);
    assert_eq!(all.len(), 3, "rows alone");
    assert!(
        report["missing"][0]
            .as_str()
            .unwrap()
            .contains("the node's state"),
        "{report}"
    );

    let (report, known) = exported(&copy_without("archive"), key, 0);
    assert_eq!(
        known,
        BTreeSet::from([newest]),
        "no row is left, and nothing can be signed again"
    );
    assert!(
        report["notes"][0]
            .as_str()
            .unwrap()
            .contains("was last written at"),
        "{report}"
    );
}

/// The disk of a cluster that was restored from this one has no rows for earlier signatures.
fn restored(data: &Path, work: &Path, key: PublicKey, newest: u64) {
    let old = Source::from_survivor(data).unwrap();
    let identity = ClusterIdentity {
        cluster_id: ClusterId([0x5a; 16]),
        ..old.identity
    };
    let mut state = old.state.into_restored(RestoreInput {
        identity,
        data_keys: Vec::new(),
        keys: Vec::new(),
        rules_max: u32::MAX,
    });

    let disk = |name: &str, state: &State| {
        let data_dir = work.join(name);
        let node = NewNode {
            node_id: 7,
            cluster_id: ClusterId([0x5a; 16]),
            member: Member::default(),
            data_dir: data_dir.clone(),
        };
        write(&node, state, &Restored::default()).unwrap();
        data_dir
    };

    let (done, known) = exported(&disk("waiting", &state), key, 3);
    assert_eq!(
        known,
        BTreeSet::from([newest]),
        "of the old cluster, which may have signed more"
    );
    assert!(
        done["missing"][0]
            .as_str()
            .unwrap()
            .contains("never resumed"),
        "{done}"
    );

    let floor = Floor {
        slot: (newest + 40) * 32,
        source: newest + 38,
        target: newest + 39,
    };
    let commands = vec![consigner_rules::Command::Resume(floor)];
    state.apply(&CommandBatch {
        proposed_at_ms: 0,
        checkpoint: None,
        commands,
    });

    let (_, known) = exported(&disk("resumed", &state), key, 0);
    assert_eq!(known, BTreeSet::from([floor.target]));
}

/// A copy of the segments alone, with one byte changed.
fn damaged(data: &Path, work: &Path) {
    let copy = work.join("copy");
    std::fs::create_dir(&copy).unwrap();
    let mut name = String::new();
    for entry in std::fs::read_dir(data.join("archive")).unwrap().flatten() {
        std::fs::copy(entry.path(), copy.join(entry.file_name())).unwrap();
        let file = entry.file_name().into_string().unwrap();
        name = if Path::new(&file).extension().is_some_and(|end| end == "seg") {
            file
        } else {
            name
        };
    }

    let copy_dir = copy.to_str().unwrap();
    assert_eq!(
        archive(&["verify", "--data-dir", copy_dir]).0,
        2,
        "it does not say whose it is"
    );

    let cluster_id = hex::encode(identity_of(data).unwrap().cluster_id);
    let arguments = ["verify", "--data-dir", copy_dir, "--lineage", &cluster_id];
    assert_eq!(archive(&arguments).0, 0);

    let path = copy.join(&name);
    let mut bytes = std::fs::read(&path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&path, bytes).unwrap();

    let (exit, stdout, _) = archive(&arguments);
    assert!(
        exit == 1 && stdout.contains("BROKEN") && stdout.contains(&name),
        "{stdout}"
    );
}
