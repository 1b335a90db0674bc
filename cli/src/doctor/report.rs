//! Check results, findings, and the report with its stable JSON form.

use super::catalog::{CHECKS, Check, Group};
use consigner_node::config::Diagnostics;
use serde::Serialize;

/// The outcome of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Status {
    /// Meets the guidelines.
    Pass,
    /// The check could not be made; the reason says why.
    Skip,
    /// Allowed but weaker than it could be, or not visible from here.
    Warn,
    /// Violates the guidelines.
    Fail,
}

impl Status {
    /// The word in the text report.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Pass => "PASS",
            Self::Skip => "SKIP",
            Self::Warn => "WARN",
            Self::Fail => "FAIL",
        }
    }
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckResult {
    pub status: Status,
    /// The observation behind the status.
    pub reason: String,
    /// The fix; set for WARN and FAIL.
    pub fix: Option<String>,
    /// Whether `--strict` accepts it.
    pub passes_strict: bool,
}

impl CheckResult {
    /// Meets the guidelines.
    pub fn pass(reason: impl Into<String>) -> Self {
        Self {
            status: Status::Pass,
            reason: reason.into(),
            fix: None,
            passes_strict: true,
        }
    }

    /// Not checked, with the reason.
    pub fn skip(reason: impl Into<String>) -> Self {
        Self {
            status: Status::Skip,
            reason: reason.into(),
            fix: None,
            passes_strict: true,
        }
    }

    /// Weaker than it could be, and how to fix it. As in `config check`, `--strict` accepts a
    /// reason that ends with [`Diagnostics::NOT_STRICT`].
    pub fn warn(reason: impl Into<String>, fix: impl Into<String>) -> Self {
        let reason: String = reason.into();
        Self {
            status: Status::Warn,
            passes_strict: reason.ends_with(Diagnostics::NOT_STRICT),
            reason,
            fix: Some(fix.into()),
        }
    }

    /// Violates the guidelines, with the fix.
    pub fn fail(reason: impl Into<String>, fix: impl Into<String>) -> Self {
        Self {
            status: Status::Fail,
            passes_strict: false,
            reason: reason.into(),
            fix: Some(fix.into()),
        }
    }

    /// Joins the results that have the worst status; if all pass, the reason is `pass_reason`.
    pub fn worst_of(
        results: impl IntoIterator<Item = Self>,
        pass_reason: impl Into<String>,
    ) -> Self {
        let results: Vec<Self> = results.into_iter().collect();
        let status = results
            .iter()
            .map(|result| result.status)
            .max()
            .unwrap_or(Status::Pass);
        if status == Status::Pass {
            return Self::pass(pass_reason);
        }

        let passes_strict = results.iter().all(|result| result.passes_strict);
        let mut reasons = Vec::new();
        let mut fixes = Vec::new();
        for result in results.into_iter().filter(|result| result.status == status) {
            if !reasons.contains(&result.reason) {
                reasons.push(result.reason);
            }
            fixes.extend(result.fix.filter(|fix| !fixes.contains(fix)));
        }

        let fix = (!fixes.is_empty()).then(|| fixes.join("; "));
        Self {
            status,
            reason: reasons.join("; "),
            fix,
            passes_strict,
        }
    }

    /// Like [`Self::worst_of`], but if all pass, their reasons are joined.
    pub fn combine(results: impl IntoIterator<Item = Self>) -> Self {
        let results: Vec<Self> = results.into_iter().collect();
        let pass_reason = results
            .iter()
            .map(|result| result.reason.as_str())
            .collect::<Vec<_>>()
            .join("; ");
        Self::worst_of(results, pass_reason)
    }

    /// Turns the result into a finding of `check` about `scope`.
    pub fn into_finding(self, check: &Check, scope: impl Into<String>) -> Finding {
        let Self {
            status,
            reason,
            fix,
            passes_strict,
        } = self;
        let Check {
            id,
            group,
            title,
            problem,
            failure,
        } = *check;
        let problem = failure
            .filter(|_| status == Status::Fail)
            .unwrap_or(problem);
        Finding {
            id,
            group,
            title,
            problem: (status >= Status::Warn).then_some(problem),
            scope: scope.into(),
            status,
            reason,
            fix,
            passes_strict,
        }
    }
}

/// One line of the report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// Stable name of the check.
    pub id: &'static str,
    /// Which part of the guidelines.
    pub group: Group,
    /// What the check looks for, whatever its status.
    pub title: &'static str,
    /// What is wrong; set for WARN and FAIL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<&'static str>,
    /// The subject: a node's name, `cluster` or `machine`.
    pub scope: String,
    pub status: Status,
    /// The observation behind the status.
    pub reason: String,
    /// The fix, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fix: Option<String>,
    /// Whether `--strict` accepts it.
    #[serde(skip)]
    pub passes_strict: bool,
}

