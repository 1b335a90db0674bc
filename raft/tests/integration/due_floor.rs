//! Nodes that stopped while a floor was due, and start with that floor still on their disks.

use crate::support::{CLUSTER, Lab, attestation, sign, steady};
use consigner_base::time::now_secs;
use consigner_raft::TimeSettings;
use consigner_safety::clock::SlotClock;
use consigner_storage::{DataDir, NodeIdentity, RealDisk};
use consigner_testkit::wait::until;
use std::sync::Arc;
use std::time::Duration;

const FLOOR_DUE: &str = "floor-due";

/// The epoch of the floor that the nodes compute from their clocks.
const NOW: u64 = 10;

/// What a clock that was months ahead would have stored.
const FUTURE: u64 = 50_000;

/// An epoch that outlasts any test.
const EPOCH_SECONDS: u64 = 3_600;

/// A chain on which the epoch after [`NOW`] has just begun, so that its duties may be signed.
fn with_gap_rule() -> TimeSettings {
    let genesis_seconds = now_secs() - (NOW + 1) * EPOCH_SECONDS;
    TimeSettings {
        is_enabled: true,
        clock: SlotClock::new(genesis_seconds, EPOCH_SECONDS * 1_000 / 32, 32),
        pauses: None,
    }
}

/// Three nodes that have signed up to target epoch 2.
async fn cluster_with_history(time: TimeSettings) -> Lab {
    let mut lab = Lab::new(3, 1_000);
    lab.timing = steady();
    lab.epoch = NOW;
    lab.time = time;
    lab.found().await;
    lab.until_rules_are_raised().await;

    let leader = lab.leader().await;
    assert!(is_signed(&lab, leader, 2).await);
    for node in lab.nodes.values() {
        until("the time settings to be applied", async || {
            let rules = node.cluster.read(|state| state.timeline().rules());
            rules.is_some() == time.is_enabled
        })
        .await;
    }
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

/// Starts a node, waits until it is not ready for `reason`, and checks that its floor stays.
async fn start_and_see_the_floor_stay(lab: &mut Lab, id: u64, reason: &str) {
    let file = lab.data_dir(id).join(FLOOR_DUE);
    let stored = std::fs::read_to_string(&file).unwrap();

    lab.start(id).await;
    until(reason, async || {
        let readiness = lab.cluster(id).ready();
        readiness.is_err_and(|unavailable| unavailable.reason.contains(reason))
    })
    .await;

    // Keeping the floor is no event to wait for. The node checks it ten times in this second.
    tokio::time::sleep(Duration::from_secs(1)).await;

    assert_eq!(std::fs::read_to_string(&file).unwrap(), stored);
}

async fn until_ready_without_due_floor(lab: &Lab, id: u64) {
    until("the due floor to be cleared", async || {
        !lab.data_dir(id).join(FLOOR_DUE).exists() && lab.cluster(id).ready().is_ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_floor_of_the_past_that_a_node_brings_back_costs_no_duty() {
    let mut lab = cluster_with_history(TimeSettings::default()).await;
    let leader = lab.leader().await;
    let follower = lab.follower().await;
    stop_with_due_floor(&mut lab, follower, 0, 2).await;

    lab.start(follower).await;
    until_ready_without_due_floor(&lab, follower).await;

    assert!(is_signed(&lab, leader, 3).await);
    assert!(is_signed(&lab, leader, 4).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_brings_back_a_future_floor_sets_it_at_the_current_epoch() {
    let mut lab = cluster_with_history(with_gap_rule()).await;
    let follower = lab.follower().await;
    stop_with_due_floor(&mut lab, follower, FUTURE * 32, FUTURE).await;

    lab.start(follower).await;
    until_ready_without_due_floor(&lab, follower).await;

    assert!(!is_signed(&lab, follower, NOW).await);
    assert!(is_signed(&lab, follower, NOW + 1).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_future_floor_is_lowered_only_when_a_quorum_agrees_on_the_time() {
    let mut lab = cluster_with_history(with_gap_rule()).await;
    for id in 1..=3 {
        stop_with_due_floor(&mut lab, id, FUTURE * 32, FUTURE).await;
    }

    start_and_see_the_floor_stay(&mut lab, 1, "no answer from node 2").await;

    lab.start(2).await;
    lab.start(3).await;
    for id in 1..=3 {
        until_ready_without_due_floor(&lab, id).await;
    }

    let floor = lab.cluster(1).read(|state| state.timeline().floor());
    assert!((NOW..NOW + 2).contains(&floor.unwrap().marks.target));
    assert!(!is_signed(&lab, 1, NOW).await);
}

/// Nothing else would protect the lost records if the floor were right and the clocks behind.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_gap_rule_a_future_floor_is_never_lowered() {
    let mut lab = cluster_with_history(TimeSettings::default()).await;
    let follower = lab.follower().await;
    stop_with_due_floor(&mut lab, follower, FUTURE * 32, FUTURE).await;

    start_and_see_the_floor_stay(&mut lab, follower, "a floor is being set").await;

    assert!(lab.cluster(follower).ready().is_err());
}
