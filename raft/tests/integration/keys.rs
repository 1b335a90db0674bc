//! Keys on three nodes: deleted everywhere at once, resealed on a live cluster, and never without
//! their history.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "tests"
)]

use crate::support::mirror::Held;
use crate::support::{DEADLINE, KEY, Lab, attestation, block, import, request, sealed, sign};
use consigner_raft::{AuthorizeError, Change, Release, Routing, Timing};
use consigner_rules::command::{DataKey, HistoryImport, ImportedBlock, KeyDeletion, ResealedKey};
use consigner_rules::message::SignPath;
use consigner_rules::message::UnslashableType;
use consigner_rules::{Command, Outcome, PublicKey, Root, SignRequest, SigningType};
use consigner_testkit::wait::until;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

const OTHER: PublicKey = PublicKey([2; 48]);

async fn propose(lab: &Lab, id: u64, command: Command) -> Outcome {
    lab.cluster(id)
        .propose(vec![command], DEADLINE)
        .await
        .unwrap()
        .remove(0)
}

async fn delete(lab: &Lab, id: u64, public_key: PublicKey) {
    let deleted = Outcome::KeyDeleted {
        public_key,
        status: KeyDeletion::Deleted,
    };
    let outcome = propose(
        lab,
        id,
        Command::DeleteKey {
            public_key,
            deletions_seen: u64::MAX,
        },
    )
    .await;

    // An answer may be lost and the command agreed twice.
    let again = Outcome::KeyDeleted {
        public_key,
        status: KeyDeletion::NotActive,
    };
    assert!(outcome == deleted || outcome == again, "{outcome:?}");
}

fn randao() -> SignRequest {
    request(
        SignPath::Local(UnslashableType::RandaoReveal),
        SigningType::RandaoReveal,
        1,
    )
}

