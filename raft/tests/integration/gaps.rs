//! The ceiling and the gap rule by the real clock, on a chain with an epoch every second.

use crate::rollback::{image, is_expelled, put_back};
use crate::support::{Lab, attestation, block, sign, try_sign};
use consigner_base::time::{now_ms, now_secs};
use consigner_raft::{AuthorizeError, TimeSettings};
use consigner_rules::Violation;
use consigner_safety::clock::SlotClock;
use consigner_safety::slashing::FloorCause;
use consigner_safety::timeline::{GAP_MS, Timeline};
use consigner_storage::{LogPosition, RealDisk, Wal, WalOptions};
use consigner_testkit::wait::until;
use std::sync::Arc;
use std::time::Duration;

fn epoch() -> u64 {
    now_secs()
}

fn timeline(lab: &Lab, id: u64) -> Timeline {
    lab.cluster(id).read(|state| state.timeline().clone())
}

async fn three_nodes() -> Lab {
    let mut lab = Lab::new(3, 1_000);
    lab.time = TimeSettings {
        is_enabled: true,
        clock: SlotClock::new(0, 1_000, 1),
        pauses: None,
        is_stand_in: false,
    };
    lab.build_roads().await;
    lab.found_without_key().await;

    // A key that is there before the rules would get the floor with which they are turned on.
    until("the rules to be on", async || {
        (1..=3).all(|id| timeline(&lab, id).rules().is_some())
    })
    .await;
    lab.import_key().await;
    lab
}

async fn let_a_gap_pass() {
    tokio::time::sleep(Duration::from_millis(GAP_MS) + Duration::from_secs(2)).await;
}

/// Waits until a punctual vote is signed, and returns its target.
async fn attests(lab: &Lab, id: u64, justified: Option<u64>) -> u64 {
    let mut target = 0;
    until("a vote to be signed", async || {
        target = epoch();
        try_sign(
            lab.cluster(id),
            &attestation(justified.unwrap_or(target - 1), target, 1),
        )
        .await
        .is_ok()
    })
    .await;
    target
}

async fn refusal(lab: &Lab, id: u64, source: u64, target: u64) -> Violation {
    match sign(lab.cluster(id), &attestation(source, target, 2)).await {
        Err(AuthorizeError::Refused { violation, .. }) => violation,
        other => panic!("{source}->{target}: {other:?}"),
    }
}

