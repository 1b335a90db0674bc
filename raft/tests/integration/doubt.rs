//! Disks that may lack records although their logs show no gap: those that 0.2.0 left with a due
//! floor, and those from before the gap rule.

use crate::rollback::{image, put_back};
use crate::support::{CLUSTER, Lab, attestation, sign, steady, try_sign};
use consigner_base::time::now_secs;
use consigner_raft::{AuthorizeError, TimeSettings};
use consigner_rules::Violation;
use consigner_safety::clock::SlotClock;
use consigner_storage::{DataDir, NodeIdentity, RealDisk};
use consigner_testkit::wait::until;
use std::sync::Arc;

const FLOOR_DUE: &str = "floor-due";

/// The current epoch.
const NOW: u64 = 10;

/// An epoch that outlasts any test.
const EPOCH_SECONDS: u64 = 3_600;

fn with_gap_rule() -> TimeSettings {
    let genesis_seconds = now_secs() - NOW * EPOCH_SECONDS;
    TimeSettings {
        is_enabled: true,
        clock: SlotClock::new(genesis_seconds, EPOCH_SECONDS * 1_000 / 32, 32),
        pauses: None,
        is_stand_in: false,
    }
}

async fn is_signed(lab: &Lab, id: u64, target: u64) -> bool {
    sign(lab.cluster(id), &attestation(0, target, 1))
        .await
        .is_ok()
}

/// Stops a node, and leaves a floor on its disk that a clock months ahead would have given.
async fn stop_with_due_floor(lab: &mut Lab, id: u64) {
    lab.stop(id).await;

    let identity = NodeIdentity {
        node_id: id,
        cluster_id: CLUSTER.0,
    };
    let dir = DataDir::open(Arc::new(RealDisk), &lab.data_dir(id), identity).unwrap();
    let body = "slot 1600000\nsource 0\ntarget 50000\n";
    dir.note(FLOOR_DUE).write(body).unwrap();
}

async fn until_ready_without_mark(lab: &Lab, id: u64) {
    until("the mark to be removed", async || {
        !lab.data_dir(id).join(FLOOR_DUE).exists() && lab.cluster(id).ready_to_sign().is_ok()
    })
    .await;
}

async fn until_not_ready(lab: &Lab, id: u64, reason: &str) {
    until(reason, async || {
        let readiness = lab.cluster(id).ready_to_sign();
        readiness.is_err_and(|unavailable| unavailable.reason.contains(reason))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_due_floor_that_a_node_brings_back_costs_a_running_cluster_nothing() {
    for time in [TimeSettings::default(), with_gap_rule()] {
        let mut lab = Lab::new(3, 1_000);
        (lab.timing, lab.time) = (steady(), time);
        lab.found_without_key().await;
        lab.until_rules_are_raised().await;
        until("the settings to be applied", async || {
            let rules = lab.cluster(1).read(|state| state.timeline().rules());
            rules.is_some() == time.is_enabled
        })
        .await;
        lab.import_key().await;

        let follower = lab.follower().await;
        stop_with_due_floor(&mut lab, follower).await;
        lab.start(follower).await;
        until_ready_without_mark(&lab, follower).await;

        assert!(is_signed(&lab, follower, 3).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_gap_rule_a_due_floor_that_nobody_can_disprove_waits_for_the_operator() {
    let mut lab = Lab::steady(3, 1_000).await;
    for id in 1..=3 {
        stop_with_due_floor(&mut lab, id).await;
    }
    for id in 1..=3 {
        lab.start(id).await;
    }

    for id in 1..=3 {
        until_not_ready(&lab, id, "accept-restart").await;
    }
    until("the restart to be accepted", async || {
        lab.cluster(1).accept_restart().is_ok()
    })
    .await;

    for id in 1..=3 {
        until_ready_without_mark(&lab, id).await;
    }
    assert!(is_signed(&lab, 1, 3).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disks_that_go_back_to_before_the_gap_rule_sign_no_rival() {
    let mut lab = Lab::new(3, 1_000);
    (lab.timing, lab.time, lab.rules_max) = (steady(), with_gap_rule(), 4);
    lab.found().await;
    // While a member keeps the old rules, the cluster signs without the gap rule.
    assert!(is_signed(&lab, 1, NOW - 1).await);

    for id in 1..=3 {
        lab.stop(id).await;
    }
    let images = [1, 2, 3].map(|id| (id, image(&lab, id, &format!("image{id}"))));
    for id in 1..=3 {
        lab.start(id).await;
    }
    assert!(is_signed(&lab, 1, NOW).await);

    for (id, image) in &images {
        lab.stop(*id).await;
        put_back(&lab, *id, image);
    }
    lab.rules_max = consigner_rules::RULES_VERSION;
    let rival = attestation(NOW - 1, NOW, 2);

    for id in 1..=2 {
        lab.start(id).await;
    }
    until_not_ready(&lab, 1, "the gap rule is off").await;
    let early = try_sign(lab.cluster(1), &rival).await;
    assert!(
        matches!(early, Err(AuthorizeError::Unavailable { .. })),
        "{early:?}"
    );

    lab.start(3).await;
    let verdict = sign(lab.cluster(1), &rival).await;
    assert!(
        matches!(
            verdict,
            Err(AuthorizeError::Refused {
                violation: Violation::BelowFloor(_),
                ..
            })
        ),
        "{verdict:?}"
    );
}
