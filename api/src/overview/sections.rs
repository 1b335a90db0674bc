//! The members, keys, archive and certificates of an overview.

use super::merge::answered;
use super::words::{agreeing, count, number, span};
use crate::app::App;
use crate::wire::{CertificateRow, ClusterStatus, Level, MemberRow, MemberStatus, Section};
use consigner_raft::{Member, NodeStatus, OutboxLevel};
use std::collections::{BTreeMap, BTreeSet};

const DAY_MS: u64 = 86_400_000;

/// The same thresholds as `consigner doctor` uses.
const CERTIFICATE_NOTICE_MS: u64 = 30 * DAY_MS;
const CERTIFICATE_WARNING_MS: u64 = 7 * DAY_MS;
const ARCHIVE_LAG_MAX_MS: u64 = 5 * 60_000;

/// Room for seven nodes and a few clients.
const CERTIFICATES_MAX: usize = 10;

/// One row per member. `known` supplies the names of members that did not respond.
pub(super) fn members(status: &ClusterStatus, known: &BTreeMap<u64, Member>) -> Vec<MemberRow> {
    let newest = answered(status).filter_map(|node| node.commit_index).max();
    let voters = answered(status)
        .find(|node| node.id == status.node)
        .map(|node| node.voters.as_slice());

    let row = |MemberStatus { id, status, error }: &MemberStatus| {
        let member = status
            .as_ref()
            .map(|node| &node.member)
            .or_else(|| known.get(id));
        let activity = status.as_ref().and_then(|node| node.activity.as_deref());
        MemberRow {
            id: *id,
            name: member.map_or_else(|| format!("node {id}"), |member| member.name.clone()),
            votes: voters.unwrap_or_default().contains(id),
            role: status.as_ref().map(|node| node.role),
            trouble: status.as_ref().map_or_else(|| error.clone(), not_signing),
            lag: status
                .as_ref()
                .and_then(|node| Some(newest?.saturating_sub(node.applied_index.unwrap_or(0)))),
            started_ms: activity.map(|activity| activity.since_ms),
            hour: activity.map(|activity| activity.minutes.values().copied().sum()),
        }
    };

    status.nodes.iter().map(row).collect()
}

/// Why a node does not sign, by the same rules as `/ready`.
fn not_signing(node: &NodeStatus) -> Option<String> {
    let none_open = (node.keys > 0 && node.description.keys_open == 0)
        .then(|| "none of its keys is open".to_owned());
    node.not_ready
        .clone()
        .or_else(|| node.description.not_ready.clone())
        .or(none_open)
}

/// The errors of a node's sealers.
pub(super) fn sealer_errors(node: &NodeStatus) -> Option<String> {
    let sealers = node.description.sealers.iter();
    let errors: Vec<String> = sealers
        .filter_map(|sealer| Some(format!("{}: {}", sealer.kind, sealer.error.as_ref()?)))
        .collect();
    (!errors.is_empty()).then(|| errors.join("; "))
}

pub(super) fn keys(status: &ClusterStatus, total: u64) -> Section {
    let waiting = |node: &NodeStatus| node.description.keys_waiting;
    let trouble = |node: &NodeStatus| {
        let state = match (waiting(node), sealer_errors(node)) {
            (0, None) => return None,
            (0, Some(errors)) => {
                format!("all open, but they would stay closed after a restart ({errors})")
            }
            (closed, None) => format!("{} closed", count(closed, "key")),
            (closed, Some(errors)) => format!("{} closed ({errors})", count(closed, "key")),
        };
        Some(format!("{}: {state}", node.member.name))
    };

    let details: Vec<String> = answered(status).filter_map(trouble).collect();
    let most_waiting = answered(status).map(waiting).max().unwrap_or(0);

    if most_waiting > 0 {
        let is_everywhere = answered(status).all(|node| waiting(node) > 0);
        let summary = format!(
            "{} {} for a sealer",
            count(most_waiting, "key"),
            agreeing(most_waiting, "waits", "wait")
        );
        return Section {
            level: if is_everywhere {
                Level::Critical
            } else {
                Level::Warning
            },
            summary,
            details,
        };
    }

    if !details.is_empty() {
        return Section {
            level: Level::Warning,
            summary: "A sealer fails".to_owned(),
            details,
        };
    }

    if total == 0 {
        return Section {
            level: Level::Notice,
            summary: "No keys".to_owned(),
            details,
        };
    }

    let kinds: BTreeSet<&str> = answered(status)
        .flat_map(|node| &node.description.sealers)
        .map(|s| &*s.kind)
        .collect();
    let details = vec![format!(
        "{} open on every node that answers. Sealer: {}.",
        count(total, "key"),
        Vec::from_iter(kinds).join(", ")
    )];
    Section {
        level: Level::Ok,
        summary: "No keys are waiting for a sealer".to_owned(),
        details,
    }
}

