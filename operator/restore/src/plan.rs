//! The planner of a restore, which turns the job and the facts into steps or a refusal. It does no I/O.
//!
//! A plan guards against two dangers: an old node that signs beside the new cluster, and a deleted key that
//! comes back although it may sign elsewhere by now.

use crate::backup::Backup;
use crate::facts::{Disk, Facts, Host};
use crate::job::Job;
use crate::problem::{Origin, Problem, Result, Trace, Warning};
use crate::step::{Action, Step};
use consigner_base::error::Error;
use consigner_base::host;
use consigner_directory::goal::Protection;
use consigner_directory::restore_record::{RememberedFlags, Stage};
use consigner_raft::restore::{Combined, Source, combine, delete_keys, deleted_since};
use consigner_rules::primitives::ClusterId;
use consigner_rules::{PublicKey, State};
use consigner_safety::restore::sources::{HeededDeletions, Recency, Sight, choose, may_use_backup};
use consigner_safety::restore::{
    Clearance, has_majority, is_resume_accepted, may_have_quorum, may_restore,
    may_resume_beside_lost_node,
};
use consigner_storage::backup::Superseded;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub struct Plan<'a> {
    pub steps: Vec<Step>,
    /// What the operator must know before agreeing.
    pub warnings: Vec<Warning>,
    /// What only the operator can settle. It does not hold up the steps.
    pub left: Vec<Problem>,
    /// Why the restore stops before the resume, and leaves that to the operator.
    pub reason_to_wait: Option<Problem>,
    /// Why no step may be taken, whatever the operator answers. A dry run still shows the plan.
    pub missing_permission: Option<Problem>,
    /// The merged sources from which the first node is restored, or `None` if it is restored already.
    pub content: Option<Combined>,
    /// The keys that the new cluster must not have.
    pub deleted: BTreeSet<PublicKey>,
    /// The threshold keys of `content`. They are the only ones that may get shares.
    pub(crate) keys_to_deal: Option<BTreeSet<PublicKey>>,
    /// The keys that sign again if the restore is taken back.
    pub keys_signing_again: BTreeSet<PublicKey>,
    pub(crate) backup: Option<&'a Backup>,
    pub(crate) disks: Vec<&'a Disk>,
}

/// What the operator has agreed to with a plan.
pub(crate) struct Approval {
    steps: Vec<Step>,
    keys_to_deal: BTreeSet<PublicKey>,
}

impl Approval {
    pub fn of(plan: &Plan<'_>) -> Self {
        Self {
            steps: plan.steps.clone(),
            keys_to_deal: plan.keys_to_deal.clone().unwrap_or_default(),
        }
    }

    /// Whether a later plan needs no new question. A disk can gain a key until its node has stopped.
    pub fn covers(&self, plan: &Plan<'_>) -> bool {
        let mut keys = plan.keys_to_deal.iter().flatten();
        plan.steps.iter().all(|step| self.steps.contains(step))
            && keys.all(|key| self.keys_to_deal.contains(key))
    }
}

pub(crate) fn plan<'a>(job: &'a Job, facts: &'a Facts) -> Result<Plan<'a>, Vec<Problem>> {
    let mut planner = Planner::new(job, facts);
    planner.check_for_rivals().map_err(|rival| vec![rival])?;
    planner.clear_hosts()?;
    let first_node = if planner.has_new_node(job.first().id) {
        planner.check_restored_first_node()
    } else {
        planner.restore_first_node()
    };
    first_node.map_err(|problem| vec![problem])?;
    planner.complete_cluster();
    planner.guard_running_cluster();
    Ok(planner.plan)
}

/// A plan without steps, with what a refused run must still report and remember. The new cluster may sign
/// already, and a host that has come back may be off again at the next attempt.
pub(crate) fn despite_refusal<'a>(job: &'a Job, facts: &'a Facts) -> Plan<'a> {
    let mut planner = Planner::new(job, facts);
    if !facts.has_started || job.goes_back {
        return planner.plan;
    }

    planner.name_running_nodes();
    if planner.check_for_rivals().is_ok() {
        planner.learn_deletions();
    }
    for key in &planner.plan.deleted - &job.record.flags.deleted {
        planner.plan.left.push(Problem::DeletionLearnt(key));
    }
    planner.compare_with_late_sources();
    planner.plan
}

