//! A volume is rolled back while the node that has every record is away. No rival of that node's signatures is ever
//! signed, and the healthy nodes keep signing.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stdout, reason = "tests")]

#[path = "common/colony.rs"]
mod colony;

use colony::{Colony, first_epoch, goes_on, until};
use consigner_chaos::fleet::disk;
use consigner_chaos::oracle::Content;
use consigner_rules::Epoch;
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
async fn a_restored_volume_and_a_node_from_maintenance_sign_no_rival() {
    for away in [Away::BootsLater, Away::Hangs, Away::ForGood] {
        restored_volume(away).await;
        println!("held: {away:?}");
    }
}

async fn restored_volume(away: Away) {
    let mut colony = Colony::found(3, &MEMBERS, "").await;
    let complete = colony.leader(&MEMBERS).await;
    let [restored, maintained] = MEMBERS.into_iter().filter(|id| *id != complete).collect::<Vec<_>>()[..] else {
        panic!("three members")
    };
    let load = colony.duties(first_epoch(&colony.chain));
    goes_on(&load).await;
    tokio::time::sleep(A_WHILE).await;
    colony.doors.set(&[complete, restored]);
    colony.stop(maintained).await;

    // All files at one moment, as a snapshot of a volume has them.
    let (place, older) = (colony.disk(restored), colony.shelf("older"));
    colony.node(restored).signal(Signal::STOP).unwrap();
    disk::copy(&place, &older).unwrap();
    colony.node(restored).signal(Signal::CONT).unwrap();
    let epoch = first_epoch(&colony.chain);
    for content in rivals(&colony, epoch) {
        until("the original to be signed", async || colony.asked(complete, content, 1).await == Some(200)).await;
    }
    goes_on(&load).await;
    tokio::time::sleep(A_WHILE).await;
    load.stop().await;

    match away {
        Away::BootsLater | Away::ForGood => colony.kill(complete).await,
        Away::Hangs => colony.node(complete).signal(Signal::STOP).unwrap(),
    }
    colony.kill(restored).await;
    disk::wipe(&place).unwrap();
    disk::put_in(&older, &place).unwrap();
    colony.start(restored);
    colony.start(maintained);
    // Each answer takes as long as a request waits for a leader.
    no_rival(&colony, epoch, &[restored, maintained]).await;
    match away {
        Away::BootsLater => colony.start(complete),
        Away::Hangs => colony.node(complete).signal(Signal::CONT).unwrap(),
        Away::ForGood => {
            // The clock does not reach this epoch before 2030.
            let later = Content::Attestation { source: 2 * epoch, target: 2 * epoch + 1 };
            until("later epochs to be signed", async || colony.asked(maintained, later, 1).await == Some(200)).await;
            return no_rival(&colony, epoch, &[restored, maintained]).await;
        }
    }
    until("the restored volume to be refused", async || colony.node(restored).is_over()).await;
    assert!(colony.node(restored).said().contains("went back"), "{}", colony.node(restored).said());
    colony.until_ready(&[complete, maintained]).await;
    no_rival(&colony, epoch, &[complete, maintained]).await;
    let next = Content::Attestation { source: epoch + 900, target: epoch + 901 };
    until("a signature", async || colony.asked(maintained, next, 1).await == Some(200)).await;
}

/// Of one validator, and no part of the other load.
fn rivals(colony: &Colony, epoch: Epoch) -> [Content; 2] {
    let slot = (epoch + 800) * colony.chain.slots_per_epoch();
    [Content::Attestation { source: epoch + 799, target: epoch + 800 }, Content::Block { slot }]
}

/// Asks for another vote of the epoch, and another block at the slot.
async fn no_rival(colony: &Colony, epoch: Epoch, nodes: &[u64]) {
    let rivals = rivals(colony, epoch);
    let asked = nodes.iter().flat_map(|node| {
        rivals.map(|content| async move {
            assert_ne!(colony.asked(*node, content, 2).await, Some(200), "node {node} signed a rival of {content}");
        })
    });
    futures::future::join_all(asked).await;
}
