//! Shows the plan, the progress and the result of `consigner restore`.

use super::words::{describe_problem, describe_warning, how_to_start_again};
use crate::apply::{section, stopped};
use crate::cluster::restore_report::{describe, describe_blocks, describe_doubts};
use crate::confirm::require_confirmation;
use crate::exit::{CommandResult, Exit};
use crate::output::{self, shell_path};
use crate::overview::join_escaped;
use crate::progress::Busy;
use consigner_base::time::now_ms;
use consigner_client::job::{failed, usage};
use consigner_directory::Directory;
use consigner_restore::{End, FirstNodeReport, Job, Operator, Plan, Problem, Step, Stop};
use consigner_rules::PublicKey;
use std::collections::BTreeSet;

pub(super) struct Terminal<'a> {
    pub job: &'a Job,
    pub no_other_signer: bool,
    pub yes: bool,
    pub is_dry: bool,
    /// The answer to the last question.
    pub answer: CommandResult<()>,
    /// Shows how long the present step has taken.
    pub busy: Option<Busy>,
}

impl Terminal<'_> {
    /// Going back starts the old cluster's keys, which may have moved on while the restore stood still.
    fn check_way_back(&self, plan: &Plan<'_>) -> CommandResult<()> {
        match plan.keys_signing_again.intersection(&plan.deleted).next() {
            Some(key) if !self.no_other_signer => Err(failed(format!(
                "the old cluster would sign with {key} again, which you have deleted. If its other signer \
                 has been stopped for two epochs, pass --no-other-signer. Or finish this restore without \
                 that key"
            ))),
            Some(_) | None => Ok(()),
        }
    }
}

impl Operator for Terminal<'_> {
    async fn approves(&mut self, plan: &Plan<'_>) -> bool {
        let steps = (1..).zip(&plan.steps);
        let mut lines: Vec<_> = steps
            .map(|(number, step)| format!("{number:>4}. {step}"))
            .collect();
        lines.extend(section("The sources:", &self.sources(plan)));
        lines.extend(self.deleted_keys(plan));
        let mut warnings = self.describe(&plan.left);
        warnings.extend(plan.warnings.iter().map(describe_warning));
        warnings.extend(self.describe(plan.reason_to_wait.as_slice()));
        warnings.extend(
            plan.content
                .as_ref()
                .and_then(|content| describe_doubts(content, now_ms())),
        );
        warnings.extend(plan.content.as_ref().and_then(describe_blocks));
        if self.is_dry {
            warnings.extend(self.describe(plan.missing_permission.as_slice()));
        }
        lines.extend(section("Before you go on:", &warnings));
        output::line(&format!("{}\n", join_escaped(&lines)));
        self.answer = self.check_way_back(plan);
        if self.is_dry || self.answer.is_err() {
            return false;
        }
        if let Some(problem) = &plan.missing_permission {
            self.answer = Err(failed(describe_problem(problem, self.job)));
            return false;
        }

        self.answer = require_confirmation(
            self.yes,
            "Two signers with the same keys get them slashed, so every other signer of these keys must be stopped.",
        );
        self.answer.is_ok()
    }

    fn begins(&mut self, step: &Step, number: usize, total: usize) {
        self.busy = Some(Busy::beside_prompts());
        output::stderr_line(&format!("[{number}/{total}] {step}"));
    }

    fn has_restored(&mut self, report: &FirstNodeReport) {
        let text = match report {
            FirstNodeReport::Local(report) => &describe(report),
            FirstNodeReport::Printed(text) => text,
        };
        // The numbered steps at its end are this command's job.
        let lines = text.lines().take_while(|line| !line.starts_with("1. "));
        output::line(&join_escaped(&lines.collect::<Vec<_>>()));
    }
}