/// A plan without steps for a finished restore, with what the old hosts that have come back since then reveal.
pub(crate) fn review<'a>(job: &'a Job, facts: &'a Facts) -> Plan<'a> {
    let mut planner = Planner::new(job, facts);
    if let Err(rival) = planner.check_for_rivals() {
        planner.plan.left.push(rival);
    }
    planner.name_running_nodes();
    planner.compare_with_late_sources();
    planner.name_unread_disks();
    planner.plan
}

struct Planner<'a> {
    job: &'a Job,
    facts: &'a Facts,
    plan: Plan<'a>,
}

impl<'a> Planner<'a> {
    fn new(job: &'a Job, facts: &'a Facts) -> Self {
        let plan = Plan {
            deleted: &job.record.flags.deleted | &facts.deleted,
            ..Plan::default()
        };
        Self { job, facts, plan }
    }

    fn clearance(&self, host: &Host) -> Clearance {
        host.traces(self.job)
            .clearance(self.job.cluster, &self.job.replaced())
    }

    fn host_of(&self, id: u64) -> Option<&Host> {
        self.facts.host(self.job.goal.host_of(id))
    }

    fn has_new_node(&self, id: u64) -> bool {
        self.host_of(id)
            .is_some_and(|host| self.clearance(host) == Clearance::Restored)
    }

    /// Fails if a node, disk, sidecar or backup belongs to an unknown cluster, which may be another restore of
    /// the same keys. `--switched-off` does not override this.
    fn check_for_rivals(&self) -> Result<()> {
        let Self { job, facts, .. } = self;
        let mut traces = Vec::new();
        for (name, host) in facts.reached() {
            if let Clearance::Rival(cluster) = self.clearance(host) {
                traces.push((cluster, Trace::Node(name.clone())));
            }
            if let Some(disk) = host
                .installed
                .disk
                .as_ref()
                .filter(|_| !job.record.flags.ignored_disks.contains(name))
            {
                traces.push((disk.owner.cluster, Trace::Disk(name.clone())));
            }
        }
        for (name, sidecar) in &facts.sidecars {
            traces.push((sidecar.cluster, Trace::Sidecar(name.clone())));
        }
        if let Some(backup) = &job.backup {
            traces.push((backup.source.identity.cluster_id, Trace::Backup));
        }

        let replaced = job.replaced();
        match traces
            .into_iter()
            .find(|(cluster, _)| *cluster != job.cluster && !replaced.contains(cluster))
        {
            None => Ok(()),
            Some((cluster, trace)) => Err(Problem::UnknownCluster { cluster, trace }),
        }
    }

    /// Plans the stop of the old nodes, and the preparation of the new hosts. Reports all hosts that are in the
    /// way at once, so that one more run is enough.
    fn clear_hosts(&mut self) -> Result<(), Vec<Problem>> {
        let Self { job, facts, .. } = *self;
        let mut problems = Vec::new();
        for node in &job.goal.nodes {
            problems.extend(self.prepare_host(node.id).err());
        }
        for (name, host) in facts
            .hosts
            .iter()
            .filter(|(name, _)| job.node_on(name).is_none())
        {
            problems.extend(self.clear_former_host(name, host).err());
        }
        // Packages are installed first, so that a failed installation leaves the old nodes untouched.
        self.plan
            .steps
            .sort_by_key(|step| step.action == Action::SetAside);

        let mut trusted = facts.reached().filter(|(name, _)| job.reads_disk_of(name));
        if let Some((name, file)) =
            trusted.find_map(|(name, host)| Some((name, host.newer_file.as_ref()?)))
            && !job.options.overwrite
        {
            problems.push(Problem::OutdatedDirectory {
                host: name.clone(),
                file: file.clone(),
            });
        }
        if problems.is_empty() {
            return Ok(());
        }
        Err(problems)
    }

