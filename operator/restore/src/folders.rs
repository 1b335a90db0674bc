//! The `Site` of a trial cluster. Each node lives in a local folder, and the operator starts and stops it by hand.

use crate::facts::{Disk, Folder, Host, Sidecar};
use crate::first_node::{self, Request};
use crate::job::Job;
use crate::plan::Plan;
use crate::site::{FirstNodeReport, ManualStartCommand, SUCCESSOR, Site};
use consigner_base::bail;
use consigner_base::error::{Context as _, Result};
use consigner_base::output::shell_path;
use consigner_base::time::now_ms;
use consigner_client::job::JobError;
use consigner_directory::batch;
use consigner_directory::goal::NODE_SETTINGS;
use consigner_directory::restore_record::{PREDECESSORS_FILE, STARTED, write_file};
use consigner_hosts::Tools;
use consigner_node::config::load_and_check;
use consigner_raft::restore::Source;
use consigner_rules::primitives::ClusterId;
use consigner_storage::backup::OldMember;
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

const DATA: &str = "data";
const OLD: &str = "old";
const WATERMARKS: &str = "keyholder-watermarks";

pub(crate) struct Folders<'a> {
    pub tools: &'a Tools,
    pub job: &'a Job,
}

impl Site for Folders<'_> {
    fn host_of(&self, member: &OldMember) -> String {
        let directories = self.job.record.earlier.iter();
        let mut folders =
            directories.map(|earlier| earlier.dir.join(format!("node{}", member.node)));
        let folder = folders.find(|path| {
            describe(path, path)
                .node
                .is_some_and(|node| node.cluster == member.cluster)
        });
        folder.map_or_else(
            || member.peer_addr.clone(),
            |path| path.display().to_string(),
        )
    }

    async fn look_at(&mut self, host: &str) -> Result<Option<Host>> {
        let folder = Path::new(host);
        if !folder.is_dir() {
            bail!("its folder is not found");
        }

        let mut installed = describe(folder, folder);
        let has_started = self.job.goal.dir.join(STARTED).exists()
            && folder.join(DATA).join("initialized").exists();
        if self.job.node_on(host).is_some() && !has_started {
            installed.node = None;
        }
        let old = folder.join(OLD);
        Ok(Some(Host {
            has_program: true,
            other_version: None,
            predates_protection: false,
            is_running: is_running(folder),
            newer_file: None,
            installed,
            replaced: Vec::new(),
            set_aside: old
                .exists()
                .then(|| describe(folder, &old))
                .into_iter()
                .collect::<Vec<_>>(),
        }))
    }

    fn has_answered(&self, _: &str) -> bool {
        false
    }

    async fn read(&self, _: &str, disk: &mut Disk) -> Result<Source> {
        Source::from_survivor(disk.path.as_ref())
    }

    async fn sidecars(&self) -> BTreeMap<String, Sidecar> {
        BTreeMap::new()
    }

    /// A trial needs no locks on hosts: the directory is locked, and two clusters could not listen on the same ports.
    fn check_locks(&mut self) -> Result<()> {
        Ok(())
    }

    async fn install_package(&self, _: u64) -> Result<()> {
        bail!("a trial needs no package")
    }

    async fn set_aside(&self, host: &str, successor: Option<ClusterId>) -> Result<()> {
        let folder = Path::new(host);
        if is_running(folder) {
            bail!("its node still runs: stop it");
        }

        let mut target = folder.join(format!("unfinished.{}", now_ms()));
        if let Some(successor) = successor.filter(|_| self.job.node_on(host).is_none()) {
            let old = folder.join(OLD);
            fs::create_dir_all(&old)?;
            write_file(&old.join(SUCCESSOR), &format!("{successor}\n"))?;
            if !old.join(DATA).exists() {
                target = old.join(DATA);
            }
        }
        if folder.join(DATA).exists() {
            fs::rename(folder.join(DATA), target)?;
        }
        Ok(())
    }

    async fn restore(&self, plan: &Plan<'_>, predecessors: &str) -> Result<FirstNodeReport> {
        let remembered = &self.job.record.flags;
        let folder = Path::new(self.job.goal.host_of(self.job.first().id));
        let config = folder.join(NODE_SETTINGS);
        write_file(&folder.join(PREDECESSORS_FILE), predecessors)?;

        let loaded = load_and_check(&config)?;
        let request = Request {
            backups: plan
                .backup
                .iter()
                .map(|backup| (backup.file.clone(), backup.passphrase_file.clone()))
                .collect(),
            survivors: plan
                .disks
                .iter()
                .map(|disk| disk.path.clone().into())
                .collect(),
            interchanges: remembered.interchanges.iter().cloned().collect(),
            archive: remembered.archive.then(|| config.clone()),
            allow_future: self.job.allow_future,
            deleted: plan.deleted.iter().copied().collect(),
            policy: remembered.policy.clone(),
            config,
            ..Request::default()
        };
        // The operator has approved these sources with the plan, and has heard the notices about them.
        let report = first_node::restore(&request, &loaded.config, |_| Ok(()), &|_| ()).await;
        Ok(FirstNodeReport::Local(Box::new(
            report.map_err(JobError::into_error)?,
        )))
    }

    async fn keep_watermarks(&self, id: u64) -> Result<()> {
        let directories = self.job.record.earlier.iter();
        let folders = directories.map(|earlier| earlier.dir.join(format!("node{id}")));
        let trusted = folders.filter(|path| self.job.keeps_keyholder_file(&path.to_string_lossy()));
        let data = Path::new(self.job.goal.host_of(id)).join(DATA);
        if let Some(file) = trusted
            .map(|path| path.join(OLD).join(DATA).join(WATERMARKS))
            .find(|path| path.exists())
        {
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(&data)?;
            fs::copy(file, data.join(WATERMARKS))?;
        }
        Ok(())
    }

    async fn install(&self, id: u64) -> Result<ManualStartCommand> {
        if id != self.job.first().id {
            self.tools.make_token(&self.job.goal, id).await?;
        }
        self.start(self.job.goal.host_of(id)).await
    }

    async fn start(&self, host: &str) -> Result<ManualStartCommand> {
        let folder = Path::new(host);
        let [config, log] = [NODE_SETTINGS, "log"].map(|file| shell_path(&folder.join(file)));
        Ok((!is_running(folder)).then(|| format!("consigner run --config {config} 2>>{log} &")))
    }

    async fn put_back(&self, host: &str, folder: &Folder) -> Result<()> {
        let data = Path::new(&folder.path).join(DATA);
        if data.exists() {
            self.set_aside(host, None).await?;
            fs::rename(data, Path::new(host).join(DATA))?;
        }
        Ok(())
    }

    async fn unmark(&self, _: &str, folder: &Folder) -> Result<()> {
        let file = Path::new(&folder.path).join(SUCCESSOR);
        fs::remove_file(&file).with_context(|| batch::write_error_context(&file))
    }
}

/// Describes the node whose configuration is in `folder`, and whose data is under `place`. The two differ once
/// the data is set aside, because the configuration is not moved.
fn describe(folder: &Path, place: &Path) -> Folder {
    let read = |file: &Path| {
        batch::read(file)
            .map(|text| text.to_string())
            .unwrap_or_default()
    };
    let data = place.join(DATA);
    Folder {
        path: place.display().to_string(),
        successor: read(&place.join(SUCCESSOR)).trim().parse().ok(),
        ..Folder::new(
            &read(&folder.join(NODE_SETTINGS)),
            &data.to_string_lossy(),
            |file| read(&data.join(file)),
        )
    }
}

fn is_running(folder: &Path) -> bool {
    File::open(folder.join(DATA).join("lock")).is_ok_and(|lock| lock.try_lock().is_err())
}
