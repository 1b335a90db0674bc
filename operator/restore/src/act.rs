//! Carries out one step of a restore. An interrupted restore is simply run again, so every step is safe to repeat.

use crate::facts::{Facts, Host, Progress};
use crate::go_back::{folder_to_put_back, is_of_lost_cluster, marked_folders};
use crate::job::Job;
use crate::plan::Plan;
use crate::problem::{Problem, Result};
use crate::site::{FirstNodeReport, Site};
use crate::step::{Action, Step};
use crate::survey::progress;
use consigner_base::durable::sync_parent;
use consigner_base::error::{Context as _, Error};
use consigner_client::cross_check::resume::is_resume_awaited;
use consigner_client::cross_check::{Checked, View, history};
use consigner_client::{CheckedClient, keys, retry};
use consigner_directory::goal::REPAIR_BATCH;
use consigner_directory::restore_record::{Record, STARTED, Stage, write_file};
use consigner_hosts::Tools;
use consigner_hosts::act::Actor;
use consigner_hosts::options::{Options, Scope};
use consigner_hosts::survey::survey;
use consigner_operator_keys::gather::BatchFile;
use consigner_operator_keys::import;
use consigner_rules::PublicKey;
use consigner_safety::restore::is_resume_accepted;
use consigner_safety::threshold::view::KeyView;
use consigner_storage::backup::Predecessors;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

/// How long to wait before the resume for the new nodes to notice that an old node has stopped calling them.
const OLD_NODE_FADE_TIME: Duration = Duration::from_secs(30);

/// How long to wait for a holder that was just started to answer.
const STARTING_TIME: Duration = Duration::from_secs(30);

pub(crate) struct Restorer<'a, S> {
    pub site: S,
    pub tools: &'a Tools,
    pub job: &'a Job,
    pub is_dry: bool,
    pub report: Option<FirstNodeReport>,
    /// The commands that the operator must run before the restore can go on.
    pub by_hand: Vec<String>,
    /// What has failed without holding up the rest.
    pub left: Vec<Problem>,
}

