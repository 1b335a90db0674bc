//! The main loop of `apply`: survey, plan, ask for approval, and act, until no step is left.
//!
//! The machines are surveyed again after the steps, so the outcome rests on what was last seen there.

use crate::act::Actor;
use crate::facts::Facts;
use crate::findings::{Refusal, Remark};
use crate::options::{Options, Repair, Scope};
use crate::plan::{self, Action, Plan, Step};
use crate::remote::Lock;
use crate::repair::{SharePlace, former_places};
use crate::survey::{SETTLE_TIME, survey};
use crate::tools::{RepairJob, Tools, await_health, check_shares, connect};
use consigner_base::durable::{self, PUBLIC};
use consigner_base::error::{Context as _, Error};
use consigner_client::cross_check::View;
use consigner_directory::batch::write_error_context;
use consigner_directory::formation::{self, Formation};
use consigner_directory::goal::{Goal, NO_MEMBER, REPAIR_BATCH, Service};
use consigner_operator_cluster::health::is_healthy;
use consigner_safety::hosts::Occupant;
use consigner_wire::Overview;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long to wait after files were copied. The nodes look for new files twice a second, and the operator's
/// next command may rely on their being loaded.
const RELOAD_TIME: Duration = Duration::from_secs(2);

pub trait Operator {
    /// Shows a plan, and returns whether to carry it out.
    fn approves(&mut self, plan: &Plan) -> bool;
    /// Announces a step, which is the `number`th of `total`. Bookkeeping is neither announced nor counted.
    fn begins(&mut self, step: &Step, number: usize, total: usize);
}

#[derive(Default)]
pub struct Outcome {
    pub done: Vec<Step>,
    /// Whether a repair has failed, which may have erased shares.
    pub has_failed_repair: bool,
    /// The last plan, without the steps that are done.
    pub rest: Plan,
    pub stop: Option<Stop>,
}

/// Why a run has ended early.
pub enum Stop {
    NotApproved,
    Refused(Refusal),
    /// Another run has the lock of this host.
    Locked(String),
    StepFailed(Box<Step>, Error),
    /// A step was done, and a later survey finds it due again.
    StepUndone(Box<Step>),
    Failed(Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

/// Brings the hosts in line with `goal`. A dry run ends after the first plan, and writes nothing, not even to
/// the directory.
pub async fn run(
    tools: &Tools,
    goal: Goal,
    mut options: Options,
    is_dry: bool,
    operator: &mut impl Operator,
) -> Outcome {
    // Only a repair that succeeds erases the batch of an interrupted one.
    if goal.dir.join(REPAIR_BATCH).exists() {
        options.repair = Repair::Always;
    }
    let mut run = Run {
        tools,
        goal,
        options,
        failed: BTreeMap::new(),
        locks: None,
        has_tried_keystores: false,
        notes: Vec::new(),
        outcome: Outcome::default(),
    };
    let result = if is_dry {
        run.look(SETTLE_TIME).await.map(drop)
    } else {
        run.converge(operator).await
    };
    run.outcome.stop = result.err();
    run.outcome.rest.notes.extend(run.notes);
    run.outcome
}

struct Run<'a> {
    tools: &'a Tools,
    goal: Goal,
    options: Options,
    /// The services that have failed, each with its error. The run goes on without them.
    failed: BTreeMap<Service, Error>,
    locks: Option<BTreeMap<Service, Lock>>,
    has_tried_keystores: bool,
    notes: Vec<Remark>,
    outcome: Outcome,
}

impl Run<'_> {
    async fn converge(&mut self, operator: &mut impl Operator) -> Result<(), Stop> {
        let mut approved = Vec::new();
        let mut settle_time = SETTLE_TIME;
        loop {
            let facts = self.look(settle_time).await?;
            if !facts.cluster.members.is_empty() && self.goal.formation != Formation::Forming {
                formation::advance(&self.goal.dir, Formation::Formed)?;
            }

            let Outcome { done, rest, .. } = &self.outcome;
            if rest.steps.is_empty() {
                return self.conclude(&facts).await;
            }
            if let Some(step) = rest.steps.iter().find(|step| done.contains(step)) {
                return Err(Stop::StepUndone(Box::new(step.clone())));
            }

            if rest.steps.iter().all(|step| approved.contains(step)) {
                self.act(&facts, operator).await?;
                settle_time = SETTLE_TIME;
                continue;
            }
            if !operator.approves(rest) {
                return Err(Stop::NotApproved);
            }
            // The answer may have taken long, so the steps are planned again, under the locks.
            approved.extend_from_slice(&rest.steps);
            self.lock().await?;
            settle_time = Duration::ZERO;
        }
    }

