//! Checks across the nodes of a cluster.

use crate::doctor::report::CheckResult;
use consigner_client::admin::{self, Endpoint};
use consigner_node::config::Config;
use consigner_node::serve::network;
use consigner_status::TimeStatus;
use consigner_wire::cluster_health::{ClusterHealth, Quorum, Readiness, StateComparison};
use consigner_wire::{Finding, Level};
use std::collections::{BTreeMap, BTreeSet};

/// Clock skew that fails the check: attestations are due four seconds into a slot.
const CLOCK_FAIL_S: f64 = 4.0;

/// Clock skew that gives a warning: more than network delay and load can explain.
const CLOCK_WARN_S: f64 = 1.0;

/// Checks that all endpoints belong to one cluster, since two clusters with the same keys would
/// both sign.
pub fn check_single_cluster(endpoints: &[Endpoint]) -> CheckResult {
    let ids: Vec<String> = endpoints
        .iter()
        .filter_map(|endpoint| Some(format!("{} {}", endpoint.url, endpoint.ids()?)))
        .collect();
    match (admin::are_one_cluster(endpoints), ids.first()) {
        (_, None) => CheckResult::skip("no endpoint reports its cluster id"),
        (true, Some(first)) => CheckResult::pass(format!("{} endpoint(s): {first}", ids.len())),
        (false, Some(_)) => CheckResult::fail(
            format!(
                "the endpoints belong to different clusters: {}",
                ids.join("; ")
            ),
            "stop all clusters but one: each cluster may sign. Wipe the disks of the stopped \
             nodes and add those nodes to the remaining cluster",
        ),
    }
}

/// Checks that no member has met a cluster that was restored from this one, or the reverse.
pub fn check_other_signers(health: &ClusterHealth<'_>) -> CheckResult {
    match health.other_signer_finding() {
        Some(finding) => objection(&finding),
        None => CheckResult::pass("no node reports one"),
    }
}

pub(super) fn objection(
    Finding {
        level,
        what,
        why,
        cure,
    }: &Finding,
) -> CheckResult {
    if *level == Level::Critical {
        CheckResult::fail(format!("{what}. {why}"), cure)
    } else {
        CheckResult::warn(format!("{what}. {why}"), cure)
    }
}

/// Checks that enough voters are available, and enough holders of threshold keys.
pub fn check_size(health: &ClusterHealth<'_>) -> CheckResult {
    let quorum = health.quorum;
    let is_holder = health
        .reports()
        .any(|node| node.description.holder.is_some());
    if !is_holder || quorum.available < quorum.needed() {
        return check_quorum(quorum);
    }

    let voters = quorum.voters;
    let spare = health.spare();
    let margin = format!(
        "{} of {voters} nodes are available; {spare} more may fail",
        quorum.available
    );
    match health.holder_findings().first() {
        Some(finding) => objection(finding),
        None if quorum.available < voters => {
            CheckResult::warn(margin, "bring the unavailable nodes back online")
        }
        None if voters < 4 => CheckResult::warn(
            "with fewer than four holders, an intruder on one host can get validators slashed",
            "add a fourth host, and run `consigner keys repair`",
        ),
        None => CheckResult::pass(margin),
    }
}

/// Checks the number of voters, and whether enough of them are available for a quorum.
pub fn check_quorum(quorum: Quorum) -> CheckResult {
    let voters = quorum.voters;
    let available = quorum.available;
    let needed = quorum.needed();
    let spare = quorum.spare();

    match voters {
        0 => CheckResult::fail("there is no cluster yet", "`consigner cluster init`"),
        1 => CheckResult::warn(
            "the cluster has only one node, so every duty is missed while that node is down. Its \
             disk holds the only signing history. If that disk is restored from an older copy, \
             only the clock keeps the node from signing twice",
            "run three nodes on three machines; until then, never start this node from a \
             restored disk, but use `consigner cluster restore`",
        ),
        _ if available < needed => CheckResult::fail(
            format!(
                "{available} of {voters} voters are available; {needed} are needed to sign blocks \
                 and attestations"
            ),
            "bring the unavailable nodes back online",
        ),
        _ if available < voters => CheckResult::warn(
            format!("{available} of {voters} voters are available; {spare} more may fail"),
            "bring the unavailable nodes back online",
        ),
        even if even % 2 == 0 => CheckResult::warn(
            format!(
                "{even} nodes tolerate no more failures than {} nodes do, but need one more node \
                 for a quorum",
                even - 1
            ),
            "run an odd number of nodes, or split the keys among four or more with `consigner init \
             update --threshold`",
        ),
        odd => CheckResult::pass(format!("{odd} nodes, quorum {needed}; {spare} may fail")),
    }
}

