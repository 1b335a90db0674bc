//! Invariant L3 on real nodes.

use crate::common::harness::{Harness, NODES, nodes};
use futures::{StreamExt as _, stream};
use std::collections::BTreeSet;
use std::time::Duration;

const SERVED_AT_ONCE: usize = 16;

/// The flood retries without a pause, so the leader's threads are busy with refusals, and each step
/// of an agreement waits for a round of them. In an unoptimized build a block then takes one to
/// three seconds, more than the default wait.
const LONG_TIMEOUTS: &str = "raft: {lease: 3s, leader-wait: 8s}\n";

/// The flood must outlast two leases, or no follower would have had the time to give up on its
/// leader.
const FLOOD: Duration = Duration::from_secs(7);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_leader_stays_and_signs_blocks_under_ten_times_the_requests_that_it_serves() {
    let settings = format!("api: {{sign-requests-max: {SERVED_AT_ONCE}}}\n{LONG_TIMEOUTS}");
    let harness = Harness::found(nodes(3).with_settings(&settings)).await;

    let leader = harness.leader(&NODES).await;
    let term = harness.metric(leader, "consigner_raft_term").await;
    assert_ne!(term, 0);

    harness
        .recorder
        .open_connections(leader, 10 * SERVED_AT_ONCE)
        .await;

    let vote = harness.next_vote();
    let end = harness.now() + FLOOD;
    let votes = (0..100_000).take_while(|_| harness.now() < end);
    let votes = votes.map(|_| harness.asked(leader, vote, 1));
    let flood = stream::iter(votes)
        .buffer_unordered(10 * SERVED_AT_ONCE)
        .collect::<BTreeSet<_>>();

    let blocks = async {
        let block = harness.next_block();
        while harness.now() < end {
            assert_eq!(harness.asked(leader, block, 1).await, Some(200));
        }
    };
    let (statuses, ()) = tokio::join!(flood, blocks);

    assert_eq!(
        statuses,
        BTreeSet::from([Some(200), Some(503)]),
        "every vote is signed or shed"
    );
    for id in NODES {
        assert_eq!(
            harness.metric(id, "consigner_raft_term").await,
            term,
            "node {id}"
        );
    }
}
