//! The `Site` of a production cluster. Its machines are reached as `apply` reaches them, over SSH and with the
//! same scripts.

use crate::facts::{Disk, Files, Folder, Host, Sidecar, machine_of};
use crate::job::Job;
use crate::plan::Plan;
use crate::site::{FirstNodeReport, ManualStartCommand, SUCCESSOR, Site};
use consigner_base::error::{Context as _, Error, Result};
use consigner_base::{bail, file};
use consigner_directory::goal::{NODE_SETTINGS, PROFILE, Service, Target};
use consigner_directory::restore_record::PREDECESSORS_FILE;
use consigner_directory::{batch, checksum};
use consigner_hosts::Tools;
use consigner_hosts::act::{Actor, seal_spare_copies};
use consigner_hosts::facts::{Facts, ServiceFacts, State};
use consigner_hosts::plan::{Action, Step};
use consigner_hosts::remote::{Lock, Login, OLD_FILES, RESTORE_FILES as WORK, TASK_TIMEOUT};
use consigner_hosts::survey::look_at;
use consigner_net::tls::last_issued;
use consigner_raft::restore::Source;
use consigner_rules::primitives::ClusterId;
use consigner_storage::backup::OldMember;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path};
use zeroize::Zeroizing;

/// The folder for secrets on the first node's host. It is in memory, so that no passphrase and no master key
/// reaches a disk.
const SECRETS: &str = "/run/consigner-restore";
const SOURCE_BYTES_MAX: u64 = 4 << 30;

pub(crate) struct Machines<'a> {
    tools: &'a Tools,
    job: &'a Job,
    /// The login for hosts that are said to be switched off. It sends no password, because they may be compromised.
    passwordless: &'a Login,
    /// The first name under which each machine has answered.
    names: BTreeMap<String, String>,
    /// The lock of each host, or `None` where another run has it.
    locks: BTreeMap<String, Option<Lock>>,
    /// The hosts that could not be looked at. They are not tried again, because each attempt may cost a timeout.
    silent: BTreeMap<String, Error>,
    answered: BTreeSet<String>,
}

impl<'a> Machines<'a> {
    pub fn new(tools: &'a Tools, job: &'a Job, passwordless: &'a Login) -> Self {
        Self {
            tools,
            job,
            passwordless,
            names: BTreeMap::new(),
            locks: BTreeMap::new(),
            silent: BTreeMap::new(),
            answered: BTreeSet::new(),
        }
    }

