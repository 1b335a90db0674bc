//! The main loop of a restore: survey, plan, ask for approval, and act.
//!
//! A node's disk can change until the node has stopped, so the loop surveys and plans again after it has stopped nodes.

use crate::act::Restorer;
use crate::facts::Facts;
use crate::folders::Folders;
use crate::go_back;
use crate::job::Job;
use crate::machines::Machines;
use crate::plan::{self, Approval, Plan};
use crate::problem::{Problem, Warning};
use crate::site::{FirstNodeReport, Site};
use crate::step::{Action, Step};
use crate::survey::survey;
use consigner_base::bail;
use consigner_base::error::Error;
use consigner_directory::restore_record::{
    FINISHED, Record, RememberedFlags, STARTED, Stage, write_file,
};
use consigner_hosts::{StepResult, Tools, await_health};
use consigner_operator_cluster::health::is_healthy;
use std::collections::BTreeSet;
use std::time::Duration;

pub trait Operator {
    /// Shows a plan, and returns whether to carry it out.
    fn approves(&mut self, plan: &Plan<'_>) -> impl Future<Output = bool>;
    /// Announces a step, which is the `number`th of `total`.
    fn begins(&mut self, step: &Step, number: usize, total: usize);
    fn has_restored(&mut self, report: &FirstNodeReport);
}

pub enum End {
    Restored,
    /// The restore had finished before. The warnings name the keys that only the disks of returned hosts have.
    FinishedBefore(Vec<Warning>),
    /// The restore had finished before, but hosts that have come back since then raise these problems.
    Reopened(Vec<Problem>, Vec<Warning>),
    /// The restore was taken back. In a trial, the operator starts the old nodes with these commands.
    WentBack(Vec<String>),
    /// The restore goes on once the operator has run these commands.
    ByHand(Vec<String>),
    /// The cluster is complete, but these problems are left.
    InPart(Vec<Problem>),
}

/// Why a run has ended early.
pub enum Stop {
    NotApproved,
    Usage(Problem),
    /// Nothing was changed.
    Refused(Vec<Problem>),
    /// The run has stopped partway. A repeated run continues from that point.
    Interrupted(Vec<Problem>),
    StepFailed {
        step: Step,
        problem: Problem,
        /// Whether the restore can still be taken back, because the resume has not been attempted.
        may_go_back: bool,
    },
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Interrupted(vec![error.into()])
    }
}

/// Restores the cluster, or takes the restore back. A dry run writes nothing, provided that `operator` does not
/// approve the plan.
pub async fn run(
    tools: &Tools,
    job: &Job,
    is_dry: bool,
    operator: &mut impl Operator,
) -> Result<End, Stop> {
    if job.is_trial {
        Run::new(Folders { tools, job }, tools, job, is_dry)
            .finish(operator)
            .await
    } else {
        Run::new(
            Machines::new(tools, job, &tools.login.without_password()),
            tools,
            job,
            is_dry,
        )
        .finish(operator)
        .await
    }
}

struct Run<'a, S> {
    restorer: Restorer<'a, S>,
    done: Vec<Step>,
}

impl<'a, S: Site> Run<'a, S> {
    fn new(site: S, tools: &'a Tools, job: &'a Job, is_dry: bool) -> Self {
        let restorer = Restorer {
            site,
            tools,
            job,
            is_dry,
            report: None,
            by_hand: Vec::new(),
            left: Vec::new(),
        };
        Self {
            restorer,
            done: Vec::new(),
        }
    }

    async fn finish(mut self, operator: &mut impl Operator) -> Result<End, Stop> {
        let Restorer { tools, job, .. } = self.restorer;
        let dir = &job.goal.dir;
        if !job.goal.is_restore_unfinished && !job.goes_back {
            let absence = self
                .restorer
                .check_are_absent(&job.record.flags.deleted)
                .await;
            let facts = survey(&mut self.restorer.site, tools, job)
                .await
                .map_err(|error| self.refusal(vec![error.into()]))?;
            check_named_hosts(job, &facts)?;
            let Plan { left, warnings, .. } = plan::review(job, &facts);
            if let Err(problem) = absence {
                return Err(Stop::Refused([vec![problem], left].concat()));
            }
            if !self.restorer.is_dry {
                Record::update(dir, |record| record.flags.clone_from(&job.record.flags))?;
            }
            if !left.is_empty() {
                return Ok(End::Reopened(left, warnings));
            }
            check_health(tools, job, Duration::ZERO)
                .await
                .map_err(|error| self.refusal(vec![error.into()]))?;
            return Ok(End::FinishedBefore(warnings));
        }

        self.converge(operator).await?;
        let Restorer { by_hand, left, .. } = self.restorer;
        if job.goes_back {
            if dir.join(STARTED).exists() {
                std::fs::remove_file(dir.join(STARTED)).map_err(Error::from)?;
            }
            return Ok(End::WentBack(by_hand));
        }
        if !by_hand.is_empty() {
            return Ok(End::ByHand(by_hand));
        }

        check_health(tools, job, tools.wait).await?;
        Record::update(dir, |record| record.stage = Stage::Complete)?;
        if !left.is_empty() {
            return Ok(End::InPart(left));
        }
        write_file(&dir.join(FINISHED), "")?;
        Ok(End::Restored)
    }

