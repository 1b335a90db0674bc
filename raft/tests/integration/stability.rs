//! A stable cluster sends no heartbeats and few polls. It must still notice every change.

use crate::links::{all_sign, lab_with_roads_and};
use crate::support::{Lab, attestation, try_sign};
use consigner_raft::{Change, Timing};
use consigner_rules::Root;
use consigner_status::Role;
use consigner_testkit::wait::until;
use std::time::{Duration, Instant};

/// With the default timers, stability needs round trips of 20 ms, which a busy machine does not
/// give. These timers allow 160 ms.
async fn stable_lab() -> Lab {
    let lab = lab_with_roads_and(Timing {
        heartbeat: Duration::from_millis(400),
        lease: Duration::from_secs(2),
        ..Timing::default()
    })
    .await;

    until_stable(&lab).await;
    lab
}

async fn until_stable(lab: &Lab) {
    until("every node to be stable", async || {
        lab.nodes.values().all(|node| node.cluster.is_stable())
    })
    .await;
}

async fn until_unstable(lab: &Lab) {
    until("no node to be stable", async || {
        !lab.nodes.values().any(|node| node.cluster.is_stable())
    })
    .await;
}

/// Returns once the leader has been stable, and so sent no heartbeat, for two leases.
async fn idle_leader(lab: &Lab) -> u64 {
    let leader = lab.leader().await;
    let mut stable_since = Instant::now();
    until("a stable leader to idle", async || {
        if !lab.cluster(leader).is_stable() {
            stable_since = Instant::now();
        }
        stable_since.elapsed() > lab.timing.lease * 2
    })
    .await;
    leader
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_leader_signs_without_heartbeats() {
    let lab = stable_lab().await;
    let leader = idle_leader(&lab).await;

    assert_eq!(
        try_sign(lab.cluster(leader), &attestation(1, 2, 1)).await,
        Ok(Root([1; 32]))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stable_cluster_replaces_its_leader_and_takes_it_back() {
    let mut lab = stable_lab().await;

    let leader = lab.leader().await;
    lab.stop(leader).await;
    until_unstable(&lab).await;
    all_sign(&lab, 10).await;

    lab.start(leader).await;
    until_stable(&lab).await;
    all_sign(&lab, 20).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_that_becomes_slow_ends_stability() {
    let lab = stable_lab().await;

    // Too short a delay to endanger a lease, so only the probes show it.
    lab.road(lab.follower().await)
        .delay(Duration::from_millis(100));

    let leader = lab.leader().await;
    until("the leader to notice", async || {
        !lab.cluster(leader).is_stable()
    })
    .await;
    all_sign(&lab, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_ends_stability_because_it_needs_heartbeats() {
    let mut lab = stable_lab().await;

    let newcomer = lab.newcomer(4, false).await;
    lab.cluster(lab.leader().await)
        .change(Change::Add(newcomer))
        .await
        .unwrap();

    until_unstable(&lab).await;
    assert_eq!(lab.cluster(4).status().role, Role::Learner);
    all_sign(&lab, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_another_lease_keeps_the_heartbeats_on() {
    let mut lab = stable_lab().await;

    let follower = lab.follower().await;
    lab.stop(follower).await;
    until_unstable(&lab).await;
    lab.timing.lease += Duration::from_millis(10);
    lab.start(follower).await;
    all_sign(&lab, 2).await;

    // Nothing signals that stability stays away. With equal leases it returns after three seconds.
    for _ in 0..50 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert!(!lab.nodes.values().any(|node| node.cluster.is_stable()));
    }
}