fn unknown<T>(public_key: PublicKey) -> Result<T, AuthorizeError> {
    Err(AuthorizeError::UnknownKey(public_key))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_deleted_through_a_follower_is_unknown_to_every_node() {
    let lab = Lab::steady(3, 1_000).await;
    assert!(sign(lab.cluster(1), &block(100, 1)).await.is_ok());
    lab.all_settled(1, &[1, 2, 3]).await;
    for id in 1..=3 {
        assert!(lab.mirror(id).holds(&KEY), "node {id}");
        assert_eq!(
            lab.cluster(id)
                .may_release(&[&randao()], DEADLINE, &|_, _| Ok(()))
                .await
                .unwrap(),
            [Release::Yes],
            "node {id}"
        );
    }

    let follower = lab.follower().await;
    delete(&lab, follower, KEY).await;
    for id in 1..=3 {
        // A node that has not applied it yet asks the leader, whose answer is the same.
        assert_eq!(
            sign(lab.cluster(id), &block(101, 1)).await,
            unknown(KEY),
            "node {id}"
        );
    }

    let settlement = lab
        .cluster(follower)
        .settle_strictly(DEADLINE)
        .await
        .unwrap();
    assert_eq!(
        (settlement.settled, settlement.unreached),
        (vec![1, 2, 3], vec![])
    );

    for id in 1..=3 {
        assert!(!lab.mirror(id).holds(&KEY), "node {id}");
        assert_eq!(
            sign(lab.cluster(id), &randao()).await,
            unknown(KEY),
            "node {id}"
        );
        assert_eq!(
            lab.cluster(id)
                .may_release(&[&randao()], DEADLINE, &|_, _| Ok(()))
                .await
                .unwrap(),
            [Release::KeyGone],
            "node {id}"
        );
        assert!(lab.cluster(id).status().applied_index >= settlement.index);
    }
}

/// S6: clients sign through all nodes while the key is deleted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_left_before_a_deletion_is_exported_and_nothing_leaves_after_it() {
    let lab = Lab::up(3, 1_000).await;

    let gone = Arc::new(AtomicBool::new(false));
    let mut clients = tokio::task::JoinSet::new();
    for client in 0..12_u64 {
        let (cluster, gone) = (lab.cluster(client % 3 + 1).clone(), Arc::clone(&gone));
        clients.spawn(async move {
            let mut newest = 0;
            for target in (1..).map(|step| step * 12 + client) {
                let after = gone.load(Ordering::SeqCst);
                match sign(&cluster, &attestation(0, target, 1)).await {
                    Ok(_) => {
                        assert!(!after, "signed after the acknowledgement");
                        newest = target;
                    }
                    Err(AuthorizeError::UnknownKey(_)) if after => return newest,
                    Err(AuthorizeError::UnknownKey(_) | AuthorizeError::Refused { .. }) => {}
                    Err(error) => println!("{error}"),
                }
            }
            newest
        });
    }

    let signed = || {
        lab.cluster(1).read(|state| {
            state
                .validator(&KEY)
                .and_then(|known| known.history.attestation)
        })
    };
    until("some signatures", async || {
        signed().is_some_and(|mark| mark.max_target > 100)
    })
    .await;

    delete(&lab, 1, KEY).await;
    lab.cluster(1).settle_strictly(DEADLINE).await.unwrap();
    let exported = lab
        .cluster(1)
        .read(|state| state.histories_of(&[KEY].into()).next())
        .unwrap();
    gone.store(true, Ordering::SeqCst);

    let newest = clients.join_all().await.into_iter().max().unwrap();
    assert!(
        newest > 0 && newest <= exported.attestation.unwrap().max_target_epoch,
        "{newest} {exported:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_is_down_is_named_and_waited_for_until_its_lease_has_run_out() {
    let mut lab = Lab::up(3, 1_000).await;
    let down = lab.follower().await;
    lab.stop(down).await;
    let up: Vec<u64> = lab.nodes.keys().copied().collect();

    let imported = propose(&lab, up[0], import(OTHER)).await;
    assert!(
        matches!(
            imported,
            Outcome::KeyImported {
                public_key: OTHER,
                ..
            }
        ),
        "{imported:?}"
    );

    let began = Instant::now();
    // On a loaded machine a late member counts as unreached too; then the call is repeated.
    loop {
        let settlement = lab.cluster(up[0]).settle(DEADLINE).await.unwrap();
        assert!(settlement.unreached.contains(&down), "{settlement:?}");
        if settlement.settled == up {
            break;
        }
        assert!(began.elapsed() < DEADLINE, "{settlement:?}");
    }

    delete(&lab, up[1], KEY).await;
    let began = Instant::now();
    loop {
        let called_at = Instant::now();
        let settlement = lab.cluster(up[1]).settle_strictly(DEADLINE).await.unwrap();
        assert!(
            called_at.elapsed() >= Timing::default().lease * 2,
            "took {:?}",
            called_at.elapsed()
        );
        assert!(settlement.unreached.contains(&down), "{settlement:?}");
        if settlement.settled == up {
            break;
        }
        assert!(began.elapsed() < DEADLINE, "{settlement:?}");
    }

    lab.start(down).await;
    // It may take a while until it is let in.
    lab.all_settled(up[0], &[1, 2, 3]).await;
    assert!(!lab.mirror(down).holds(&KEY) && lab.mirror(down).holds(&OTHER));
    assert_eq!(sign(lab.cluster(down), &randao()).await, unknown(KEY));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_member_with_a_longer_lease_is_waited_for_as_long() {
    let mut lab = Lab::up(2, 1_000).await;
    lab.timing.lease = Duration::from_secs(2);

    let new = lab.newcomer(3, false).await;
    lab.cluster(1).change(Change::Add(new)).await.unwrap();
    // A node learns the length of a lease from the calls of its holder.
    lab.all_settled(3, &[1, 2, 3]).await;
    lab.stop(3).await;

    for id in [1, 2] {
        let called_at = Instant::now();
        let settlement = lab.cluster(id).settle_strictly(DEADLINE).await.unwrap();
        assert!(settlement.unreached.contains(&3), "{settlement:?}");
        assert!(
            called_at.elapsed() >= lab.timing.lease * 2,
            "took {:?}",
            called_at.elapsed()
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_member_that_answers_but_does_not_settle_is_named() {
    let lab = Lab::up(3, 1_000).await;
    lab.all_settled(1, &[1, 2, 3]).await;

    lab.mirror(2).hold();
    delete(&lab, 1, KEY).await;

    for strictly in [false, true] {
        // Long against two leases, after which a member that gives no answer would be left out.
        let reason = unsettled(&lab, 1, strictly, 2, Duration::from_secs(4)).await;
        assert!(!reason.contains("node1"), "{reason}");
    }

    lab.mirror(2).release();
    lab.all_settled(3, &[1, 2, 3]).await;

    // The node that asks must settle, too.
    lab.mirror(3).hold();
    unsettled(&lab, 3, false, 3, Duration::from_secs(2)).await;
}

/// Why the cluster does not settle: one node does not, and no other is named. On a loaded machine
/// an answer may be so late that a member counts as unreached, or none be asked in time: then it is
/// asked again. It is never said to have settled.
async fn unsettled(
    lab: &Lab,
    via: u64,
    strictly: bool,
    lagging: u64,
    deadline: Duration,
) -> String {
    let began = Instant::now();
    loop {
        let cluster = lab.cluster(via);
        let settled = if strictly {
            cluster.settle_strictly(deadline).await
        } else {
            cluster.settle(deadline).await
        };

        let report = format!("{settled:?}");
        match settled {
            Ok(settlement) => assert!(!settlement.settled.contains(&lagging), "{report}"),
            Err(unavailable) => {
                let names = |id: u64| {
                    unavailable
                        .reason
                        .contains(&format!("node {id} (node{id})"))
                };
                if names(lagging) && (1..=3).all(|id| id == lagging || !names(id)) {
                    return unavailable.reason;
                }
            }
        }

        assert!(began.elapsed() < DEADLINE, "{report}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_callers_than_a_member_lets_wait_all_settle_in_the_end() {
    let mut lab = Lab::new(3, 1_000);
    // A member that is silent for half a lease is left out.
    lab.timing.lease = Duration::from_secs(30);
    lab.found().await;
    lab.until_rules_are_raised().await;
    lab.mirror(2).hold();

    let mut callers = tokio::task::JoinSet::new();
    for _ in 0..100 {
        let cluster = lab.cluster(1).clone();
        callers.spawn(async move { cluster.settle(DEADLINE).await });
    }

    tokio::task::yield_now().await;
    assert!(callers.try_join_next().is_none());

    lab.mirror(2).release();
    for settlement in callers.join_all().await {
        assert_eq!(settlement.unwrap().settled, [1, 2, 3]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_snapshot_installed_over_a_deletion_takes_the_key_away() {
    let mut lab = Lab::steady(3, 20).await;
    propose(&lab, 1, import(OTHER)).await;
    lab.all_settled(1, &[1, 2, 3]).await;
    let behind = lab.follower().await;
    assert!(lab.mirror(behind).holds(&OTHER));

    lab.stop(behind).await;
    let leader = lab.leader().await;
    delete(&lab, leader, OTHER).await;

    // Far enough that the log behind the snapshot (100 entries are kept) is purged.
    for target in 1..=240 {
        assert!(
            sign(lab.cluster(leader), &attestation(0, target, 1))
                .await
                .is_ok()
        );
    }

    let covered = async || {
        lab.cluster(leader)
            .status()
            .snapshot_index
            .is_some_and(|index| index > 200)
    };
    until("a snapshot of most of it", covered).await;

    lab.start(behind).await;
    lab.cluster(behind).barrier(DEADLINE).await.unwrap();

    let held = lab.mirror(behind).held();
    assert_eq!(held.keys.keys().collect::<Vec<_>>(), [&KEY]);
    assert!(
        held.replaced >= 2,
        "once at the start, and by the snapshot: {}",
        held.replaced
    );
    assert!(
        lab.nodes
            .values()
            .all(|node| node.fatal.lock().unwrap().is_empty())
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_sealed_anew_on_a_live_cluster_stay_so_after_a_restart_of_all() {
    let mut lab = Lab::steady(3, 1_000).await;
    propose(&lab, 1, import(OTHER)).await;

    let data_key = DataKey {
        id: [4; 16],
        sealer: "other".to_owned(),
        wrapped: vec![4; 40],
    };
    assert_eq!(
        propose(&lab, 2, Command::AddDataKey(data_key)).await,
        Outcome::DataKeyHeld
    );

    let resealed = |key| ResealedKey {
        from: [3; 16],
        sealed: sealed(key, 4),
    };
    let in_use = propose(&lab, 2, Command::RemoveDataKey([3; 16])).await;
    assert!(matches!(in_use, Outcome::Rejected(_)), "{in_use:?}");

    propose(
        &lab,
        3,
        Command::Reseal(vec![resealed(KEY), resealed(OTHER)]),
    )
    .await;
    propose(&lab, 2, Command::RemoveDataKey([3; 16])).await;
    delete(&lab, 1, OTHER).await;
    assert!(sign(lab.cluster(3), &block(100, 1)).await.is_ok());
    lab.all_settled(1, &[1, 2, 3]).await;

    let expected = |replaced| Held {
        keys: [(KEY, [4; 16])].into(),
        data_keys: [[4; 16]].into(),
        replaced,
    };
    for id in 1..=3 {
        assert_eq!(lab.mirror(id).held(), expected(1), "node {id}");
    }

    for id in 1..=3 {
        lab.stop(id).await;
    }
    // As after a crash: the marker of a clean stop is missing (a stop in a hurry may leave none),
    // the state is rebuilt from the log.
    std::fs::remove_file(lab.data_dir(2).join("state/clean")).ok();
    for id in 1..=3 {
        lab.start(id).await;
    }
    lab.all_settled(1, &[1, 2, 3]).await;

    for id in 1..=3 {
        assert_eq!(lab.mirror(id).held(), expected(1), "node {id}");
        assert_eq!(
            sign(lab.cluster(id), &block(100, 1)).await,
            Ok(Root([1; 32]))
        );
    }

    // Each pair from one look: something may be applied between two.
    let standings: BTreeSet<_> = (1..=3)
        .map(|id| lab.cluster(id).status())
        .map(|status| (status.applied_index, status.digest))
        .collect();
    let indexes: BTreeSet<_> = standings.iter().map(|(applied, _)| applied).collect();
    assert_eq!(indexes.len(), standings.len(), "{standings:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_key_that_comes_back_with_an_older_history_signs_nothing_below_its_watermark() {
    let lab = Lab::up(3, 1_000).await;
    assert!(sign(lab.cluster(1), &block(100, 1)).await.is_ok());

    delete(&lab, 2, KEY).await;

    let again = Outcome::KeyDeleted {
        public_key: KEY,
        status: KeyDeletion::NotActive,
    };
    assert_eq!(
        propose(
            &lab,
            3,
            Command::DeleteKey {
                public_key: KEY,
                deletions_seen: u64::MAX
            }
        )
        .await,
        again
    );

    let history = |slot, root| HistoryImport {
        public_key: KEY,
        block: Some(ImportedBlock {
            slot,
            signing_root: Some(Root([root; 32])),
        }),
        attestation: None,
    };
    for id in 1..=3 {
        lab.cluster(id).barrier(DEADLINE).await.unwrap();
        let exported: Vec<_> = lab
            .cluster(id)
            .read(|state| state.histories_of(&[KEY].into()).collect());
        assert_eq!(exported, [history(100, 1)], "node {id}");
    }

    let reimport = Command::ImportKey {
        sealed: sealed(KEY, 3),
        history: Some(history(50, 9)),
        deletions_seen: u64::MAX,
    };
    let imported = propose(&lab, 1, reimport).await;
    assert!(
        matches!(
            imported,
            Outcome::KeyImported {
                public_key: KEY,
                ..
            }
        ),
        "{imported:?}"
    );

    for id in 1..=3 {
        for (slot, root) in [(50, 9), (99, 1), (100, 2)] {
            let result = sign(lab.cluster(id), &block(slot, root)).await;
            assert!(
                matches!(result, Err(AuthorizeError::Refused { .. })),
                "node {id}, slot {slot}: {result:?}"
            );
        }
        assert!(sign(lab.cluster(id), &block(100 + id, 1)).await.is_ok());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_unknown_key_does_not_use_up_the_time_of_its_batch() {
    let mut lab = Lab::new(3, 1_000);
    lab.timing.leader_wait = Duration::from_secs(24);
    lab.found().await;
    let alone = lab.follower().await;
    let cluster = lab.cluster(alone).clone();
    cluster.barrier(DEADLINE).await.unwrap();

    let others = (1..=3).filter(|id| *id != alone);
    for id in others.clone() {
        lab.stop(id).await;
    }

    let requests = [
        SignRequest {
            public_key: OTHER,
            ..block(1, 1)
        },
        block(1, 1),
    ];
    let admissions = AtomicUsize::new(0);
    let admit = |_: &_, _: &_| {
        admissions.fetch_add(1, Ordering::Relaxed);
        Ok(())
    };

    let quorum_returns = async {
        until("the barrier to be given up", async || {
            admissions.load(Ordering::Relaxed) > requests.len()
        })
        .await;
        for id in others {
            lab.start(id).await;
        }
    };

    let (answers, ()) = tokio::join!(
        cluster.authorize(&requests, "client", Routing::Forward, &admit),
        quorum_returns
    );

    assert!(
        matches!(
            answers[..],
            [Err(AuthorizeError::Unavailable { .. }), Ok(_)]
        ),
        "{answers:?}"
    );
}

/// S6: a deletion that could not reach this node counts on this.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_leaves_a_node_that_is_cut_off_once_its_lease_has_run_out() {
    let mut lab = Lab::up(3, 1_000).await;
    let alone = lab.follower().await;
    lab.cluster(alone).barrier(DEADLINE).await.unwrap();
    assert_eq!(
        lab.cluster(alone)
            .may_release(&[&randao()], DEADLINE, &|_, _| Ok(()))
            .await
            .unwrap(),
        [Release::Yes]
    );

    for id in (1..=3).filter(|id| *id != alone) {
        lab.stop(id).await;
    }
    until("the lease to run out", async || {
        lab.cluster(alone).ready().is_err()
    })
    .await;

    assert!(
        lab.cluster(alone)
            .read(|state| state.validator(&KEY).is_some()),
        "it still holds the key"
    );

    let result = lab
        .cluster(alone)
        .may_release(&[&randao()], Duration::from_millis(50), &|_, _| Ok(()))
        .await;
    assert!(result.is_err(), "{result:?}");
    assert!(
        lab.cluster(alone)
            .settle_strictly(Duration::from_millis(50))
            .await
            .is_err(),
        "no quorum, no barrier"
    );
}