/// Checks that every node is ready.
pub fn check_ready(health: &ClusterHealth<'_>) -> CheckResult {
    let mut failures = Vec::new();
    for member in &health.members {
        let id = member.id;
        let reason = match member.readiness {
            Readiness::Ready => continue,
            Readiness::NotReady(reason) => format!("node {id} is not ready: {reason}"),
            Readiness::Unreachable(error) => {
                format!("node {id} does not answer its peers: {error}")
            }
        };
        failures.push(CheckResult::fail(reason, "check that node's log"));
    }

    CheckResult::worst_of(failures, "all are ready")
}

/// Checks that all nodes run the same version.
pub fn check_versions(health: &ClusterHealth<'_>) -> CheckResult {
    match health.versions.iter().collect::<Vec<_>>()[..] {
        [] => CheckResult::skip("no node reports its version"),
        [version] if health.reports().count() == 1 => {
            CheckResult::pass(format!("version {version}"))
        }
        [version] => CheckResult::pass(format!("version {version} on all")),
        _ => {
            let mut node_versions: Vec<String> = health
                .reports()
                .map(|node| format!("{} {}", node.member.name, node.version))
                .collect();
            node_versions.sort();
            CheckResult::fail(
                format!("version differs: {}", node_versions.join(", ")),
                "run the same version on all nodes: nodes with different rules versions could \
                 reach different decisions",
            )
        }
    }
}

/// Checks that all nodes report the same value for `what`, such as the lease.
pub fn check_equal(what: &str, by_node: &BTreeMap<String, String>, fix: &str) -> CheckResult {
    let values: BTreeSet<&String> = by_node.values().collect();
    match (values.len(), values.first()) {
        (0, _) | (_, None) => CheckResult::skip(format!("no node reports its {what}")),
        (1, Some(value)) if by_node.len() > 1 => {
            CheckResult::pass(format!("{what} {value} on all"))
        }
        (1, Some(value)) => CheckResult::pass(format!("{what} {value}")),
        _ => {
            let node_values: Vec<String> = by_node
                .iter()
                .map(|(node, value)| format!("{node} {value}"))
                .collect();
            CheckResult::fail(format!("{what} differs: {}", node_values.join(", ")), fix)
        }
    }
}

/// Checks that nodes at the same log index have the same state.
pub fn check_state(health: &ClusterHealth<'_>) -> CheckResult {
    match &health.state {
        StateComparison::Unknown => CheckResult::skip("no two nodes were at the same log index"),
        StateComparison::Equal { index, members } => {
            CheckResult::pass(format!("{members} nodes agree at log index {index}"))
        }
        StateComparison::Diverged { index, digests } => {
            let node_digests: Vec<String> = digests
                .iter()
                .map(|(node, digest)| format!("node {node} {digest:.10}"))
                .collect();
            CheckResult::fail(
                format!(
                    "nodes differ at log index {index}: {}",
                    node_digests.join(", ")
                ),
                "stop the node that differs from the majority, and report it",
            )
        }
    }
}

