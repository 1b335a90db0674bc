//! Nodes that stopped while a floor was due, and start with that floor still on their disks.

use crate::support::{CLUSTER, Lab, attestation, sign, steady};
use consigner_storage::{DataDir, NodeIdentity, RealDisk};
use consigner_testkit::wait::until;
use std::sync::Arc;
use std::time::Duration;

const FLOOR_DUE: &str = "floor-due";

/// The current epoch by the nodes' clocks.
const NOW: u64 = 10;

/// What a clock that was months ahead would have stored.
const FUTURE: u64 = 50_000;

/// Three nodes that have signed up to target epoch 2.
async fn cluster_with_history() -> Lab {
    let mut lab = Lab::new(3, 1_000);
    lab.timing = steady();
    lab.epoch = NOW;
    lab.found().await;
    lab.until_rules_are_raised().await;

    let leader = lab.leader().await;
    assert!(is_signed(&lab, leader, 2).await);
    lab
}

async fn is_signed(lab: &Lab, id: u64, target: u64) -> bool {
    sign(lab.cluster(id), &attestation(0, target, 1))
        .await
        .is_ok()
}

async fn stop_with_due_floor(lab: &mut Lab, id: u64, slot: u64, target: u64) {
    lab.stop(id).await;

    let identity = NodeIdentity {
        node_id: id,
        cluster_id: CLUSTER.0,
    };
    let dir = DataDir::open(Arc::new(RealDisk), &lab.data_dir(id), identity).unwrap();
    let body = format!("slot {slot}\nsource 0\ntarget {target}\n");
    dir.note(FLOOR_DUE).write(&body).unwrap();
}

async fn until_ready_without_due_floor(lab: &Lab, id: u64) {
    until("the due floor to be cleared", async || {
        !lab.data_dir(id).join(FLOOR_DUE).exists() && lab.cluster(id).ready().is_ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_floor_of_the_past_that_a_node_brings_back_costs_no_duty() {
    let mut lab = cluster_with_history().await;
    let (leader, follower) = (lab.leader().await, lab.follower().await);
    stop_with_due_floor(&mut lab, follower, 0, 2).await;

    lab.start(follower).await;
    until_ready_without_due_floor(&lab, follower).await;

    assert!(is_signed(&lab, leader, 3).await);
    assert!(is_signed(&lab, leader, 4).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_brings_back_a_future_floor_sets_it_at_the_current_epoch() {
    let mut lab = cluster_with_history().await;
    let follower = lab.follower().await;
    stop_with_due_floor(&mut lab, follower, FUTURE * 32, FUTURE).await;

    lab.start(follower).await;
    until_ready_without_due_floor(&lab, follower).await;

    assert!(!is_signed(&lab, follower, NOW).await);
    assert!(is_signed(&lab, follower, NOW + 1).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_future_floor_is_lowered_only_when_a_quorum_agrees_on_the_time() {
    let mut lab = cluster_with_history().await;
    for id in 1..=3 {
        stop_with_due_floor(&mut lab, id, FUTURE * 32, FUTURE).await;
    }
    let file = lab.data_dir(1).join(FLOOR_DUE);
    let stored = std::fs::read(&file).unwrap();

    lab.start(1).await;
    // Many of the node's checks fit into this time.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(std::fs::read(&file).unwrap(), stored);

    lab.start(2).await;
    lab.start(3).await;
    for id in 1..=3 {
        until_ready_without_due_floor(&lab, id).await;
    }

    assert!(!is_signed(&lab, 1, NOW).await);
    assert!(is_signed(&lab, 1, NOW + 1).await);
}
