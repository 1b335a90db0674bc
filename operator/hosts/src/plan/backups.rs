//! The steps that start the daily backups on the machine that runs `apply`.

use super::guards::common_name;
use super::{Action, Planner};
use crate::facts::{ServiceFacts, State};
use crate::findings::{BackupObstacle, Remark};
use consigner_directory::goal::{BACKUP_PASSPHRASE, Service, Target};

impl Planner<'_> {
    /// Whether the directory's backup timer may take over the timer's folder. It may if the folder is unused,
    /// or was set up by this directory for an administrator who has since been retired.
    pub(super) fn is_free_for_timer(&self, service: &Service, found: &ServiceFacts) -> bool {
        if !found.has("cert.pem") {
            return found
                .cluster_of_client(service)
                .is_none_or(|id| self.is_our_cluster(&id));
        }
        let has_active_admin = common_name(found.text("cert.pem"))
            .is_some_and(|name| self.goal.targets.contains_key(&Service::BackupTimer(name)));
        let cluster = found.cluster_of_client(service);
        !has_active_admin && cluster.is_some_and(|id| self.is_our_cluster(&id))
    }

    /// Plans the first backup and the start of the timer. These come last, because a backup needs the cluster.
    pub(super) fn start_backups(&mut self) {
        let Some((service @ Service::BackupTimer(admin), target)) = self.goal.backup_timer() else {
            return;
        };
        let Ok(found) = &self.facts.services[service] else {
            return;
        };
        if !self.is_ours(service, target, found) {
            return self.report_other_timer(service);
        }
        if let Some(obstacle) = obstacle_to_backups(target, found) {
            return self.lack_backups(service, obstacle);
        }
        if !self.has_nodes() {
            return;
        }

        self.copy_files(service, found);
        let has_cluster =
            self.facts.cluster.leader.is_some() || self.has_step(|action| *action == Action::Form);
        let is_new = self.is_free_for_timer(service, found);
        if has_cluster && (is_new || !found.has_active_timer || found.state == State::Failing) {
            self.on(&target.host, Action::StartBackups(admin.clone()));
        }
    }

    fn report_other_timer(&mut self, service: &Service) {
        let reached = self.reached();
        if reached
            .iter()
            .any(|(service, ..)| matches!(service, Service::BackupTimer(_)))
        {
            return self.plan.notes.push(Remark::TimerByHand(service.clone()));
        }
        self.lack_backups(service, BackupObstacle::ForeignFolder);
    }

    fn lack_backups(&mut self, timer: &Service, obstacle: BackupObstacle) {
        self.plan.left.push(Remark::NoBackups {
            timer: timer.clone(),
            obstacle,
        });
    }
}

fn obstacle_to_backups(target: &Target, found: &ServiceFacts) -> Option<BackupObstacle> {
    if found.program.is_none() {
        return Some(BackupObstacle::NoPackage);
    }

    let passphrase = target.files.get(BACKUP_PASSPHRASE)?;
    let is_other = found.has(BACKUP_PASSPHRASE)
        && !found.has_content(BACKUP_PASSPHRASE, b"")
        && !found.has_content(BACKUP_PASSPHRASE, &passphrase.content);
    is_other.then_some(BackupObstacle::OtherPassphrase)
}
