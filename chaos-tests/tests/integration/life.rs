//! The life of a cluster on real processes, from one node through a disaster and a restore, under
//! one oracle: no signature of any node, before or after the restore, conflicts with another
//! (S1-S5, S8).

use crate::common::disaster;
use crate::common::growth;
use crate::common::harness::{ATTACKED, Harness, goes_on, longest, nodes};
use crate::common::outcast;
use consigner_chaos::binary;
use consigner_chaos::fleet::{REDIRECTS, disk};
use consigner_chaos::invariants::l1::RESUME_MAX;
use consigner_chaos::invariants::life::{Era, judge_life};
use consigner_chaos::oracle::Phase;
use consigner_chaos::scenario::probe;
use consigner_chaos::storm::{Duties, Duty, Generator, Plan, Storm};
use consigner_testkit::seed::seed;
use rustix::process::Signal;
use std::time::{Duration, Instant};

/// Node ids needed for both clusters.
const NODE_COUNT: u16 = 7;

/// Rival requests beside the duties: enough that each fault meets some, few enough for two shared
/// cores.
const ROUNDS_PER_SECOND: u32 = 2;

/// The fix for a disk that can no longer be trusted.
const REPLACE: &str = "consigner cluster replace";

#[tokio::test]
#[ignore = "slow"]
async fn a_life_from_one_node_to_a_disaster_and_back() {
    let begun = Instant::now();
    let setup = nodes(1)
        .with_spares(NODE_COUNT - 1)
        .with_settings(REDIRECTS);
    let mut harness = Harness::found(setup).await.watched();
    let load = harness.duties();
    let storm = storm(&harness);
    goes_on(&load).await;
    said(begun, "one node signs");

    let mut members = grown(&harness, vec![1], &[2, 3], &load).await;
    said(begun, "three members");

    members = wiped_and_replaced(&mut harness, members, 4, &load).await;
    said(begun, "a wiped disk was refused, its node replaced");

    older_copy(&mut harness, &members, &load).await;
    said(begun, "an older copy was refused");

    members = grown(&harness, members, &[5, 6], &load).await;
    said(begun, "five members");

    upgraded(&mut harness, &members, &load).await;
    said(begun, "all upgraded");

    let backup = disaster::back_up(&harness, &members).await;
    goes_on(&load).await;
    members = shrunk(&harness, members, &load).await;
    said(begun, "backed up, three members");

    storm.stop().await;
    let before = load.stop().await;
    final_probe(&harness, &members).await;
    said(begun, "every member repeats and refuses");

    // Signatures that the survivor misses: made after it froze, acknowledged by the other two.
    let load = harness.duties();
    goes_on(&load).await;
    let survivor = harness.follower(&members).await;
    let lost: Vec<u64> = members
        .iter()
        .copied()
        .filter(|id| *id != survivor)
        .collect();
    harness.targets.set(&lost);
    harness.signal(survivor, Signal::STOP);
    goes_on(&load).await;
    let last = load.stop().await;

    for id in &lost {
        harness.kill(*id).await;
        disk::wipe(&harness.disk(*id)).unwrap();
    }
    let ended = harness.now();
    harness.kill(survivor).await;
    said(begun, "two of three are gone for good");

    let restored = u64::from(NODE_COUNT);
    disaster::restored(&harness, restored, &backup, survivor).await;
    said(begun, "restored, and not signing yet");

    disaster::resumed(&harness, restored).await;
    let resumed = harness.now();
    harness.watch().look_once().await;
    disaster::nothing_from_before_is_signed(&harness, restored).await;
    harness.until_floors_pass(restored).await;

    harness.targets.set(&[restored]);
    let load = harness.duties();
    goes_on(&load).await;
    let after = load.stop().await;
    said(begun, "resumed");
    served_well(&[before, last, after]);

    harness.watch().look_once().await;
    let to = harness.now() + Duration::from_secs(1);
    let old = Era {
        members,
        nodes: (1..=6).collect(),
        from: Duration::ZERO,
        to: ended,
        is_raised: false,
    };
    let new = vec![restored];
    let raised = Era {
        members: new.clone(),
        nodes: new.clone(),
        from: ended,
        to,
        is_raised: true,
    };

    let mut evidence = harness.evidence(new).await;
    // Until the floor is set, the restored cluster lacks the records that no survivor saw; that is
    // why it waits.
    evidence
        .exports
        .retain(|export| export.answered_at < ended || export.asked_at >= resumed);
    assert_eq!(judge_life(&evidence, &[old, raised]), []);

    let refused = evidence
        .exchanges
        .iter()
        .filter(|one| one.phase == Phase::Storm && one.status() == Some(412))
        .count();
    assert!(
        refused > 0,
        "no rival was refused: the storm showed nothing"
    );
    said(
        begun,
        &format!(
            "{} signatures judged, {refused} rivals refused",
            evidence.releases.len()
        ),
    );
}