/// All findings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DoctorReport {
    /// What was examined: a file, a directory, endpoints.
    pub subject: String,
    /// Version of the program that made the report.
    pub version: &'static str,
    /// How many there are of each status.
    pub summary: Summary,
    /// In the order of the checks.
    pub findings: Vec<Finding>,
}

/// Findings by status.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Summary {
    /// Findings that meet the guidelines.
    pub pass: usize,
    /// Findings that are weaker than they could be.
    pub warn: usize,
    /// Findings that violate the guidelines.
    pub fail: usize,
    /// Skipped checks.
    pub skip: usize,
}

impl DoctorReport {
    /// Sorts the findings by their check; those of one check keep their order.
    pub fn new(subject: String, mut findings: Vec<Finding>) -> Self {
        findings.sort_by_key(|finding| {
            (
                finding.group,
                CHECKS.iter().position(|check| check.id == finding.id),
            )
        });

        let count = |status| {
            findings
                .iter()
                .filter(|finding| finding.status == status)
                .count()
        };
        let summary = Summary {
            pass: count(Status::Pass),
            warn: count(Status::Warn),
            fail: count(Status::Fail),
            skip: count(Status::Skip),
        };

        Self {
            subject,
            version: crate::version::VERSION,
            summary,
            findings,
        }
    }

    /// Whether the exit code is 0: no FAIL, and with `strict` no WARN that counts.
    pub fn passes(&self, strict: bool) -> bool {
        self.summary.fail == 0
            && (!strict || self.findings.iter().all(|finding| finding.passes_strict))
    }
}

#[cfg(test)]
mod tests {
    use super::super::catalog;
    use super::*;

    #[test]
    fn the_worst_of_several_looks_counts_with_all_that_it_says() {
        let verdicts = [
            CheckResult::pass("fine"),
            CheckResult::fail("a is open", "close it"),
            CheckResult::warn("meh", "better"),
            CheckResult::fail("b is open", "close it"),
        ];

        assert_eq!(
            CheckResult::worst_of(verdicts, "good"),
            CheckResult::fail("a is open; b is open", "close it")
        );
        assert_eq!(
            CheckResult::worst_of([CheckResult::pass("fine")], "good"),
            CheckResult::pass("good")
        );
        assert_eq!(CheckResult::worst_of([], "good"), CheckResult::pass("good"));
    }

    #[test]
    fn only_fail_makes_it_bad_and_strict_takes_warn_for_it() {
        let report = |verdict: CheckResult| {
            DoctorReport::new(
                "x".into(),
                vec![verdict.into_finding(&catalog::SWAP, "machine")],
            )
        };
        let accepted = || CheckResult::warn(Diagnostics::NOT_STRICT, "");
        for (verdict, plain, strict) in [
            (CheckResult::pass(""), true, true),
            (CheckResult::skip(""), true, true),
            (CheckResult::warn("", ""), true, false),
            (
                CheckResult::combine([CheckResult::pass(""), accepted()]),
                true,
                true,
            ),
            (
                CheckResult::combine([CheckResult::warn("", ""), accepted()]),
                true,
                false,
            ),
            (CheckResult::fail("", ""), false, false),
        ] {
            let report = report(verdict);
            assert_eq!(
                (report.passes(false), report.passes(true)),
                (plain, strict),
                "{report:?}"
            );
        }
    }

    #[test]
    fn the_json_form_is_stable() {
        let findings = vec![
            CheckResult::fail("r", "f").into_finding(&catalog::SWAP, "machine"),
            CheckResult::pass("fine").into_finding(&catalog::SEALER, "node1"),
        ];

        let json =
            serde_json::to_value(DoctorReport::new("consigner.yaml".into(), findings)).unwrap();
        let expected = serde_json::json!({
            "subject": "consigner.yaml",
            "version": crate::version::VERSION,
            "summary": {"pass": 1, "warn": 0, "fail": 1, "skip": 0},
            "findings": [
                {"id": "keys.sealer", "group": "keys", "title": catalog::SEALER.title, "scope": "node1",
                 "status": "PASS", "reason": "fine"},
                {"id": "host.swap", "group": "host", "title": catalog::SWAP.title, "scope": "machine",
                 "status": "FAIL", "reason": "r", "fix": "f", "problem": catalog::SWAP.problem},
            ],
        });

        assert_eq!(json, expected);
    }

    #[test]
    fn the_title_names_the_fault_that_was_found() {
        let results = [CheckResult::warn("r", "f"), CheckResult::fail("r", "f")];
        assert_eq!(
            results.map(|result| result.into_finding(&catalog::VOLUME, "n").problem.unwrap()),
            ["The volume may be unencrypted", "The volume is in memory"]
        );
    }
}