    fn prepare_host(&mut self, id: u64) -> Result<()> {
        let name = self.job.goal.host_of(id);
        let host = match self.facts.hosts.get(name) {
            Some(Ok(host)) => host,
            Some(Err(error)) => {
                return Err(Problem::NewHostUnreachable {
                    node: id,
                    host: name.to_owned(),
                    error: error.clone(),
                });
            }
            None => return Err(Problem::HostOfTwoNodes(name.to_owned())),
        };

        if self.clearance(host) == Clearance::Restored {
            if host.installed.node.is_some_and(|node| node.id != id) {
                return Err(Problem::HostHasAnotherNewNode(name.to_owned()));
            }
            return Ok(());
        }
        if let Some(version) = &host.other_version {
            self.plan.warnings.push(Warning::OtherVersion {
                host: name.to_owned(),
                version: version.clone(),
            });
        }
        if !host.has_program {
            if self.job.options.package.is_none() {
                return Err(Problem::NeedsPackage(name.to_owned()));
            }
            self.plan.steps.push(Step::on(name, Action::Package(id)));
        }
        self.plan.steps.push(Step::on(name, Action::SetAside));
        Ok(())
    }

    fn clear_former_host(&mut self, name: &str, host: &Result<Host, Error>) -> Result<()> {
        let clearance = host.as_ref().map(|host| self.clearance(host));
        if self.job.switched_off.contains(name) {
            let answers = self
                .facts
                .answering
                .get(name)
                .is_some_and(|cluster| *cluster != self.job.cluster);
            let runs = clearance == Ok(Clearance::SetAside)
                && host.as_ref().is_ok_and(|host| host.is_running);
            if answers || runs {
                return Err(Problem::SwitchedOffHostRuns(name.to_owned()));
            }
            if self.skips_disk(name, host) {
                return Err(Problem::SwitchedOffHostAnswers(name.to_owned()));
            }
            // The host answers after all. Its node does not run, but may only be slow to start, so it is set aside too.
            if clearance == Ok(Clearance::SetAside) {
                self.plan.steps.push(Step::on(name, Action::SetAside));
            }
            return Ok(());
        }

        let error = match clearance {
            Ok(Clearance::Restored) => return Ok(()),
            Ok(Clearance::SetAside) => {
                self.plan.steps.push(Step::on(name, Action::SetAside));
                return Ok(());
            }
            Ok(Clearance::NotFound | Clearance::Rival(_)) => None,
            Err(error) => Some(error.clone()),
        };
        Err(Problem::OldNodeNotStopped {
            host: name.to_owned(),
            error,
        })
    }

    /// Whether the host answers and may have an old disk, which would stay unread only because of `--switched-off`.
    fn skips_disk(&self, name: &str, host: &Result<Host, Error>) -> bool {
        let job = self.job;
        let sight = match host {
            Ok(host) => Sight::Seen {
                clearance: self.clearance(host),
                has_old_disk: host
                    .disks()
                    .any(|disk| job.replaced().contains(&disk.owner.cluster)),
            },
            Err(_) if self.facts.answering_but_unread.contains(name) => Sight::Unreadable,
            Err(_) => Sight::Silent,
        };
        sight.skips_disk(job.record.flags.ignored_disks.contains(name))
    }

    fn restore_first_node(&mut self) -> Result<()> {
        let job = self.job;
        let nodes = self
            .facts
            .reached()
            .filter_map(|(_, host)| Some(host.installed.node?.cluster));
        let in_use = nodes.chain(self.facts.sidecars.values().map(|sidecar| sidecar.cluster));
        if job.first().joins
            || !may_restore(job.cluster, job.record.stage >= Stage::Resumed, in_use)
        {
            return Err(Problem::RestoredBefore);
        }

        let (cluster, mut content) = self.choose_sources()?;
        if !content.state.awaits_first_resume() {
            self.warn_of_quorum(cluster, &content);
        }
        self.plan.deleted.extend(job.record.deleted_since(cluster));
        content.check_nothing_is_lost(
            &self.plan.deleted,
            job.record.flags.policy.is_some(),
            "add --ignore-disk HOST for each",
        )?;
        delete_keys(
            &mut content.state,
            &self.plan.deleted.clone().into_iter().collect::<Vec<_>>(),
        );
        let keys = content.state.keys().map(|key| key.public_key);
        let shared = keys.filter(|key| content.state.holds_shared(key));
        self.plan.keys_to_deal = job.has_shares.then(|| shared.collect());
        self.plan.content = Some(content);

        let id = job.first().id;
        self.plan
            .steps
            .push(Step::on(job.goal.host_of(id), Action::Restore(id)));
        Ok(())
    }

