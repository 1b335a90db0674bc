//! A storm of rival requests to all three nodes while the leader is killed five times.

use crate::common::scenario::storm;
use consigner_chaos::scenario::Scenario;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn no_conflict_and_nothing_forgotten_over_five_leader_kills() {
    let report = storm(Scenario::LeaderKills).await;
    assert_eq!(report.faults.len(), 5);
    assert!(
        report.signatures >= 2_000,
        "a storm of {} signatures is a breeze",
        report.signatures
    );
    assert!(
        report.contested >= 200,
        "only {} slots and targets were contested",
        report.contested
    );
}
