//! `consigner init update`: regenerates the folders after the shared settings changed, or to remove
//! nodes, clients or administrators.

use super::certificates::{Issuers, enroll};
use super::holder::Holder;
use super::pending::Due;
use super::plan::{Node, Plan};
use super::protection::{self, ProtectionArgs};
use super::sidecar::{self, Client};
use super::steps::Steps;
use super::texts::HAPROXY_FILE;
use super::{backups, derive, exits, lockout, master_key, pending, revoke, shared, threshold};
use crate::exit::{CommandResult, Exit, usage};
use crate::output;
use clap::Args;
use consigner_node::batch::Batch;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A node that runs in its folder has read a new list of exits by then.
const EXITS_READ_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  consigner init update --dir cluster
  consigner init update --dir cluster --remove 4,5
  consigner init update --dir cluster --retire teku --revoke teku
  consigner init update --dir cluster --new-master-key

It merges shared.yaml into each node's configuration, and copies the files in shared/ to each node's folder. It changes no
running cluster; `consigner apply` then does.
Exit codes: 0 done, 1 failed, 2 usage or a wrong setting, 3 done in part (a file that you have edited is left as it is).")]
pub(super) struct UpdateArgs {
    /// Directory that `consigner init` wrote
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// Ids of nodes that are to leave the cluster, comma-separated
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    remove: Vec<u64>,
    /// Take back the `init node` or the --remove of this id, before it is applied. A node that it was
    /// to replace stays
    #[arg(long, value_name = "ID", conflicts_with_all = ["remove", "revoke"])]
    cancel: Option<u64>,
    /// Clients and administrators to remove permanently from all files and future renewals,
    /// comma-separated
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    retire: Vec<String>,
    /// Revoke certificates with these names, comma-separated. For a retired or removed name, all of
    /// its certificates are revoked; for any other, only those of its former keys. A node must have
    /// left the cluster first
    #[arg(
        long,
        value_name = "NAME",
        value_delimiter = ',',
        conflicts_with = "remove"
    )]
    revoke: Vec<String>,
    /// The machines of clients, as for `init --client`, comma-separated; NAME= forgets one
    #[arg(long = "client", value_name = "NAME=HOST", value_delimiter = ',', value_parser = Client::parse_change)]
    clients: Vec<Client>,
    #[command(flatten)]
    protection: ProtectionArgs,
    /// Let `apply` start daily backups on its own machine. To end them, retire their administrator
    #[arg(long)]
    daily_backups: bool,
    /// Make a new master key for the nodes; they keep the old one until --drop-old-master-keys
    #[arg(long)]
    new_master_key: bool,
    /// Remove the old master keys from the settings; refused while the cluster needs them
    #[arg(long, conflicts_with = "new_master_key")]
    drop_old_master_keys: bool,
    /// Split every key that is imported from now on among the hosts, as `init --threshold` does.
    /// This cannot be undone
    #[arg(long)]
    threshold: bool,
}

pub(super) async fn main(args: &UpdateArgs) -> CommandResult {
    let dir = &args.dir;
    let (old_plan, _lock) = Plan::open(dir)?;
    let mut plan = old_plan.clone();
    plan.has_threshold_keys |= args.threshold;
    plan.has_keyholder |= args.threshold;
    shared::read_settings(&mut plan, dir)?;
    derive::check_network_file(&plan, dir)?;
    if let Some(id) = args.cancel {
        super::extend::cancel_node(&mut plan, id, dir)?;
    }
    remove_nodes(&mut plan, &args.remove)?;
    retire_names(&mut plan, &args.retire)?;
    sidecar::set_hosts(&mut plan, &args.clients)?;
    args.protection.apply_to(&mut plan)?;
    if args.protection.are_given() {
        protection::check_is_chosen(&plan, &plan.load_network(dir)?)?;
    }
    threshold::check_size(&plan)?;
    shared::warn_of_unknown_preferred_client(&plan)?;

    lockout::check_shared_lists(&plan)?;
    if shared::admits_by_policy(&plan) && !shared::admits_by_policy(&old_plan) {
        lockout::check_policy_exists(&plan, dir).await?;
    }

    let revokes_an_admin = args
        .revoke
        .iter()
        .any(|name| *name == plan.admin || plan.further_admins.contains(name));
    if revokes_an_admin {
        lockout::check_an_operator_remains(&plan, dir).await?;
    }

    let mut batch = Batch::new(dir);
    revoke::save_replaced(&Holder::removed(&old_plan, &plan), &mut batch);
    if !args.revoke.is_empty() {
        revoke_names(&mut plan, &args.revoke, dir, &mut batch)?;
    }

    if args.threshold {
        threshold::mark_admins(&plan, &mut batch)?;
    }
    if args.daily_backups && plan.daily_backups().is_none() {
        add_backup_admin(&mut plan, &mut batch)?;
    }
    if args.new_master_key {
        master_key::add(&mut plan, dir)?;
    } else if args.drop_old_master_keys {
        master_key::drop_old(&mut plan, dir).await?;
    }

    derive::add_shared_files(&plan, dir, &mut batch)?;
    let due = pending::mark_changes(&old_plan, &plan, &mut batch)?;
    if has_new_settings(&old_plan, &plan) {
        pending::mark_restart_needed(&plan, &mut batch);
    }

    let read_balancer = || std::fs::read(dir.join(HAPROXY_FILE)).ok();
    let old_balancer = read_balancer();
    let edited_count = derive::regenerate_files(Some(&old_plan), &plan, &mut batch)?;
    batch.write()?;

    let steps = Steps { plan: &plan, dir };
    if !args.retire.is_empty() {
        steps.print_withdraw(&args.retire);
    }
    if plan.daily_backups() != old_plan.daily_backups() {
        steps.print_changed_backups();
    }

    if edited_count > 0 {
        output::stderr_line(
            "not all files are up to date, so do not hand out any yet: fix the files listed \
             above, and run `consigner init update` again",
        );
        return Ok(Exit::Partly);
    }

    // The steps of a removal include this one.
    if plan.is_trial()
        && args.remove.is_empty()
        && args.cancel.is_none()
        && read_balancer() != old_balancer
    {
        steps.print_update_balancer();
    }
    print_next_steps(args, &old_plan, &due, &steps);
    if due.exits && plan.is_trial() {
        // These nodes read their folders directly, and `keys exit` may follow at once.
        tokio::time::sleep(EXITS_READ_AFTER).await;
    }
    Ok(Exit::Done)
}