    /// Merges the sources of the cluster that [`choose`] selects, and adds the deletions of all other sources
    /// to the plan.
    fn choose_sources(&mut self) -> Result<(ClusterId, Combined)> {
        let Self { job, facts, .. } = *self;
        let mut disks = Vec::new();
        for (name, host) in facts.reached() {
            for disk in host
                .disks()
                .filter(|disk| disk.owner.cluster != job.cluster)
            {
                match &disk.content {
                    // The copy of a disk in use may be torn. It is read again once its node has stopped.
                    Some(Err(error)) if !host.is_running => {
                        return Err(Problem::UnusableDisk {
                            host: name.clone(),
                            path: disk.path.clone(),
                            error: error.clone(),
                        });
                    }
                    Some(Ok(_)) => disks.push(disk),
                    Some(Err(_)) | None => {}
                }
            }
        }

        let is_current = |source: &Source| job.is_current(source.identity.cluster_id);
        let recency = |source: &&Source| Recency {
            is_current: is_current(source),
            newest_ms: source.restored.newest_ms,
        };
        let Some(newest) = choose(facts.sources(job), recency) else {
            return Err(Problem::NoSource);
        };
        let cluster = newest.identity.cluster_id;
        disks.retain(|disk| disk.owner.cluster == cluster);
        self.plan.backup = job
            .backup
            .as_ref()
            .filter(|backup| backup.source.identity.cluster_id == cluster);
        let was_restored_from = |backup: &Backup| {
            job.record
                .earlier
                .iter()
                .any(|earlier| earlier.backup.as_ref() == Some(&backup.checksum))
        };
        if let Some(backup) = &job.backup
            && !may_use_backup(self.plan.backup.is_some(), was_restored_from(backup))
        {
            return Err(Problem::BackupOfAnotherCluster {
                cluster,
                source: newest.name.clone(),
            });
        }

        let sources = disks.iter().filter_map(|disk| disk.source());
        let sources = sources.chain(self.plan.backup.map(|backup| &backup.source));
        let mut content = combine(sources.map(Source::clone).collect(), Vec::new())?;
        if let Some(by) = job.lost().filter(|_| !is_current(newest)) {
            // A later cluster has signed in the chosen one's place. These sources lack its deletions, so they
            // count as superseded even if no old node has met it.
            content.superseded.get_or_insert(Superseded {
                by,
                host: "its hosts".to_owned(),
            });
        }
        let mut absent = BTreeSet::new();
        // Another of the old clusters may have run beside the chosen one, so its deletions count too.
        for source in facts
            .sources(job)
            .filter(|source| source.identity.cluster_id != cluster)
        {
            self.plan.warnings.push(Warning::OnlyDeletionsTaken {
                source: source.name.clone(),
                cluster,
            });
            let keys = source.state.keys().map(|key| key.public_key);
            let has_left =
                |key: &PublicKey| content.state.deletions(key) > source.state.deletions(key);
            absent.extend(keys.filter(|key| !content.state.holds(key) && !has_left(key)));
            self.plan
                .deleted
                .extend(deleted_since(&source.state, &content.state));
        }
        for key in &absent - &job.record.flags.deleted {
            self.plan.warnings.push(Warning::ChosenClusterLacks(key));
        }
        self.plan.disks = disks;
        Ok((cluster, content))
    }

    fn warn_of_quorum(&mut self, cluster: ClusterId, content: &Combined) {
        if self.job.is_current(cluster)
            && self.hosts_of_quorum(cluster).is_none()
            && has_majority(&content.members(), &content.disks)
            && content.superseded.is_none()
        {
            self.plan.warnings.push(Warning::DisksForQuorum);
        }
    }