    async fn converge(&mut self, operator: &mut impl Operator) -> Result<(), Stop> {
        let Restorer { tools, job, .. } = self.restorer;
        let mut approved: Option<Approval> = None;
        let mut deleted = BTreeSet::new();
        loop {
            let mut facts = survey(&mut self.restorer.site, tools, job)
                .await
                .map_err(|error| self.refusal(vec![error.into()]))?;
            facts.deleted.clone_from(&deleted);
            check_named_hosts(job, &facts)?;
            let plan = if job.goes_back {
                go_back::plan(job, &facts).map_err(|problem| vec![problem])
            } else {
                plan::plan(job, &facts)
            };
            let mut plan = plan.map_err(|problems| self.refuse_after_survey(problems, &facts))?;
            self.remember(&facts, &plan)?;
            if facts.has_started {
                deleted.clone_from(&plan.deleted);
            }
            plan.steps.retain(|step| !self.done.contains(step));
            if facts.progress.is_some() && !job.goes_back && !self.must_act_first(&facts, &plan) {
                self.restorer
                    .check_are_absent(&plan.deleted)
                    .await
                    .map_err(|problem| self.refuse_after_survey(vec![problem], &facts))?;
            }

            if approved.is_none() && !job.goes_back {
                tools
                    .try_keystores()
                    .await
                    .map_err(|error| self.refusal(vec![Problem::KeystoresDoNotOpen(error)]))?;
            }
            let is_approved = approved.is_some_and(|approval| approval.covers(&plan));
            if !is_approved && !operator.approves(&plan).await {
                return Err(Stop::NotApproved);
            }
            if !is_approved {
                tools.forget_gathered();
            }
            approved = Some(Approval::of(&plan));
            let compared = self.restorer.check_old_holders(&plan, &facts).await;
            plan.left
                .extend(compared.map_err(|problem| self.refusal(vec![problem]))?);
            self.restorer
                .gather_keys(&plan, &facts)
                .await
                .map_err(|error| self.refusal(vec![Problem::KeysNotGathered(error)]))?;
            job.goal.revisions.write(&job.goal.revision_folders)?;

            // Act only up to the last step that stops a node, and then survey again, because a disk is final
            // only once its node has stopped.
            let stops = plan
                .steps
                .iter()
                .rposition(|step| matches!(step.action, Action::SetAside | Action::Withdraw));
            self.act(
                &plan,
                stops.map_or(plan.steps.len(), |last| last + 1),
                &facts,
                operator,
            )
            .await?;
            if stops.is_none() {
                self.restorer.left.extend(plan.left);
                return Ok(());
            }
        }
    }

    /// Whether the check for deleted keys is left to a later step, which repeats it. The check must not keep an
    /// old node from being stopped, and the holders can be asked only once they all run.
    fn must_act_first(&self, facts: &Facts, plan: &Plan<'_>) -> bool {
        let Restorer { job, is_dry, .. } = self.restorer;
        plan.steps.iter().any(|step| {
            let has_node = facts
                .host(&step.place)
                .is_some_and(|host| host.installed.node.is_some());
            let stops_node = step.action == Action::SetAside && has_node && !is_dry;
            let is_joining = matches!(
                step.action,
                Action::Start(_) | Action::Add(_) | Action::Promote
            );
            stops_node || (is_joining && job.is_yet_to_repair())
        })
    }