async fn until_floor_has_passed(lab: &Lab, id: u64) {
    until("the floor to pass", async || {
        timeline(lab, id)
            .floor()
            .is_some_and(|floor| floor.marks.target < epoch())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_vote_from_the_future_leaves_no_record_and_an_idle_cluster_keeps_time() {
    let lab = three_nodes().await;
    assert!(matches!(
        refusal(&lab, 2, epoch() - 1, epoch() + 1_000).await,
        Violation::AboveCeiling(_)
    ));
    attests(&lab, 3, None).await;

    // Positions alone would be recorded only once more.
    let later_ms = now_ms() + 2_500;
    until("a pulse", async || {
        timeline(&lab, 1).newest_ms() > Some(later_ms)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_long_partition_costs_nothing() {
    let lab = three_nodes().await;
    attests(&lab, 1, None).await;

    (1..=3).for_each(|id| lab.road(id).close(true));
    let_a_gap_pass().await;
    assert!(timeline(&lab, 1).is_gap(now_ms(), None));
    (1..=3).for_each(|id| lab.road(id).close(false));

    attests(&lab, 1, None).await;
    assert_eq!(timeline(&lab, lab.leader().await).floor(), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn disks_that_all_go_back_sign_no_rival_and_then_sign_again() {
    let mut lab = three_nodes().await;
    for id in 1..=3 {
        lab.stop(id).await;
    }
    let images = [1, 2, 3].map(|id| (id, image(&lab, id, &format!("image{id}"))));
    for id in 1..=3 {
        lab.start(id).await;
    }

    let lost = attests(&lab, 1, None).await;
    sign(lab.cluster(1), &block(lost, 1)).await.unwrap();

    for (id, image) in &images {
        lab.stop(*id).await;
        put_back(&lab, *id, image);
    }
    let_a_gap_pass().await;
    for id in 1..=3 {
        lab.start(id).await;
    }

    assert!(matches!(
        refusal(&lab, 1, lost - 1, lost).await,
        Violation::BelowFloor(_)
    ));
    assert!(matches!(
        sign(lab.cluster(2), &block(lost, 2)).await,
        Err(AuthorizeError::Refused { .. })
    ));

    until_floor_has_passed(&lab, 1).await;
    assert!(matches!(
        refusal(&lab, 3, lost - 2, epoch()).await,
        Violation::SourceBelowFloor { .. }
    ));
    attests(&lab, 1, None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn on_a_stalled_chain_the_bound_on_the_source_ends_with_the_last_voter() {
    let mut lab = three_nodes().await;
    let justified = epoch() - 50;
    attests(&lab, 1, Some(justified)).await;

    for id in [3, 2, 1] {
        lab.stop(id).await;
    }
    let_a_gap_pass().await;
    start_without_the_third(&mut lab, [1, 2]).await;

    until_floor_has_passed(&lab, 1).await;
    assert!(matches!(
        refusal(&lab, 1, justified, epoch()).await,
        Violation::SourceBelowFloor { .. }
    ));

    let alert = |lab: &Lab| {
        lab.cluster(1)
            .status()
            .description
            .floor_alert()
            .map(str::to_owned)
    };
    until("the alert", async || {
        alert(&lab).is_some_and(|alert| alert.contains("--justified-epoch"))
    })
    .await;

    lab.start(3).await;
    attests(&lab, 1, Some(justified)).await;
    until("the alert to end", async || alert(&lab).is_none()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn two_nodes_that_nobody_vouches_for_go_on_after_a_gap_and_sign_no_rival() {
    let mut lab = three_nodes().await;
    let (lost, away, restored) = (1, 2, 3);
    lab.stop(away).await;
    let older = image(&lab, restored, "older");
    let signed = attests(&lab, lost, None).await;

    lab.stop(lost).await;
    lab.stop(restored).await;
    put_back(&lab, restored, &older);
    // At once: without the wait for a gap, the log would show none.
    lab.start(away).await;
    lab.start(restored).await;

    assert!(matches!(
        refusal(&lab, away, signed - 1, signed).await,
        Violation::BelowFloor(_)
    ));
    // A follower may get the refusal from the leader before it has applied the floor.
    until_floor_has_passed(&lab, away).await;
    let floor = timeline(&lab, away).floor().unwrap();
    assert_eq!(floor.cause, FloorCause::Gap);
    attests(&lab, away, None).await;
}

/// Adds entries to a stopped leader's log, as its process does if it is reverted while cut off.
fn write_on_alone(lab: &Lab, id: u64, count: u64) {
    let log = lab.data_dir(id).join("log");
    let wal = Wal::open(Arc::new(RealDisk), &log, WalOptions::default()).unwrap();
    let end = wal.last().unwrap().index;
    let (last, content) = wal.read(end.., usize::MAX).unwrap().remove(0);
    let entries =
        (end + 1..=end + count).map(|index| (LogPosition { index, ..last }, content.clone()));

    let (done, written) = std::sync::mpsc::channel();
    wal.append(
        entries.collect(),
        Box::new(move |result| done.send(result).unwrap()),
    );
    written.recv().unwrap().unwrap();
}

/// Its log is the longest, so it wins the election. The others accept none of its entries, and it
/// does not trust what they say, because their logs end in an earlier term.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_leader_that_has_rewritten_its_entries_makes_way_for_the_others() {
    let mut lab = three_nodes().await;
    let leader = lab.leader().await;
    let others: Vec<_> = (1..=3).filter(|id| *id != leader).collect();

    let older = image(&lab, leader, "older");
    let signed = attests(&lab, leader, None).await;
    lab.all_settled(leader, &[1, 2, 3]).await;
    for id in others.iter().chain([&leader]) {
        lab.stop(*id).await;
    }

    put_back(&lab, leader, &older);
    write_on_alone(&lab, leader, 100);
    for id in 1..=3 {
        lab.start(id).await;
    }
    is_expelled(&lab, leader, "a second time").await;
    // As its process would.
    lab.stop(leader).await;

    refusal(&lab, others[0], signed - 1, signed).await;
    attests(&lab, others[0], None).await;
}

/// The operator's word spares these tests the time for which nodes wait for an absent voter.
async fn start_without_the_third(lab: &mut Lab, ids: [u64; 2]) {
    lab.start(ids[0]).await;
    until("the restart to be accepted", async || {
        lab.cluster(ids[0]).accept_restart().is_ok()
    })
    .await;
    lab.start(ids[1]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_node_from_a_forked_past_neither_wins_nor_stops_the_others() {
    let mut lab = three_nodes().await;
    let (late, away, restored) = (1, 2, 3);
    lab.stop(away).await;
    lab.stop(restored).await;
    let older = image(&lab, restored, "older");
    lab.start(restored).await;

    // The lost branch knows later terms, and later starts of the restored node.
    for id in [late, restored, late, restored] {
        attests(&lab, late, None).await;
        until("both to be ready", async || {
            lab.nodes.values().all(|node| node.cluster.ready().is_ok())
        })
        .await;
        lab.stop(id).await;
        lab.start(id).await;
    }

    attests(&lab, late, None).await;
    lab.stop(late).await;
    lab.stop(restored).await;
    put_back(&lab, restored, &older);
    let_a_gap_pass().await;

    start_without_the_third(&mut lab, [away, restored]).await;
    let signed = attests(&lab, away, None).await;

    lab.start(late).await;
    until("the late node to hear a peer", async || {
        lab.cluster(late)
            .rejoin_waits_for()
            .is_none_or(|reason| reason.contains("has lost records"))
    })
    .await;

    // Long enough for elections, and for every node to announce itself.
    until("the others to sign on", async || {
        attests(&lab, restored, None).await > signed + 3
    })
    .await;

    assert!(matches!(
        refusal(&lab, away, signed - 1, signed).await,
        Violation::SourceBelow { .. }
    ));
    assert_eq!([away, restored].map(|id| lab.nodes[&id].fatal()), ["", ""]);
    assert!(lab.cluster(late).ready().is_err());
}