    /// Requires a permission of its own to replace a cluster that may still be signing. `--yes` is not enough,
    /// because it is given by habit, and in rehearsals.
    fn guard_running_cluster(&mut self) {
        let Self { job, facts, .. } = *self;
        // Once the new cluster signs, nothing may delay stopping the old one.
        let is_resumed = job.record.stage >= Stage::Resumed
            || facts
                .progress
                .as_ref()
                .is_some_and(|progress| progress.is_resumed);
        let mut current = job
            .replaced()
            .into_iter()
            .filter(|cluster| job.is_current(*cluster));
        let Some(hosts) = current
            .find_map(|cluster| self.hosts_of_quorum(cluster))
            .filter(|_| !is_resumed)
        else {
            return;
        };

        self.plan.warnings.push(Warning::RunningQuorum);
        // The restore of a trial stops no node.
        if !job.replaces_running && !job.is_trial {
            self.plan.missing_permission = Some(Problem::OldClusterRuns(hosts));
        }
    }

    /// The hosts on which `cluster` runs, if they may form a quorum and sign. This is judged from the hosts,
    /// because a firewall may hide the cluster's API.
    fn hosts_of_quorum(&self, cluster: ClusterId) -> Option<Vec<String>> {
        let Self { job, facts, .. } = *self;
        let sources = facts.sources(job);
        let newest = sources
            .filter(|source| source.identity.cluster_id == cluster)
            .max_by_key(|source| source.position);
        if newest.is_some_and(|source| source.state.awaits_first_resume()) {
            return None;
        }

        let has_left = |id| {
            newest
                .and_then(|source| source.state.node_record(id))
                .is_some_and(|record| record.retired)
        };
        let running = facts.reached().filter(|(_, host)| host.is_running);
        let running = running.filter_map(|(name, host)| {
            let owner = host.installed.disk.as_ref()?.owner;
            (owner.cluster == cluster && !has_left(owner.id)).then_some((owner.id, name.as_str()))
        });
        let running: BTreeMap<_, _> = running.collect();

        let members = newest
            .iter()
            .flat_map(|source| &source.restored.old_members);
        let members = members.filter(|member| member.cluster == cluster && !has_left(member.node));
        may_have_quorum(
            &members.map(|member| member.node).collect(),
            &running.keys().copied().collect(),
        )
        .then(|| running.into_values().map(str::to_owned).collect())
    }

    /// Continues a restore whose first node exists. That node's sources are fixed, so a run that names others
    /// is refused.
    fn check_restored_first_node(&mut self) -> Result<()> {
        let job = self.job;
        if !self.facts.has_started {
            return Err(Problem::RestoredByAnotherCopy);
        }
        if self
            .host_of(job.first().id)
            .is_some_and(|host| host.installed.disk.is_none())
        {
            return Err(Problem::FirstNodeLostData);
        }

        let sources = |flags: &RememberedFlags| {
            (
                flags.policy.clone(),
                flags.interchanges.clone(),
                flags.archive,
            )
        };
        if sources(&job.record.flags) != sources(&job.flags_before)
            || job.record.flags.ignored_disks != job.unused_ignored_disks()
            || job.unused_backup().is_some()
        {
            return Err(Problem::SourcesAreFixed);
        }

        self.learn_deletions();
        self.compare_with_late_sources();
        self.name_unreadable_disks();
        Ok(())
    }

    /// Adds the deletions that are recorded in sources which have turned up since the first node was restored.
    fn learn_deletions(&mut self) {
        let job = self.job;
        let is_resumed = self
            .facts
            .progress
            .as_ref()
            .is_some_and(|progress| progress.is_resumed);
        let heeded = HeededDeletions::new(is_resumed, job.is_yet_to_repair());
        if heeded.of_chosen_sources
            && let Ok((cluster, content)) = self.choose_sources()
        {
            self.warn_of_quorum(cluster, &content);
            self.plan
                .deleted
                .extend(deleted_since(&content.state, &State::default()));
        }
        if heeded.of_late_sources {
            let sources = late_sources(job, self.facts);
            let deleted = sources.flat_map(|source| deleted_since(source.state, &State::default()));
            self.plan.deleted.extend(deleted);
        }
    }

