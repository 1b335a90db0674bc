//! 1 -> 3 -> 5 -> 3 members under load: no duty fails, none takes longer than an election, nothing
//! is forgotten (S3).

use crate::common::growth;
use crate::common::harness::{Harness, goes_on, longest, nodes};
use consigner_chaos::invariants::l1::RESUME_MAX;
use consigner_chaos::invariants::life::{Era, judge_life};
use std::time::Duration;

#[tokio::test]
#[ignore = "slow"]
async fn from_one_to_three_to_five_to_three_under_load_no_duty_fails() {
    let harness = Harness::found(nodes(1).with_spares(4)).await.watched();
    let load = harness.duties();
    goes_on(&load).await;

    let mut members = vec![1];
    for id in 2..=5 {
        growth::add(&harness, &members, id).await;
        members.push(id);
        harness.targets.set(&members);
        goes_on(&load).await;
    }

    // The leader is among the removed nodes, so it transfers leadership first.
    let leader = harness.leader(&members).await;
    let other = members.iter().copied().find(|id| *id != leader).unwrap();
    for gone in [leader, other] {
        let rest: Vec<u64> = members.iter().copied().filter(|id| *id != gone).collect();
        harness.targets.set(&rest);
        growth::remove(&harness, &rest, gone).await;
        members = rest;
        goes_on(&load).await;
    }

    let duties = load.stop().await;
    let longest = longest(&duties);
    println!("{} duties, the longest took {longest:?}", duties.len());
    assert!(
        longest < RESUME_MAX,
        "a duty took {longest:?}: longer than an election on a loaded machine"
    );

    harness.until_level(&members).await;
    let to = harness.now() + Duration::from_secs(1);
    let evidence = harness.evidence(members.clone()).await;
    let era = Era {
        members,
        nodes: (1..=5).collect(),
        from: Duration::ZERO,
        to,
        is_raised: true,
    };
    assert_eq!(judge_life(&evidence, &[era]), []);
}