    async fn look(&mut self, settle_time: Duration) -> Result<Facts, Stop> {
        let goal = &mut self.goal;
        let facts = survey(self.tools, goal, &self.options, &self.failed, settle_time).await;
        for (service, found) in &facts.services {
            match found {
                Ok(found) if self.options.overwrite => {
                    if let Some(other) = found
                        .revision(service)
                        .filter(|revision| revision.cluster == goal.cluster)
                    {
                        goal.revisions.supersede(&other, &goal.content);
                    }
                }
                Ok(_) => {}
                Err(error) => drop(self.failed.insert(service.clone(), error.clone())),
            }
        }

        // A refusal must not be reported with the steps of the plan before it.
        self.outcome.rest = Plan::default();
        let plan = plan::plan(goal, &self.options, &facts)?;
        if !self.has_tried_keystores && plan.steps.iter().any(|step| step.action == Action::Repair)
        {
            self.tools
                .try_keystores()
                .await
                .map_err(Refusal::KeystoresDoNotOpen)?;
            self.has_tried_keystores = true;
        }
        self.outcome.rest = plan;
        Ok(facts)
    }

    /// Locks the host of each node that answers. All runs take the locks by ascending node id, so one of two
    /// concurrent runs gets them all.
    async fn lock(&mut self) -> Result<(), Stop> {
        if self.locks.is_some() {
            return Ok(());
        }

        let mut locks = BTreeMap::new();
        for (service, target) in &self.goal.targets {
            if !matches!(service, Service::Node(_)) || self.failed.contains_key(service) {
                continue;
            }
            match self.tools.login.lock(&target.host).await {
                Ok(Some(lock)) => drop(locks.insert(service.clone(), lock)),
                Ok(None) => {
                    return Err(Stop::Locked(target.host.clone()));
                }
                Err(error) => drop(self.failed.insert(service.clone(), error)),
            }
        }
        self.locks = Some(locks);
        Ok(())
    }

    /// Takes the steps of the plan. Returns early if a machine drops out, so that the rest is planned without it.
    async fn act(&mut self, facts: &Facts, operator: &mut impl Operator) -> Result<(), Stop> {
        if let Err(error) = self.gather_keys(facts).await {
            self.options.repair = Repair::Impossible(error);
            return Ok(());
        }
        self.goal.revisions.write(&self.goal.revision_folders)?;

        while let Some(step) = self.outcome.rest.steps.first().cloned() {
            if self.has_lost_a_lock() {
                return Ok(());
            }
            if !step.is_bookkeeping() {
                let count =
                    |steps: &[Step]| steps.iter().filter(|step| !step.is_bookkeeping()).count();
                let done = count(&self.outcome.done);
                operator.begins(&step, done + 1, done + count(&self.outcome.rest.steps));
            }

            let mut actor = Actor {
                tools: self.tools,
                goal: &self.goal,
                options: &self.options,
                facts,
                notes: &mut self.notes,
            };
            if let Err(error) = actor.take(&step).await {
                self.outcome.has_failed_repair |= step.action == Action::Repair;
                if step.action == Action::Repair && self.may_leave_repair() {
                    self.options.repair = Repair::Impossible(error);
                    return Ok(());
                }
                let Some(service) = step.dispensable_service() else {
                    return Err(Stop::StepFailed(Box::new(step), error));
                };
                self.failed.insert(service, error);
                return Ok(());
            }
            self.note_done(&step.action)?;
            self.outcome.done.push(self.outcome.rest.steps.remove(0));
        }

        if self
            .outcome
            .done
            .iter()
            .any(|step| matches!(step.action, Action::Copy(..)))
        {
            tokio::time::sleep(RELOAD_TIME).await;
        }
        Ok(())
    }