    fn compare_with_late_sources(&mut self) {
        let Some(keys) = &self.facts.keys else {
            return;
        };

        for LateSource { origin, state } in late_sources(self.job, self.facts) {
            let deleted: BTreeSet<_> = deleted_since(state, &State::default())
                .into_iter()
                .collect();
            for key in &(&deleted & keys) - &self.plan.deleted {
                self.plan.left.push(Problem::SignsWithDeletedKey {
                    key,
                    origin: origin.clone(),
                });
            }

            let held: BTreeSet<_> = state.keys().map(|key| key.public_key).collect();
            for key in &(&held - keys) - &self.plan.deleted {
                self.plan.warnings.push(Warning::NewClusterLacks {
                    key,
                    origin: origin.clone(),
                });
            }
        }
    }

    /// Reports each old node that still runs. The fence, which stops an old node when it meets its successor,
    /// works only if the two clusters can reach each other.
    fn name_running_nodes(&mut self) {
        let Self { job, facts, .. } = *self;
        let running = facts.reached().filter(|(_, host)| host.is_running);
        let running = running.filter_map(|(name, host)| Some((name, host.installed.node?.cluster)));
        let answering = facts
            .answering
            .iter()
            .map(|(name, cluster)| (name, *cluster));

        let replaced = job.replaced();
        let old = running
            .chain(answering)
            .filter(|(_, cluster)| replaced.contains(cluster));
        for name in old.map(|(name, _)| name).collect::<BTreeSet<_>>() {
            self.plan.left.push(Problem::OldNodeRuns(name.clone()));
        }
    }

    /// Reports each old disk that could not be compared with the new cluster's keys, so that the operator does
    /// not take it for one without deletions.
    fn name_unread_disks(&mut self) {
        let Self { job, facts, .. } = *self;
        for (name, host) in &facts.hosts {
            let (Err(error), None) = (host, job.node_on(name)) else {
                continue;
            };
            if !job.switched_off.contains(name) {
                self.plan.left.push(Problem::SilentHostNotCompared {
                    host: name.clone(),
                    error: error.clone(),
                });
            } else if self.skips_disk(name, host) {
                self.plan
                    .left
                    .push(Problem::SwitchedOffHostAnswers(name.clone()));
            }
        }
        self.name_unreadable_disks();

        let skipped = former_disks(job, facts).map(|(name, ..)| name);
        let skipped = skipped.filter(|host| {
            job.switched_off.contains(*host) && !job.record.flags.ignored_disks.contains(*host)
        });
        for name in skipped.into_iter().collect::<BTreeSet<_>>() {
            self.plan
                .left
                .push(Problem::SwitchedOffHostAnswers(name.clone()));
        }
        if facts.keys.is_none()
            && former_disks(job, facts).any(|(.., disk)| disk.source().is_some())
        {
            self.plan.left.push(Problem::KeysNotListed);
        }
    }

    /// Reports each old disk that cannot be read. A disk in use is skipped: its copy may just be torn, and its
    /// node is stopped or reported anyway.
    fn name_unreadable_disks(&mut self) {
        for (name, host, disk) in former_disks(self.job, self.facts) {
            if let Some(Err(error)) = disk.content.as_ref().filter(|_| !host.is_running) {
                self.plan.left.push(Problem::DamagedDiskNotCompared {
                    host: name.clone(),
                    error: error.clone(),
                });
            }
        }
    }

