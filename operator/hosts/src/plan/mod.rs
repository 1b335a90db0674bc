//! The planner, which compares the goal with the facts, and returns steps or a refusal.
//!
//! It does no I/O, so tests can run it against simulated machines. As it adds steps, it tracks what the cluster
//! will be able to do after them, and checks each further step against that.

mod backups;
mod clients;
pub mod erasure;
mod files;
mod guards;
mod members;
mod nodes;
mod paths;
pub mod sealing;
mod step;
#[cfg(test)]
mod tests;

pub use step::Step;
pub use step::{Action, Delivery, Waiver};

use crate::facts::{Facts, ServiceFacts};
use crate::findings::{Refusal, Remark};
use crate::options::{Options, Scope};
use crate::package::Content;
use consigner_directory::goal::{Goal, Service, Target};
use consigner_safety::hosts::{Capacity, Occupant};
use std::collections::BTreeSet;

/// A slot. A machine's answer takes far less to arrive, so a larger difference is one of the clocks.
const CLOCK_DIFFERENCE_MAX_S: u64 = 12;

#[derive(Debug, Clone, Default)]
pub struct Plan {
    /// The steps, in the sequence in which they are taken.
    pub steps: Vec<Step>,
    /// The work that remains, because this run cannot do it.
    pub left: Vec<Remark>,
    /// What the operator should know, but is not this run's job.
    pub notes: Vec<Remark>,
    /// Whether, after the steps, some machine may lack files that need no restart.
    pub misses_files: bool,
    /// Whether some node may then run with other settings than the directory's.
    pub misses_settings: bool,
}

/// Marks the refusal of a change of members as one that still allows handing out files, because such a change
/// must not hold up a revocation.
fn as_waiting_change(refusal: Refusal) -> Refusal {
    Refusal::ChangeMustWait(Box::new(refusal))
}

pub fn plan(goal: &Goal, options: &Options, facts: &Facts) -> Result<Plan, Refusal> {
    let mut planner = Planner::new(goal, options, facts);
    planner.check_machines()?;
    planner.add_paths();
    // Revisions are recorded first, so that the machines expose an outdated copy of the directory even if this
    // run is killed.
    planner.record_revisions();

    if !planner.form_cluster()? {
        planner.mend_failing_nodes();
        planner.admit_nodes().map_err(as_waiting_change)?;
    }
    // The clients learn of new nodes before the old ones go, and a node leaves before it is revoked.
    planner.update_clients();
    planner.remove_nodes().map_err(as_waiting_change)?;
    planner.update_nodes();
    planner.repair_keys().map_err(as_waiting_change)?;
    planner.erase_nodes();
    planner.restart_nodes();
    planner.upgrade_sidecars();
    planner.start_backups();
    planner.report_unreached();
    planner.report_clocks();
    if options.scope != Scope::Files {
        planner.report_health();
        planner.report_closed_paths();
    }
    Ok(planner.plan)
}

/// Plans only the steps for the sidecars, HAProxy and the backup timer.
pub fn for_clients(goal: &Goal, options: &Options, facts: &Facts) -> Plan {
    let mut planner = Planner::new(goal, options, facts);
    planner.update_clients();
    planner.report_unreached();
    planner.plan
}

struct Planner<'a> {
    goal: &'a Goal,
    options: &'a Options,
    facts: &'a Facts,
    /// What the cluster can do after the steps so far.
    capacity: Capacity,
    /// The nodes that the steps so far start or restart with all their files.
    settled: BTreeSet<u64>,
    plan: Plan,
}

impl<'a> Planner<'a> {
    fn new(goal: &'a Goal, options: &'a Options, facts: &'a Facts) -> Self {
        Self {
            goal,
            options,
            facts,
            capacity: facts.cluster.capacity.clone(),
            settled: BTreeSet::new(),
            plan: Plan::default(),
        }
    }