fn add_backup_admin(plan: &mut Plan, batch: &mut Batch) -> CommandResult<()> {
    let name = backups::turn_on(plan, batch)?;
    let holders = [Holder::admin(plan, &name)];
    let issuers = plan
        .days
        .map(|days| Issuers::open(&holders, days, batch))
        .transpose()?;
    Ok(enroll(&holders, issuers.as_ref(), batch)?)
}

/// Whether the settings that `init` itself chooses have changed.
fn has_new_settings(old: &Plan, plan: &Plan) -> bool {
    plan.master_keys != old.master_keys
        || plan.beacon_urls != old.beacon_urls
        || plan.has_opted_out != old.has_opted_out
        || plan.has_revocation_lists != old.has_revocation_lists
        || plan.threshold_admins() != old.threshold_admins()
}

fn print_next_steps(args: &UpdateArgs, old: &Plan, due: &Due, steps: &Steps<'_>) {
    let plan = steps.plan;
    if args.threshold || !args.remove.is_empty() {
        threshold::warn_if_two_of_three(plan);
    }
    if let Some(id) = args.cancel {
        let is_back = plan.nodes.iter().any(|node| node.id == id);
        let state = if is_back { "again" } else { "no longer" };
        output::line(&format!("Node {id} is {state} in the folders."));
    }
    if plan.beacon_urls != old.beacon_urls {
        output::line(
            "`keys exit` uses the beacon nodes too, so replace every copy of an administrator's \
             profile.yaml.",
        );
    }
    if plan.threshold_admins() != old.threshold_admins() {
        steps.print_threshold_admins();
    }

    if plan.is_trial() {
        print_steps_by_hand(args, old, due, steps);
    } else if args.remove.is_empty() {
        steps.print_apply();
    } else {
        steps.print_apply_with_repair();
    }

    if args.new_master_key {
        steps.print_rewrap();
    }
    if args.threshold {
        steps.print_split_keys(&threshold::admins(plan));
    }
}

fn print_steps_by_hand(args: &UpdateArgs, old: &Plan, due: &Due, steps: &Steps<'_>) {
    let plan = steps.plan;
    if !args.remove.is_empty() {
        steps.print_remove(&args.remove);
    }
    if !args.clients.is_empty() {
        steps.print_update_sidecars();
    }

    // Without a policy, retiring a name changes `api.clients` or `api.admins`, which takes a
    // restart.
    let retiring_needs_restart = !args.retire.is_empty() && !shared::admits_by_policy(plan);
    let is_plain_update = args.remove.is_empty()
        && args.retire.is_empty()
        && args.revoke.is_empty()
        && args.clients.is_empty()
        && !args.protection.are_given()
        && args.cancel.is_none();

    // With no known change, the folders may still be newer than the hosts.
    let may_be_behind = is_plain_update && !due.exits;

    if due.restart || has_new_settings(old, plan) || retiring_needs_restart || may_be_behind {
        steps.print_restart_nodes();
    } else {
        if due.exits {
            exits::print_steps(plan, steps.dir);
        }
        if !args.revoke.is_empty() {
            steps.print_hand_out_revocation_lists();
        }
    }
}

fn revoke_names(
    plan: &mut Plan,
    names: &[String],
    dir: &Path,
    batch: &mut Batch,
) -> CommandResult<()> {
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

fn retire_names(plan: &mut Plan, names: &[String]) -> CommandResult<()> {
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
fn remove_nodes(plan: &mut Plan, ids: &[u64]) -> CommandResult<()> {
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