    fn login(&self, host: &str) -> &'a Login {
        if self.job.switched_off.contains(host) {
            self.passwordless
        } else {
            &self.tools.login
        }
    }

    async fn task(&self, host: &str, task: &[&str]) -> Result<Zeroizing<Vec<u8>>> {
        self.login(host)
            .data_task(&self.job.goal, host, task, &[])
            .await
    }

    /// Replaces the first of `folders` on `host` with one that holds `files`. A second entry names a subfolder
    /// to create in it.
    async fn send(&self, host: &str, folders: &[&str], files: &Files) -> Result<()> {
        let task = [&["receive"], folders].concat();
        self.tools
            .login
            .data_task(&self.job.goal, host, &task, &pack(files))
            .await?;
        Ok(())
    }

    /// Takes a step of `apply` that needs no facts.
    async fn take_apply_step(&self, id: u64, action: Action) -> Result<()> {
        let mut actor = Actor {
            tools: self.tools,
            goal: &self.job.goal,
            options: &self.job.options,
            facts: &Facts::default(),
            notes: &mut Vec::new(),
        };
        let host = Some(self.job.goal.host_of(id).to_owned());
        actor.take(&Step { host, action }).await
    }

    async fn examine(&mut self, host: &str) -> Result<Option<Host>> {
        let job = self.job;
        let is_switched_off = job.switched_off.contains(host);
        let login = self.login(host);

        let answer = login.survey_data(&job.goal, host).await;
        let has_logged_in = answer
            .as_ref()
            .err()
            .is_none_or(|failure| failure.has_logged_in);
        // Only a host that is said to be off is probed further. Any other host that cannot be looked at stops
        // the restore anyway.
        if has_logged_in || (is_switched_off && login.is_greeted_by(host).await) {
            self.answered.insert(host.to_owned());
        }
        let mut data = ServiceFacts::parse(&answer?)?;
        let first_name = self.names.entry(data.text("machine").to_owned());
        if first_name.or_insert_with(|| host.to_owned()) != host {
            return Ok(None);
        }
        if !is_switched_off && !self.locks.contains_key(host) {
            self.locks.insert(host.to_owned(), login.lock(host).await?);
            // Survey again, because the run that held the lock before may have changed the host.
            data = ServiceFacts::parse(&login.survey_data(&job.goal, host).await?)?;
        }

        let node = Service::Node(job.first().id);
        let service = look_at(login, &job.goal, host, &node).await?;
        let folder = |config: &str, dir: &str| {
            Folder::new(config, dir, |file| {
                data.text(&format!("{dir}/{file}")).to_owned()
            })
        };
        let set_aside = data.text("folders").lines().map(|name| {
            let path = format!("{OLD_FILES}/{name}");
            Folder {
                successor: data
                    .text(&format!("{path}/{SUCCESSOR}"))
                    .trim()
                    .parse()
                    .ok(),
                was_disabled: data.texts.contains_key(&format!("{path}/was-disabled")),
                path: path.clone(),
                ..folder(
                    data.text(&format!("{path}/config/{NODE_SETTINGS}")),
                    &format!("{path}/data"),
                )
            }
        });

        // Only the latest folder, and those that a restore has marked, are sources. The others hold nodes that were
        // replaced long ago, perhaps because they were damaged.
        let (set_aside, replaced) = set_aside
            .partition(|folder| folder.successor.is_some() || folder.path.ends_with("/latest"));

        let installed = folder(service.text(NODE_SETTINGS), &job.goal.data_dir);
        let is_old = installed
            .node
            .is_some_and(|node| job.replaced().contains(&node.cluster));
        Ok(Some(Host {
            has_program: service.program.is_some(),
            other_version: Some(service.version.clone()).filter(|version| {
                !version.is_empty() && !version.starts_with(env!("CARGO_PKG_VERSION"))
            }),
            predates_protection: service.predates_protection,
            is_running: service.state == State::Running,
            newer_file: newer_file(&job.goal.targets[&node], &service).filter(|_| is_old),
            installed,
            set_aside,
            replaced,
        }))
    }
}

