//! Three nodes are upgraded under load to a binary with newer rules, one at a time, and one is
//! rolled back. No duty fails, no node applies rules that another member does not know, and no
//! signatures conflict. Clusters of the last release are upgraded in the same way.

use crate::common::harness::{ATTACKED, Harness, NODES, PERFORMING, goes_on, key, longest, nodes};
use crate::common::outcast;
use consigner_chaos::binary;
use consigner_chaos::fleet::Setup;
use consigner_chaos::invariants::l1::RESUME_MAX;
use consigner_chaos::invariants::life::{Era, judge_life};
use consigner_chaos::storm::Duties;
use consigner_rules::RULES_VERSION;
use consigner_testkit::need;
use consigner_testkit::wait::Deadline;
use consigner_testkit::wait::until;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// The newest rules of the next binary.
const NEXT: u64 = RULES_VERSION as u64 + 1;

/// The newest rules of this one.
const THIS: u64 = RULES_VERSION as u64;

/// The fix that an old binary names.
const WAY_OUT: &str = "run a newer binary";

#[tokio::test]
#[ignore = "slow"]
async fn rules_rise_with_the_last_node_and_no_duty_fails_on_the_way() {
    let mut harness = Harness::found(nodes(3)).await.watched();
    let next = binary::next_release(harness.fleet.dir()).unwrap();
    let old = harness.fleet.binary().to_owned();

    let load = harness.duties();
    goes_on(&load).await;
    until("the rules of this binary", async || {
        all_judge_by(&harness, THIS).await
    })
    .await;

    // The leader first, so that a new binary leads old ones or is led by them by turns.
    let leader = harness.leader(&NODES).await;
    let order = [leader, leader % 3 + 1, (leader + 1) % 3 + 1];
    harness.fleet.upgrade(&next);
    roll(&harness, &load, order[0]).await;
    roll(&harness, &load, order[1]).await;
    mixed(&harness, &load, order[2]).await;

    // Rolls one back, which works because the rules version has not risen.
    harness.fleet.upgrade(&old);
    roll(&harness, &load, order[0]).await;
    assert_eq!(
        known(&harness)
            .await
            .values()
            .filter(|(_, max)| *max == NEXT)
            .count(),
        1
    );
    assert!(all_judge_by(&harness, THIS).await);

    harness.fleet.upgrade(&next);
    roll(&harness, &load, order[0]).await;
    roll(&harness, &load, order[2]).await;
    until("the rules of the next binary", async || {
        all_judge_by(&harness, NEXT).await
    })
    .await;
    goes_on(&load).await;

    // Now the old binary must refuse to run, and leave the data usable by the new one.
    let late = harness.follower(&NODES).await;
    let rest: Vec<u64> = NODES.into_iter().filter(|id| *id != late).collect();
    harness.targets.set(&rest);
    harness.stop(late).await;
    harness.fleet.upgrade(&old);
    let node_config = harness.node_config(late);
    let output = outcast::refused(&harness, &node_config, late, &load, WAY_OUT).await;
    println!(
        "the old binary: {}",
        output.lines().last().unwrap_or_default()
    );

    harness.fleet.upgrade(&next);
    harness.start(late);
    harness.until_ready(&NODES).await;
    harness.targets.set(&NODES);
    goes_on(&load).await;
    judged(harness, load).await;
}

#[tokio::test]
#[ignore = "needs a build of the last release"]
async fn the_last_release_and_this_version_sign_together_whichever_leads() {
    upgrades_from_the_last_release(nodes(3), 0).await;
}

/// While two holders are old and two are new, each signature needs both versions.
#[tokio::test]
#[ignore = "needs a build of the last release"]
async fn the_last_release_and_this_version_combine_their_shares_whichever_leads() {
    upgrades_from_the_last_release(nodes(4).with_shares(), 3).await;
}