/// Checks that the ceiling and the gap rule are active on every node, since any of them may become
/// leader.
pub fn check_clock_protection(nodes: impl IntoIterator<Item = TimeStatus>) -> CheckResult {
    const RISK: &str = "a node started from a restored disk can double-sign, and a single request for a \
         far-future slot or epoch can block a validator from signing";
    let check_node = |node: TimeStatus| match node {
        TimeStatus {
            floor_alert: Some(alert),
            ..
        } => CheckResult::fail(alert, "`consigner cluster resume`"),
        TimeStatus {
            is_enabled: false, ..
        } => CheckResult::warn(
            format!("turned off: {RISK}"),
            "in production, remove cluster.clock-protection, and use no node of `consigner dev`",
        ),
        TimeStatus {
            has_genesis_time: false,
            ..
        } => CheckResult::warn(
            format!("the genesis time is not known, so there is no ceiling and no floor: {RISK}"),
            "set genesis-time (`curl BEACON-NODE/eth/v1/beacon/genesis`)",
        ),
        TimeStatus {
            is_in_force: false, ..
        } => CheckResult::warn(
            format!("not in force yet: {RISK}"),
            "upgrade every member, remove raft.rules-max, and synchronise the clocks",
        ),
        TimeStatus { pauses: false, .. } => CheckResult::warn(
            "after an outage of over an hour, the cluster resumes signing without waiting for \
             `cluster resume`. It would then also sign with keys that were moved to another \
             signer during the outage",
            "set cluster.pause-after-outage: true on all nodes",
        ),
        TimeStatus { .. } => CheckResult::pass(""),
    };

    let results: Vec<CheckResult> = nodes.into_iter().map(check_node).collect();
    if results.is_empty() {
        CheckResult::skip("no node reports its clock protection status")
    } else {
        CheckResult::worst_of(results, "on")
    }
}

/// The part of [`check_clock_protection`] that can be checked from a configuration alone.
pub fn check_configured_clock_protection(config: &Config) -> CheckResult {
    let Ok((network, _)) = network::load(&config.network) else {
        return CheckResult::skip("the network cannot be loaded");
    };

    let settings = network::time_settings(config, &network);
    check_clock_protection([TimeStatus {
        is_enabled: settings.is_enabled,
        has_genesis_time: settings.clock.is_some(),
        is_in_force: true,
        pauses: settings.pauses != Some(false),
        ..TimeStatus::default()
    }])
}

/// The bounds of a node's clock minus this machine's, in seconds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ClockOffset {
    /// The lower bound.
    pub low: f64,
    /// The upper bound.
    pub high: f64,
}

impl ClockOffset {
    /// Computes the bounds from a `Date` header, which has whole seconds, and the times before the
    /// request and after the response (all in seconds since 1970).
    pub fn from_date_header(date: f64, sent_at: f64, received_at: f64) -> Self {
        Self {
            low: date - received_at,
            high: date + 1.0 - sent_at,
        }
    }
}

