//! `consigner init update`.

use super::exits;
use super::protection::ProtectionArgs;
use super::steps::Steps;
use super::warnings::warn;
use crate::exit::{CommandResult, Exit};
use crate::output;
use clap::Args;
use consigner_directory::pending::Due;
use consigner_directory::plan::Plan;
use consigner_directory::sidecar::Client;
use consigner_directory::update::{Changes, Updated, has_new_settings, update};
use consigner_directory::{shared, threshold};
use std::path::PathBuf;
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
    dir: PathBuf,
    /// Ids of nodes that are to leave the cluster, comma-separated
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    remove: Vec<u64>,
    /// Cancel the addition (`init node`) or removal (--remove) of this node, if it has not been
    /// applied yet. If the node was to replace another, that other node stays a member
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
    /// Set clients' machines, as for `init --client`, comma-separated. `NAME=` alone unsets that client's machine
    #[arg(long = "client", value_name = "NAME=HOST", value_delimiter = ',', value_parser = Client::parse_change)]
    clients: Vec<Client>,
    #[command(flatten)]
    protection: ProtectionArgs,
    /// Have `apply` set up daily backups on the machine where it runs. To end them, give --retire daily-backup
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

pub(super) async fn main(args: UpdateArgs) -> CommandResult {
    let dir = &args.dir;
    let changes = Changes {
        remove: args.remove,
        cancel: args.cancel,
        retire: args.retire,
        revoke: args.revoke,
        clients: args.clients,
        daily_backups: args.daily_backups,
        new_master_key: args.new_master_key,
        drop_old_master_keys: args.drop_old_master_keys,
        threshold: args.threshold,
        protection: args.protection.choice(),
    };
    let Updated {
        old_plan,
        plan,
        due,
        has_edited_files,
        has_new_balancer,
    } = update(dir, &changes, &warn).await?;

    let steps = Steps { plan: &plan, dir };
    if !changes.retire.is_empty() {
        steps.print_withdraw(&changes.retire);
    }
    if plan.daily_backups() != old_plan.daily_backups() {
        steps.print_changed_backups();
    }

    if has_edited_files {
        output::stderr_line(
            "not all files are up to date, so do not hand out any yet: fix the files listed \
             above, and run `consigner init update` again",
        );
        return Ok(Exit::Partly);
    }

    // The steps of a removal include this one.
    if plan.is_trial() && changes.remove.is_empty() && changes.cancel.is_none() && has_new_balancer
    {
        steps.print_update_balancer();
    }
    print_next_steps(&changes, &old_plan, &due, &steps);
    if due.exits && plan.is_trial() {
        // These nodes read their folders directly, and `keys exit` may follow at once.
        tokio::time::sleep(EXITS_READ_AFTER).await;
    }
    Ok(Exit::Done)
}

fn print_next_steps(changes: &Changes, old: &Plan, due: &Due, steps: &Steps<'_>) {
    let plan = steps.plan;
    if changes.threshold || !changes.remove.is_empty() {
        threshold::warn_if_two_of_three(plan, &warn);
    }
    if let Some(id) = changes.cancel {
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
        print_steps_by_hand(changes, old, due, steps);
    } else if changes.remove.is_empty() {
        steps.print_apply();
    } else {
        steps.print_apply_with_repair();
    }

    if changes.new_master_key {
        steps.print_rewrap();
    }
    if changes.threshold {
        steps.print_split_keys(&threshold::admins(plan));
    }
}

fn print_steps_by_hand(changes: &Changes, old: &Plan, due: &Due, steps: &Steps<'_>) {
    let plan = steps.plan;
    if !changes.remove.is_empty() {
        steps.print_remove(&changes.remove);
    }
    if !changes.clients.is_empty() {
        steps.print_update_sidecars();
    }

    // Without a policy, retiring a name changes `api.clients` or `api.admins`, which takes a
    // restart.
    let retiring_needs_restart = !changes.retire.is_empty() && !shared::admits_by_policy(plan);
    let is_plain_update = changes.remove.is_empty()
        && changes.retire.is_empty()
        && changes.revoke.is_empty()
        && changes.clients.is_empty()
        && !changes.protection.are_given()
        && changes.cancel.is_none();

    // With no known change, the folders may still be newer than the hosts.
    let may_be_behind = is_plain_update && !due.exits;

    if due.restart || has_new_settings(old, plan) || retiring_needs_restart || may_be_behind {
        steps.print_restart_nodes();
    } else {
        if due.exits {
            exits::print_steps(plan, steps.dir);
        }
        if !changes.revoke.is_empty() {
            steps.print_hand_out_revocation_lists();
        }
    }
}
