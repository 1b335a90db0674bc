//! A data key that was removed leaves every disk, and no new member gets it.

#![allow(clippy::unwrap_used, reason = "tests")]

use crate::support::{DEADLINE, Lab, block, disk_at, sign};
use consigner_raft::{AuthorizeError, Change, DiskLevel};
use consigner_rules::command::DataKey;
use consigner_rules::{Command, Root};
use consigner_testkit::files::files_containing;
use consigner_testkit::wait::until;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const RETIRED: &[u8] = b"wrapped under the retired master key";

async fn add_retired_key(lab: &Lab) {
    let data_key = DataKey {
        id: [9; 16],
        sealer: "test".to_owned(),
        wrapped: RETIRED.to_vec(),
    };
    lab.cluster(1)
        .propose(vec![Command::AddDataKey(data_key)], DEADLINE)
        .await
        .unwrap();
}

async fn remove_retired_key(lab: &Lab) {
    lab.cluster(1)
        .propose(vec![Command::RemoveDataKey([9; 16])], DEADLINE)
        .await
        .unwrap();
}

/// The parts of a node's data directory that hold the retired key.
fn places(lab: &Lab, id: u64) -> BTreeSet<String> {
    let dir = lab.data_dir(id);
    let files = files_containing(&dir, RETIRED);
    files
        .iter()
        .map(|file| {
            file.strip_prefix(&dir)
                .unwrap()
                .iter()
                .next()
                .unwrap()
                .display()
                .to_string()
        })
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_data_key_leaves_log_snapshots_and_store_and_reaches_no_new_member() {
    let mut lab = Lab::steady(3, 1_000).await;
    add_retired_key(&lab).await;
    assert_eq!(
        sign(lab.cluster(1), &block(100, 1)).await,
        Ok(Root([1; 32]))
    );

    // Erasing writes a snapshot, and a clean stop writes the state store.
    lab.cluster(2).erase_earlier_states(DEADLINE).await.unwrap();
    lab.stop(2).await;
    lab.start(2).await;
    remove_retired_key(&lab).await;
    assert_eq!(places(&lab, 1), ["log".to_owned()].into());
    assert_eq!(
        places(&lab, 2),
        ["snapshots".to_owned(), "state".to_owned()].into()
    );

    for id in 1..=3 {
        lab.cluster(id)
            .erase_earlier_states(DEADLINE)
            .await
            .unwrap();
        assert_eq!(places(&lab, id), BTreeSet::new(), "node {id}");
    }

    let newcomer = lab.newcomer(4, false).await;
    lab.cluster(1).change(Change::Add(newcomer)).await.unwrap();
    lab.cluster(4).barrier(DEADLINE).await.unwrap();
    assert_eq!(places(&lab, 4), BTreeSet::new());
    assert!(lab.nodes.values().all(|node| node.fatal().is_empty()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_erased_their_whole_log_start_again_and_remember_what_they_signed() {
    for nodes in [1, 3] {
        let mut lab = Lab::up(nodes, 1_000).await;
        assert_eq!(
            sign(lab.cluster(1), &block(100, 1)).await,
            Ok(Root([1; 32]))
        );

        for id in 1..=nodes {
            lab.cluster(id)
                .erase_earlier_states(DEADLINE)
                .await
                .unwrap();
        }

        for id in 1..=nodes {
            lab.stop(id).await;
            // As after a crash.
            std::fs::remove_file(lab.data_dir(id).join("state/clean")).ok();
        }
        for id in 1..=nodes {
            lab.start(id).await;
        }

        for id in 1..=nodes {
            let rival = sign(lab.cluster(id), &block(100, 2)).await;
            assert!(
                matches!(rival, Err(AuthorizeError::Refused { .. })),
                "node {id}: {rival:?}"
            );
        }

        assert_eq!(
            sign(lab.cluster(1), &block(101, 1)).await,
            Ok(Root([1; 32]))
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_refuses_to_erase_until_it_has_room() {
    let used_percent = Arc::new(AtomicU64::new(10));
    let mut lab = Lab::new(1, 1_000);
    lab.disks.insert(1, disk_at(Arc::clone(&used_percent)));
    lab.found().await;
    add_retired_key(&lab).await;
    remove_retired_key(&lab).await;

    used_percent.store(99, Ordering::Relaxed);
    until("a full disk", async || {
        lab.cluster(1).disk().level == DiskLevel::Stopped
    })
    .await;

    let refusal = lab
        .cluster(1)
        .erase_earlier_states(DEADLINE)
        .await
        .unwrap_err();
    assert!(refusal.reason.contains("disk"), "{refusal}");

    used_percent.store(10, Ordering::Relaxed);
    until("room on the disk", async || {
        lab.cluster(1).disk().level == DiskLevel::Fine
    })
    .await;
    lab.cluster(1).erase_earlier_states(DEADLINE).await.unwrap();
    assert_eq!(places(&lab, 1), BTreeSet::new());
}
