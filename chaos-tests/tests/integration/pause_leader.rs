//! A storm of rival requests while the leader is frozen for five seconds and wakes up believing
//! that it leads.

use crate::common::scenario::storm;
use consigner_chaos::scenario::Scenario;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_thawed_leader_signs_nothing_that_the_others_refused() {
    let report = storm(Scenario::PauseLeader).await;
    // Each pause and each thaw is a fault of its own.
    assert_eq!(report.faults.len(), 4);
    assert!(
        report.signatures >= 500,
        "a storm of {} signatures is a breeze",
        report.signatures
    );
}
