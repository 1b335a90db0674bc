//! Carries out one step. A plan may be minutes old by then, so a step that stops a node asks the
//! cluster again.

mod founders;
mod restart;
mod secrets;

pub use secrets::seal_spare_copies;

use crate::cluster::Cluster;
use crate::facts::{Facts, ServiceFacts, State};
use crate::findings::Remark;
use crate::options::Options;
use crate::plan::sealing::{KeyStorage, describe_broken_tpm, key_files};
use crate::plan::{Action, Delivery, Step};
use crate::remote::{LONG_TASK_TIMEOUT, TASK_TIMEOUT};
use crate::survey::look_at;
use crate::tools::{JOIN_TOKEN, Tools};
use consigner_base::error::{Context as _, Error, Result};
use consigner_base::{bail, file, tpm};
use consigner_client::retry;
use consigner_directory::formation::{self, Formation};
use consigner_directory::goal::{
    BALANCER_SETTINGS, Goal, MASTER_KEY, NODE_SETTINGS, PROFILE, STARTED_FOR, Service,
};
use consigner_directory::settings::exits;
use consigner_directory::{checksum, revisions};
use consigner_operator_keys::import;
use consigner_safety::hosts::Capacity;
use zeroize::Zeroizing;

const PACKAGE_BYTES_MAX: u64 = 1 << 30;
const NOT_SPARE: &str = "the cluster cannot spare it now";

pub struct Actor<'a> {
    pub tools: &'a Tools,
    pub goal: &'a Goal,
    pub options: &'a Options,
    pub facts: &'a Facts,
    /// Receives the remarks that the steps have for the operator.
    pub notes: &'a mut Vec<Remark>,
}

type Files<'a> = Vec<(&'a str, &'a [u8])>;

/// A file on its way to a machine.
struct Entry<'a> {
    name: &'a str,
    content: &'a [u8],
    /// Its owner, group and mode.
    access: String,
    is_sealed: bool,
}