    fn found(&self, id: u64) -> Option<&'a ServiceFacts> {
        self.facts.services[&Service::Node(id)].as_ref().ok()
    }

    fn occupant(&self, id: u64) -> Occupant {
        self.found(id).map_or(Occupant::Unknown, |found| {
            found.occupant(&self.goal.cluster, id)
        })
    }

    /// The services whose machines have answered. Backup timers and optional services count only if they belong
    /// to this directory.
    fn reached(&self) -> Vec<(&'a Service, &'a Target, &'a ServiceFacts)> {
        let reached = self.goal.targets.iter().filter_map(|(service, target)| {
            let found = self.facts.services[service].as_ref().ok()?;
            let may_be_foreign = target.is_optional || matches!(service, Service::BackupTimer(_));
            let is_wanted = !may_be_foreign || self.is_ours(service, target, found);
            is_wanted.then_some((service, target, found))
        });
        reached.collect()
    }

    fn on(&mut self, host: &str, action: Action) {
        let host = Some(host.to_owned());
        self.plan.steps.push(Step { host, action });
    }

    fn on_cluster(&mut self, action: Action) {
        self.plan.steps.push(Step { host: None, action });
    }

    fn has_step(&self, matches: impl Fn(&Action) -> bool) -> bool {
        self.plan.steps.iter().any(|step| matches(&step.action))
    }

    fn record_revisions(&mut self) {
        for (service, target, found) in self.reached() {
            let is_installed = if let Service::Node(id) = service {
                self.occupant(*id) == Occupant::Node(*id)
            } else {
                self.has_nodes() && found.has(&service.own_file("cert.pem"))
            };
            let is_current = found.revision(service).as_ref() == self.goal.revisions.last();
            if is_installed && found.program.is_some() && !is_current {
                self.on(&target.host, Action::Record(service.clone()));
            }
        }
    }

    fn needs_package(&self, found: &ServiceFacts) -> bool {
        let differs = |content: &Content| match &found.build {
            // The operator has installed this version for another architecture there.
            Some(build) if !content.fits(&found.architecture) => {
                build.version != content.build.version
            }
            build => build.as_ref() != Some(&content.build),
        };
        self.options.package.is_some()
            && (found.program.is_none() || self.options.package_content().is_some_and(differs))
    }

    /// Plans the installation of the package if it is needed. Several services can share a machine, which gets
    /// it only once.
    fn install_package(&mut self, service: &Service, found: &ServiceFacts) {
        let host = &self.goal.targets[service].host;
        let is_planned = self.plan.steps.iter().any(|step| {
            step.host.as_ref() == Some(host) && matches!(step.action, Action::Package { .. })
        });
        if self.needs_package(found) && !is_planned {
            let package = Action::Package {
                service: service.clone(),
                from: found.build.as_ref().map(|build| build.version.clone()),
                to: self
                    .options
                    .package_content()
                    .map(|content| content.build.version.clone()),
            };
            self.on(host, package);
        }
    }

    fn report_clocks(&mut self) {
        let mut hosts = BTreeSet::new();
        for (_, Target { host, .. }, found) in self.reached() {
            let ahead_s = found.clock_ahead_s;
            if ahead_s.unsigned_abs() > CLOCK_DIFFERENCE_MAX_S && hosts.insert(host) {
                self.plan.notes.push(Remark::ClockDiffers {
                    host: host.clone(),
                    ahead_s,
                });
            }
        }
    }

    fn report_unreached(&mut self) {
        let mut timer_error = None;
        for service in self.goal.targets.keys() {
            let Err(error) = &self.facts.services[service] else {
                continue;
            };
            // There is a target for each administrator that the timer might use, but only one timer.
            let is_timer = matches!(service, Service::BackupTimer(_));
            if is_timer && timer_error.replace(error) == Some(error) {
                continue;
            }

            let remark = Remark::Unreached {
                service: service.clone(),
                error: error.clone(),
            };
            // Somebody who only hands out files to the nodes need not have `sudo` on this machine.
            if is_timer && self.options.scope != Scope::All {
                self.plan.notes.push(remark);
                continue;
            }
            self.plan.left.push(remark);
            self.plan.misses_files = true;
            self.plan.misses_settings |= matches!(service, Service::Node(_));
        }
    }
}
