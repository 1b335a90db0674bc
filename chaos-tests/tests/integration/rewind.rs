//! A volume is rolled back while the node that has every record is away. No rival of that node's
//! signatures is ever signed, and the healthy nodes keep signing.

use crate::common::harness::{Harness, first_epoch, goes_on};
use consigner_chaos::fleet::disk;
use consigner_chaos::oracle::Content;
use consigner_rules::Epoch;
use consigner_testkit::wait::until;
use rustix::process::Signal;
use std::time::Duration;

const MEMBERS: [u64; 3] = [1, 2, 3];

/// Longer than the leader takes to record each disk's progress.
const A_WHILE: Duration = Duration::from_secs(3);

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
    for away in [Away::BootsLater, Away::Hangs, Away::ForGood] {
        restored_volume(away).await;
        println!("held: {away:?}");
    }
}

async fn restored_volume(away: Away) {
    let mut harness = Harness::found(3, &MEMBERS, "").await;
    let complete = harness.leader(&MEMBERS).await;
    let [restored, maintained] = MEMBERS
        .into_iter()
        .filter(|id| *id != complete)
        .collect::<Vec<_>>()[..]
    else {
        panic!("three members")
    };

    let load = harness.duties(first_epoch(&harness.chain));
    goes_on(&load).await;
    tokio::time::sleep(A_WHILE).await;
    harness.targets.set(&[complete, restored]);
    harness.stop(maintained).await;

    // All files at one moment, as a snapshot of a volume has them.
    let (place, older) = (harness.disk(restored), harness.shelf("older"));
    harness.node(restored).signal(Signal::STOP).unwrap();
    disk::copy(&place, &older).unwrap();
    harness.node(restored).signal(Signal::CONT).unwrap();

    let epoch = first_epoch(&harness.chain);
    for content in rivals(&harness, epoch) {
        until("the original to be signed", async || {
            harness.asked(complete, content, 1).await == Some(200)
        })
        .await;
    }

    goes_on(&load).await;
    tokio::time::sleep(A_WHILE).await;
    load.stop().await;

    match away {
        Away::BootsLater | Away::ForGood => harness.kill(complete).await,
        Away::Hangs => harness.node(complete).signal(Signal::STOP).unwrap(),
    }
    harness.kill(restored).await;
    disk::wipe(&place).unwrap();
    disk::put_in(&older, &place).unwrap();
    harness.start(restored);
    harness.start(maintained);

    // Each answer takes as long as a request waits for a leader.
    no_rival(&harness, epoch, &[restored, maintained]).await;

    match away {
        Away::BootsLater => harness.start(complete),
        Away::Hangs => harness.node(complete).signal(Signal::CONT).unwrap(),
        Away::ForGood => {
            // The clock does not reach this epoch before 2030.
            let later = Content::Attestation {
                source: 2 * epoch,
                target: 2 * epoch + 1,
            };
            until("later epochs to be signed", async || {
                harness.asked(maintained, later, 1).await == Some(200)
            })
            .await;
            return no_rival(&harness, epoch, &[restored, maintained]).await;
        }
    }

    until("the restored volume to be refused", async || {
        harness.node(restored).is_over()
    })
    .await;
    assert!(
        harness.node(restored).said().contains("went back"),
        "{}",
        harness.node(restored).said()
    );

    harness.until_ready(&[complete, maintained]).await;
    no_rival(&harness, epoch, &[complete, maintained]).await;
    let next = Content::Attestation {
        source: epoch + 900,
        target: epoch + 901,
    };
    until("a signature", async || {
        harness.asked(maintained, next, 1).await == Some(200)
    })
    .await;
}

/// Of one validator, and no part of the other load.
fn rivals(harness: &Harness, epoch: Epoch) -> [Content; 2] {
    let slot = (epoch + 800) * harness.chain.slots_per_epoch();
    [
        Content::Attestation {
            source: epoch + 799,
            target: epoch + 800,
        },
        Content::Block { slot },
    ]
}

/// Asks for another vote of the epoch, and another block at the slot.
async fn no_rival(harness: &Harness, epoch: Epoch, nodes: &[u64]) {
    let rivals = rivals(harness, epoch);
    let requests = nodes.iter().flat_map(|node| {
        rivals.map(|content| async move {
            assert_ne!(
                harness.asked(*node, content, 2).await,
                Some(200),
                "node {node} signed a rival of {content}"
            );
        })
    });
    futures::future::join_all(requests).await;
}
