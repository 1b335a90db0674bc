//! Shows the plan, the progress and the result of `consigner apply`.

use crate::confirm::require_confirmation;
use crate::exit::{CommandResult, Exit};
use crate::output;
use crate::overview::join_escaped;
use consigner_hosts::plan::{Plan, Step};
use consigner_hosts::{Operator, Outcome};
use serde_json::json;

pub(super) struct Terminal {
    pub yes: bool,
    pub json: bool,
    /// The answer to the last question.
    pub answer: CommandResult<()>,
}

impl Operator for Terminal {
    fn approves(&mut self, plan: &Plan) -> bool {
        let mut lines = steps_by_host(&plan.steps);
        lines.extend(section("This cannot be done now:", &plan.left));
        let text = join_escaped(&lines);
        if !self.json {
            output::line(&format!("{text}\n"));
        } else if !self.yes {
            text.lines().for_each(output::stderr_line);
        }

        self.answer = require_confirmation(
            self.yes,
            "These steps are taken in the order of their numbers.",
        );
        self.answer.is_ok()
    }

    fn begins(&mut self, step: &Step, number: usize, total: usize) {
        output::stderr_line(&format!("[{number}/{total}] {}: {step}", step.place()));
    }
}

pub(super) fn print_json(outcome: &Outcome, result: &CommandResult) {
    let Outcome { done, rest, .. } = outcome;
    output::json(&json!({
        "changed": !done.is_empty(),
        "done": done,
        "planned": rest.steps,
        "left": rest.left,
        "notes": rest.notes,
        "error": result.as_ref().err().map(ToString::to_string),
    }));
}

pub(super) fn print(Outcome { done, rest, .. }: &Outcome, exit: Exit) {
    let mut lines = steps_by_host(&rest.steps);
    let verdict = match (done.is_empty(), exit == Exit::Done) {
        _ if !rest.steps.is_empty() => "Nothing was changed, because of --dry-run.",
        (true, true) => "Nothing to do.",
        (true, false) => "Nothing was changed.",
        (false, true) => "Done.",
        (false, false) => "Done in part.",
    };
    lines.push(verdict.to_owned());
    lines.extend(section(
        "Repeat this command once you have dealt with the rest:",
        &rest.left,
    ));
    lines.extend(section("For you to do:", &rest.notes));
    output::line(&join_escaped(&lines));
}

fn steps_by_host(steps: &[Step]) -> Vec<String> {
    let mut places = Vec::new();
    for place in steps.iter().map(Step::place) {
        if !places.contains(&place) {
            places.push(place);
        }
    }

    let mut lines = Vec::new();
    for place in places {
        lines.push(place.to_owned());
        for (number, step) in (1..).zip(steps).filter(|(_, step)| step.place() == place) {
            lines.push(format!("{number:>4}. {step}"));
            lines.extend(
                step.changes()
                    .iter()
                    .map(|change| format!("        {change}")),
            );
        }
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
