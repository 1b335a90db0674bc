//! Words what the first node of a restore gets, and has got.

use crate::cluster::backup::describe_maxima;
use crate::output::{self, cell};
use crate::progress::format_duration;
use consigner_raft::restore::{Combined, SourceReport};
use consigner_restore::first_node::{Administrators, RestoreReport};
use consigner_rules::PublicKey;
use std::num::NonZeroU64;
use std::time::Duration;

/// The most keys that the confirmation lists.
const LISTED_MAX: usize = 5;

/// A block outlasts a restore, so these keys need the operator afterwards.
pub(crate) fn describe_blocks(combined: &Combined) -> Option<String> {
    let count = combined.state.blocked_key_count();
    (count > 0).then(|| {
        format!(
            "{count} keys were blocked, because another signer was seen, and they stay blocked in the new \
             cluster. Once that signer is stopped, `consigner cluster resume` without --at-epoch has them \
             watched anew. Exclude keys that have moved to it with --deleted"
        )
    })
}

/// What the operator must confirm before keys are restored. Returns `None` if there are no keys,
/// or if the sources include every deletion.
pub(crate) fn describe_doubts(combined: &Combined, now_ms: u64) -> Option<String> {
    let keys: Vec<PublicKey> = combined
        .state
        .keys()
        .map(|sealed| sealed.public_key)
        .collect();
    let base = combined.reports.iter().find(|report| report.base)?;
    if keys.is_empty() || combined.knows_all_deletions(now_ms) {
        return None;
    }

    let listed: Vec<String> = keys
        .iter()
        .take(LISTED_MAX)
        .map(ToString::to_string)
        .collect();
    let omitted = keys.len().saturating_sub(LISTED_MAX);
    let omitted = if omitted == 0 {
        String::new()
    } else {
        format!(" and {omitted} more")
    };

    let count = keys.len();
    let name = &base.name;
    let age = format_duration(Duration::from_millis(now_ms.saturating_sub(base.newest_ms)));
    let successor = combined.superseded.as_ref().map(|successor| {
        format!(
            ". Cluster {} on {} has the same keys, and must be gone for good",
            successor.by, successor.host
        )
    });
    Some(format!(
        "{count} keys will be restored from {name}, which is {age} old: {}{omitted}. The new \
         cluster will sign with them. A key that was deleted since then may be signing elsewhere: \
         exclude it with --deleted{}",
        listed.join(" "),
        successor.unwrap_or_default()
    ))
}

/// What was restored, and from which sources.
pub(crate) fn describe(report: &RestoreReport) -> String {
    let RestoreReport {
        new_cluster,
        node,
        data_dir,
        keys,
        sealer,
        maxima,
        ..
    } = report;
    let old_cluster = old_cluster_name(report);

    let mut lines = vec![sources_table(report)];
    lines.push(format!("all sources together: {}", describe_maxima(maxima)));
    if let Some(shared) = report.shared_keys {
        lines.push(format!(
            "{shared} threshold keys have their histories back, but no shares yet"
        ));
    }
    let keys = keys.saturating_sub(report.shared_keys.map_or(0, NonZeroU64::get));
    lines.push(if report.sources.iter().any(|source| source.base) {
        format!(
            "{keys} keys were re-encrypted with the sealer {sealer}; tokens and join tokens \
                 were not restored"
        )
    } else {
        "no key and no policy was restored: load the keys from their key sources or with \
             `consigner keys import`; the restored histories will apply to those keys"
            .to_owned()
    });

    if let Some(administrators) = &report.administrators {
        lines.push(describe_administrators(administrators));
    }

    if !report.deleted_keys.is_empty() {
        let keys: Vec<String> = report
            .deleted_keys
            .iter()
            .map(ToString::to_string)
            .collect();
        lines.push(format!(
            "keys not restored, because they were deleted later: {}",
            keys.join(" ")
        ));
    }

    if !report.missing_keys.is_empty() {
        let keys: Vec<String> = report
            .missing_keys
            .iter()
            .map(ToString::to_string)
            .collect();
        let keys = keys.join(" ");
        lines.push(format!(
            "keys that the old cluster held but that no source contains; they cannot sign \
                 until you run `consigner keys import`: {keys}"
        ));
    }

    for validator in &report.ahead {
        lines.push(format!("warning: {validator}"));
    }

    lines.push(format!(
        "{}: cluster {new_cluster}, restored from {old_cluster}, with node {node} as its \
             only member",
        data_dir.display()
    ));
    lines.join("\n")
}

