//! Plans the steps for the nodes' clients: sidecars, HAProxy and the backup timer.

use super::files::Differences;
use super::{Action, Planner};
use crate::facts::{ServiceFacts, State};
use crate::findings::Remark;
use crate::options::Scope;
use consigner_directory::goal::{BALANCER_SETTINGS, PROFILE, STARTED_FOR, Service, Target};

impl Planner<'_> {
    pub(super) fn update_clients(&mut self) {
        if !self.has_nodes() {
            return;
        }
        for (service, target, found) in self.reached() {
            match service {
                Service::Node(_) => {}
                Service::Sidecar(_) => self.update_sidecar(service, target, found),
                Service::Balancer => self.update_balancer(target, found),
                Service::BackupTimer(_) if !self.is_free_for_timer(service, found) => {
                    self.copy_files(service, found);
                }
                Service::BackupTimer(_) => {}
            }
        }
    }

    /// Whether a node of the directory exists, or is installed by the steps so far. Until then the clients are
    /// left alone, because they may be signing through other nodes.
    pub(super) fn has_nodes(&self) -> bool {
        self.facts.cluster.leader.is_some()
            || !self.settled.is_empty()
            || !self.unsettled_nodes().is_empty()
    }

    /// Plans the upgrade of the sidecars. They are upgraded after the nodes, and not at all while a node may
    /// still be out of date.
    pub(super) fn upgrade_sidecars(&mut self) {
        if self.options.scope != Scope::All || self.plan.misses_settings {
            return;
        }
        for (service, target, found) in self.reached() {
            if !matches!(service, Service::Sidecar(_)) {
                continue;
            }
            self.install_package(service, found);

            let restart = Action::StartSidecar {
                service: service.clone(),
                is_running: true,
            };
            let runs = found.state == State::Running;
            let is_old = found.runs_old_program || self.needs_package(found);
            if runs && is_old && !self.has_step(|action| *action == restart) {
                self.on(&target.host, restart);
            }
        }
    }

    pub(super) fn copy_files(&mut self, service: &Service, found: &ServiceFacts) {
        let target = &self.goal.targets[service];
        let mut differences = if let Service::Node(id) = service {
            self.differences(*id, found)
        } else {
            Differences::between(target, found)
        };
        if matches!(service, Service::Sidecar(_)) && self.keeps_its_nodes(service, found) {
            differences.remove(PROFILE);
        }

        let delivery = differences.at_once;
        let is_needed = !delivery.is_empty();
        let copy = Action::Copy(service.clone(), delivery);
        if is_needed && !self.has_step(|action| *action == copy) {
            self.on(&target.host, copy);
        }
    }

    fn update_sidecar(&mut self, service: &Service, target: &Target, found: &ServiceFacts) {
        let host = &target.host;
        if found.program.is_none() && self.options.package.is_none() {
            self.plan.misses_files = true;
            let remark = Remark::SidecarNeedsPackage(service.clone());
            return self.plan.left.push(remark);
        }

        // A running sidecar stays with the cluster that it first met, so it must restart if its profile names another.
        let is_current =
            found.text(STARTED_FOR).lines().next() == target.text(PROFILE).lines().next();
        let was_stopped = found.state == State::Stopped && found.has(STARTED_FOR);
        let needs_start = !was_stopped && (!is_current || found.state == State::Failing);
        if needs_start || found.program.is_none() {
            self.install_package(service, found);
        }
        self.copy_files(service, found);

        if needs_start {
            let service = service.clone();
            let is_running = found.state == State::Running;
            self.on(
                host,
                Action::StartSidecar {
                    service,
                    is_running,
                },
            );
        } else if was_stopped {
            self.plan
                .notes
                .push(Remark::SidecarStopped(service.clone()));
        }
    }

    fn update_balancer(&mut self, target: &Target, found: &ServiceFacts) {
        let host = &target.host;
        if found.program.is_none() {
            return self.plan.left.push(Remark::NoHaproxy);
        }
        self.copy_files(&Service::Balancer, found);

        let settings = target.files.get(BALANCER_SETTINGS);
        let is_current =
            settings.is_none_or(|file| found.has_content(BALANCER_SETTINGS, &file.content));
        if self.options.scope.has_joins() && (!is_current || found.is_unconfirmed) {
            if self.keeps_its_nodes(&Service::Balancer, found) {
                return;
            }
            let is_new = !found.has(&Service::Balancer.own_file("cert.pem"));
            self.on(host, Action::ConfigureBalancer { is_new });
        } else if found.state != State::Running {
            self.plan.notes.push(Remark::HaproxyStopped);
        }
    }
}
