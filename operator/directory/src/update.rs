//! Changes an existing directory, and regenerates its folders. An update always takes up the shared
//! settings, and can also remove nodes, retire or revoke callers, and rotate the master key.

use crate::batch::Batch;
use crate::certificates::{Issuers, enroll};
use crate::pending::{self, Due};
use crate::plan::{Node, Plan};
use crate::principal::Principal;
use crate::protection::{self, ProtectionChoice};
use crate::read::record_revision;
use crate::sidecar::{self, Client};
use crate::texts::HAPROXY_FILE;
use crate::warning::Warn;
use crate::{backups, derive, lockout, master_key, revoke, shared, threshold};
use consigner_client::job::{JobResult, usage};
use std::path::Path;

/// The changes to make. Each field matches a flag of `consigner init update`, whose help explains it. The
/// default only takes up the shared settings and files.
#[derive(Debug, Default)]
pub struct Changes {
    pub remove: Vec<u64>,
    pub cancel: Option<u64>,
    pub retire: Vec<String>,
    pub revoke: Vec<String>,
    pub clients: Vec<Client>,
    pub protection: ProtectionChoice,
    pub daily_backups: bool,
    pub new_master_key: bool,
    pub drop_old_master_keys: bool,
    pub threshold: bool,
}

pub struct Updated {
    pub old_plan: Plan,
    pub plan: Plan,
    pub due: Due,
    /// Whether a file is not up to date, because the operator has edited it.
    pub has_edited_files: bool,
    pub has_new_balancer: bool,
}

pub async fn update(dir: &Path, changes: &Changes, warn: Warn<'_>) -> JobResult<Updated> {
    let (old_plan, lock) = Plan::open(dir)?;
    let mut plan = old_plan.clone();
    plan.has_threshold_keys |= changes.threshold;
    plan.has_keyholder |= changes.threshold;
    shared::read_settings(&mut plan, dir)?;
    derive::check_network_file(&plan, dir)?;
    if let Some(id) = changes.cancel {
        crate::extend::cancel_node(&mut plan, id, dir)?;
    }
    remove_nodes(&mut plan, &changes.remove)?;
    retire_names(&mut plan, &changes.retire)?;
    sidecar::set_hosts(&mut plan, &changes.clients, warn)?;
    changes.protection.apply_to(&mut plan)?;
    if changes.protection.are_given() {
        protection::check_is_chosen(&plan, &plan.load_network(dir)?)?;
    }
    threshold::check_size(&plan)?;
    shared::warn_of_unknown_preferred_client(&plan, warn)?;

    lockout::check_shared_lists(&plan)?;
    if shared::admits_by_policy(&plan) && !shared::admits_by_policy(&old_plan) {
        lockout::check_policy_exists(&plan, dir, warn).await?;
    }

    let revokes_an_admin = changes
        .revoke
        .iter()
        .any(|name| *name == plan.admin || plan.further_admins.contains(name));
    if revokes_an_admin {
        lockout::check_an_operator_remains(&plan, dir, warn).await?;
    }

    let mut batch = Batch::new(dir);
    revoke::save_replaced(&Principal::only_in(&old_plan, &plan), &mut batch);
    if !changes.revoke.is_empty() {
        revoke_names(&mut plan, &changes.revoke, dir, &mut batch)?;
    }

    if changes.threshold {
        threshold::mark_admins(&plan, &mut batch, warn)?;
    }
    if changes.daily_backups && plan.daily_backups().is_none() {
        add_backup_admin(&mut plan, &mut batch, warn)?;
    }
    if changes.new_master_key {
        master_key::add(&mut plan, dir)?;
    } else if changes.drop_old_master_keys {
        master_key::drop_old(&mut plan, dir).await?;
    }

    derive::add_shared_files(&plan, dir, &mut batch)?;
    let due = pending::mark_changes(&old_plan, &plan, &mut batch)?;
    if has_new_settings(&old_plan, &plan) {
        pending::mark_restart_needed(&plan, &mut batch);
    }

    let read_balancer = || std::fs::read(dir.join(HAPROXY_FILE)).ok();
    let old_balancer = read_balancer();
    let edited_count = derive::regenerate_files(Some(&old_plan), &plan, &mut batch, warn)?;
    batch.write()?;

    let has_new_balancer = read_balancer() != old_balancer;

    drop(lock);
    record_revision(dir, warn);
    Ok(Updated {
        old_plan,
        plan,
        due,
        has_edited_files: edited_count > 0,
        has_new_balancer,
    })
}