    /// Takes the first `count` steps, unless the operator must start a node before.
    async fn act(
        &mut self,
        plan: &Plan<'_>,
        count: usize,
        facts: &Facts,
        operator: &mut impl Operator,
    ) -> Result<(), Stop> {
        let total = self.done.len() + plan.steps.len();
        let first_start = Action::Start(self.restorer.job.first().id);
        for step in &plan.steps[..count] {
            let can_go_ahead = matches!(step.action, Action::Start(_) | Action::PutBack)
                && self
                    .done
                    .last()
                    .is_none_or(|step| step.action != first_start);
            if !self.restorer.by_hand.is_empty() && !can_go_ahead {
                break;
            }

            self.restorer.site.check_locks()?;
            operator.begins(step, self.done.len() + 1, total);
            if let Err(problem) = self.restorer.take(step, plan, facts).await {
                let may_go_back = plan.steps.iter().any(|other| {
                    other.action == Action::Resume && other != step && !self.done.contains(other)
                });
                return Err(Stop::StepFailed {
                    step: step.clone(),
                    problem,
                    may_go_back,
                });
            }
            if let Some(report) = self.restorer.report.take() {
                operator.has_restored(&report);
            }
            self.done.push(step.clone());
        }
        Ok(())
    }

    /// Saves the flags and the known old members in the directory's record. Even a refused run does so, because
    /// the operator may not repeat the flags next time.
    fn remember(&self, facts: &Facts, plan: &Plan<'_>) -> Result<(), Error> {
        let job = self.restorer.job;
        if self.restorer.is_dry {
            return Ok(());
        }

        let mut remembered = job.record.flags.clone();
        if facts.has_started {
            // The record must go on showing which sources the first node has got.
            remembered = RememberedFlags {
                deleted: remembered.deleted,
                deleted_by_operator: remembered.deleted_by_operator,
                former_clusters: remembered.former_clusters,
                ignored_disks: job.unused_ignored_disks(),
                ..job.flags_before.clone()
            };
            remembered.deleted.extend(&plan.deleted);
        }
        Record::update(&job.goal.dir, |record| {
            record.flags = remembered;
            record.members = facts.members(job);
            if facts
                .progress
                .as_ref()
                .is_some_and(|progress| progress.is_resumed)
            {
                record.stage = record.stage.max(Stage::Resumed);
            }
        })
    }

    /// Builds a refusal after a survey. What the survey has revealed is still saved and reported.
    fn refuse_after_survey(&self, mut problems: Vec<Problem>, facts: &Facts) -> Stop {
        let seen = plan::despite_refusal(self.restorer.job, facts);
        let unsaved = self.remember(facts, &seen).err();

        problems.extend(seen.left);
        problems.extend(unsaved.map(Problem::Failed));
        self.refusal(problems)
    }

    const fn refusal(&self, problems: Vec<Problem>) -> Stop {
        if self.done.is_empty() {
            Stop::Refused(problems)
        } else {
            Stop::Interrupted(problems)
        }
    }
}

async fn check_health(tools: &Tools, job: &Job, wait: Duration) -> Result<(), Error> {
    let status = await_health(&job.goal, wait).await?;
    tools.console.show(StepResult::Status(&status));
    if !is_healthy(&status) {
        bail!("`consigner cluster status` has failed for the reason above");
    }
    Ok(())
}

/// Fails if `--ignore-disk` or `--switched-off` names an unknown host. A mistyped `--ignore-disk` would leave
/// the real host's disk among the sources.
fn check_named_hosts(job: &Job, facts: &Facts) -> Result<(), Stop> {
    let hosts: Vec<_> = facts.hosts.keys().map(String::as_str).collect();
    let mut ignored = job
        .record
        .flags
        .ignored_disks
        .difference(&job.flags_before.ignored_disks);
    if ignored.any(|name| !hosts.contains(&name.as_str())) {
        return Err(Stop::Usage(Problem::UnknownIgnoredHost {
            hosts: facts.hosts.keys().cloned().collect(),
        }));
    }

    let members = facts.members(job);
    let is_known = |name: &String| {
        hosts.contains(&name.as_str())
            || job.former_hosts.contains(name)
            || members.iter().any(|member| {
                member.peer_addr == *name || consigner_base::host::of(&member.peer_addr) == name
            })
    };
    match job
        .switched_off
        .iter()
        .find(|name| !is_known(name) || (job.node_on(name).is_some() && !job.goes_back))
    {
        Some(name) => Err(Stop::Usage(Problem::UnknownSwitchedOffHost(name.clone()))),
        None => Ok(()),
    }
}