fn old_cluster_name(report: &RestoreReport) -> String {
    report
        .old_cluster
        .map_or_else(|| "the old cluster".to_owned(), |old| old.to_string())
}

fn sources_table(report: &RestoreReport) -> String {
    let row = |source: &SourceReport| {
        vec![
            source.name.clone(),
            describe_kind(source),
            cell(source.position.map(|position| position.index)),
            source.uncommitted.to_string(),
            source.maxima.validators.to_string(),
            cell(source.maxima.slot),
            cell(source.maxima.source),
            cell(source.maxima.target),
            source.raised.to_string(),
        ]
    };

    let head = [
        "SOURCE",
        "KIND",
        "INDEX",
        "UNAGREED",
        "HISTORIES",
        "SLOT",
        "SOURCE-EPOCH",
        "TARGET-EPOCH",
        "RAISED",
    ];
    output::escaped_table(&head, report.sources.iter().map(row))
}

pub(super) fn next_steps(report: &RestoreReport) -> Vec<String> {
    let config = output::shell_path(&report.config);
    let mut steps = vec![format!(
        "make sure that no node of {} ever starts again: revoke its access to KMS or Vault, \
             lock its disks and its key file away. Keep the old disks until the new cluster is \
             signing",
        old_cluster_name(report)
    )];
    steps.extend(report.owner_warning.clone());
    steps.push(format!("consigner run --config {config}"));

    let resume_hint =
        "the cluster does not sign until you run: consigner cluster resume --at-epoch";
    let scheduled_start = report.signs_from_epoch.zip(report.wait.as_ref());
    steps.push(match (scheduled_start, report.earliest_epoch) {
        (Some((epoch, wait)), _) => format!("it signs from epoch {epoch} on, {wait}"),
        (None, Some(earliest)) => format!(
            "{resume_hint} now (instead of `now`, you can give any epoch from {earliest} on)"
        ),
        (None, None) => {
            format!("{resume_hint} now (this requires a correct clock and genesis-time)")
        }
    });

    steps.push(
        "add the other nodes: consigner cluster join-token and consigner cluster add, once \
             per node"
            .to_owned(),
    );
    if report.shared_keys.is_some() {
        steps.push(
            "once all nodes have joined, run `consigner keys delete`, `history import` and `cluster resume`, \
             because the holders know nothing of --deleted, --interchange and the floor. Then give the \
             threshold keys their shares: consigner keys repair --old-holders-stopped"
                .to_owned(),
        );
    }
    steps
}

fn describe_kind(source: &SourceReport) -> String {
    let SourceReport {
        kind,
        base,
        diverged,
        ..
    } = source;
    format!(
        "{kind}{}{}",
        if *base { ", base" } else { "" },
        if *diverged { ", other digest" } else { "" }
    )
}

fn describe_administrators(administrators: &Administrators) -> String {
    let describe_restriction = |prefix: &str, allowed: &Option<Vec<String>>| {
        allowed.as_ref().map_or_else(String::new, |allowed| {
            format!(", {prefix} {}", allowed.join(", "))
        })
    };
    let hosts = describe_restriction("when connecting to the hosts", &administrators.hosts);
    let addresses = describe_restriction("from", &administrators.addresses);
    let retired = Some(administrators.retired.clone()).filter(|names| !names.is_empty());
    let retired = describe_restriction("and without the retired", &retired);
    format!(
        "administrated by {}{hosts}{addresses}{retired}; use --policy to apply a different policy",
        administrators.clients.join(", ")
    )
}
