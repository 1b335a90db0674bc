//! Checks one node's status report against the other nodes, and against the holders key by key.
//!
//! With threshold keys no single host is trusted, so one node's report is not enough to allow a restart.

use consigner_base::error::one_line;
use consigner_client::cross_check::{self, ListedHost, View};
use consigner_client::{CallError, CheckedClient};
use consigner_rules::threshold::census::Custody;
use consigner_status::{HoldsStatus, NodeStatus};
use consigner_wire::cluster_health::ClusterHealth;
use consigner_wire::holder_health::{CORRECT_FLOORS, REPAIR, STRAYS};
use consigner_wire::{ClusterStatus, Finding, Level};

/// Whether the nodes report nothing that forbids a restart.
pub(super) fn are_nodes_healthy(status: &ClusterStatus) -> bool {
    let health = ClusterHealth::of(status);
    health.ready_count() == health.members.len()
        && health.floor_alert.is_none()
        && !health.holds.is_some_and(HoldsStatus::needs_operator)
        && health
            .other_signer_finding()
            .is_none_or(|finding| finding.level < Level::Critical)
        && health
            .holders
            .as_ref()
            .is_none_or(|holder| holder.spare() > 0)
}

/// Returns the problems that the other nodes and the holders show in a report that looks healthy, the worst
/// first. Any finding above a notice forbids a restart.
pub(super) async fn check(client: &CheckedClient, status: &ClusterStatus) -> Vec<Finding> {
    if !client.has_threshold_keys() {
        return Vec::new();
    }

    let agrees =
        |other: &ClusterStatus| are_nodes_healthy(other) && key_counts(other) == key_counts(status);
    match cross_check::confirm_status(client, agrees).await {
        Ok(()) => {}
        Err(CallError::NoHolderList(reason)) => return vec![unchecked(Level::Notice, reason)],
        Err(error) => {
            return vec![unchecked(
                Level::Warning,
                format!("It comes from node {}: {}", status.node, one_line(&error)),
            )];
        }
    }

    let has_strays = ClusterHealth::of(status)
        .holders
        .is_some_and(|holder| holder.has_strays);
    match View::fetch(client, &[]).await {
        Ok(view) if view.is_forbidden() => vec![unchecked(
            Level::Notice,
            "This certificate may not ask them".to_owned(),
        )],
        Ok(view) => {
            let mut findings = judge(&view, status);
            findings.extend(find_longer_wait(client, status).await);
            findings
        }
        // A refusal is only a notice unless holders have keys that the log lacks. In that case a member may
        // have forged the policy to hide them.
        Err(error) if error.is_forbidden() && !has_strays => {
            vec![unchecked(Level::Notice, one_line(&error))]
        }
        Err(error) => vec![unchecked(Level::Warning, one_line(&error))],
    }
}

fn key_counts(status: &ClusterStatus) -> Vec<impl PartialEq + use<>> {
    let counts = |node: &NodeStatus| {
        (
            node.id,
            node.keys,
            node.description.keys_open,
            node.description.holder.clone(),
        )
    };
    status.reports().map(counts).collect()
}

fn judge(view: &View, status: &ClusterStatus) -> Vec<Finding> {
    // A holder accepts a new administrator only after a restart, and a new holder is listed before it runs.
    // Neither may forbid a restart, so a node counts as silent only if its holder is listed and has not refused
    // this administrator.
    let hosts = view.hosts();
    let not_asked = status
        .reports()
        .filter(|node| hosts.iter().all(|host| host.node != Some(node.id)));
    let (silent, vouched_for): (Vec<_>, Vec<_>) = not_asked.partition(|node| {
        hosts
            .iter()
            .any(|host| is_host_of(host, node) && !host.is_forbidden)
    });

    let mut findings: Vec<_> = find_dispute(view).into_iter().collect();
    findings.extend(find_key_without_spare(view, vouched_for.len()));
    findings.extend(find_new_holder(view));
    let mut doubts: Vec<_> = silent
        .iter()
        .map(|node| format!("No holder answers for node {}", node.id))
        .collect();
    doubts.extend(view.doubts());
    if !doubts.is_empty() {
        let level = if silent.is_empty() {
            Level::Notice
        } else {
            Level::Warning
        };
        findings.push(unchecked(level, doubts.join("; ")));
    }
    findings
}

async fn find_longer_wait(client: &CheckedClient, status: &ClusterStatus) -> Option<Finding> {
    let times = status.reports().flat_map(|node| &node.description.time);
    let logged = times
        .filter_map(|time| time.last_floor)
        .min_by_key(|floor| floor.target);
    Some(Finding {
        level: Level::Notice,
        what: "the holders sign no votes or blocks yet".to_owned(),
        why: format!(
            "Whatever the log's floor says, {}",
            cross_check::resume::longer_wait(client, logged).await?
        ),
        cure: "Wait, or run `consigner cluster resume --at-epoch now --beacon-url URL`.".to_owned(),
    })
}

fn is_host_of(host: &ListedHost<'_>, node: &NodeStatus) -> bool {
    host.name.trim_end_matches("-api") == node.member.name
}

fn find_dispute(view: &View) -> Option<Finding> {
    let strays = view.select(|key| key.custody() == Custody::Stray);
    let (what, keys) = if strays.is_empty() {
        (
            "the hosts disagree about some keys",
            view.select(|key| key.dispute().is_some()),
        )
    } else {
        (STRAYS, strays)
    };
    Some(Finding {
        level: Level::Warning,
        what: what.to_owned(),
        why: format!(
            "There are {} such keys, among them {}",
            keys.len(),
            keys.first()?
        ),
        cure: "`consigner keys list` names them, and says what to do.".to_owned(),
    })
}

fn find_key_without_spare(view: &View, vouched_for: usize) -> Option<Finding> {
    let at_risk = view.select(|key| {
        key.custody().is_logged() && key.spare_holders(vouched_for).unwrap_or(0) == 0
    });
    let key = at_risk.first()?;
    Some(Finding {
        level: Level::Warning,
        what: "some keys have no holder to spare".to_owned(),
        why: format!(
            "{} keys would not attest during a restart, among them {key}",
            at_risk.len()
        ),
        cure: if view.keys()[key].has_stuck_floor() {
            CORRECT_FLOORS
        } else {
            REPAIR
        }
        .to_owned(),
    })
}

fn find_new_holder(view: &View) -> Option<Finding> {
    let mut nodes = view.hosts().into_iter().filter_map(|host| host.node);
    let wait = nodes.find_map(|node| view.wait_before_stop(&[node]))?;
    Some(Finding {
        level: Level::Notice,
        what: "no holder is to spare yet".to_owned(),
        why: format!("If another one stopped, duties would be lost: {wait}"),
        cure: "Wait, and ask with --may-stop before you stop a node.".to_owned(),
    })
}

fn unchecked(level: Level, why: String) -> Finding {
    Finding {
        level,
        what: "not all holders have confirmed this report".to_owned(),
        why,
        cure: "Only an operator's `consigner keys list` shows that a key cannot sign here."
            .to_owned(),
    }
}