impl Terminal<'_> {
    pub fn conclude(self, end: Result<End, Stop>, directory: &Directory<'_>) -> CommandResult {
        self.answer.clone()?;
        let end = match end {
            Ok(end) => end,
            Err(Stop::NotApproved) => {
                output::line("Nothing was changed, because of --dry-run.");
                return Ok(Exit::Done);
            }
            Err(Stop::Usage(problem)) => return Err(usage(describe_problem(&problem, self.job))),
            Err(Stop::Refused(problems)) => {
                return Err(stopped(&self.describe(&problems).join("\n"), false));
            }
            Err(Stop::Interrupted(problems)) => {
                return Err(stopped(&self.describe(&problems).join("\n"), true));
            }
            Err(Stop::StepFailed {
                step,
                problem,
                may_go_back,
            }) => {
                let mut lines = vec![
                    format!("stopped at this step for {step}"),
                    describe_problem(&problem, self.job),
                ];
                lines.extend(may_go_back.then(|| {
                    "Until the floor is set, --go-back brings the old nodes back".to_owned()
                }));
                return Err(stopped(&lines.join("\n"), true));
            }
        };

        let with_commands = |text: &str, commands: &[String]| {
            [text.to_owned()]
                .into_iter()
                .chain(commands.iter().map(|command| format!("  {command}")))
                .collect::<Vec<_>>()
        };
        let lines = match &end {
            End::Restored => section("Done. For you to do:", &reminders(self.job, directory)),
            End::FinishedBefore(warnings) => {
                let verdict = format!(
                    "This restore has finished before, so nothing is changed. {}.",
                    how_to_start_again(self.job)
                );
                let warnings: Vec<_> = warnings.iter().map(describe_warning).collect();
                [vec![verdict], section("For you to do:", &warnings)].concat()
            }
            End::Reopened(left, warnings) => section(
                "This restore has finished before. Deal with the following now, and repeat this command:",
                &[
                    self.describe(left),
                    warnings.iter().map(describe_warning).collect(),
                ]
                .concat(),
            ),
            End::WentBack(commands) => with_commands(
                "The hosts that answer have nothing of this restore in place. Go on with the old directory, and see its `consigner cluster status`.",
                commands,
            ),
            End::ByHand(commands) => {
                with_commands("Start these nodes, and then repeat this command:", commands)
            }
            End::InPart(left) => section(
                "The cluster is ready. Repeat this command once you have dealt with the rest; for a client's \
                 machine that is gone, run `consigner init update --client NAME=`:",
                &self.describe(left),
            ),
        };
        output::line(&join_escaped(&lines));
        Ok(match end {
            End::Restored | End::FinishedBefore(_) | End::WentBack(_) => Exit::Done,
            End::Reopened(..) | End::ByHand(_) | End::InPart(_) => Exit::Partly,
        })
    }

    fn describe(&self, problems: &[Problem]) -> Vec<String> {
        problems
            .iter()
            .map(|problem| describe_problem(problem, self.job))
            .collect()
    }

    fn deleted_keys(&self, plan: &Plan<'_>) -> Vec<String> {
        let list = |title: &str, keys: &BTreeSet<PublicKey>| {
            let keys: Vec<_> = keys.iter().map(ToString::to_string).collect();
            section(title, &keys)
        };
        if self.job.goes_back {
            let title = "The old cluster may sign with these deleted keys again:";
            return list(title, &plan.deleted);
        }

        let named = &self.job.record.flags.deleted_by_operator;
        [
            list("Left out as deleted (--deleted):", named),
            list(
                "Left out, because a source or an earlier restore records the deletion:",
                &(&plan.deleted - named),
            ),
        ]
        .concat()
    }

    fn sources(&self, plan: &Plan<'_>) -> Vec<String> {
        let Some(content) = &plan.content else {
            return Vec::new();
        };
        let remembered = &self.job.record.flags;
        let mut sources: Vec<_> = content
            .reports
            .iter()
            .map(|report| report.name.clone())
            .collect();
        sources.extend(
            remembered
                .interchanges
                .iter()
                .map(|path| path.display().to_string()),
        );
        sources.extend(
            remembered
                .archive
                .then(|| "the archive, unless you give --forget archive".to_owned()),
        );
        sources.extend(remembered.ignored_disks.iter().map(|host| {
            if self.job.keeps_keyholder_file(host) {
                format!("nothing on {host} but its keyholder's own records")
            } else {
                format!("nothing on {host}")
            }
        }));
        sources.push(match &remembered.policy {
            Some(file) => format!("the policy in {}", file.display()),
            None => {
                "the policy of the first, with everybody that it admits and that is not retired, unless you give --policy"
                    .to_owned()
            }
        });
        sources
    }
}

fn reminders(job: &Job, directory: &Directory<'_>) -> Vec<String> {
    let dir = shell_path(&job.goal.dir);
    let mut notes = vec![
        format!("Compare `consigner keys list --dir {dir}` with your own list. Keys that came after the backup may be missing"),
        "Take a new backup. If the archive is in Postgres, let it adopt the new cluster (docs/runbooks/postgres.md)".to_owned(),
        format!("Let {dir} replace the old directory, also in your safe, and replace each copy of an administrator's folder"),
    ];
    if directory.has_daily_backups() {
        notes.push(format!(
            "Run `consigner apply --dir {dir}`, which starts the daily backups if this machine lacks them"
        ));
    }
    let unknown = directory.clients_without_host();
    if !unknown.is_empty() {
        notes.push(format!(
            "Bring the folders of {} to their machines, and restart their sidecars",
            unknown.join(", ")
        ));
    }
    if !job.is_trial {
        notes.push(
            "Once the validators attest, erase /var/lib/consigner-old on each host".to_owned(),
        );
    }
    notes
}