async fn upgrades_from_the_last_release(setup: Setup, shares_needed: u64) {
    let previous = std::env::var_os("CONSIGNER_PREVIOUS_BIN").map(PathBuf::from);
    let previous = need::require(
        "previous-release",
        previous,
        "set CONSIGNER_PREVIOUS_BIN, as .ci/scheduled does",
    );

    // The last release writes the directory and forms the cluster.
    let mut harness = Harness::idle_with(&previous, setup).await.watched();
    harness.form(|config| config).await;
    harness.until_floors_pass(1).await;
    let load = harness.duties();

    let mut signed = vec![harness.next_vote(), harness.next_block()];
    for duty in &signed {
        assert_eq!(harness.verdict(1, *duty, 1).await, 200);
    }

    harness.fleet.upgrade(&binary::under_test().unwrap());
    let members = harness.fleet.founders();
    for &upgraded in &members {
        roll(&harness, &load, upgraded).await;

        // The first and the last to be upgraded, so each version leads each mixture.
        for leader in [1, members.len() as u64] {
            make_leader(&harness, leader).await;
            let vote = harness.next_vote();
            signed.push(vote);

            for &node in &members {
                assert_eq!(
                    harness.verdict(node, vote, 1).await,
                    200,
                    "node {node} under leader {leader}"
                );
                for duty in &signed {
                    assert_eq!(
                        harness.verdict(node, *duty, 2).await,
                        412,
                        "node {node} under leader {leader}"
                    );
                }
            }
        }
    }

    let threshold = harness.metric(1, "consigner_holder_threshold").await;
    assert_eq!(threshold, shares_needed);
    judged(harness, load).await;
}

async fn make_leader(harness: &Harness, id: u64) {
    let deadline = Deadline::default();
    while harness.leader(&harness.fleet.founders()).await != id {
        let output = harness
            .fleet
            .cli(&NODES)
            .run(&["cluster", "transfer-leader"], &["--to", &id.to_string()])
            .await;
        deadline
            .pause(format!("node {id} does not lead: {output:?}"))
            .await;
    }
}

/// SIGTERM, then a start from the fleet's binary; clients know that the node is being rolled only
/// by its `/ready`.
async fn roll(harness: &Harness, load: &Duties, id: u64) {
    harness.stop(id).await;
    goes_on(load).await;
    harness.start(id);
    harness.until_ready(&harness.fleet.founders()).await;
    harness.fleet.check_mode(&[id]).await.unwrap();
    goes_on(load).await;
}

/// Two nodes are new: the cluster signs by the old rules, for as long as the last one is old.
async fn mixed(harness: &Harness, load: &Duties, last: u64) {
    let seen = known(harness).await;
    let expected = |id: u64| (THIS, if id == last { THIS } else { NEXT });
    assert_eq!(
        seen,
        NODES.into_iter().map(|id| (id, expected(id))).collect()
    );

    // Far longer than a leader takes to poll all members: a round of duties per check.
    for _ in 0..3 {
        goes_on(load).await;
        assert!(
            all_judge_by(harness, THIS).await,
            "{:?}",
            known(harness).await
        );
    }
}

async fn all_judge_by(harness: &Harness, rules: u64) -> bool {
    let known = known(harness).await;
    known.len() == NODES.len() && known.values().all(|(judges_by, _)| *judges_by == rules)
}

/// For each member that answers: its active rules version, and the newest that its binary knows.
async fn known(harness: &Harness) -> BTreeMap<u64, (u64, u64)> {
    let output = harness
        .fleet
        .cli(&NODES)
        .run(&["cluster", "status"], &["--json"])
        .await
        .unwrap();

    let report: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
    let nodes = report["nodes"].as_array().cloned().unwrap_or_default();
    let of = |node: &Value| {
        let status = &node["status"];
        Some((
            node["id"].as_u64()?,
            (status["rules"].as_u64()?, status["rules_max"].as_u64()?),
        ))
    };
    nodes.iter().filter_map(of).collect()
}

/// Every duty was performed, none waited longer than one election, and no signatures conflict.
async fn judged(harness: Harness, load: Duties) {
    let duties = load.stop().await;
    let longest = longest(&duties);
    println!("{} duties, the longest took {longest:?}", duties.len());
    assert!(
        longest < RESUME_MAX,
        "a duty took {longest:?}: longer than an election on a loaded machine"
    );

    let nodes = harness.fleet.founders();
    harness.until_level(&nodes).await;
    let to = harness.now() + Duration::from_secs(1);
    let evidence = harness.evidence(nodes.clone()).await;
    let performing: Vec<_> = (ATTACKED..ATTACKED + PERFORMING).map(key).collect();
    assert!(
        performing
            .iter()
            .all(|key| evidence.genuine().any(|release| release.validator == *key))
    );

    // Marked as raised: there was no final probe, so S4 has nothing to check.
    let era = Era {
        members: nodes.clone(),
        nodes,
        from: Duration::ZERO,
        to,
        is_raised: true,
    };
    assert_eq!(judge_life(&evidence, &[era]), []);
}
