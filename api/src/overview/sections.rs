//! The members, sidecars, keys, backup, archive and certificates of an overview.

use crate::app::App;
use consigner_status::{Member, NodeStatus, OutboxLevel};
use consigner_wire::client_paths::ClientPaths;
use consigner_wire::cluster_health::{
    ARCHIVE_LAG_MAX_S, CERTIFICATE_RENEW_DAYS, CERTIFICATE_URGENT_DAYS, ClusterHealth,
    failed_sealers,
};
use consigner_wire::holder_health::HolderHealth;
use consigner_wire::words::{count, format_duration, format_relative, number, singular_or_plural};
use consigner_wire::{CertificateRow, ClusterStatus, Level, MemberRow, Section};
use std::collections::{BTreeMap, BTreeSet};

const DAY_MS: u64 = 86_400_000;

/// The timer takes a backup each day, and has two hours for it.
const BACKUP_AGE_MAX_MS: u64 = DAY_MS + DAY_MS / 12;

/// Room for seven nodes and a few clients.
const CERTIFICATES_MAX: usize = 10;

/// One row per member. `known` supplies the names of members that did not respond.
pub(super) fn members(health: &ClusterHealth<'_>, known: &BTreeMap<u64, Member>) -> Vec<MemberRow> {
    let mut rows = Vec::new();
    for member in &health.members {
        let id = member.id;
        let advertised = member.report.map(|node| &node.member).or(known.get(&id));
        let activity = member.report.and_then(|node| node.activity.as_deref());

        rows.push(MemberRow {
            id,
            name: advertised.map_or_else(|| format!("node {id}"), |member| member.name.clone()),
            host: advertised.map(|member| consigner_base::host::of(&member.peer_addr).to_owned()),
            votes: member.is_voter,
            role: member.report.map(|node| node.role),
            trouble: member.readiness.reason().map(str::to_owned),
            lag: member.lag,
            started_ms: activity.map(|activity| activity.since_ms),
            hour: activity.map(|activity| activity.minutes.values().copied().sum()),
        });
    }

    rows
}

pub(super) fn sidecars(clients: &[ClientPaths]) -> Section {
    let lacking = clients
        .iter()
        .filter(|paths| !paths.missed.is_empty())
        .count() as u64;
    let (level, summary) = match clients.iter().map(ClientPaths::level).max() {
        None => (Level::Notice, "None is known to run".to_owned()),
        Some(Level::Ok) => (Level::Ok, format!("{} running", clients.len())),
        Some(level) => {
            let verb = singular_or_plural(lacking, "misses", "miss");
            (
                level,
                format!("{lacking} of {} {verb} a node", clients.len()),
            )
        }
    };
    Section {
        level,
        summary,
        details: clients.iter().map(ClientPaths::describe).collect(),
    }
}

/// A node forgets its backups when it restarts, so the lack of one is no warning.
pub(super) fn backup(status: &ClusterStatus, now_ms: u64) -> Section {
    let newest = status
        .reports()
        .filter_map(|node| node.description.last_backup_ms)
        .max();
    let (level, summary) = match newest {
        None => (
            Level::Notice,
            "None since the reachable nodes started".to_owned(),
        ),
        Some(taken_ms) => {
            let is_old = now_ms.saturating_sub(taken_ms) > BACKUP_AGE_MAX_MS;
            let level = if is_old { Level::Notice } else { Level::Ok };
            (
                level,
                format!("Taken {}", format_relative(taken_ms.min(now_ms), now_ms)),
            )
        }
    };
    Section {
        level,
        summary,
        details: Vec::new(),
    }
}

/// The errors of a node's sealers.
fn sealer_errors(node: &NodeStatus) -> Option<String> {
    let errors: Vec<String> = failed_sealers(node)
        .map(|(kind, error)| format!("{kind}: {error}"))
        .collect();
    (!errors.is_empty()).then(|| errors.join("; "))
}

/// Describes a node's closed keys and failing sealers, if it has any.
fn key_problem(node: &NodeStatus) -> Option<String> {
    let state = match (node.description.keys_waiting, sealer_errors(node)) {
        (0, None) => return None,
        (0, Some(errors)) => {
            format!(
                "all keys are open now, but the node would fail to unseal them after a restart \
                 ({errors})"
            )
        }
        (closed, None) => format!("{} closed", count(closed, "key")),
        (closed, Some(errors)) => format!("{} closed ({errors})", count(closed, "key")),
    };

    Some(format!("{}: {state}", node.member.name))
}

