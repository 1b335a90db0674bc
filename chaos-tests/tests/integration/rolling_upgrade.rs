//! Three nodes are upgraded under load to a binary with newer rules, one at a time, and one is
//! rolled back. No duty fails, no node applies rules that another member does not know, and no
//! signatures conflict. Clusters of the last release are upgraded in the same way, while clients send
//! rival requests, and the commands and sidecars of both versions work with the nodes of both.

mod commands;
mod rivals;
mod sidecars;

use crate::common::harness::{
    ATTACKED, Harness, LONG_LEASE, NODES, PERFORMING, goes_on, key, longest, nodes,
};
use crate::common::outcast;
use commands::Transcript;
use consigner_chaos::binary;
use consigner_chaos::fleet::Setup;
use consigner_chaos::invariants::l1::RESUME_MAX;
use consigner_chaos::invariants::life::{Era, judge_life};
use consigner_chaos::invariants::{genuine, s1};
use consigner_chaos::oracle::Evidence;
use consigner_chaos::scenario::probe;
use consigner_chaos::storm::Duties;
use consigner_rules::RULES_VERSION;
use consigner_testkit::need;
use consigner_testkit::wait::Deadline;
use consigner_testkit::wait::until;
use rivals::Rivals;
use serde_json::Value;
use sidecars::Sidecars;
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

#[tokio::test]
#[ignore = "needs a build of the last release"]
async fn the_last_release_and_this_version_take_each_others_commands() {
    commands_answer_alike(nodes(3)).await;
}

#[tokio::test]
#[ignore = "needs a build of the last release"]
async fn the_last_release_and_this_version_take_each_others_commands_with_shares() {
    commands_answer_alike(nodes(4).with_shares()).await;
}

#[tokio::test]
#[ignore = "needs a build of the last release"]
async fn the_last_release_and_this_version_sign_through_each_others_sidecars() {
    let mut harness = of_the_last_release(nodes(3)).await;
    let this = binary::under_test().unwrap();
    let sidecars = Sidecars::start(&harness.fleet, &[&last_release(), &this]).await;
    harness.recorder = sidecars.recorder();
    harness.fleet.upgrade(&this);

    // Each leader comes back as this version, so the first kill meets only old nodes and the last
    // only new ones.
    for leader in [1, 2, 3, 1] {
        make_leader(&harness, leader).await;
        let mut signed = Vec::new();
        for sidecar in sidecars.ids() {
            let vote = harness.next_vote();
            assert_eq!(harness.verdict(sidecar, vote, 1).await, 200);
            signed.push(vote);
        }

        harness.kill(leader).await;
        for sidecar in sidecars.ids() {
            let case = format!("sidecar {sidecar} after the end of node {leader}");
            for vote in &signed {
                assert_eq!(harness.verdict(sidecar, *vote, 2).await, 412, "{case}");
            }
            let block = harness.next_block();
            assert_eq!(harness.verdict(sidecar, block, 1).await, 200, "{case}");
        }

        harness.start(leader);
        harness.until_ready(&NODES).await;
        harness.until_floors_pass(leader).await;
        sidecars.list_all_keys().await;
    }

    let history = harness.recorder.history();
    let evidence = Evidence::new(sidecars.ids(), history, vec![], vec![], vec![]);
    assert_eq!(genuine::check(&evidence), []);
    assert_eq!(s1::check(&evidence), []);
}

fn last_release() -> PathBuf {
    need::require(
        "previous-release",
        std::env::var_os("CONSIGNER_PREVIOUS_BIN").map(PathBuf::from),
        "set CONSIGNER_PREVIOUS_BIN, as .ci/scheduled does",
    )
}

/// A cluster whose directory the last release has written, and whose nodes run that release.
async fn of_the_last_release(setup: Setup) -> Harness {
    let harness = Harness::idle_with(&last_release(), setup).await;
    harness.form(|config| config).await;
    harness.until_floors_pass(1).await;
    harness
}

/// Before, during and after an upgrade, the commands of either version answer as those of the last
/// release did on its own nodes.
async fn commands_answer_alike(setup: Setup) {
    // As the runbook holds them. Under newer rules, only the new program can verify a backup.
    let settings = LONG_LEASE.replace('}', ", rules-max: 7}");
    let mut harness = of_the_last_release(setup.with_settings(&settings)).await;
    let last = last_release();
    let this = binary::under_test().unwrap();
    let members = harness.fleet.founders();

    // Only an optimized build names its commit.
    let version = |program| {
        consigner_testkit::process::command(program)
            .arg("--version")
            .output()
            .unwrap()
            .stdout
    };
    let versions_differ = version(&last) != version(&this);

    let released = Transcript::take(&harness, &last, 0)
        .await
        .with_doctor(false);
    harness.fleet.upgrade(&this);

    // How many nodes are new, whose commands run, and who leads: in the mixed cluster, a node of the
    // other version.
    let all = members.len();
    let rounds = [
        (0, &this, 1),
        (2, &last, 1),
        (2, &this, 3),
        (all, &last, 1),
        (all, &this, 1),
    ];

    let mut upgraded = 0;
    for (round, (new, program, leader)) in (1..).zip(rounds) {
        for &id in &members[upgraded..new] {
            harness.stop(id).await;
            harness.start(id);
            harness.until_ready(&members).await;
        }
        upgraded = new;
        make_leader(&harness, leader).await;

        println!("{} with {new} new nodes", program.display());
        let transcript = Transcript::take(&harness, program, round).await;
        let transcript = transcript.with_doctor(0 < new && new < all && versions_differ);
        assert_eq!(transcript.breaks_of(&released), [""; 0]);
    }
}

async fn upgrades_from_the_last_release(setup: Setup, shares_needed: u64) {
    let mut harness = of_the_last_release(setup).await.watched();
    let load = harness.duties();
    let rivals = Rivals::start(&harness);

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
            rivals.until_judged_by_all(&harness).await;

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
    rivals.stop().await;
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

/// Every duty was performed, none waited longer than one election, and no signatures conflict. In the
/// end, every node repeats each validator's newest messages and refuses their rivals.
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
    let newest = harness.watch().newest_export().await.unwrap();
    probe::run(&harness.recorder, &nodes, &harness.chain, &newest)
        .await
        .unwrap();
    harness.until_level(&nodes).await;

    let to = harness.now() + Duration::from_secs(1);
    let evidence = harness.evidence(nodes.clone()).await;
    let performing: Vec<_> = (ATTACKED..ATTACKED + PERFORMING).map(key).collect();
    assert!(
        performing
            .iter()
            .all(|key| evidence.genuine().any(|release| release.validator == *key))
    );

    let era = Era {
        members: nodes.clone(),
        nodes,
        from: Duration::ZERO,
        to,
        is_raised: false,
    };
    assert_eq!(judge_life(&evidence, &[era]), []);
}