fn said(begun: Instant, what: &str) {
    println!("{:6.1} s: {what}", begun.elapsed().as_secs_f64());
}

/// Sends rival requests to every node's port, whichever process listens there.
fn storm(harness: &Harness) -> Storm {
    let seed = seed();
    println!("seed {seed}");
    let plan = Plan {
        seed,
        validators: ATTACKED,
        rounds_per_second: ROUNDS_PER_SECOND,
    };
    let places: Vec<u64> = (1..u64::from(NODE_COUNT)).collect();
    let generator = Generator::new(seed, harness.chain.clone(), places, ATTACKED).unwrap();
    Storm::start(harness.recorder.clone(), generator, &plan)
}

async fn grown(harness: &Harness, mut members: Vec<u64>, more: &[u64], load: &Duties) -> Vec<u64> {
    for id in more {
        growth::add(harness, &members, *id).await;
        members.push(*id);
        harness.targets.set(&members);
        goes_on(load).await;
    }
    members
}

async fn wiped_and_replaced(
    harness: &mut Harness,
    members: Vec<u64>,
    new: u64,
    load: &Duties,
) -> Vec<u64> {
    let victim = harness.follower(&members).await;
    let mut rest: Vec<u64> = members.into_iter().filter(|id| *id != victim).collect();

    harness.kill_noted(victim).await;
    harness.targets.set(&rest);
    disk::wipe(&harness.disk(victim)).unwrap();

    let node_config = harness.node_config(victim);
    outcast::left_alone(harness, &node_config, victim, load, REPLACE).await;

    growth::replace(harness, &rest, victim, new).await;
    rest.push(new);
    harness.targets.set(&rest);
    goes_on(load).await;
    rest
}

async fn older_copy(harness: &mut Harness, members: &[u64], load: &Duties) {
    let victim = harness.follower(members).await;
    let rest: Vec<u64> = members.iter().copied().filter(|id| *id != victim).collect();
    let (place, old, newest) = (
        harness.disk(victim),
        harness.shelf("hour-old"),
        harness.shelf("newest"),
    );

    harness.targets.set(&rest);
    harness.stop(victim).await;
    disk::copy(&place, &old).unwrap();
    harness.start(victim);
    harness.until_ready(members).await;
    goes_on(load).await;

    harness.kill_noted(victim).await;
    disk::take_out(&place, &newest).unwrap();
    disk::put_in(&old, &place).unwrap();
    let node_config = harness.node_config(victim);
    outcast::refused(harness, &node_config, victim, load, REPLACE).await;

    disk::wipe(&place).unwrap();
    disk::take_out(&newest, &place).unwrap();
    harness.start(victim);
    harness.until_ready(members).await;
    harness.targets.set(members);
}

/// One node after the other, each of them ready before the next one stops.
async fn upgraded(harness: &mut Harness, members: &[u64], load: &Duties) {
    let next = binary::next_release(harness.fleet.dir()).unwrap();
    harness.fleet.upgrade(&next);

    for id in members {
        let rest: Vec<u64> = members
            .iter()
            .copied()
            .filter(|other| other != id)
            .collect();
        harness.targets.set(&rest);
        harness.stop(*id).await;
        harness.start(*id);
        harness.until_ready(members).await;
        goes_on(load).await;
    }

    harness.targets.set(members);
}

async fn shrunk(harness: &Harness, mut members: Vec<u64>, load: &Duties) -> Vec<u64> {
    while members.len() > 3 {
        let gone = if members.len() == 5 {
            harness.leader(&members).await
        } else {
            members[0]
        };

        members.retain(|id| *id != gone);
        harness.targets.set(&members);
        growth::remove(harness, &members, gone).await;
        goes_on(load).await;
    }
    members
}

/// Every member repeats the newest message of each validator and refuses a rival of it (S4, S8).
async fn final_probe(harness: &Harness, members: &[u64]) {
    harness.until_level(members).await;
    let newest = harness.watch().newest_export().await.unwrap();
    probe::run(&harness.recorder, members, &harness.chain, &newest)
        .await
        .unwrap();
    harness.until_level(members).await;
}

/// No duty was refused or given up, and none took longer than an election on a loaded machine.
fn served_well(loads: &[Vec<Duty>]) {
    for duties in loads {
        let longest = longest(duties);
        println!("{} duties, the longest took {longest:?}", duties.len());
        assert!(longest < RESUME_MAX, "a duty took {longest:?}");
    }
}
