//! Volumes are rolled back: one while the node that has every record is away, or all of them. No
//! rival of a lost signature is ever signed, and the cluster signs again.

use crate::common::harness::{Harness, NODES, goes_on, nodes};
use consigner_chaos::fleet::{Setup, disk};
use consigner_chaos::oracle::Content;
use consigner_rules::timeline::GAP_MS;
use consigner_testkit::wait::until;
use futures::future::join_all;
use rustix::process::Signal;
use std::path::PathBuf;
use std::time::Duration;

/// Longer than the leader takes to record each disk's progress.
const A_WHILE: Duration = Duration::from_secs(3);

/// The gap rule does not notice a rollback that is shorter than a gap.
const OVER_A_GAP: Duration = Duration::from_millis(GAP_MS + 1_000);

/// How the node with every record is away when the two others start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Away {
    BootsLater,
    Hangs,
    /// Nobody who is left can know what was signed.
    ForGood,
}

#[tokio::test]
#[ignore = "slow"]
async fn a_restored_volume_and_a_node_from_maintenance_sign_no_rival() {
    restored_volume_in_every_way(&nodes(3)).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn without_the_gap_rule_the_peers_alone_keep_a_restored_volume_from_signing_a_rival() {
    restored_volume_in_every_way(&nodes(3).without_gap_rule("such clusters are supported")).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_cluster_whose_volumes_are_all_restored_signs_no_rival() {
    assert_eq!(rivals_signed_after_a_full_rollback(nodes(3)).await, []);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_single_node_whose_volume_is_restored_signs_no_rival() {
    assert_eq!(rivals_signed_after_a_full_rollback(nodes(1)).await, []);
}

/// A documented limit. It shows that nothing but the gap rule lets the two tests above pass.
#[tokio::test]
#[ignore = "slow"]
async fn without_the_gap_rule_a_rollback_of_all_volumes_goes_unnoticed() {
    let setup = nodes(3).without_gap_rule("the control of the tests with it");
    let signed = rivals_signed_after_a_full_rollback(setup).await;
    assert_eq!(
        signed.len(),
        2 * NODES.len(),
        "each node signs vote and block: {signed:?}"
    );
}

/// Returns the rivals of lost signatures that were signed, each with its node.
async fn rivals_signed_after_a_full_rollback(setup: Setup) -> Vec<(u64, Content)> {
    let harness = Harness::found(setup).await;
    let members = harness.fleet.founders();
    harness.until_voting(1).await;

    let snapshots = snapshot(&harness, &members);
    let lost = originals(&harness, 1).await;
    tokio::time::sleep(OVER_A_GAP).await;

    join_all(members.iter().map(|id| harness.kill(*id))).await;
    for (id, older) in members.iter().zip(snapshots) {
        disk::put_in(&older, &harness.disk(*id)).unwrap();
    }
    members.iter().for_each(|id| harness.start(*id));
    harness.until_ready(&members).await;

    let mut signed = Vec::new();
    let mut ask = async |rival| {
        for node in &members {
            match harness.verdict(*node, rival, 2).await {
                200 => signed.push((*node, rival)),
                status => assert_eq!(status, 412, "node {node}, {rival}"),
            }
        }
    };
    for rival in lost {
        ask(rival).await;
    }

    // Surrounds the lost vote and has a current target, so that only the floor's source refuses it.
    harness.until_floors_pass(1).await;
    let Content::Attestation { source, .. } = lost[0] else {
        panic!("the vote comes first")
    };
    let target = harness.next_epoch();
    ask(Content::Attestation {
        source: source - 1,
        target,
    })
    .await;

    harness.until_voting(1).await;
    assert_eq!(harness.fleet.keyholder_alarms(), []);
    signed
}

async fn restored_volume_in_every_way(setup: &Setup) {
    for away in [Away::BootsLater, Away::Hangs, Away::ForGood] {
        restored_volume(setup.clone(), away).await;
        println!("held: {away:?}");
    }
}

async fn restored_volume(setup: Setup, away: Away) {
    let has_gap_rule = setup.has_gap_rule();
    let harness = Harness::found(setup).await;
    let complete = harness.leader(&NODES).await;
    let [restored, maintained] = NODES
        .into_iter()
        .filter(|id| *id != complete)
        .collect::<Vec<_>>()[..]
    else {
        panic!("three members")
    };

    let load = harness.duties();
    goes_on(&load).await;
    tokio::time::sleep(A_WHILE).await;
    harness.targets.set(&[complete, restored]);
    harness.stop(maintained).await;

    let older = snapshot(&harness, &[restored]).remove(0);
    let lost = originals(&harness, complete).await;

    goes_on(&load).await;
    tokio::time::sleep(A_WHILE).await;
    load.stop().await;

    match away {
        Away::BootsLater | Away::ForGood => harness.kill(complete).await,
        Away::Hangs => harness.signal(complete, Signal::STOP),
    }
    harness.kill(restored).await;
    disk::put_in(&older, &harness.disk(restored)).unwrap();
    harness.start(restored);
    harness.start(maintained);

    // Each answer takes as long as a request waits for a leader.
    no_rival(&harness, away, lost, &[restored, maintained]).await;

    match away {
        Away::BootsLater => harness.start(complete),
        Away::Hangs => harness.signal(complete, Signal::CONT),
        Away::ForGood if !has_gap_rule => {
            // Nothing could cover the lost records, so the nodes do not go on by themselves.
            tokio::time::sleep(OVER_A_GAP).await;
            for node in [restored, maintained] {
                let said = harness.node(node).said();
                assert!(said.contains("`consigner cluster restore`"), "{said}");
            }
            return no_rival(&harness, away, lost, &[restored, maintained]).await;
        }
        Away::ForGood => {
            // A signed vote would refuse the rival by itself, so the rivals are asked for first.
            harness.until_ready(&[restored, maintained]).await;
            no_rival(&harness, away, lost, &[restored, maintained]).await;
            harness.until_voting(maintained).await;
            return no_rival(&harness, away, lost, &[restored, maintained]).await;
        }
    }

    let node = harness.node(restored);
    until("the restored volume to be refused", async || node.is_over()).await;
    assert!(
        node.said().contains("went back"),
        "{away:?}: {}",
        node.said()
    );

    harness.until_ready(&[complete, maintained]).await;
    no_rival(&harness, away, lost, &[complete, maintained]).await;
    harness.until_voting(maintained).await;
}

/// Copies all files of these nodes and their keyholders at one moment, as snapshots of their
/// volumes have them.
fn snapshot(harness: &Harness, ids: &[u64]) -> Vec<PathBuf> {
    let signal = |signal| {
        for id in ids {
            harness.node(*id).signal_group(signal).unwrap();
        }
    };
    let copy = |id: &u64| {
        let older = harness.shelf(&format!("older-{id}"));
        disk::copy(&harness.disk(*id), &older).unwrap();
        older
    };

    signal(Signal::STOP);
    let copies = ids.iter().map(copy).collect();
    signal(Signal::CONT);
    copies
}

/// Has a vote and a block signed, of a validator that is no part of the other load.
async fn originals(harness: &Harness, node: u64) -> [Content; 2] {
    let contents = [harness.next_vote(), harness.next_block()];
    for content in contents {
        assert_eq!(harness.verdict(node, content, 1).await, 200, "{content}");
    }
    contents
}

/// Asks for another vote of the epoch, and another block at the slot.
async fn no_rival(harness: &Harness, away: Away, lost: [Content; 2], nodes: &[u64]) {
    let requests = nodes.iter().flat_map(|node| {
        lost.map(|content| async move {
            assert_ne!(
                harness.asked(*node, content, 2).await,
                Some(200),
                "{away:?}: node {node} signed a rival of {content}"
            );
        })
    });
    join_all(requests).await;
    assert_eq!(harness.fleet.keyholder_alarms(), []);
}