impl Actor<'_> {
    pub async fn take(&mut self, step: &Step) -> Result<()> {
        let host = step.host.as_deref().unwrap_or_default();
        match &step.action {
            Action::Record(service) => self.put(service, "put", Vec::new()).await,
            Action::Package { service, .. } => self.install_package(host, service).await,
            Action::Copy(service, delivery) => self.copy(service, delivery).await,
            Action::Restart {
                id,
                delivery,
                has_new_program,
                waiver,
            } => self.restart(*id, delivery, *has_new_program, *waiver).await,
            Action::SetAside { id, former } => self.set_aside(*id, *former).await,
            Action::Install(id) => self.install(*id).await,
            Action::Form => {
                self.await_founders().await?;
                formation::advance(&self.goal.dir, Formation::Forming)?;
                self.tools.form(self.goal).await
            }
            Action::Add(id) => self.tools.add(self.goal, *id).await,
            Action::Promote(ids) => self.tools.promote(self.goal, ids).await,
            Action::Replace { old, new } => {
                self.tools
                    .replace(self.goal, *old, *new, self.options.allow_too_few_holders)
                    .await
            }
            Action::Remove(id) => {
                self.await_cluster(|cluster| {
                    self.capacity_to_keep(cluster)
                        .without(*id)
                        .map(drop)
                        .map_err(Error::from)
                })
                .await?;
                self.tools
                    .remove(self.goal, *id, self.options.allow_too_few_holders)
                    .await
            }
            Action::Dismiss(id) => {
                self.dismiss(*id, host).await;
                Ok(())
            }
            Action::Erase(id) => self.erase(*id, host).await,
            Action::Seal(..) => seal_spare_copies(&self.tools.login, self.goal, host).await,
            Action::Repair => self.tools.repair(self.goal, import::Scope::Repair).await,
            Action::StartSidecar { service, .. } => self.start_sidecar(service).await,
            Action::ConfigureBalancer { is_new } => self.configure_balancer(*is_new).await,
            Action::StartBackups(admin) => self.start_backups(admin).await,
        }
    }

    async fn install_package(&self, host: &str, service: &Service) -> Result<()> {
        let package = self
            .options
            .package
            .as_ref()
            .context("add --package FILE")?;
        let content = file::read(&package.file, PACKAGE_BYTES_MAX)?;
        let checksum = checksum(&content);
        let mut task = vec!["package", &checksum];
        task.extend(package.may_downgrade.then_some("--allow-downgrades"));
        self.tools
            .login
            .task(host, service, &task, &content, LONG_TASK_TIMEOUT)
            .await?;
        Ok(())
    }

    async fn copy(&self, service: &Service, delivery: &Delivery) -> Result<()> {
        let found = self.found(service)?;
        let mut files = self.contents(service, &delivery.files);
        let merged;
        if let Some((_, settings)) = files.iter_mut().find(|(name, _)| *name == NODE_SETTINGS) {
            let wanted = self.goal.targets[service].text(NODE_SETTINGS);
            merged = exits::merge(found.text(NODE_SETTINGS), &wanted)?;
            *settings = merged.as_bytes();
        }

        // Only a sidecar and HAProxy need a signal. A node watches its files, and the timer reads them for each backup.
        let needs_signal = found.state == State::Running
            && matches!(service, Service::Sidecar(_) | Service::Balancer);
        let task = if needs_signal {
            "put-and-reload"
        } else {
            "put"
        };
        self.put_sealed(service, task, files, &delivery.sealed)
            .await?;
        self.give_keyholder_key(service, "put", delivery).await
    }

    async fn set_aside(&self, id: u64, former: Option<u64>) -> Result<()> {
        if !self.options.allow_too_few_holders {
            self.tools.await_new_holders(former.as_slice()).await;
        }
        // Ask for the join token first, so that the old node keeps running if the cluster refuses the new id.
        self.tools.make_token(self.goal, id).await?;
        self.await_cluster(|cluster| {
            self.capacity_to_keep(cluster)
                .may_stop(former.as_slice())
                .context(NOT_SPARE)
        })
        .await?;

        let host = self.goal.host_of(id);
        self.tools.login.set_aside(self.goal, host, "").await
    }

    async fn install(&self, id: u64) -> Result<()> {
        let node = &Service::Node(id);
        let host = self.goal.host_of(id);
        // Look at the host again. Testing the TPM needs the program, which may have been installed since the
        // plan was made.
        let found = look_at(&self.tools.login, self.goal, host, node).await?;
        let sealed = match KeyStorage::of(&found) {
            KeyStorage::Sealed => key_files(self.goal, id, &found),
            KeyStorage::Plain => Vec::new(),
            KeyStorage::BrokenTpm => bail!("{}", describe_broken_tpm()),
        };

        let token = if self.goal.node(id).is_some_and(|node| node.joins) {
            Some(self.tools.make_token(self.goal, id).await?)
        } else {
            formation::advance(&self.goal.dir, Formation::Installing)?;
            None
        };

        let mut files = self.contents(node, self.goal.targets[node].files.keys());
        let settings = self
            .goal
            .settings_for_program(id, found.predates_protection);
        files.retain(|(name, _)| *name != NODE_SETTINGS);
        files.push((NODE_SETTINGS, &settings));
        files.extend(token.as_ref().map(|token| (JOIN_TOKEN, token.as_slice())));
        self.put_sealed(node, "put", files, &sealed).await?;
        if !sealed.is_empty() {
            seal_spare_copies(&self.tools.login, self.goal, host).await?;
        }
        for task in ["check-node", "enable", "restart"] {
            self.task(node, &[task]).await?;
        }
        self.tools
            .login
            .data_task(self.goal, host, &["date-old-files"], &[])
            .await
            .map(drop)
    }

    /// Stops the dismissed node `id` for good. Its host is often lost, so this is tried only once, and a
    /// failure is only a remark.
    async fn dismiss(&mut self, id: u64, host: &str) {
        let login = self.tools.login.without_password();
        let stop = async {
            let found = look_at(&login, self.goal, host, &Service::Node(id)).await?;
            // The machine may have another node by now, under another name.
            if found.node() != Some((self.goal.cluster.clone(), id)) {
                return Ok(());
            }
            login
                .data_task(self.goal, host, &["stop"], &[])
                .await
                .map(drop)
        };
        if stop.await.is_err() {
            self.notes.push(Remark::NotStopped {
                node: id,
                host: host.to_owned(),
            });
        }
    }

    async fn start_sidecar(&self, sidecar: &Service) -> Result<()> {
        self.task(sidecar, &["enable"]).await?;
        self.task(sidecar, &["restart"]).await?;
        if self.task(sidecar, &["stays-up"]).await.is_err() {
            bail!(
                "it does not stay up: see `journalctl -u consigner-connect` there. If its port is \
                 taken, stop the other program, or put OPTIONS=--listen 127.0.0.1:PORT into \
                 /etc/consigner-connect/environment"
            );
        }

        let profile = self.goal.targets[sidecar].text(PROFILE);
        let identity = format!("{}\n", profile.lines().next().unwrap_or_default());
        self.put(sidecar, "put", vec![(STARTED_FOR, identity.as_bytes())])
            .await
    }

    async fn start_backups(&self, admin: &str) -> Result<()> {
        let timer = &Service::BackupTimer(admin.to_owned());
        // Unlike a start, a restart does not wait for the retry after an earlier failure.
        if self.task(timer, &["restart"]).await.is_err() {
            bail!(
                "the backup has failed: see `journalctl -u consigner-backup`. Its administrator \
                 needs the role backup, which `consigner policy apply --grant {admin}=backup` gives"
            );
        }
        self.task(timer, &["start-timer"]).await
    }

    async fn configure_balancer(&self, is_new: bool) -> Result<()> {
        let balancer = &Service::Balancer;
        let names = [BALANCER_SETTINGS.to_owned()];
        self.put(balancer, "try", self.contents(balancer, &names))
            .await?;

        let loaded = async {
            self.task(balancer, &["check-balancer"]).await?;
            if !is_new {
                return self.task(balancer, &["reload"]).await;
            }
            self.task(balancer, &["enable"]).await?;
            self.task(balancer, &["restart"]).await
        };
        let loaded = loaded.await;
        if loaded.is_err() {
            self.task(balancer, &["revert"]).await?;
        }
        self.task(balancer, &["confirm"]).await?;
        loaded
    }

    /// Polls until `check` passes, and fails with its last error.
    async fn await_cluster(&self, check: impl Fn(&Cluster) -> Result<()>) -> Result<Cluster> {
        let ask = || async {
            let cluster = Cluster::ask(&self.tools.client).await;
            check(&cluster).map(|()| cluster)
        };
        retry(self.tools.wait, |_| true, ask).await
    }

    /// The capacity that a change of members must preserve.
    fn capacity_to_keep(&self, cluster: &Cluster) -> Capacity {
        let mut capacity = cluster.capacity.clone();
        self.options.waive(&mut capacity);
        capacity
    }

    fn found(&self, service: &Service) -> Result<&ServiceFacts> {
        self.facts.services[service].as_ref().map_err(Error::clone)
    }

    fn contents<'a>(
        &'a self,
        service: &Service,
        names: impl IntoIterator<Item = &'a String>,
    ) -> Files<'a> {
        let files = &self.goal.targets[service].files;
        let with_content = |name: &'a String| (name.as_str(), files[name].content.as_slice());
        names.into_iter().map(with_content).collect()
    }

    async fn task(&self, service: &Service, task: &[&str]) -> Result<()> {
        self.task_with(service, task, &[]).await
    }

    async fn task_with(&self, service: &Service, task: &[&str], input: &[u8]) -> Result<()> {
        let host = &self.goal.targets[service].host;
        self.tools
            .login
            .task(host, service, task, input, TASK_TIMEOUT)
            .await?;
        Ok(())
    }

    async fn put(&self, service: &Service, task: &str, files: Files<'_>) -> Result<()> {
        self.put_sealed(service, task, files, &[]).await
    }

    /// Sends `files` and the directory's revisions to the script's `task`. The host seals the files named in
    /// `sealed` with its TPM before they reach its disk.
    async fn put_sealed(
        &self,
        service: &Service,
        task: &str,
        files: Files<'_>,
        sealed: &[String],
    ) -> Result<()> {
        let name = service.own_file(revisions::FILE);
        let revisions = self.goal.revisions.to_string();
        // The revisions go first, so that no file arrives before its revision. `try` leaves them out, because a
        // revert would take them back together with the settings.
        let mut all: Vec<_> = (task != "try")
            .then_some((name.as_str(), revisions.as_bytes()))
            .into_iter()
            .collect();
        all.extend(files);
        // The settings go last, because a host counts as installed once it has them.
        all.sort_by_key(|(name, _)| *name == NODE_SETTINGS);

        // The script ignores the names among its arguments. They are passed so that the log of `sudo` shows them.
        let words: Vec<_> = [task]
            .into_iter()
            .chain(all.iter().map(|(name, _)| *name))
            .collect();
        let entries: Vec<_> = all
            .iter()
            .map(|&(name, content)| Entry {
                name,
                content,
                access: access(service, name),
                is_sealed: sealed.iter().any(|sealed_name| sealed_name == name),
            })
            .collect();
        self.task_with(service, &words, &pack(&entries)).await
    }
}

