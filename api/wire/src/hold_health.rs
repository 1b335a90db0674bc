//! Judges doppelganger protection from the members' reports.

use crate::words::count;
use crate::{Finding, Level};
use consigner_rules::command::RULES_WITH_HOLDS;
use consigner_rules::hold::protection::Wish;
use consigner_status::{GroupState, GroupStatus, HoldsStatus, NodeStatus};
use std::collections::BTreeMap;

const NAME_BEACON_NODES: &str = "Name your beacon nodes in beacon.url (`consigner init update --beacon-url URL` and `consigner \
     apply`, or CONSIGNER_BEACON_URL), or opt out with cluster.doppelganger-protection: false \
     (--no-doppelganger-protection).";

/// What keeps the keys of this group silent.
pub fn group_problem(group: &GroupStatus) -> String {
    let validators = count(group.keys, "validator");
    match (group.state, &group.until) {
        (GroupState::Blocked, _) => format!("another signer blocks {validators}"),
        (GroupState::Waiting, Some(until)) => {
            format!("doppelganger protection holds {validators} until {until} at the earliest")
        }
        (GroupState::Waiting | GroupState::Overdue, _) => {
            format!("doppelganger protection has held {validators} for too long")
        }
    }
}

/// One finding for each group of held keys, the most urgent first.
#[must_use]
pub fn hold_findings(holds: &HoldsStatus) -> Vec<Finding> {
    let finding = |group: &GroupStatus| Finding {
        level: match group.state {
            GroupState::Waiting => Level::Warning,
            GroupState::Overdue | GroupState::Blocked => Level::Critical,
        },
        what: group_problem(group),
        why: format!("They are {}", group.why),
        cure: group.cure.clone(),
    };
    holds.groups.iter().map(finding).collect()
}

/// What would keep a hold from beginning or from ending, and forks on which a beacon node disagrees.
pub fn beacon_findings<'a>(reports: impl Iterator<Item = &'a NodeStatus>) -> Vec<Finding> {
    let mut without_urls = Vec::new();
    let mut problems: BTreeMap<&str, (&str, Vec<&str>)> = BTreeMap::new();
    let mut schedules: BTreeMap<&str, &str> = BTreeMap::new();
    let mut is_awaited = false;
    for node in reports {
        let beacon = node.description.beacon.as_ref();
        let Some(beacon) = beacon.filter(|beacon| beacon.wish == Wish::On) else {
            continue;
        };
        is_awaited |= node.rules >= RULES_WITH_HOLDS
            && node.keys > 0
            && !node.description.holds.is_on
            && !beacon.has_usable_node();
        if beacon.nodes.is_empty() {
            without_urls.push(node.member.name.as_str());
        }
        for beacon_node in &beacon.nodes {
            if let Some(difference) = &beacon_node.other_schedule {
                schedules.insert(&beacon_node.name, difference);
            }
            if let Some(problem) = &beacon_node.problem {
                let (_, members) = problems
                    .entry(&beacon_node.name)
                    .or_insert((problem, Vec::new()));
                members.push(&node.member.name);
            }
        }
    }

    let mut findings = Vec::new();
    let mut warn = |what: String, why: &str, cure: &str| {
        findings.push(Finding {
            level: Level::Warning,
            what,
            why: why.to_owned(),
            cure: cure.to_owned(),
        });
    };
    if is_awaited {
        warn(
            "doppelganger protection is not on yet".to_owned(),
            "No beacon node has answered. The keys sign on, but nothing looks for a second signer after \
             an outage. The cluster takes no new key, nor one that returns to its key source",
            NAME_BEACON_NODES,
        );
    } else if !without_urls.is_empty() {
        warn(
            format!("no beacon node is named on {}", without_urls.join(", ")),
            "Without one, keys that are held after an import or an outage never start by themselves",
            NAME_BEACON_NODES,
        );
    }
    for (name, (problem, members)) in problems {
        warn(
            format!(
                "{} cannot use the beacon node at {name}",
                members.join(", ")
            ),
            problem,
            "Running keys need no beacon node, but held keys start only with one. Mend it or the route \
             to it, or correct beacon.url (`consigner init update --beacon-url URL`).",
        );
    }
    for (name, difference) in schedules {
        warn(
            format!("the beacon node at {name} has another schedule of forks"),
            &format!("Its duties may be refused from that fork on: {difference}"),
            "Upgrade whichever is outdated, or give the nodes a network file with the fork \
             (docs/runbooks/fork.md).",
        );
    }
    findings
}