impl Site for Machines<'_> {
    fn host_of(&self, member: &OldMember) -> String {
        machine_of(member)
    }

    async fn look_at(&mut self, host: &str) -> Result<Option<Host>> {
        if let Some(error) = self.silent.get(host) {
            return Err(error.clone());
        }
        let found = self.examine(host).await;
        if let Err(error) = &found {
            self.silent.insert(host.to_owned(), error.clone());
        }
        found
    }

    fn has_answered(&self, host: &str) -> bool {
        self.answered.contains(host)
    }

    async fn read(&self, host: &str, disk: &mut Disk) -> Result<Source> {
        disk.files = unpack(&self.task(host, &["send-disk", &disk.path]).await?)
            .context("its copy is incomplete")?;

        let copy = tempfile::tempdir().context("no temporary folder can be made; set TMPDIR")?;
        for folder in ["log", "snapshots"] {
            std::fs::create_dir(copy.path().join(folder))?;
        }
        for (name, content) in &disk.files {
            let file = copy.path().join(name);
            consigner_base::durable::create(&file, content, consigner_base::durable::SECRET)
                .with_context(|| batch::write_error_context(&file))?;
        }
        Source::from_survivor(copy.path())
    }

    async fn sidecars(&self) -> BTreeMap<String, Sidecar> {
        let goal = &self.job.goal;
        let mut sidecars = BTreeMap::new();
        for (service, target) in &goal.targets {
            if matches!(service, Service::Sidecar(_))
                && let Ok(found) = look_at(&self.tools.login, goal, &target.host, service).await
                && let Some(Ok(cluster)) = found.cluster_of_client(service).map(|id| id.parse())
            {
                sidecars.insert(
                    target.host.clone(),
                    Sidecar::new(cluster, found.text(PROFILE)),
                );
            }
        }
        sidecars
    }

    fn check_locks(&mut self) -> Result<()> {
        for (host, lock) in &mut self.locks {
            let Some(lock) = lock else {
                bail!(
                    "another restore or `consigner apply` is at work on {host}. Wait for it, and then use \
                     its directory. The lock of a run that was cut off ends within a minute"
                );
            };
            if !lock.is_held() {
                bail!("the connection to {host} was lost");
            }
        }
        Ok(())
    }

    async fn install_package(&self, id: u64) -> Result<()> {
        self.take_apply_step(
            id,
            Action::Package {
                service: Service::Node(id),
                from: None,
                to: None,
            },
        )
        .await
    }

    async fn set_aside(&self, host: &str, successor: Option<ClusterId>) -> Result<()> {
        let mark = successor
            .map(|cluster| cluster.to_string())
            .unwrap_or_default();
        self.login(host)
            .set_aside(&self.job.goal, host, &mark)
            .await?;
        if successor.is_none() {
            self.task(host, &["date-old-files"]).await?;
        } else if !self.job.keeps_keyholder_file(host) {
            self.task(host, &["forget-watermarks"]).await?;
        }
        // Seal the old master keys now, because no new node may be installed here. An error is ignored, because
        // a failing TPM must not hold up a restore.
        let _stays_as_it_was = seal_spare_copies(self.login(host), &self.job.goal, host).await;
        Ok(())
    }

    async fn restore(&self, plan: &Plan<'_>, predecessors: &str) -> Result<FirstNodeReport> {
        let remembered = &self.job.record.flags;
        let target = &self.job.goal.targets[&Service::Node(self.job.first().id)];
        let host = &target.host;
        let config = format!("node/{NODE_SETTINGS}");
        let mut flags = vec!["--yes".to_owned()];
        flags.extend(self.job.allow_future.then(|| "--allow-future".to_owned()));
        flags.extend(plan.deleted.iter().map(|key| format!("--deleted={key}")));
        flags.extend(remembered.archive.then(|| format!("--archive={config}")));

        let mut files = Files::new();
        let mut secrets = Files::new();
        for (name, file) in &target.files {
            if self.job.goal.master_key(&checksum(&file.content)).is_some() {
                secrets.insert(name.clone(), file.content.clone());
            } else {
                files.insert(format!("node/{name}"), file.content.clone());
            }
        }
        let first = self.job.first().id;
        let found = look_at(
            self.login(host),
            &self.job.goal,
            host,
            &Service::Node(first),
        )
        .await?;
        let settings = (self.job.goal).settings_for_program(first, found.predates_protection);
        files.insert(config.clone(), settings);
        files.insert(
            format!("node/{PREDECESSORS_FILE}"),
            Vec::from(predecessors).into(),
        );
        let named = remembered
            .interchanges
            .iter()
            .map(|path| ("interchange", path));
        let named = named.chain(remembered.policy.iter().map(|path| ("policy", path)));
        for (number, (flag, path)) in named
            .chain(plan.backup.map(|backup| ("backup", &backup.file)))
            .enumerate()
        {
            let name = format!(
                "{number}-{}",
                path.file_name().unwrap_or_default().display()
            );
            flags.push(format!("--{flag}={name}"));
            add_files(&mut files, name, path)?;
        }
        self.send(host, &[WORK], &files).await?;

        for (number, disk) in plan.disks.iter().enumerate() {
            let name = format!("{number}-disk-of-node{}", disk.owner.id);
            self.send(host, &[&format!("{WORK}/{name}"), "snapshots"], &disk.files)
                .await?;
            flags.push(format!("--survivor={name}"));
        }
        if let Some(backup) = plan.backup {
            let passphrase = batch::read_bytes(&backup.passphrase_file)?;
            secrets.insert("passphrase".to_owned(), passphrase);
            flags.push(format!("--passphrase-file={SECRETS}/passphrase"));
        }
        self.send(host, &[SECRETS], &secrets).await?;

        // The flags go on standard input, because thousands of deleted keys exceed the command line of `ssh`.
        let task = ["restore", WORK, SECRETS, &config];
        let flags = flags.join("\n");
        let report = self
            .tools
            .login
            .data_task(&self.job.goal, host, &task, flags.as_bytes())
            .await?;
        Ok(FirstNodeReport::Printed(
            String::from_utf8_lossy(&report).into_owned(),
        ))
    }

    async fn keep_watermarks(&self, id: u64) -> Result<()> {
        self.task(self.job.goal.host_of(id), &["keep-watermarks"])
            .await
            .map(drop)
    }

    async fn install(&self, id: u64) -> Result<ManualStartCommand> {
        self.take_apply_step(id, Action::Install(id))
            .await
            .map(|()| None)
    }

    /// Enables and starts whichever node `host` has. The first node's id serves only to name the service, whose
    /// systemd unit is the same for every node.
    async fn start(&self, host: &str) -> Result<ManualStartCommand> {
        let node = Service::Node(self.job.first().id);
        for task in ["enable", "restart"] {
            self.tools
                .login
                .task(host, &node, &[task], &[], TASK_TIMEOUT)
                .await?;
        }
        Ok(None)
    }

    async fn put_back(&self, host: &str, folder: &Folder) -> Result<()> {
        self.task(host, &["put-back", &folder.path]).await.map(drop)
    }

    async fn unmark(&self, host: &str, folder: &Folder) -> Result<()> {
        self.task(host, &["unmark", &folder.path]).await.map(drop)
    }
}