/// The keys section, for a cluster that holds `total` keys.
pub(super) fn keys(status: &ClusterStatus, holders: Option<&HolderHealth>, total: u64) -> Section {
    let details: Vec<String> = status.reports().filter_map(key_problem).collect();
    let waiting_per_node: Vec<_> = status
        .reports()
        .map(|node| node.description.keys_waiting)
        .collect();
    let most_waiting = waiting_per_node.iter().copied().max().unwrap_or(0);

    if most_waiting > 0 {
        let affects_every_node = !waiting_per_node.contains(&0);
        let summary = format!(
            "{} {} for a sealer",
            count(most_waiting, "key"),
            singular_or_plural(most_waiting, "waits", "wait")
        );
        return Section {
            level: if affects_every_node {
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
            summary: "A sealer is failing".to_owned(),
            details,
        };
    }

    if total == 0 && holders.is_none() {
        return Section {
            level: Level::Notice,
            summary: "No keys".to_owned(),
            details,
        };
    }

    let kinds: BTreeSet<&str> = status
        .reports()
        .flat_map(|node| &node.description.sealers)
        .map(|sealer| sealer.kind.as_str())
        .collect();
    let sealer = format!(
        "Sealer: {}.",
        kinds.into_iter().collect::<Vec<_>>().join(", ")
    );
    if let Some(holders) = holders {
        return shares(status, holders, sealer);
    }

    let details = vec![format!(
        "{} open on every node that answers. {sealer}",
        count(total, "key")
    )];
    Section {
        level: Level::Ok,
        summary: "No keys are waiting for a sealer".to_owned(),
        details,
    }
}

/// The keys section of a cluster with threshold keys. Higher levels are for sealers.
fn shares(status: &ClusterStatus, holders: &HolderHealth, sealer: String) -> Section {
    let of_node = |node: &NodeStatus| {
        let holder = node.description.holder.as_ref()?;
        Some(format!(
            "{}: {} for {}.",
            node.member.name,
            count(holder.open, "share"),
            count(holder.keys, "key")
        ))
    };
    let is_complete = holders.available == holders.holders && holders.findings.is_empty();
    Section {
        level: if is_complete {
            Level::Ok
        } else {
            Level::Notice
        },
        summary: format!(
            "Split: {} of {} holders can sign, and {} must",
            holders.available, holders.holders, holders.needed
        ),
        details: status
            .reports()
            .filter_map(of_node)
            .chain([sealer])
            .collect(),
    }
}

/// The archive section. The cursor is replicated, so this node's outbox shows the lag. Export
/// errors come from the members' reports, because only the leader knows why it cannot export.
pub(super) fn archive(app: &App, status: &ClusterStatus, now_ms: u64) -> Section {
    let outbox = app.cluster.outbox_status();

    let mut details = Vec::new();
    for node in status.reports() {
        let activity = node.activity.as_deref();
        if let Some(error) = activity.and_then(|activity| activity.export_trouble.as_ref()) {
            details.push(format!("{}: {error}", node.member.name));
        }
    }
    details.extend(outbox.faults);
    if outbox.healing.is_some() {
        details.push(
            "Rows are missing on this node; it is requesting them from the other members."
                .to_owned(),
        );
    }

    let entries = format!(
        "{} {}",
        number(outbox.rows),
        singular_or_plural(outbox.rows, "entry", "entries")
    );

    let lag_ms = outbox
        .oldest_ms
        .map_or(0, |oldest| now_ms.saturating_sub(oldest));
    let is_behind = app.archive.is_some() && lag_ms > ARCHIVE_LAG_MAX_S * 1_000;
    let is_full = matches!(outbox.level, OutboxLevel::High | OutboxLevel::Full);
    if is_full {
        details.push(
            "Archive rows use more than 80 % of the disk space allowed for them on this node."
                .to_owned(),
        );
    }

    let level = if is_behind || !details.is_empty() {
        Level::Warning
    } else {
        Level::Ok
    };
    let summary = match &app.archive {
        _ if is_behind => format!("{} behind", format_duration(lag_ms)),
        _ if level != Level::Ok => "Needs attention".to_owned(),
        Some(_) => "Up to date".to_owned(),
        None => "Kept on each node".to_owned(),
    };

    let backlog = match &app.archive {
        Some(archive) => format!(
            "{entries} waiting for Postgres at {}.",
            archive.status().database
        ),
        None => format!("{entries} on this node; no database is set."),
    };
    details.push(backlog);

    Section {
        level,
        summary,
        details,
    }
}

/// Each member's earliest-expiring certificate, and those of `clients`, given as owner, purpose and
/// expiry in Unix seconds.
pub(super) fn certificates(
    status: &ClusterStatus,
    clients: impl Iterator<Item = (String, String, i64)>,
    now_ms: u64,
) -> Vec<CertificateRow> {
    let nodes = status.reports().filter_map(|node| {
        let expiry = node.description.certificate.as_ref()?;
        Some((
            node.member.name.clone(),
            expiry.what.clone(),
            expiry.not_after,
        ))
    });

    let to_row = |(owner, what, not_after): (String, String, i64)| {
        let not_after_ms = u64::try_from(not_after).unwrap_or(0).saturating_mul(1_000);
        let days_left = not_after_ms.saturating_sub(now_ms) / DAY_MS;
        let level = if days_left < u64::from(CERTIFICATE_URGENT_DAYS) {
            Level::Warning
        } else if days_left < u64::from(CERTIFICATE_RENEW_DAYS) {
            Level::Notice
        } else {
            Level::Ok
        };
        CertificateRow {
            not_after_ms,
            owner,
            what,
            level,
        }
    };

    let soonest: BTreeSet<CertificateRow> = nodes.chain(clients).map(to_row).collect();
    soonest.into_iter().take(CERTIFICATES_MAX).collect()
}
