//! S6: after a deletion is acknowledged, no node releases a signature of that key until it is
//! imported again, and the returned interchange covers every slashable signature that ever left.
//!
//! [`crate::oracle::key_events`] defines "after" across sockets. One exception is unavoidable: a
//! process frozen between its last check of the key and the write of the reply writes when it
//! thaws. So a node frozen across the acknowledgement is allowed one late reply for each thread
//! that can be at that point, and only to requests from before the freeze.

use super::Violation;
use super::s2::marks_gap;
use crate::oracle::{Content, Deletion, DeletionAck, Evidence, Fault, Release};
use std::num::NonZero;
use std::thread::available_parallelism;
use std::time::Duration;

/// Name in reports.
pub const NAME: &str = "S6";

/// Name of the faults by which a process is stopped and goes on later.
pub const FREEZE: &str = "freeze";

/// The status that every node must return for a deleted key.
const UNKNOWN_KEY: u16 = 404;

/// Reports signatures after an acknowledged deletion, signatures that the returned interchange does
/// not cover, and any node that was never seen to reject the key.
#[must_use]
pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let promised = evidence
        .deletions
        .iter()
        .filter_map(|one| Some((one, one.promise.as_ref()?)));
    let mut violations: Vec<Violation> = promised
        .flat_map(|(deletion, promise)| of_deletion(evidence, deletion, promise))
        .collect();
    if !evidence.deletions.is_empty() && evidence.not_healed.is_none() {
        violations.extend(nothing_shown(evidence));
    }
    violations
}

fn of_deletion(evidence: &Evidence, deletion: &Deletion, promise: &DeletionAck) -> Vec<Violation> {
    let end = deletion.ends_at(&evidence.imports).unwrap_or(Duration::MAX);
    let of_key = || {
        evidence
            .genuine()
            .filter(|one| one.validator == deletion.validator && one.at < end)
    };
    let mut violations: Vec<Violation> = late(&evidence.faults, promise.at, of_key())
        .into_iter()
        .map(|release| {
            let what = "a signature of a deleted key was released";
            Violation::new(
                NAME,
                what,
                vec![release.to_string(), line(deletion, promise)],
            )
        })
        .collect();
    let gaps =
        of_key().filter_map(|release| Some((release, marks_gap(release, &promise.marks, true)?)));
    violations.extend(gaps.map(|(release, gap)| {
        let shown = vec![
            release.to_string(),
            format!("{}: {gap}", line(deletion, promise)),
        ];
        Violation::new(
            NAME,
            "the returned interchange does not cover a signature",
            shown,
        )
    }));
    if promise.at < end {
        violations.extend(not_asked(evidence, deletion, promise, end));
    }
    violations
}

/// Signatures after an acknowledgement that no freeze explains.
pub(super) fn late<'e>(
    faults: &[Fault],
    promised_at: Duration,
    of_key: impl Iterator<Item = &'e Release>,
) -> Vec<&'e Release> {
    let mut late: Vec<&Release> = of_key.filter(|release| release.at > promised_at).collect();
    for fault in faults
        .iter()
        .filter(|fault| fault.name == FREEZE && spans(fault, promised_at))
    {
        let mut excused = available_parallelism().map_or(1, NonZero::get);
        late.retain(|release| {
            let may_be =
                fault.nodes.contains(&release.node) && release.sent_at <= fault.at && excused > 0;
            excused -= usize::from(may_be);
            !may_be
        });
    }
    late
}

fn spans(fault: &Fault, at: Duration) -> bool {
    fault.at <= at && fault.healed_at.is_none_or(|healed| at <= healed)
}

fn not_asked(
    evidence: &Evidence,
    deletion: &Deletion,
    promise: &DeletionAck,
    end: Duration,
) -> Vec<Violation> {
    let in_vain = |node: u64| {
        evidence.exchanges.iter().any(|one| {
            one.node == node
                && one.message.validator == deletion.validator
                && one.sent_at >= promise.at
                && one.answered_at().is_some_and(|at| at < end)
                && one.status() == Some(UNKNOWN_KEY)
        })
    };
    let silent = evidence.nodes.iter().filter(|node| !in_vain(**node));
    silent
        .map(|node| {
            let what =
                format!("node {node} was not seen to answer {UNKNOWN_KEY} after the deletion");
            Violation::new(NAME, what, vec![line(deletion, promise)])
        })
        .collect()
}

/// The check proves nothing if the key never signed or its deletion was never acknowledged.
fn nothing_shown(evidence: &Evidence) -> Option<Violation> {
    let is_shown = |deletion: &Deletion| {
        let of_key = || {
            evidence
                .genuine()
                .filter(|release| release.validator == deletion.validator)
        };
        let slashable = |release: &Release| !matches!(release.content, Content::Unslashable { .. });
        deletion.promise.is_some() && of_key().any(slashable) && !of_key().all(slashable)
    };
    let text = "no deletion was acknowledged for a key that had signed both blocks and attestations: \
         nothing was verified";
    (!evidence.deletions.iter().any(is_shown)).then(|| Violation::new(NAME, text, Vec::new()))
}

fn line(deletion: &Deletion, promise: &DeletionAck) -> String {
    let Deletion { node, sent_at, .. } = deletion;
    let sent = sent_at.as_secs_f64();
    let at = promise.at.as_secs_f64();
    format!(
        "DELETE through node {node} sent {sent:.3} s, acknowledged {at:.3} s with {:?}",
        promise.marks
    )
}

#[cfg(test)]
mod tests;