fn newer_file(target: &Target, found: &ServiceFacts) -> Option<String> {
    let is_newer = |name: &&String| {
        if ["tls/api-crl.pem", "tls/peer-crl.pem"].contains(&name.as_str()) {
            return last_issued(found.text(name).as_bytes())
                > last_issued(target.text(name).as_bytes());
        }
        let is_master_key =
            name.starts_with("shared/master-") && found.text(NODE_SETTINGS).contains(*name);
        // A sealed key looks empty after the TPM was cleared. That is no sign of a newer key if the directory
        // has a file of that name.
        let is_lost = found.has_content(name, b"") && target.files.contains_key(*name);
        is_master_key
            && !is_lost
            && !target
                .files
                .values()
                .any(|file| found.has_content(name, &file.content))
    };
    found.checksums.keys().find(is_newer).cloned()
}

fn add_files(files: &mut Files, name: String, path: &Path) -> Result<()> {
    if name.contains('\n') {
        bail!("rename {path:?}: it has a line break");
    }
    if !path.is_dir() {
        let content = file::read(path, SOURCE_BYTES_MAX)
            .with_context(|| format!("{} cannot be read", path.display()))?;
        files.insert(name, content);
        return Ok(());
    }
    let mut entries = batch::list(path)?.into_iter();
    entries.try_for_each(|entry| add_files(files, format!("{name}/{entry}"), &path.join(entry)))
}

/// Encodes files for `on-host.sh`: a line `SIZE NAME` and the content of each file, and then the line `end`.
fn pack(files: &Files) -> Zeroizing<Vec<u8>> {
    let heads: Vec<_> = files
        .iter()
        .map(|(name, content)| format!("{} {name}\n", content.len()))
        .collect();
    let parts = heads
        .iter()
        .zip(files.values())
        .flat_map(|(head, content)| [head.as_bytes(), content]);
    Zeroizing::new(parts.chain([&b"end\n"[..]]).collect::<Vec<_>>().concat())
}

/// The inverse of [`pack`], after whatever the login's shell has printed.
fn unpack(output: &[u8]) -> Option<Files> {
    const START: &[u8] = b"\nfiles follow\n";
    let mut rest = &output[output
        .windows(START.len())
        .position(|window| window == START)?
        + START.len()..];

    let mut files = Files::new();
    while !rest.starts_with(b"end\n") {
        let head = str::from_utf8(rest.split(|byte| *byte == b'\n').next()?).ok()?;
        let (size, name) = head.split_once(' ')?;
        // Refuse a name that could lead out of the folder, because the host may be compromised.
        if !Path::new(name)
            .components()
            .all(|component| matches!(component, Component::Normal(_)))
        {
            return None;
        }
        let (content, after) = rest
            .get(head.len() + 1..)?
            .split_at_checked(size.parse().ok()?)?;
        files.insert(name.to_owned(), content.to_vec().into());
        rest = after;
    }
    Some(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_whole_and_stays_in_its_folder() {
        let sent = |name: &str| {
            let files = Files::from([(name.to_owned(), b"a\nend\n".to_vec().into())]);
            [b"Welcome!\nfiles follow\n", &pack(&files)[..]].concat()
        };

        let whole = sent("log/1");
        assert_eq!(*unpack(&whole).unwrap()["log/1"], b"a\nend\n");
        assert!((0..whole.len()).all(|end| unpack(&whole[..end]).is_none()));
        assert!(unpack(&sent("log/../../1")).is_none() && unpack(&sent("/1")).is_none());
    }
}