/// Checks the largest provable skew between any two clocks, this machine's included.
pub fn check_clock_skew(offsets: &BTreeMap<String, ClockOffset>) -> CheckResult {
    if offsets.is_empty() {
        return CheckResult::skip("no node reported its time");
    }

    let local = [(
        "this machine".to_owned(),
        ClockOffset {
            low: 0.0,
            high: 0.0,
        },
    )];
    let all: Vec<(String, ClockOffset)> = local
        .into_iter()
        .chain(offsets.iter().map(|(node, offset)| (node.clone(), *offset)))
        .collect();

    let mut largest_skew = 0.0;
    let mut reason = String::new();
    for (name, offset_a) in &all {
        for (other_name, offset_b) in &all {
            let skew = offset_a.low - offset_b.high;
            if skew > largest_skew {
                largest_skew = skew;
                reason = format!("{name} is at least {skew:.1} s ahead of {other_name}");
            }
        }
    }

    let fix = "synchronise the clocks (chrony, systemd-timesyncd)";
    if largest_skew >= CLOCK_FAIL_S {
        CheckResult::fail(reason, fix)
    } else if largest_skew >= CLOCK_WARN_S {
        CheckResult::warn(reason, fix)
    } else {
        CheckResult::pass(format!(
            "the clocks of {} node(s) and of this machine agree, within the one-second \
             resolution of HTTP Date headers",
            offsets.len()
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::report::Status::{self, Fail, Pass, Skip, Warn};
    use consigner_status::{Member, NodeStatus, Role};
    use consigner_wire::{ClusterStatus, MemberStatus};

    fn node(id: u64, applied: Option<u64>, digest: &str, not_ready: Option<&str>) -> MemberStatus {
        let status = NodeStatus {
            id,
            member: Member {
                name: format!("node{id}"),
                peer_addr: "h:1".into(),
                ..Member::default()
            },
            role: Role::Follower,
            term: 1,
            leader: Some(1),
            last_log_index: applied,
            commit_index: applied,
            applied_index: applied,
            snapshot_index: None,
            digest: digest.into(),
            keys: 0,
            ready: not_ready.is_none(),
            not_ready: not_ready.map(str::to_owned),
            version: "1".into(),
            voters: vec![1, 2],
            rules: 1,
            boot_counter: 1,
            learners: vec![],
            outbox_rows: 0,
            agrees_to_nothing: None,
            activity: None,
            description: consigner_status::Description::default(),
            rules_max: 1,
        };
        MemberStatus {
            id,
            status: Some(status),
            error: None,
        }
    }

    fn judged(check: fn(&ClusterHealth<'_>) -> CheckResult, nodes: &[MemberStatus]) -> CheckResult {
        let status = ClusterStatus {
            node: 1,
            nodes: nodes.to_vec(),
        };
        check(&ClusterHealth::of(&status))
    }

    #[test]
    fn a_learner_does_not_replace_a_missing_voter() {
        let missing = MemberStatus {
            id: 2,
            status: None,
            error: Some("refused".into()),
        };
        let nodes = [node(1, None, "", None), missing, node(3, None, "", None)];

        let result = judged(|health| check_quorum(health.quorum), &nodes);

        assert_eq!(result.status, Fail);
        assert!(result.reason.starts_with("1 of 2 voters"), "{result:?}");
    }

    #[test]
    fn different_versions_are_listed_by_node() {
        let mut nodes = [node(1, None, "", None), node(2, None, "", None)];
        assert_eq!(judged(check_versions, &[]).status, Skip);
        assert_eq!(
            judged(check_versions, &nodes[..1]),
            CheckResult::pass("version 1")
        );
        assert_eq!(
            judged(check_versions, &nodes),
            CheckResult::pass("version 1 on all")
        );

        nodes[1].status.as_mut().unwrap().version = "2".into();
        let result = judged(check_versions, &nodes);
        assert_eq!(result.status, Fail);
        assert_eq!(result.reason, "version differs: node1 1, node2 2");
    }

    #[test]
    fn sizes() {
        for (voters, answering, status) in [
            (0, 0, Fail),
            (1, 1, Warn),
            (2, 2, Warn),
            (3, 3, Pass),
            (3, 2, Warn),
            (3, 1, Fail),
            (4, 4, Warn),
            (5, 5, Pass),
            (7, 3, Fail),
        ] {
            let quorum = Quorum {
                voters,
                reachable: answering,
                available: answering,
                is_confirmed: true,
            };
            assert_eq!(
                check_quorum(quorum).status,
                status,
                "{answering} of {voters}"
            );
        }
    }

    #[test]
    fn each_missing_protection_is_named() {
        let on = TimeStatus {
            is_enabled: true,
            has_genesis_time: true,
            is_in_force: true,
            pauses: true,
            ..TimeStatus::default()
        };
        for (node, status, reason) in [
            (on.clone(), Pass, "on"),
            (
                TimeStatus {
                    is_enabled: false,
                    ..on.clone()
                },
                Warn,
                "turned off",
            ),
            (
                TimeStatus {
                    has_genesis_time: false,
                    ..on.clone()
                },
                Warn,
                "genesis time",
            ),
            (
                TimeStatus {
                    is_in_force: false,
                    ..on.clone()
                },
                Warn,
                "not in force",
            ),
            (
                TimeStatus {
                    pauses: false,
                    ..on.clone()
                },
                Warn,
                "over an hour",
            ),
            (
                TimeStatus {
                    floor_alert: Some("blocked".into()),
                    ..on.clone()
                },
                Fail,
                "blocked",
            ),
        ] {
            let verdict = check_clock_protection([on.clone(), node]);
            assert!(
                verdict.status == status && verdict.reason.contains(reason),
                "{}",
                verdict.reason
            );
        }
    }

    #[test]
    fn clusters() {
        let at = |id: Option<&str>| Endpoint {
            url: "u".into(),
            cluster: id.map(Into::into),
            instance: id.map(Into::into),
        };
        for (endpoints, status) in [
            (vec![], Skip),
            (vec![at(None)], Skip),
            (vec![at(Some("a")), at(None), at(Some("a"))], Pass),
            (vec![at(Some("a")), at(Some("b"))], Fail),
        ] {
            assert_eq!(
                check_single_cluster(&endpoints).status,
                status,
                "{endpoints:?}"
            );
        }
    }

    #[test]
    fn readiness() {
        let silent = MemberStatus {
            id: 3,
            status: None,
            error: Some("refused".into()),
        };
        for (nodes, status, expected) in [
            (vec![node(1, None, "", None)], Pass, "all"),
            (
                vec![
                    node(1, None, "", None),
                    node(2, None, "", Some("no leader")),
                ],
                Fail,
                "no leader",
            ),
            (
                vec![silent],
                Fail,
                "node 3 does not answer its peers: refused",
            ),
        ] {
            let verdict = judged(check_ready, &nodes);
            assert_eq!(verdict.status, status);
            assert!(verdict.reason.contains(expected), "{}", verdict.reason);
        }
    }

    #[test]
    fn equality() {
        let cases: [(&[(&str, &str)], Status); 4] = [
            (&[], Skip),
            (&[("node1", "0.1")], Pass),
            (&[("node1", "0.1"), ("node2", "0.1")], Pass),
            (&[("node1", "0.1"), ("node2", "0.2")], Fail),
        ];
        for (by_node, status) in cases {
            let by_node = by_node
                .iter()
                .map(|(node, value)| ((*node).to_owned(), (*value).to_owned()))
                .collect();
            assert_eq!(
                check_equal("version", &by_node, "fix").status,
                status,
                "{by_node:?}"
            );
        }
    }

    #[test]
    fn states_are_compared_at_one_index_only() {
        for (nodes, status) in [
            (
                vec![node(1, Some(5), "a", None), node(2, Some(5), "a", None)],
                Pass,
            ),
            (
                vec![node(1, Some(5), "a", None), node(2, Some(6), "b", None)],
                Skip,
            ),
            (
                vec![
                    node(1, Some(5), "a", None),
                    node(2, Some(5), "b", None),
                    node(3, Some(6), "c", None),
                ],
                Fail,
            ),
        ] {
            assert_eq!(judged(check_state, &nodes).status, status, "{nodes:?}");
        }
    }

    #[test]
    fn only_what_the_seconds_of_a_header_prove_counts() {
        // A correct clock can appear up to a second behind, and a slow answer widens the bounds.
        for (date, sent_at, received_at, status) in [
            (1000.0, 1000.2, 1000.3, Pass),
            (1000.0, 1000.9, 1001.2, Pass),
            (1002.0, 1000.2, 1000.3, Warn),
            (1002.0, 1000.2, 1003.3, Pass),
            (1005.0, 1000.2, 1000.3, Fail),
            (990.0, 1000.2, 1000.3, Fail),
        ] {
            let offsets = BTreeMap::from([(
                "node1".to_owned(),
                ClockOffset::from_date_header(date, sent_at, received_at),
            )]);
            assert_eq!(
                check_clock_skew(&offsets).status,
                status,
                "{date} {sent_at} {received_at}"
            );
        }

        let apart = BTreeMap::from([
            (
                "node1".to_owned(),
                ClockOffset::from_date_header(1002.5, 1000.0, 1000.1),
            ),
            (
                "node2".to_owned(),
                ClockOffset::from_date_header(997.0, 1000.0, 1000.1),
            ),
        ]);
        assert!(
            check_clock_skew(&apart)
                .reason
                .starts_with("node1 is at least 4."),
            "{}",
            check_clock_skew(&apart).reason
        );
        assert_eq!(check_clock_skew(&BTreeMap::new()).status, Skip);
    }
}