fn add_backup_admin(plan: &mut Plan, batch: &mut Batch, warn: Warn<'_>) -> JobResult<()> {
    let name = backups::turn_on(plan, batch)?;
    let principals = [Principal::admin(plan, &name)];
    let issuers = plan
        .days
        .map(|days| Issuers::open(&principals, days, batch, warn))
        .transpose()?;
    Ok(enroll(&principals, issuers.as_ref(), batch)?)
}

/// Whether the settings that `init` itself chooses have changed.
pub fn has_new_settings(old: &Plan, plan: &Plan) -> bool {
    plan.master_keys != old.master_keys
        || plan.beacon_urls != old.beacon_urls
        || plan.has_opted_out != old.has_opted_out
        || plan.has_revocation_lists != old.has_revocation_lists
        || plan.threshold_admins() != old.threshold_admins()
}

fn revoke_names(plan: &mut Plan, names: &[String], dir: &Path, batch: &mut Batch) -> JobResult<()> {
    if plan.days.is_none() || shared::sets_any(plan, &["api.tls.crl", "peer.tls.crl"])? {
        return Err(usage(format!(
            "--revoke: this cluster's revocation lists come from your own CA. Put them into {}, \
             and list them in api.tls.crl and peer.tls.crl of {}",
            dir.join(shared::FOLDER).display(),
            shared::SETTINGS_FILE
        )));
    }
    pending::check_none_pending(dir, "--revoke")?;

    for name in names {
        revoke::revoke(plan, name, batch)?;
    }

    plan.has_revocation_lists = true;
    Ok(revoke::sign_crls(plan, batch)?)
}

fn retire_names(plan: &mut Plan, names: &[String]) -> JobResult<()> {
    if let Some(unknown) = names
        .iter()
        .find(|name| !plan.names().any(|known| known == *name))
    {
        let known: Vec<&str> = plan.names().map(String::as_str).collect();
        return Err(usage(format!(
            "--retire {unknown}: there is no such name, only {}",
            known.join(", ")
        )));
    }

    plan.retired.extend(names.iter().cloned());
    if plan.active_operators().next().is_none() {
        return Err(usage(
            "--retire would leave no administrator: add another first, with `consigner init admin`",
        ));
    }
    if plan.active_clients().next().is_none() && !shared::admits_by_policy(plan) {
        return Err(usage(
            "--retire would leave api.clients empty: add another first, with `consigner init client`",
        ));
    }

    Ok(())
}

/// Removes nodes from the plan. An ID that was already removed is accepted, so that the command can
/// be repeated.
fn remove_nodes(plan: &mut Plan, ids: &[u64]) -> JobResult<()> {
    let last_id = plan.last_id();
    if let Some(unknown) = ids.iter().find(|id| !(1..=last_id).contains(*id)) {
        return Err(usage(format!(
            "--remove {unknown}: no node has had this id; the highest is {last_id}"
        )));
    }

    for id in ids {
        let node = plan.nodes.iter().find(|node| node.id == *id);
        plan.removed.entry(*id).or_insert(node.cloned());
    }
    plan.nodes.retain(|Node { id, .. }| !ids.contains(id));
    if plan.nodes.is_empty() {
        return Err(usage(
            "--remove would leave no node: add the new ones first, with `consigner init node`",
        ));
    }

    plan.last_removed_id = ids.iter().copied().fold(plan.last_removed_id, u64::max);
    Ok(())
}