    fn complete_cluster(&mut self) {
        let job = self.job;
        let progress = self.facts.progress.clone().unwrap_or_default();
        let ids: Vec<_> = job.goal.nodes.iter().map(|node| node.id).collect();

        let mut actions = Vec::new();
        for id in ids {
            let is_first = id == job.first().id;
            let runs =
                self.has_new_node(id) && self.host_of(id).is_some_and(|host| host.is_running);
            if !runs || !progress.has_member(id) {
                self.plan
                    .steps
                    .push(Step::on(job.goal.host_of(id), Action::Start(id)));
            }
            actions
                .extend((!is_first && !progress.voters.contains(&id)).then_some(Action::Add(id)));
        }
        if !actions.is_empty() {
            actions.push(Action::Promote);
        }
        let by_operator = job.record.operator_has_resumed;
        if !is_resume_accepted(progress.is_resumed, job.is_yet_to_repair(), by_operator) {
            self.plan.reason_to_wait = self.reason_to_wait();
        }
        if !progress.is_resumed || self.plan.reason_to_wait.is_some() {
            actions.push(Action::Resume);
        }
        let deletes = job.is_yet_to_repair() && !job.record.flags.deleted_by_operator.is_empty();
        actions.extend(deletes.then_some(Action::Delete));
        actions.extend((!job.is_trial).then_some(Action::Clients));
        actions.extend(job.has_shares.then_some(Action::Repair));
        self.plan
            .steps
            .extend(actions.into_iter().map(Step::on_cluster));
    }

    /// Whether the newest source of an old cluster shows doppelganger protection. With threshold keys all must,
    /// because one host can forge the newest.
    fn was_protected(&self, cluster: ClusterId) -> bool {
        let sources = || {
            let sources = self.facts.sources(self.job);
            sources.filter(|source| source.identity.cluster_id == cluster)
        };
        let is_protected = |source: &Source| source.state.is_protected();
        let newest = sources().max_by_key(|source| source.position);
        newest.is_some_and(is_protected) && (!self.job.has_shares || sources().all(is_protected))
    }

    fn reason_to_wait(&self) -> Option<Problem> {
        let job = self.job;
        let nodes = || job.goal.nodes.iter();
        let is_protected = job.goal.protection == Protection::On
            && !nodes().any(|node| {
                self.host_of(node.id)
                    .is_some_and(|host| host.predates_protection)
            });

        let new_hosts: Vec<_> = nodes().map(|node| host::of(&node.peer_addr)).collect();
        let mut unstopped = self
            .facts
            .missing_members(job)
            .into_iter()
            .collect::<Vec<_>>();
        unstopped.retain(|member| {
            !new_hosts.contains(&host::of(&member.peer_addr))
                && !may_resume_beside_lost_node(self.was_protected(member.cluster), is_protected)
        });
        if unstopped.is_empty() {
            return None;
        }

        let addresses: Vec<_> = unstopped
            .into_iter()
            .map(|member| member.peer_addr)
            .collect();
        Some(Problem::UnprotectedFromLostNodes(addresses))
    }
}

/// A disk or backup of an old cluster that has turned up since the first node was restored.
struct LateSource<'a> {
    origin: Origin,
    state: &'a State,
}

fn late_sources<'a>(job: &'a Job, facts: &'a Facts) -> impl Iterator<Item = LateSource<'a>> {
    let disks = former_disks(job, facts).filter_map(|(host, _, disk)| {
        Some(LateSource {
            origin: Origin::Disk(host.clone()),
            state: &disk.source()?.state,
        })
    });
    // The run refuses a backup that the first node was restored without, but it may be the newer one, so its
    // deletions count.
    let backup = job
        .unused_backup()
        .filter(|backup| job.replaced().contains(&backup.source.identity.cluster_id));
    disks.chain(backup.map(|backup| LateSource {
        origin: Origin::Backup,
        state: &backup.source.state,
    }))
}

/// The old disks that the first node may not have been restored from.
///
/// A disk that is still in place always counts. One that was set aside counts only if its host has no new node,
/// and was not read for the first node.
fn former_disks<'a>(
    job: &'a Job,
    facts: &'a Facts,
) -> impl Iterator<Item = (&'a String, &'a Host, &'a Disk)> {
    facts.reached().flat_map(move |(name, host)| {
        let moved = host
            .set_aside
            .iter()
            .filter(move |_| job.node_on(name).is_none() && !job.record.used_disks.contains(name));
        let disks = [&host.installed]
            .into_iter()
            .chain(moved)
            .flat_map(|folder| &folder.disk);
        let old = disks.filter(|disk| job.replaced().contains(&disk.owner.cluster));
        old.map(move |disk| (name, host, disk))
    })
}
