//! The leader is killed, stopped and frozen, and a follower frozen, under a signing load. Nothing
//! here depends on time: `consigner-chaos failover` measures that.

use crate::common::harness::LONG_LEASE;
use consigner_chaos::binary;
use consigner_chaos::failover::{FailoverOptions, Fault, run};
use std::time::Duration;

/// Well over [`LONG_LEASE`], so that a frozen leader is replaced and a frozen follower misses its
/// leader.
const FREEZE: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn leaders_come_and_go_and_no_conflict_leaves() {
    let options = FailoverOptions {
        binary: binary::under_test().unwrap(),
        nodes: 3,
        kills: 2,
        terms: 2,
        stops: 1,
        freeze: FREEZE,
        validators: 4,
        overlay: Some(LONG_LEASE.to_owned()),
    };

    let report = run(&options).await.unwrap();
    assert!(report.is_good(), "{report}");

    let kills = report.of(Fault::Kill).unwrap();
    assert!(
        kills.terms >= 2,
        "each dead leader had a successor: {report}"
    );

    let stops = report.of(Fault::Stop).unwrap();
    assert!(
        stops.terms >= 2,
        "each leader that stopped had a successor: {report}"
    );
    assert_eq!(
        stops.failed_requests, 0,
        "no request fails while a leader stops: {report}"
    );

    assert!(
        report.of(Fault::FreezeLeader).unwrap().terms >= 1,
        "a frozen leader is replaced: {report}"
    );
    assert_eq!(
        report.of(Fault::FreezeFollower).unwrap().terms,
        0,
        "a thawed follower deposes nobody: {report}"
    );
}
