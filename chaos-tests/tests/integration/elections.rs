//! The leader is killed, stopped and frozen, and a follower frozen, under a signing load. Nothing here depends on time:
//! `consigner-chaos failover` measures that.

use consigner_chaos::binary;
use consigner_chaos::failover::{FailoverOptions, FailoverReport, Fault, FaultReport, run};
use std::time::Duration;

/// Attempts allowed: on a starved machine nodes suspect a leader that merely was not scheduled.
const TRIES: usize = 5;

/// Starved for this long, the load's balancer may notice a stopping node too late.
const STARVED_MS: f64 = 500.0;

/// Every dead leader has a successor and no conflicting signature leaves, on any machine. Two further properties hold
/// only if the nodes are not starved, so a disturbed run is repeated.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "heavy load"]
async fn leaders_come_and_go_and_no_conflict_leaves() {
    let binary = binary::under_test().unwrap();
    let freeze = Duration::from_millis(2_500);
    let mut options =
        FailoverOptions { binary, nodes: 3, kills: 2, terms: 2, stops: 1, freeze, validators: 4, overlay: None };
    for last in (0..TRIES).map(|number| number + 1 == TRIES) {
        let report = run(&options).await.unwrap();
        println!("{report}");
        assert!(report.is_good(), "{report}");
        assert!(
            report.of(Fault::Kill).is_none_or(|kill| kill.terms >= 2),
            "each dead leader had a successor: {report}"
        );
        if let Some(stop) = report.of(Fault::Stop) {
            assert!(stop.terms >= 2, "each leader that stopped had a successor: {report}");
            let must_hold = last || !is_disturbed(&report, stop);
            assert!(!must_hold || stop.failed_requests == 0, "no request fails while a leader stops: {report}");
            options.terms = if stop.failed_requests == 0 { 0 } else { options.terms };
        }
        // A follower that deposes the leader on thawing does so every time; a spurious election does not recur.
        let deposed = report.of(Fault::FreezeFollower).is_some_and(|thawed| thawed.terms > 0);
        assert!(!last || !deposed, "a thawed follower deposes nobody: {report}");
        options.stops = usize::from(deposed);
        options.kills = 0;
        if options.terms + options.stops == 0 {
            return;
        }
    }
}

/// Elections that the stops do not explain, or a load that was itself kept from running.
fn is_disturbed(report: &FailoverReport, stop: &FaultReport) -> bool {
    stop.terms > stop.rounds as u64 || report.starved_ms > STARVED_MS
}