impl<S: Site> Restorer<'_, S> {
    pub async fn take(&mut self, step: &Step, plan: &Plan<'_>, facts: &Facts) -> Result<()> {
        let Self { tools, job, .. } = *self;
        let host = &step.place;
        match step.action {
            Action::Package(id) => self.site.install_package(id).await?,
            Action::SetAside => self.site.set_aside(host, Some(job.cluster)).await?,
            Action::Restore(_) => self.restore(plan, facts).await?,
            Action::Start(id) => self.start(id, facts).await?,
            Action::Add(id) => {
                if !self.await_leader().await?.voters.contains(&id) {
                    tools.add(&job.goal, id).await?;
                }
            }
            Action::Promote => {
                let mut learners = self.await_leader().await?.learners;
                learners.retain(|id| job.goal.node(*id).is_some());
                tools.promote(&job.goal, &learners).await?;
            }
            Action::Resume => self.resume(plan).await?,
            Action::Delete => self.delete(plan).await?,
            Action::Clients => self.update_clients().await,
            Action::Repair => self.repair(plan).await?,
            Action::Withdraw => self.site.set_aside(host, None).await?,
            Action::PutBack => self.put_back(host).await?,
        }
        Ok(())
    }

    /// Fails if the new cluster may sign with one of the `deleted` keys. A key may have been named only after
    /// the first node was restored with it, and the operator must not believe that it was left out.
    pub async fn check_are_absent(&self, deleted: &BTreeSet<PublicKey>) -> Result<()> {
        if deleted.is_empty() {
            return Ok(());
        }
        let Self { tools, job, .. } = *self;
        let is_resumed = self.await_leader().await?.is_resumed;
        let look = async || {
            let view = View::fetch(&self.client(), &[]).await?;
            view.require_holders(view.hosts().len()).map(|()| view)
        };
        let view = retry(STARTING_TIME.min(tools.wait), |_| true, look).await?;
        if !self.is_dry && !job.record.is_complete(&job.goal.dir) {
            // Remember the keys that the new cluster lists, because its backups may have them even after they
            // are deleted from it.
            let listed = deleted.iter().filter(|key| view.entry(key).is_some());
            Record::update(&job.goal.dir, |record| record.deleted_later.extend(listed))?;
        }

        // A key that still waits for its shares gets none from the steps that are left.
        let is_here = if job.is_yet_to_repair() {
            KeyView::is_started
        } else {
            KeyView::may_sign_here
        };
        let found = &view.select(is_here) & deleted;
        if found.is_empty() {
            return Ok(());
        }
        Err(Problem::HasDeletedKeys {
            keys: found,
            is_resumed,
        })
    }

    async fn restore(&mut self, plan: &Plan<'_>, facts: &Facts) -> Result<()> {
        let job = self.job;
        let predecessors = serde_json::to_string(&Predecessors {
            clusters: job.replaced(),
            addresses: facts
                .members(job)
                .into_iter()
                .map(|member| member.peer_addr)
                .collect(),
        })?;

        self.report = Some(self.site.restore(plan, &predecessors).await?);

        Record::update(&job.goal.dir, |record| {
            record.flags.clone_from(&job.record.flags);
            record.flags.deleted.extend(&plan.deleted);
            record.planned_keys.clone_from(&plan.keys_to_deal);
            record.used_disks = facts.hosts_with_sources();
            record.backup = Some(
                job.backup
                    .as_ref()
                    .map_or("none", |backup| &backup.checksum)
                    .to_owned(),
            );
        })?;
        Ok(write_file(&job.goal.dir.join(STARTED), "")?)
    }

    async fn start(&mut self, id: u64, facts: &Facts) -> Result<()> {
        let job = self.job;
        let host = job.goal.host_of(id);
        let installed = facts.host(host).map(|host| &host.installed);
        let installed =
            installed.filter(|folder| folder.node.is_some_and(|node| node.cluster == job.cluster));
        if installed.is_none() && job.has_shares && job.keeps_keyholder_file(host) {
            self.site.keep_watermarks(id).await?;
        }

        // A node that has data is just started. It needs no join token, and the cluster may have no leader
        // until it runs.
        let command = if id == job.first().id {
            self.site.install(id).await?
        } else if installed.is_some_and(|folder| folder.disk.is_some())
            || self.await_leader().await?.has_member(id)
        {
            self.site.start(host).await?
        } else {
            self.site.install(id).await?
        };
        self.by_hand.extend(command);
        Ok(())
    }

    async fn resume(&self, plan: &Plan<'_>) -> Result<()> {
        let job = self.job;
        self.check_are_absent(&plan.deleted).await?;
        // The record is read again, because this very run may have resumed.
        let by_operator = Record::read(&job.goal.dir)?.operator_has_resumed;
        if is_resume_accepted(
            self.is_resumed().await?,
            job.is_yet_to_repair(),
            by_operator,
        ) {
            return Ok(());
        }

        // Stop the deleted keys at the holders. They have kept their old records, which would make such a key
        // look like one of the new cluster's.
        keys::stop_holders(&self.client(), &self.deleted_by_operator()).await?;
        if let Some(reason) = &plan.reason_to_wait {
            return Err(reason.clone());
        }

        // Wait until the new nodes meet no old node. After a timeout, the resume itself reports that node.
        let is_alone = || async {
            match self.await_leader().await {
                Ok(progress) if progress.meets_others => Err(()),
                Ok(_) | Err(_) => Ok(()),
            }
        };
        let _has_timed_out = retry(OLD_NODE_FADE_TIME, |()| true, is_alone).await;

        let result = self.tools.resume(&job.goal, &job.resume).await;
        // The job can fail on the holders' floors alone, which the repair sets anew. So the step succeeds if
        // the cluster is resumed.
        if self.is_resumed().await? {
            return Ok(Record::update(&job.goal.dir, |record| {
                record.stage = record.stage.max(Stage::Resumed);
                record.operator_has_resumed = job.has_shares;
            })?);
        }
        result?;
        Err(Error::new("the nodes do not confirm the resume. Repeat this").into())
    }

    /// With threshold keys, the first node's word needs that of a second, which may lag for a moment.
    async fn is_resumed(&self) -> Result<bool> {
        let is_resumed = self.await_leader().await?.is_resumed;
        if !is_resumed || !self.job.has_shares {
            return Ok(is_resumed);
        }
        let confirm = async || {
            let is_awaited = is_resume_awaited(&self.client()).await;
            match is_awaited.and_then(Checked::certain) {
                Ok(false) => Ok(()),
                Ok(true) | Err(_) => Err(()),
            }
        };
        let wait = STARTING_TIME.min(self.tools.wait);
        Ok(retry(wait, |()| true, confirm).await.is_ok())
    }

    /// The only deletions that may go to the holders. One member can write any deletion into a source, and no
    /// order removes a holder's record of one.
    fn deleted_by_operator(&self) -> Vec<PublicKey> {
        let keys = &self.job.record.flags.deleted_by_operator;
        keys.iter().copied().collect()
    }

    /// Deletes the keys that the operator has named from the holders too. They have kept their old records, and
    /// so would treat such a key as one that only the log has lost.
    async fn delete(&self, plan: &Plan<'_>) -> Result<()> {
        self.check_are_absent(&plan.deleted).await?;
        let deleted = self.deleted_by_operator();
        let answers = keys::delete(&self.client(), &deleted).await?.data;
        for (key, answer) in deleted.iter().zip(answers) {
            if !matches!(
                answer.status.as_str(),
                "deleted" | "not_active" | "not_found"
            ) {
                let reason = answer.message.unwrap_or_default();
                return Err(
                    Error::new(format!("the holders have not deleted {key}: {reason}")).into(),
                );
            }
        }
        Ok(())
    }

    /// Compares the plan's keys with the old holders' files, because one member can change those of the log. Fails if
    /// the first node would be restored with a deleted key, and returns the problem of any that the plan lacks.
    pub async fn check_old_holders(
        &self,
        plan: &Plan<'_>,
        facts: &Facts,
    ) -> Result<Option<Problem>> {
        let Self { tools, job, .. } = *self;
        // The new holders of a trial get those files, so its repair makes the comparison.
        let planned = plan
            .keys_to_deal
            .as_ref()
            .or(job.record.planned_keys.as_ref());
        let Some(planned) = planned.filter(|_| !job.is_trial && !job.goes_back) else {
            return Ok(None);
        };
        // One host could be two witnesses under the addresses that its own disk names.
        let mut places = facts.share_places(job);
        places.retain(|place| {
            job.node_on(&place.host).is_some() || job.former_hosts.contains(&place.host)
        });
        let stops = tools.last_stops(&job.goal, &places).await;

        let mut deletions = stops.deletions();
        deletions.retain(|key, _| planned.contains(key));
        if plan.keys_to_deal.is_some() && !deletions.is_empty() {
            return Err(Problem::DeletedAtOldHolders(deletions));
        }

        let mut lacking = &stops.imports() - &(planned - &plan.deleted);
        lacking.retain(|key| !job.record.flags.deleted_by_operator.contains(key));
        // The operator may have imported such a key since. That the log lists it proves nothing.
        if !lacking.is_empty()
            && facts.progress.is_some()
            && let Ok(view) = View::fetch(&self.client(), &[]).await
        {
            lacking = &lacking - &view.select(KeyView::is_dealt);
        }
        Ok((!lacking.is_empty()).then_some(Problem::OnlyAtOldHolders(lacking)))
    }

    /// Gathers the keys from the old holders' shares, if the plan has a repair without keystores.
    ///
    /// Before the first node is restored, every key of the plan must be there, so that a missing share changes
    /// nothing. Later the repair names such a key, and nothing may delay the stop of an old node.
    pub async fn gather_keys(&self, plan: &Plan<'_>, facts: &Facts) -> Result<(), Error> {
        let Self { tools, job, .. } = *self;
        let has_step = |action| plan.steps.iter().any(|step| step.action == action);
        if !tools.must_gather() || !has_step(Action::Repair) {
            return Ok(());
        }

        let places = facts.share_places(job);
        match &plan.keys_to_deal {
            Some(keys) => tools.gather(&job.goal, &places, keys, keys).await,
            None if has_step(Action::SetAside) => Ok(()),
            None => {
                let keys = self.keys_to_deal(plan).await?;
                tools
                    .gather(&job.goal, &places, &keys, &BTreeSet::new())
                    .await
            }
        }
    }

    /// The keys that may get shares, once the first node is restored.
    async fn keys_to_deal(&self, plan: &Plan<'_>) -> Result<BTreeSet<PublicKey>, Error> {
        // The record is read again, because this very run may have restored that node.
        let planned = match Record::read(&self.job.goal.dir)?.planned_keys {
            Some(keys) => keys,
            None => View::fetch(&self.client(), &[])
                .await?
                .select(KeyView::may_sign_here),
        };
        Ok(&planned - &plan.deleted)
    }

    async fn repair(&mut self, plan: &Plan<'_>) -> Result<()> {
        let Self { tools, job, .. } = *self;
        // A plan has the resume only if the first node asks for it. But a holder signs for any member, even in a
        // pause, so no way may lead back to the old cluster once it has a share.
        self.resume(plan).await?;
        Record::update(&job.goal.dir, |record| {
            record.stage = record.stage.max(Stage::Resumed);
        })?;

        for file in &job.histories {
            history::import(&self.client(), file.to_json().into(), job.allow_future)
                .await?
                .certain()?;
        }

        let keys = self.keys_to_deal(plan).await?;
        let settled = &keys | &job.record.flags.deleted_by_operator;
        tools
            .repair(&job.goal, import::Scope::Restored(keys))
            .await?;
        for earlier in &job.record.earlier {
            let erased = self
                .erase_old_batch(&earlier.dir.join(REPAIR_BATCH), &settled)
                .await;
            self.left.extend(erased.err().map(Problem::Failed));
        }

        // Resume again, because the first resume may have missed a holder, and a resume's floor lasts longer
        // than a repair's.
        let resumed = tools.resume(&job.goal, &job.resume).await;
        self.left.extend(resumed.err().map(Problem::Failed));
        Ok(())
    }

    /// Deletes an interrupted repair's batch from an old directory. With its key, which the old hosts keep, that file
    /// would give the whole keys. Fails if it may be the last copy of a key: one that is not `settled`, and that the
    /// holders have neither got nor deleted.
    async fn erase_old_batch(
        &self,
        file: &Path,
        settled: &BTreeSet<PublicKey>,
    ) -> Result<(), Error> {
        if !file.exists() {
            return Ok(());
        }
        let others: Vec<_> = BatchFile::keys_in(file)?
            .difference(settled)
            .copied()
            .collect();
        let view = View::fetch(&self.client(), &others).await?;
        let done = view.select(|key| key.is_dealt() || key.is_deleted());
        if let Some(key) = others.iter().find(|key| !done.contains(key)) {
            return Err(Error::new(format!(
                "{} has whole keys, and was kept because the cluster lacks {key}. Import that key, or delete \
                 the file if the validator is no longer the cluster's",
                file.display()
            )));
        }
        std::fs::remove_file(file)
            .and_then(|()| sync_parent(file))
            .with_context(|| format!("delete {}, which has whole keys", file.display()))
    }

    /// A client that calls only the first node's endpoint, so that it reaches no old cluster.
    fn client(&self) -> CheckedClient {
        self.tools
            .client
            .only(&self.job.first().url)
            .with_old_holders_stopped(true)
    }

    async fn update_clients(&mut self) {
        let Self { tools, job, .. } = *self;
        let mut goal = job.goal.clone();
        goal.former_clusters = job
            .replaced()
            .iter()
            .map(|cluster| hex::encode(cluster.0))
            .collect();
        let only_files = Options {
            scope: Scope::Files,
            ..Options::default()
        };
        let facts = survey(tools, &goal, &only_files, &BTreeMap::new(), Duration::ZERO).await;
        let plan = consigner_hosts::plan::for_clients(&goal, &job.options, &facts);
        self.left.extend(plan.left.into_iter().map(Problem::Client));

        let mut actor = Actor {
            tools,
            goal: &goal,
            options: &job.options,
            facts: &facts,
            notes: &mut Vec::new(),
        };
        let mut failed = Vec::new();
        for step in &plan.steps {
            if !failed.contains(&step.dispensable_service())
                && let Err(error) = actor.take(step).await
            {
                failed.push(step.dispensable_service());
                self.left
                    .push(Problem::ClientStepFailed(Box::new(step.clone()), error));
            }
        }
    }

    /// Moves the lost cluster's node back into place, and starts it unless it had been disabled. The marks on
    /// the folders are removed last, because they tell a repeated run what is left to do.
    async fn put_back(&mut self, name: &str) -> Result<()> {
        let host = self.look_again(name).await?;
        if let Some(folder) = folder_to_put_back(self.job, &host) {
            self.site.put_back(name, folder).await?;
        }

        let host = self.look_again(name).await?;
        let installed = &host.installed;
        let is_whole = installed.node.is_some() && installed.disk.is_some();
        let was_disabled = marked_folders(self.job, &host).any(|folder| folder.was_disabled);
        if is_whole && !was_disabled && is_of_lost_cluster(self.job, installed) && !host.is_running
        {
            self.by_hand.extend(self.site.start(name).await?);
        }
        for folder in marked_folders(self.job, &host) {
            self.site.unmark(name, folder).await?;
        }
        Ok(())
    }

    async fn look_again(&mut self, name: &str) -> Result<Host> {
        Ok(self
            .site
            .look_at(name)
            .await?
            .context("it is another machine now")?)
    }

    async fn await_leader(&self) -> Result<Progress> {
        let Self { tools, job, .. } = *self;
        retry(tools.wait, |_| true, || progress(tools, job))
            .await
            .map_err(Problem::NewClusterSilent)
    }
}
