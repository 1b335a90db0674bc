//! A partition of real nodes that needs no root: peers reach each node through a relay, which the
//! test takes away.

use crate::common::harness::{Harness, NODES, nodes};
use consigner_chaos::perimeter::relay::{Relay, Route};
use consigner_testkit::wait::until;
use futures::future::join_all;
use std::net::Ipv4Addr;

/// A node listens for its peers this far above its API port; the relay has the advertised port.
const BEHIND_THE_RELAY: u16 = 3;

#[tokio::test]
async fn isolated_nodes_sign_nothing_and_one_rival_wins_afterwards() {
    let harness = Harness::idle(nodes(3).with_settings("raft: {leader-wait: 2s}")).await;
    let relays = join_all(NODES.map(|id| relay_to(&harness, id))).await;
    harness
        .form(|config| {
            config
                .clone()
                .with("peer.listen", config.listener(BEHIND_THE_RELAY))
        })
        .await;
    harness.until_floors_pass(1).await;

    let before = harness.next_vote();
    until("the first signature", async || {
        harness.asked(1, before, 1).await == Some(200)
    })
    .await;

    // Each node gets another root for the same epoch, while the leader still believes that it
    // leads.
    let contested = harness.next_vote();
    drop(relays);
    let statuses = join_all(NODES.map(|node| harness.asked(node, contested, node))).await;
    assert_eq!(statuses, [Some(503); 3]);

    let _relays = join_all(NODES.map(|id| relay_to(&harness, id))).await;
    let mut verdicts = join_all(NODES.map(|node| harness.verdict(node, contested, node))).await;
    verdicts.sort_unstable();
    assert_eq!(verdicts, [200, 412, 412]);

    for node in NODES {
        assert_eq!(harness.verdict(node, before, 2).await, 412, "node {node}");
    }
    assert_eq!(harness.fleet.keyholder_alarms(), []);
}

async fn relay_to(harness: &Harness, id: u64) -> Relay {
    let node = harness.node_config(id);
    let to = node.listener(BEHIND_THE_RELAY);
    Relay::start_on(
        node.port + 1,
        Route {
            to,
            from: Ipv4Addr::LOCALHOST,
            on_behalf_of: None,
        },
    )
    .await
    .unwrap()
}
