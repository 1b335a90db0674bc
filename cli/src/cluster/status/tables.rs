//! The members as one short table for a terminal, or as three with every column.

use crate::output::{self, cell};
use crate::overview::join_escaped;
use consigner_base::time;
use consigner_status::{Description, NodeStatus};
use consigner_wire::cluster_health::{ClusterHealth, MemberHealth, Readiness, failed_sealers};
use std::collections::BTreeMap;

/// One table that fits `width`. Its longest cells are shortened as far as that needs.
pub(super) fn compact(health: &ClusterHealth<'_>, width: usize) -> String {
    let head = [
        "NODE", "NAME", "ROLE", "READY", "LAG", "KEYS", "DISK", "VERSION", "RULES",
    ];
    let rows: Vec<_> = health.members.iter().map(compact_row).collect();

    let with_cells_up_to = |length| {
        let shorten_row =
            |row: &Vec<String>| row.iter().map(|cell| shorten(cell, length)).collect();
        output::table(&head, &rows.iter().map(shorten_row).collect::<Vec<_>>())
    };
    (1..=width)
        .rev()
        .map(with_cells_up_to)
        .find(|table| table.lines().all(|line| line.chars().count() <= width))
        .unwrap_or_default()
}

fn compact_row(member: &MemberHealth<'_>) -> Vec<String> {
    let Some(status) = member.report else {
        return vec![member.id.to_string(), "no answer".to_owned()];
    };

    let is_ready = member.readiness == Readiness::Ready;
    let disk = status.description.disk_used_percent;
    vec![
        status.id.to_string(),
        join_escaped(&[&status.member.name]),
        format!("{:?}", status.role).to_lowercase(),
        if is_ready { "yes" } else { "no" }.to_owned(),
        cell(member.lag),
        status.keys.to_string(),
        cell(disk.map(|percent| format!("{percent} %"))),
        join_escaped(&[&status.version]),
        format!("{} of {}", status.rules, status.rules_max),
    ]
}

/// Leaves out the middle, because the names of nodes differ at their start or at their end.
fn shorten(text: &str, length: usize) -> String {
    let letters: Vec<_> = text.chars().collect();
    if letters.len() <= length {
        return text.to_owned();
    }

    let start = &letters[..length / 2];
    let end = &letters[letters.len() - (length - 1) / 2..];
    start.iter().chain(&['…']).chain(end).collect()
}

/// Three tables: each member's Raft state, process and timing.
pub(super) fn wide(health: &ClusterHealth<'_>, now: i64) -> String {
    let raft_head = [
        "NODE", "NAME", "ROLE", "TERM", "LOG", "COMMIT", "APPLIED", "LAG", "SNAPSHOT", "KEYS",
        "DIGEST", "READY",
    ];
    let process_head = [
        "NODE",
        "VERSION",
        "RULES",
        "BOOT",
        "SEALERS",
        "ARCHIVE",
        "CERTIFICATE",
        "DISK",
    ];
    let timing_head = ["NODE", "LEASE", "WRITE", "ROUND TRIPS", "TIMEOUTS"];

    let members = &health.members;
    let raft_rows: Vec<_> = members.iter().map(raft_row).collect();
    let process_rows: Vec<_> = members
        .iter()
        .map(|member| process_row(member, now))
        .collect();
    let timing_rows: Vec<_> = health.reports().map(timing_row).collect();

    [
        output::table(&raft_head, &raft_rows),
        output::table(&process_head, &process_rows),
        output::table(&timing_head, &timing_rows),
    ]
    .join("\n\n")
}

fn raft_row(member: &MemberHealth<'_>) -> Vec<String> {
    let Some(status) = member.report else {
        return vec![member.id.to_string(), "no answer".to_owned()];
    };

    let is_ready = member.readiness == Readiness::Ready;
    vec![
        status.id.to_string(),
        status.member.name.clone(),
        format!("{:?}", status.role).to_lowercase(),
        status.term.to_string(),
        cell(status.last_log_index),
        cell(status.commit_index),
        cell(status.applied_index),
        cell(member.lag),
        cell(status.snapshot_index),
        status.keys.to_string(),
        status.digest.chars().take(14).collect(),
        if is_ready { "yes" } else { "no" }.to_owned(),
    ]
}

fn process_row(member: &MemberHealth<'_>, now: i64) -> Vec<String> {
    let Some(status) = member.report else {
        return vec![member.id.to_string(), "no answer".to_owned()];
    };
    let Description {
        certificate,
        disk_used_percent,
        ..
    } = &status.description;

    let certificate = certificate.as_ref().map(|expiry| {
        format!(
            "{}, {} d ({})",
            time::format_secs(expiry.not_after),
            (expiry.not_after - now).div_euclid(86_400),
            expiry.what
        )
    });
    let disk = disk_used_percent.map(|percent| format!("{percent} %"));

    vec![
        status.id.to_string(),
        status.version.clone(),
        format!("{} of {}", status.rules, status.rules_max),
        status.boot_counter.to_string(),
        sealers_cell(status),
        status.outbox_rows.to_string(),
        cell(certificate),
        cell(disk),
    ]
}

fn timing_row(status: &NodeStatus) -> Vec<String> {
    let Description {
        lease_us,
        disk_write_us,
        round_trips_us,
        timeouts_us,
        ..
    } = &status.description;

    let id = Some(status.id.to_string());
    let cells = [
        id,
        lease_us.map(format_millis),
        disk_write_us.map(format_millis),
        format_times_by_node(round_trips_us),
        format_times_by_node(timeouts_us),
    ];
    cells.map(cell).into()
}

fn format_millis(micros: u64) -> String {
    format!("{}.{} ms", micros / 1_000, micros % 1_000 / 100)
}

fn format_times_by_node(times_us: &BTreeMap<u64, u64>) -> Option<String> {
    let entries: Vec<String> = times_us
        .iter()
        .map(|(node, micros)| format!("{node}: {}", format_millis(*micros)))
        .collect();
    (!entries.is_empty()).then(|| entries.join(", "))
}

fn sealers_cell(node: &NodeStatus) -> String {
    let failed: Vec<String> = failed_sealers(node)
        .map(|(kind, _)| format!("{kind} fails"))
        .collect();

    if node.description.sealers.is_empty() {
        "-".to_owned()
    } else if failed.is_empty() {
        "ok".to_owned()
    } else {
        failed.join("; ")
    }
}
