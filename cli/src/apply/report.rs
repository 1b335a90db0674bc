//! Shows the plan, the progress and the result of `consigner apply`.

use super::words::describe_remarks;
use crate::confirm::require_confirmation;
use crate::exit::{CommandResult, Exit};
use crate::output;
use crate::overview::join_escaped;
use crate::progress::Busy;
use consigner_directory::goal::Goal;
use consigner_hosts::Operator;
use consigner_hosts::findings::Remark;
use consigner_hosts::plan::{Plan, Step};
use serde_json::json;

const DRY_RUN: &str = "Nothing was changed, because of --dry-run.";

/// What a run has done and has left, in words.
#[derive(Default)]
pub(super) struct Summary {
    pub is_changed: bool,
    pub done: Vec<Step>,
    pub planned: Vec<Step>,
    /// The changes of the policy that add pools, whether or not they were made.
    pub policy: Vec<String>,
    pub left: Vec<String>,
    pub notes: Vec<String>,
}

pub(super) struct Terminal<'a> {
    pub goal: &'a Goal,
    pub yes: bool,
    pub json: bool,
    /// The answer to the last question.
    pub answer: CommandResult<()>,
    /// Shows how long the present step has taken.
    pub busy: Option<Busy>,
}

impl Operator for Terminal<'_> {
    fn approves(&mut self, plan: &Plan) -> bool {
        let mut lines = list_steps(&plan.steps);
        lines.extend(section(
            "This cannot be done now:",
            &describe_remarks(&plan.left, self.goal),
        ));
        let mut clocks = plan.notes.clone();
        clocks.retain(|note| matches!(note, Remark::ClockDiffers { .. }));
        lines.extend(section(
            "Before you go on:",
            &describe_remarks(&clocks, self.goal),
        ));
        let text = join_escaped(&lines);
        if !self.json {
            output::line(&format!("{text}\n"));
        } else if !self.yes {
            text.lines().for_each(output::stderr_line);
        }

        self.answer = require_confirmation(self.yes, "These steps are taken one after the other.");
        self.answer.is_ok()
    }

    fn begins(&mut self, step: &Step, number: usize, total: usize) {
        self.busy = Some(Busy::beside_prompts());
        output::stderr_line(&format!("[{number}/{total}] {}: {step}", step.place()));
    }
}

pub(super) fn print_json(summary: &Summary, result: &CommandResult) {
    output::json(&json!({
        "changed": summary.is_changed,
        "done": summary.done,
        "planned": summary.planned,
        "policy": summary.policy,
        "left": summary.left,
        "notes": summary.notes,
        "error": result.as_ref().err().map(ToString::to_string),
    }));
}

pub(super) fn print(summary: &Summary, exit: Exit) {
    let mut lines = list_steps(&summary.planned);
    let verdict = match (summary.is_changed, exit == Exit::Done) {
        _ if !summary.planned.is_empty() => DRY_RUN,
        (false, true) if !summary.policy.is_empty() => DRY_RUN,
        (false, true) => "Nothing to do.",
        (false, false) => "Nothing was changed.",
        (true, true) => "Done.",
        (true, false) => "Done in part.",
    };
    lines.push(verdict.to_owned());
    lines.extend(section("For you to do:", &summary.notes));
    // Last, so that the end of a log has the reason for exit code 3.
    lines.extend(section(
        "Repeat this command once you have dealt with the rest:",
        &summary.left,
    ));
    output::line(&join_escaped(&lines));
}

/// Bookkeeping is left out, unless there is nothing else to show.
fn list_steps(steps: &[Step]) -> Vec<String> {
    let has_only_bookkeeping = steps.iter().all(Step::is_bookkeeping);
    let shown = steps
        .iter()
        .filter(|step| has_only_bookkeeping || !step.is_bookkeeping());

    let mut lines = Vec::new();
    for (number, step) in (1..).zip(shown) {
        lines.push(format!("{number:>4}. {}: {step}", step.place()));
        lines.extend(
            step.changes()
                .iter()
                .map(|change| format!("        {change}")),
        );
    }
    lines
}

pub(crate) fn section(heading: &str, items: &[String]) -> Vec<String> {
    if items.is_empty() {
        return Vec::new();
    }
    let items = items.iter().map(|item| format!("* {item}."));
    [String::new(), heading.to_owned()]
        .into_iter()
        .chain(items)
        .collect()
}