/// The archive section. The cursor is replicated, so this node's outbox shows the lag. Export
/// errors come from the members' reports, because only the leader knows why it cannot export.
pub(super) fn archive(app: &App, status: &ClusterStatus, now_ms: u64) -> Section {
    let outbox = app.cluster.outbox_status();
    let trouble = |node: &NodeStatus| {
        Some(format!(
            "{}: {}",
            node.member.name,
            node.activity.as_ref()?.export_trouble.as_ref()?
        ))
    };
    let mut troubles: Vec<String> = answered(status)
        .filter_map(trouble)
        .chain(outbox.faults)
        .collect();
    if outbox.healing.is_some() {
        troubles
            .push("Rows are missing on this node; it asks the other members for them.".to_owned());
    }

    let entries = format!(
        "{} {}",
        number(outbox.rows),
        agreeing(outbox.rows, "entry", "entries")
    );

    let lag_ms = outbox
        .oldest_ms
        .map_or(0, |oldest| now_ms.saturating_sub(oldest));
    let is_behind = app.archive.is_some() && lag_ms > ARCHIVE_LAG_MAX_MS;
    let is_full = matches!(outbox.level, OutboxLevel::High | OutboxLevel::Full);
    if is_full {
        troubles.push("Its rows take over 80 % of their share of this node's disk.".to_owned());
    }

    let level = if is_behind || !troubles.is_empty() {
        Level::Warning
    } else {
        Level::Ok
    };
    let summary = match &app.archive {
        _ if is_behind => format!("{} behind", span(lag_ms)),
        _ if level != Level::Ok => "Needs attention".to_owned(),
        Some(_) => "Up to date".to_owned(),
        None => "Kept on each node".to_owned(),
    };

    let place = match &app.archive {
        Some(archive) => format!(
            "{entries} waiting for Postgres at {}.",
            archive.status().database
        ),
        None => format!("{entries} on this node; no database is set."),
    };
    troubles.push(place);

    Section {
        level,
        summary,
        details: troubles,
    }
}

/// Each member's earliest-expiring certificate, and those of `clients`, given as owner, purpose and
/// expiry in Unix seconds.
pub(super) fn certificates(
    status: &ClusterStatus,
    clients: impl Iterator<Item = (String, String, i64)>,
    now_ms: u64,
) -> Vec<CertificateRow> {
    let nodes = answered(status).filter_map(|node| {
        let end = node.description.certificate.as_ref()?;
        Some((node.member.name.clone(), end.what.clone(), end.not_after))
    });

    let row = |(owner, what, not_after): (String, String, i64)| {
        let not_after_ms = u64::try_from(not_after).unwrap_or(0).saturating_mul(1_000);
        let level = match not_after_ms.saturating_sub(now_ms) {
            0..CERTIFICATE_WARNING_MS => Level::Warning,
            CERTIFICATE_WARNING_MS..CERTIFICATE_NOTICE_MS => Level::Notice,
            _ => Level::Ok,
        };
        CertificateRow {
            not_after_ms,
            owner,
            what,
            level,
        }
    };

    let soonest: BTreeSet<CertificateRow> = nodes.chain(clients).map(row).collect();
    soonest.into_iter().take(CERTIFICATES_MAX).collect()
}