fn access(service: &Service, name: &str) -> String {
    let user = service.unit();
    let (owner, mode) = match service {
        Service::Node(_) if name == MASTER_KEY => (user, "0400"),
        Service::BackupTimer(_) => (user, "0600"),
        Service::Node(_) | Service::Sidecar(_) | Service::Balancer => ("root", "0640"),
    };
    format!("{owner} {user} {mode}")
}

/// Encodes files as the input of `receive` in `service.sh`.
fn pack(entries: &[Entry<'_>]) -> Zeroizing<Vec<u8>> {
    let mut files = Vec::new();
    for Entry {
        name,
        content,
        access,
        is_sealed,
    } in entries
    {
        let size = content.len();
        if *is_sealed {
            // The sealed key is in place before the file becomes empty.
            let head = format!("root root sealed {size} {name}{}\n", tpm::SUFFIX);
            files.extend([(head, *content), (format!("{access} 0 {name}\n"), &[][..])]);
        } else {
            files.push((format!("{access} {size} {name}\n"), *content));
        }
    }

    let mut parts = Vec::new();
    for (head, content) in &files {
        parts.extend([head.as_bytes(), content]);
    }
    parts.push(b"end\n");
    // `concat` allocates once, so no copy of a key is left behind.
    Zeroizing::new(parts.concat())
}