    /// Gathers the keys if the plan has a repair without keystores. That comes before all steps, so that a wrong or
    /// missing share changes nothing.
    async fn gather_keys(&self, facts: &Facts) -> Result<(), Error> {
        let Self { tools, goal, .. } = self;
        let mut steps = self.outcome.rest.steps.iter();
        if !tools.must_gather() || !steps.any(|step| step.action == Action::Repair) {
            return Ok(());
        }

        let is_installed = |id: &u64| {
            let found = facts.services[&Service::Node(*id)].as_ref();
            found.is_ok_and(|found| found.occupant(&goal.cluster, *id) == Occupant::Node(*id))
        };
        let staying = goal.nodes.iter().map(|node| node.id).filter(is_installed);
        let mut places: Vec<_> = staying
            .map(|id| SharePlace {
                host: goal.host_of(id).to_owned(),
                folder: None,
                is_distrusted: false,
                is_dismissed: false,
            })
            .collect();

        let view = View::fetch(&connect(goal)?, &[]).await?;
        let listed = view.select(|key| key.custody().is_logged());
        let required = view.repairable();
        let result = tools.gather(goal, &places, &listed, &required).await;

        // A node that leaves is asked only if need be, because it may leave for being faulty, and could stall the run.
        let former = former_places(goal, facts);
        if result.is_ok() || former.is_empty() {
            return result;
        }
        places.extend(former);
        tools.gather(goal, &places, &listed, &required).await
    }

    /// Whether the run goes on after a failed repair, which it then reports. One host can make every repair fail,
    /// and must not hold up a restart or an upgrade that way.
    fn may_leave_repair(&self) -> bool {
        let changes_holders = |step: &Step| {
            matches!(
                step.action,
                Action::Promote(_) | Action::Replace { .. } | Action::Remove(_)
            )
        };
        let has_keystores = self
            .tools
            .repair
            .as_ref()
            .is_some_and(RepairJob::has_keystores);
        !has_keystores && !self.outcome.done.iter().any(changes_holders)
    }

    fn has_lost_a_lock(&mut self) -> bool {
        let known = self.failed.len();
        for (service, lock) in self.locks.iter_mut().flatten() {
            if !lock.is_held() {
                let error = Error::new("the connection was lost. Repeat this");
                self.failed.entry(service.clone()).or_insert(error);
            }
        }
        self.failed.len() > known
    }

    /// Records the effects of `action` that no survey shows, such as a requested restart, so that it is not
    /// planned again.
    fn note_done(&mut self, action: &Action) -> Result<(), Error> {
        if let Action::Restart { id, .. } | Action::Install(id) = action {
            self.options.restart.remove(id);
        } else if let Action::Dismiss(id) = action {
            self.goal.stopped.insert(*id);
        } else if let Action::Erase(id) = action {
            self.mark_as_gone(*id)?;
        } else if *action == Action::Repair {
            self.options.repair = Repair::IfNeeded;
        } else if *action == Action::Form {
            formation::advance(&self.goal.dir, Formation::Formed)?;
        }
        self.goal.formation = self.goal.formation.max(formation::read(&self.goal.dir)?);
        Ok(())
    }

    fn mark_as_gone(&mut self, id: u64) -> Result<(), Error> {
        self.goal.dismissed.insert(id, None);
        let folder = self.goal.dir.join(format!("node{id}"));
        let mark = folder.join(NO_MEMBER);
        if !folder.exists() || mark.exists() {
            return Ok(());
        }

        self.notes.push(Remark::Gone(id));
        durable::create(&mark, b"", PUBLIC).with_context(|| write_error_context(&mark))
    }

    /// Ends a run that has no steps left. The cluster's status decides whether all is well, because it also
    /// shows problems that no plan mends, such as a floor.
    async fn conclude(&mut self, facts: &Facts) -> Result<(), Stop> {
        self.goal.revisions.write(&self.goal.revision_folders)?;
        if self.options.scope.has_joins() && facts.cluster.leader.is_some() {
            for (id, host) in self.goal.dismissed.clone() {
                // A dismissed node that still has a host is yet to be erased.
                if host.is_none() && !facts.cluster.members.contains_key(&id) {
                    self.mark_as_gone(id)?;
                }
            }
        }

        let left = &mut self.outcome.rest.left;
        if self.options.scope == Scope::Files || !left.is_empty() {
            return Ok(());
        }
        let complaint = match await_health(&self.goal, SETTLE_TIME).await {
            Ok(status) if is_healthy(&status) => {
                if self.options.scope.has_joins() {
                    left.extend(
                        check_shares(&self.goal, SETTLE_TIME)
                            .await
                            .err()
                            .map(Remark::SharesUnconfirmed),
                    );
                }
                return Ok(());
            }
            Ok(status) => status.overview.map_or_else(
                || "the cluster is not healthy".to_owned(),
                |Overview { verdict, .. }| {
                    format!(
                        "{}: {}. {}",
                        verdict.level.name().to_uppercase(),
                        verdict.headline,
                        verdict.summary
                    )
                },
            ),
            Err(error) => error.to_string(),
        };
        left.push(Remark::Unhealthy(complaint));
        Ok(())
    }
}
