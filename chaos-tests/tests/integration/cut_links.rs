//! A partition of real nodes that needs no root: peers reach each node through a relay, which the
//! test takes away.

use crate::common::harness::{Harness, first_epoch};
use consigner_chaos::fleet::NodeConfig;
use consigner_chaos::oracle::Content;
use consigner_chaos::perimeter::relay::{Relay, Route};
use consigner_testkit::ports::reserve_port;
use consigner_testkit::wait::until;
use futures::future::join_all;
use std::net::Ipv4Addr;

const MEMBERS: [u64; 3] = [1, 2, 3];

#[tokio::test]
async fn isolated_nodes_sign_nothing_and_one_rival_wins_afterwards() {
    let mut harness = Harness::idle(3, &MEMBERS, "raft: {leader-wait: 2s}").await;
    let configs = MEMBERS.map(|id| NodeConfig {
        peer_listen: Some(reserve_port()),
        ..harness.node_config(id)
    });
    let relays = join_all(configs.iter().map(relay_to)).await;
    harness.form(&configs).await;

    let epoch = first_epoch(&harness.chain);
    let before = Content::Attestation {
        source: epoch,
        target: epoch + 1,
    };
    let contested = Content::Attestation {
        source: epoch + 1,
        target: epoch + 2,
    };
    until("the first signature", async || {
        harness.asked(1, before, 1).await == Some(200)
    })
    .await;

    // Each node gets another root for the same epoch, while the leader still believes that it
    // leads.
    drop(relays);
    let statuses = join_all(MEMBERS.map(|node| harness.asked(node, contested, node))).await;
    assert_eq!(statuses, [Some(503); 3]);

    let _relays = join_all(configs.iter().map(relay_to)).await;
    let mut verdicts = join_all(MEMBERS.map(|node| harness.verdict(node, contested, node))).await;
    verdicts.sort_unstable();
    assert_eq!(verdicts, [200, 412, 412]);

    for node in MEMBERS {
        assert_eq!(harness.verdict(node, before, 2).await, 412, "node {node}");
    }
}

async fn relay_to(node: &NodeConfig) -> Relay {
    let to = (Ipv4Addr::LOCALHOST, node.peer_listen.unwrap()).into();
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
