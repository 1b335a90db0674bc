//! Plans `--go-back`, which takes a restore back and returns to the old cluster.
//!
//! The old cluster knows nothing of what the new one has signed, so this is possible only before the resume.
//! The steps only move files, and stop or start nodes.

use crate::facts::{Disk, Facts, Folder, Host};
use crate::job::Job;
use crate::plan::Plan;
use crate::problem::{Problem, Result, Warning};
use crate::step::{Action, Step};
use consigner_directory::restore_record::Stage;
use consigner_raft::restore::deleted_since;
use consigner_rules::State;
use consigner_safety::restore::{Clearance, NewHost, may_go_back};

pub(crate) fn plan(job: &Job, facts: &Facts) -> Result<Plan<'static>> {
    let attempts = job.attempts();

    if !job.goal.is_restore_unfinished
        || job.record.stage >= Stage::Resumed
        || (facts.has_started && job.record.was_restored_by_script())
        || facts
            .sidecars
            .values()
            .any(|sidecar| attempts.contains(&sidecar.cluster))
        || facts
            .progress
            .as_ref()
            .is_some_and(|progress| progress.is_resumed)
    {
        return Err(Problem::TooLateToGoBack);
    }

    let mut plan = Plan::default();
    for (name, host) in &facts.hosts {
        // If there was no earlier attempt, only the hosts of this directory's nodes can have a new node.
        let is_spared = attempts.len() == 1 && job.node_on(name).is_none();
        let state = host
            .as_ref()
            .map_or(NewHost::Unknown, |host| state_of(job, host));
        if !may_go_back(state, is_spared || job.switched_off.contains(name)) {
            if state == NewHost::Resumed {
                return Err(Problem::TooLateToGoBack);
            }
            return Err(Problem::NewNodeNotChecked {
                host: name.clone(),
                error: host.as_ref().err().cloned(),
            });
        }
        let Ok(host) = host else {
            let is_ignored = is_spared || job.record.flags.ignored_disks.contains(name);
            if facts.answering_but_unread.contains(name) && !is_ignored {
                return Err(Problem::SwitchedOffHostMayHaveNewNode(name.clone()));
            }
            plan.warnings
                .push(Warning::SilentHostLeftAsItIs(name.clone()));
            continue;
        };

        if let Clearance::Rival(other) = host.traces(job).clearance(job.cluster, &job.replaced()) {
            return Err(Problem::TakenOver {
                host: name.clone(),
                cluster: other,
            });
        }
        if host
            .installed
            .owner()
            .is_some_and(|node| attempts.contains(&node.cluster))
        {
            plan.steps.push(Step::on(name, Action::Withdraw));
        }
        if marked_folders(job, host).next().is_some() {
            plan.steps.push(Step::on(name, Action::PutBack));
        }
        if folder_to_put_back(job, host).is_some_and(|folder| folder.was_disabled) {
            plan.warnings.push(Warning::StaysDisabled(name.clone()));
        }
    }
    plan.steps
        .sort_by_key(|step| step.action == Action::PutBack);
    plan.deleted = &job.record.flags.deleted | &facts.deleted;
    if facts
        .reached()
        .any(|(_, host)| marked_folders(job, host).any(|folder| is_of_lost_cluster(job, folder)))
    {
        add_keys(job, facts, &mut plan);
    }
    Ok(plan)
}

/// Finds the old cluster's keys, and those that were deleted from the new one.
fn add_keys(job: &Job, facts: &Facts, plan: &mut Plan<'_>) {
    let disks = facts.reached().flat_map(|(_, host)| host.disks());
    let (old, new): (Vec<_>, Vec<_>) = disks
        .filter_map(Disk::source)
        .partition(|source| Some(source.identity.cluster_id) == job.lost());

    let keys = old
        .iter()
        .chain(&new)
        .flat_map(|source| source.state.keys());
    plan.keys_signing_again = keys.map(|key| key.public_key).collect();
    for source in new {
        let deleted = deleted_since(&source.state, &State::default()).into_iter();
        plan.deleted
            .extend(deleted.filter(|key| plan.keys_signing_again.contains(key)));
    }
}

/// The folders into which this restore has moved what it found.
pub(crate) fn marked_folders<'a>(job: &Job, host: &'a Host) -> impl Iterator<Item = &'a Folder> {
    let attempts = job.attempts();
    // The restore script of 0.4.0 marked no folders, and kept no record of earlier directories. After it,
    // unmarked folders count too.
    let was_restored_by_script = job.record.earlier.is_empty() && host.installed.node.is_none();
    host.set_aside.iter().filter(move |folder| {
        folder
            .successor
            .map_or(was_restored_by_script, |id| attempts.contains(&id))
    })
}

/// The marked folder that has the lost cluster's node, unless a node runs on the host.
pub(crate) fn folder_to_put_back<'a>(job: &Job, host: &'a Host) -> Option<&'a Folder> {
    marked_folders(job, host).find(|folder| is_of_lost_cluster(job, folder) && !host.is_running)
}

pub(crate) fn is_of_lost_cluster(job: &Job, folder: &Folder) -> bool {
    folder
        .owner()
        .is_some_and(|node| Some(node.cluster) == job.lost())
}

fn state_of(job: &Job, host: &Host) -> NewHost {
    let attempts = job.attempts();
    let disks = host
        .disks()
        .filter(|disk| attempts.contains(&disk.owner.cluster));
    let states = disks.map(|disk| match disk.source() {
        Some(source) if source.state.awaits_first_resume() => NewHost::NeverSigned,
        Some(_) => NewHost::Resumed,
        None => NewHost::Unknown,
    });
    states.max().unwrap_or(NewHost::NeverSigned)
}
