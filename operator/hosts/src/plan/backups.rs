//! The steps that start the daily backups on the machine that runs `apply`.

use super::guards::common_name;
use super::{Action, Planner};
use crate::facts::{Found, State};
use consigner_directory::goal::{BACKUP_PASSPHRASE, Service, Target};

const TO_DO_WITHOUT: &str = "If another machine takes the backups, add --skip localhost";

impl Planner<'_> {
    /// Whether the directory's timer may take the folder: it is empty, or has what this directory
    /// has installed for an administrator that is retired by now.
    pub(super) fn is_free_for_timer(&self, service: &Service, found: &Found) -> bool {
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

    /// It comes last, because the first backup needs the cluster.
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
        if let Some(obstacle) = self.obstacle_to_backups(service, target, found) {
            return self.lack_backups(&obstacle);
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

    fn obstacle_to_backups(
        &self,
        service: &Service,
        target: &Target,
        found: &Found,
    ) -> Option<String> {
        if found.program.is_none() {
            return Some("install Consigner's package on this machine too".to_owned());
        }

        let passphrase = target.files.get(BACKUP_PASSPHRASE)?;
        let is_unusable = found.has(BACKUP_PASSPHRASE)
            && !found.has_content(BACKUP_PASSPHRASE, b"")
            && !found.has_content(BACKUP_PASSPHRASE, &passphrase.content);
        is_unusable.then(|| {
            format!(
                "{}/{BACKUP_PASSPHRASE} differs from {}/{BACKUP_PASSPHRASE}, and earlier backups may \
                 need it. Copy it into the directory, or move it into your safe",
                service.folder(),
                self.dir
            )
        })
    }

    fn report_other_timer(&mut self, service: &Service) {
        let folder = service.folder();
        let reached = self.reached();
        if reached
            .iter()
            .any(|(it, ..)| matches!(it, Service::BackupTimer(_)))
        {
            return self.plan.notes.push(format!(
                "The backup timer was set up by hand, so keep {folder}/{BACKUP_PASSPHRASE} in your safe too"
            ));
        }
        self.lack_backups(&format!(
            "{folder} belongs to another cluster. If that one needs no more backups, move the \
             folder into your safe"
        ));
    }

    fn lack_backups(&mut self, obstacle: &str) {
        let text = format!("daily backups are not set up: {obstacle}. {TO_DO_WITHOUT}");
        self.plan.left.push(text);
    }

    /// The way out for a timer whose machine, or whose first backup, has failed.
    pub(super) fn advice_for_timer(&self, service: &Service) -> String {
        match self.goal.backup_timer() {
            Some(_) if matches!(service, Service::BackupTimer(_)) => format!(". {TO_DO_WITHOUT}"),
            Some(_) | None => String::new(),
        }
    }
}
