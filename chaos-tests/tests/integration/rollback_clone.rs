//! A node whose disk was wiped, rolled back, taken from another cluster or cloned is refused, names
//! the fix and signs nothing, while the others keep signing (S5).

use crate::common::harness::{ATTACKED, Harness, NODES, goes_on, key, longest, nodes};
use crate::common::outcast;
use consigner_chaos::fleet::{DEADLINE, Setup, disk, new_cluster_id};
use consigner_chaos::invariants::life::{Era, judge_life};
use consigner_chaos::storm::Duties;
use consigner_testkit::wait::until;
use rustix::process::Signal;
use std::time::Duration;

/// The node whose disk is tampered with.
const VICTIM: u64 = 3;

/// The fix for a copy whose original is gone.
const ACCEPT: &str = "consigner cluster accept-restart --id 1";

/// The only fix for a disk that can no longer be trusted.
const REPLACE: &str = "consigner cluster replace";

#[tokio::test]
#[ignore = "slow"]
async fn a_wiped_disk_an_older_copy_and_a_foreign_disk_are_refused() {
    let harness = Harness::found(nodes(3)).await.watched();
    let load = harness.duties();
    goes_on(&load).await;

    let (place, old, newest) = (
        harness.disk(VICTIM),
        harness.shelf("old"),
        harness.shelf("newest"),
    );
    take_out(&harness, &load).await;
    disk::copy(&place, &old).unwrap();

    // One more start than the copy will have, so that it cannot be mistaken for a clone of the same
    // start.
    for _ in 0..2 {
        put_back(&harness, &load).await;
        take_out(&harness, &load).await;
    }
    disk::take_out(&place, &newest).unwrap();

    // The directory is empty: a new disk under the old name.
    let node_config = harness.node_config(VICTIM);
    let output = outcast::left_alone(&harness, &node_config, VICTIM, &load, REPLACE).await;
    println!("wiped: {}", last_line(&output));

    disk::put_in(&old, &place).unwrap();
    let output = outcast::refused(&harness, &node_config, VICTIM, &load, REPLACE).await;
    assert!(output.contains("older copy"), "{output}");
    println!("older copy: {}", last_line(&output));

    // A disk that another cluster's node 3 has initialised.
    disk::wipe(&place).unwrap();
    let foreign = new_cluster_id().unwrap();
    harness.start_at(&node_config.clone().with("cluster.id", &foreign));
    until("the other cluster's disk", async || {
        place.join("initialized").exists()
    })
    .await;
    harness.kill(VICTIM).await;
    let output = outcast::refused(&harness, &node_config, VICTIM, &load, &foreign).await;
    println!("foreign: {}", last_line(&output));

    // None of that spoils the real disk.
    disk::wipe(&place).unwrap();
    disk::take_out(&newest, &place).unwrap();
    put_back(&harness, &load).await;
    judged(harness, load).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn one_disk_in_two_processes_is_refused_in_the_second() {
    let harness = Harness::found(nodes(3).with_spares(1)).await.watched();
    let load = harness.duties();
    goes_on(&load).await;

    // The same directory: the lock file catches it before a socket opens.
    let node_config = harness.node_config(VICTIM);
    let second = harness.fleet.spawn(&node_config).unwrap();
    let status = second.ended(DEADLINE).await.unwrap();
    let output = second.said();
    assert!(
        !status.success() && output.contains("in use by another process"),
        "{status}: {output}"
    );
    println!("twice: {}", last_line(&output));
    drop(second);
    goes_on(&load).await;

    // A copy of the disk in another machine: same next boot counter, another nonce.
    let image = harness.shelf("image");
    take_out(&harness, &load).await;
    disk::copy(&harness.disk(VICTIM), &image).unwrap();
    put_back(&harness, &load).await;
    let twin = harness.fleet.twin(VICTIM, 4);
    std::fs::create_dir_all(&twin.dir).unwrap();
    disk::put_in(&image, &twin.data()).unwrap();

    let output = outcast::refused(&harness, &twin, 4, &load, REPLACE).await;
    println!("twin: {}", last_line(&output));
    assert!(
        !harness.node(VICTIM).is_over(),
        "the original was refused instead:\n{}",
        harness.fleet.log_tails()
    );
    harness.until_ready(&NODES).await;
    judged(harness, load).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn the_copy_of_a_single_nodes_disk_signs_only_by_the_operators_word() {
    copy_of_a_single_node(nodes(1)).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn without_the_gap_rule_the_operators_word_alone_sets_the_floor_of_a_copy() {
    copy_of_a_single_node(nodes(1).without_gap_rule("its floor may hide a missing one")).await;
}

async fn copy_of_a_single_node(setup: Setup) {
    const ALONE: u64 = 1;
    const PLACE: u64 = 2;

    let harness = Harness::found(setup.with_spares(1)).await;
    let load = harness.duties();
    goes_on(&load).await;

    let image = harness.shelf("image");
    harness.node(ALONE).signal_group(Signal::STOP).unwrap();
    disk::copy(&harness.disk(ALONE), &image).unwrap();
    harness.node(ALONE).signal_group(Signal::CONT).unwrap();

    let twin = harness.fleet.twin(ALONE, PLACE);
    std::fs::create_dir_all(&twin.dir).unwrap();
    disk::put_in(&image, &twin.data()).unwrap();
    outcast::left_alone(&harness, &twin, PLACE, &load, "two copies of one disk").await;

    // Its machine may be starting again: that nobody answers proves nothing.
    load.stop().await;
    harness.kill(ALONE).await;
    harness.start_at(&twin);
    until("the way out to be named", async || {
        harness.node(ALONE).said().contains(ACCEPT)
    })
    .await;

    let below = harness.next_vote();
    for content in [below, harness.next_block()] {
        assert_eq!(
            harness.asked(PLACE, content, 1).await,
            Some(503),
            "{content}"
        );
    }

    harness
        .command(&[PLACE], &["cluster", "accept-restart"], &["--id", "1"])
        .await;
    // A signed vote would refuse the lower one by itself, so that is asked for first.
    assert_eq!(
        harness.verdict(PLACE, below, 1).await,
        412,
        "the original may have signed for that epoch"
    );
    harness.until_voting(PLACE).await;
}

/// Stops the victim gracefully.
async fn take_out(harness: &Harness, load: &Duties) {
    harness.targets.set(&[1, 2]);
    harness.stop(VICTIM).await;
    goes_on(load).await;
}

/// Starts the victim on its current disk, which must be accepted.
async fn put_back(harness: &Harness, load: &Duties) {
    harness.start(VICTIM);
    harness.until_ready(&NODES).await;
    harness.targets.set(&NODES);
    goes_on(load).await;
}

/// Asserts that every duty was performed and no signatures conflict.
async fn judged(harness: Harness, load: Duties) {
    let duties = load.stop().await;
    println!(
        "{} duties, the longest took {:?}",
        duties.len(),
        longest(&duties)
    );

    harness.until_level(&NODES).await;
    let (to, nodes) = (harness.now() + Duration::from_secs(1), NODES.to_vec());
    let evidence = harness.evidence(nodes.clone()).await;
    assert!(
        evidence
            .genuine()
            .any(|release| release.validator == key(ATTACKED))
    );

    let era = Era {
        members: nodes.clone(),
        nodes,
        from: Duration::ZERO,
        to,
        is_raised: true,
    };
    assert_eq!(judge_life(&evidence, &[era]), []);
}

fn last_line(output: &str) -> &str {
    output.lines().last().unwrap_or_default()
}
