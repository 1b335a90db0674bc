//! The text report: grouped, one line per finding, with the fix below it.

use super::catalog::Group;
use super::report::{DoctorReport, Finding, Status};
use crate::wrap;

/// Columns of a line; longer texts are broken at spaces.
const WIDTH: usize = 116;

/// The column where reasons start.
const INDENT: usize = 6;

/// The warnings and failures of a report, or all of its findings.
pub fn render_report(report: &DoctorReport, all: bool, colour: bool) -> String {
    let mut findings = merge_across_nodes(&report.findings);
    findings.retain(|(finding, _)| all || matches!(finding.status, Status::Warn | Status::Fail));

    let mut lines = Vec::new();
    let mut group: Option<Group> = None;
    for (finding, scopes) in findings {
        if group != Some(finding.group) {
            lines.extend([String::new(), finding.group.title().to_owned()]);
            group = Some(finding.group);
        }
        lines.extend(render_finding(finding, &scopes, colour));
    }

    let summary = report.summary;
    lines.push(String::new());
    lines.push(format!(
        "{}: {} passed, {} warnings, {} failed, {} skipped",
        report.subject, summary.pass, summary.warn, summary.fail, summary.skip
    ));
    if !all {
        lines.push("--all shows every check.".to_owned());
    }

    lines.join("\n").trim_start().to_owned()
}

/// Merges findings that differ only in their node.
fn merge_across_nodes(findings: &[Finding]) -> Vec<(&Finding, Vec<&str>)> {
    let mut merged: Vec<(&Finding, Vec<&str>)> = Vec::new();
    for finding in findings {
        let same = merged.iter_mut().find(|(other, _)| {
            (other.id, other.status, &other.reason, &other.fix)
                == (finding.id, finding.status, &finding.reason, &finding.fix)
        });
        match same {
            Some((_, scopes)) => scopes.push(&finding.scope),
            None => merged.push((finding, vec![&finding.scope])),
        }
    }
    merged
}

fn render_finding(finding: &Finding, scopes: &[&str], colour: bool) -> Vec<String> {
    let word = finding.status.word();
    let word = if colour {
        format!("{}{word}{RESET}", colour_code(finding.status))
    } else {
        word.to_owned()
    };

    let mut lines = vec![format!(
        "{word}  {} ({}) [{}]",
        finding.problem.unwrap_or(finding.title),
        finding.id,
        scopes.join(", ")
    )];
    lines.extend(wrap_and_indent(&finding.reason));
    lines.extend(
        finding
            .fix
            .iter()
            .flat_map(|fix| wrap_and_indent(&format!("fix: {fix}"))),
    );
    lines
}

fn wrap_and_indent(text: &str) -> Vec<String> {
    wrap::words(text, INDENT, INDENT, WIDTH)
}

const RESET: &str = "\u{1b}[0m";

const fn colour_code(status: Status) -> &'static str {
    match status {
        Status::Pass => "\u{1b}[32m",
        Status::Warn => "\u{1b}[33m",
        Status::Fail => "\u{1b}[1;31m",
        Status::Skip => "\u{1b}[2m",
    }
}

#[cfg(test)]
mod tests {
    use super::super::catalog;
    use super::*;
    use crate::doctor::report::CheckResult;

    fn report() -> DoctorReport {
        let findings = vec![
            CheckResult::warn("swap on /dev/sda2", "swapoff")
                .into_finding(&catalog::SWAP, "machine"),
            CheckResult::pass("off").into_finding(&catalog::KEY_MANAGER, "node1"),
            CheckResult::pass("off").into_finding(&catalog::KEY_MANAGER, "node2"),
        ];
        DoctorReport::new("c.yaml".into(), findings)
    }

    #[test]
    fn what_is_the_same_on_all_nodes_is_said_once() {
        let expected = "Who may ask
PASS  Key manager off or protected (access.keymanager) [node1, node2]
      off

Machine and process
WARN  Swap is on, and may be unencrypted (host.swap) [machine]
      swap on /dev/sda2
      fix: swapoff

c.yaml: 2 passed, 1 warnings, 0 failed, 0 skipped";
        assert_eq!(render_report(&report(), true, false), expected);
    }

    #[test]
    fn only_what_is_wrong_is_shown_by_default() {
        let expected = "Machine and process
WARN  Swap is on, and may be unencrypted (host.swap) [machine]
      swap on /dev/sda2
      fix: swapoff

c.yaml: 2 passed, 1 warnings, 0 failed, 0 skipped
--all shows every check.";
        assert_eq!(render_report(&report(), false, false), expected);
    }

    #[test]
    fn colours_are_only_where_they_are_wanted() {
        assert!(!render_report(&report(), true, false).contains('\u{1b}'));
        assert!(render_report(&report(), true, true).contains("\u{1b}[33mWARN\u{1b}[0m"));
    }

    #[test]
    fn long_reasons_are_broken_at_spaces() {
        let long = "word ".repeat(60);
        let lines = wrap_and_indent(&long);
        assert!(lines.len() > 1 && lines.iter().all(|line| line.chars().count() <= WIDTH));
        assert_eq!(
            lines
                .iter()
                .map(|line| line.split_whitespace().count())
                .sum::<usize>(),
            60
        );
    }
}
