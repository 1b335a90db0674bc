//! Nodes far apart, and nodes that cannot be connected to: as long as a quorum can talk, every one
//! of them signs.

use crate::support::{DEADLINE, Lab, attestation, import, sign, steady};
use consigner_raft::{Change, Timing};
use consigner_rules::{PublicKey, Root};
use consigner_testkit::wait::until;
use futures::FutureExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

async fn lab_with_roads() -> Lab {
    lab_with_roads_and(Timing::default()).await
}

pub async fn lab_with_roads_and(timing: Timing) -> Lab {
    let mut lab = Lab::new(3, 1_000);
    lab.timing = Timing {
        leader_wait: DEADLINE,
        ..timing
    };

    lab.build_roads().await;
    lab.found().await;
    lab
}

pub async fn all_sign(lab: &Lab, first_target: u64) {
    for (id, target) in lab.nodes.keys().zip(first_target..) {
        let signed = sign(lab.cluster(*id), &attestation(1, target, 1)).await;
        assert_eq!(signed, Ok(Root([1; 32])), "node {id}");
    }
}

/// A round trip of 120 ms is more than openraft's timers allow for an answer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_on_different_continents_sign_and_replace_their_leader() {
    let mut lab = lab_with_roads().await;
    for id in [1, 2, 3] {
        lab.road(id).delay(Duration::from_millis(60));
    }
    all_sign(&lab, 2).await;
    let leader = lab.leader().await;
    lab.stop(leader).await;
    all_sign(&lab, 10).await;
    lab.start(leader).await;

    // Watched from the start: stalls of a busy machine soon make a link count as lossy, and the
    // status has no round trip for such a link.
    let trips = || lab.cluster(leader).status().description.round_trips_us;
    let trips_are_reported = until("the round trips to be reported", async || {
        trips().values().filter(|trip| **trip > 100_000).count() == 2
    });
    tokio::join!(all_sign(&lab, 20), trips_are_reported);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_turns_slow_gets_a_forwarded_request_once() {
    let timing = Timing {
        forward_try: Duration::from_millis(10),
        ..steady()
    };
    let lab = lab_with_roads_and(timing).await;
    all_sign(&lab, 2).await;

    let follower = lab.cluster(lab.follower().await);
    follower.barrier(DEADLINE).await.unwrap();
    let logged = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&logged);
    follower.watch_intents(Box::new(move |_| {
        counter.fetch_add(1, Ordering::Relaxed);
    }));

    // Only the commit turns slow: the way to the leader stays quick.
    let leader = lab.leader().await;
    for id in lab.nodes.keys().filter(|id| **id != leader) {
        lab.road(*id).delay(Duration::from_millis(100));
    }
    sign(follower, &attestation(1, 10, 1)).await.unwrap();

    follower.barrier(DEADLINE).await.unwrap();
    assert_eq!(logged.load(Ordering::Relaxed), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_cannot_be_called_is_reached_all_the_same() {
    let mut lab = lab_with_roads().await;
    all_sign(&lab, 2).await;
    let leader = lab.leader().await;
    lab.road(leader).close(true);
    all_sign(&lab, 10).await;
    // Nobody has ever called the process that comes after it.
    lab.stop(leader).await;
    lab.start(leader).await;
    all_sign(&lab, 15).await;
    // The one that is left stands between two that cannot connect to each other.
    let other = *lab.nodes.keys().find(|id| **id != leader).unwrap();
    lab.road(other).close(true);
    all_sign(&lab, 20).await;
    lab.road(leader).close(false);
    lab.road(other).close(false);
    all_sign(&lab, 30).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_with_a_duty_is_sidelined_while_no_other_voter_answers() {
    let lab = lab_with_roads().await;
    all_sign(&lab, 2).await;
    let follower = lab.cluster(lab.follower().await);
    let is_sidelined = || follower.until_sidelined().now_or_never().is_some();
    let delay_all = |delay| lab.nodes.keys().for_each(|id| lab.road(*id).delay(delay));

    delay_all(Duration::from_secs(2));
    let outage = async {
        let sidelined = tokio::time::timeout(DEADLINE, follower.until_sidelined()).await;
        sidelined.expect("the follower keeps its duty");
        delay_all(Duration::ZERO);
    };
    let vote = attestation(1, 10, 1);
    let (signed, ()) = tokio::join!(sign(follower, &vote), outage);

    assert_eq!(signed, Ok(Root([1; 32])));
    until("the follower to serve", async || !is_sidelined()).await;
}

/// Its appends still arrive and its port still accepts, so the others have no reason to suspect it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_answers_no_call_resigns() {
    let mut lab = lab_with_roads().await;
    let leader = lab.leader().await;
    lab.deafen(leader).await;
    for follower in (1..=3).filter(|id| *id != leader) {
        sign(lab.cluster(follower), &attestation(0, follower, 1))
            .await
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_member_too_far_to_serve_is_named_with_its_round_trip() {
    let lab = lab_with_roads().await;
    lab.road(3).delay(Duration::from_millis(350));
    let said = || lab.cluster(1).status().description;
    until("a warning", async || {
        said()
            .warnings
            .iter()
            .any(|warning| warning.contains("round trip to node 3"))
    })
    .await;
    until("the distance, not a deadline that was missed", async || {
        said().round_trips_us.get(&3) >= Some(&700_000)
    })
    .await;
    lab.road(3).delay(Duration::ZERO);
    until("the warnings to end", async || said().warnings.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_on_another_continent_joins() {
    let mut lab = lab_with_roads().await;
    let new = lab.newcomer(4, true).await;
    lab.road(4).delay(Duration::from_millis(145));
    lab.cluster(lab.leader().await)
        .change(Change::Add(new))
        .await
        .unwrap();
    all_sign(&lab, 2).await;
}

/// What the follower has missed fills several appends, and each takes longer than openraft waits
/// for any answer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_follower_catches_up_over_a_thin_link() {
    let mut lab = lab_with_roads().await;
    let follower = lab.follower().await;
    lab.stop(follower).await;
    let leader = lab.cluster(lab.leader().await).clone();
    leader
        .propose(vec![import(PublicKey([9; 48])); 6_000], DEADLINE)
        .await
        .unwrap();
    let missed = leader.status().applied_index;
    // All of them, or it is reached by a connection that it opens itself.
    for id in [1, 2, 3] {
        lab.road(id).delay(Duration::from_millis(50));
        lab.road(id).throttle(110);
    }
    lab.start(follower).await;
    until("the follower to catch up", async || {
        lab.cluster(follower).status().applied_index >= missed
    })
    .await;
}
