//! Reports what the nodes know of their beacon nodes, so that a wrong URL or an unknown fork shows in time.

use super::cluster::objection;
use crate::doctor::report::CheckResult;
use consigner_status::BeaconStatus;
use consigner_wire::Level;
use consigner_wire::cluster_health::ClusterHealth;

const OFF: &str = "doppelganger protection is off, so nothing notices a key that signs elsewhere. To turn it \
     on, name your beacon nodes with `consigner init update --beacon-url`, or in beacon.url";

pub fn check(health: &ClusterHealth<'_>) -> CheckResult {
    let mut findings = health.hold_findings();
    findings.retain(|finding| finding.level == Level::Critical);
    findings.extend(health.beacon_findings());
    if findings.is_empty() && !health.holds.is_some_and(|holds| holds.is_on) {
        return CheckResult::skip(OFF);
    }

    let beacons = health.reports().flat_map(|node| &node.description.beacon);
    let watchers = beacons.map(BeaconStatus::has_usable_node);
    CheckResult::worst_of(
        findings.iter().map(objection),
        format!(
            "doppelganger protection is on, and {} node(s) have a usable beacon node",
            watchers.filter(|can_watch| *can_watch).count()
        ),
    )
}
