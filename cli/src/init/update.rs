//! `consigner init update`: derives the folders anew, after a change of the shared settings or without some holders.

use super::batch::Batch;
use super::plan::{Node, Plan};
use super::steps::Steps;
use super::{derive, shared};
use crate::exit::{CommandResult, Exit, usage};
use crate::output;
use clap::Args;
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  consigner init update --dir cluster
  consigner init update --dir cluster --remove 4,5
  consigner init update --dir cluster --retire teku

It merges shared.yaml into each node's configuration, and copies the files in shared/ to each node's folder. It changes no
running cluster, but prints the commands that do.
Exit codes: 0 done, 1 failed, 2 usage or a wrong setting, 3 done in part (a file that you have edited is left as it is).")]
pub(super) struct UpdateArgs {
    /// Directory that `consigner init` wrote
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Ids of nodes to take out of the balancer's file and the profiles, comma-separated
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    remove: Vec<u64>,
    /// Clients and administrators to take out of all files and renewals for good, comma-separated
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    retire: Vec<String>,
}

pub(super) fn main(UpdateArgs { dir, remove, retire }: &UpdateArgs) -> CommandResult {
    let (old, _lock) = Plan::open(dir)?;
    let mut plan = old.clone();
    remove_nodes(&mut plan, remove)?;
    retire_names(&mut plan, retire)?;
    shared::read_settings(&mut plan, dir)?;

    let mut batch = Batch::new(dir);
    derive::add_shared_files(&plan, dir, &mut batch)?;
    let edited = derive::refresh(Some(&old), &plan, &mut batch)?;
    batch.write()?;

    let steps = Steps { plan: &plan, dir };
    if !retire.is_empty() {
        steps.withdraw(retire);
    }
    if edited > 0 {
        output::complain(
            "not all files are up to date, so hand none out yet: see to those above, and repeat the command",
        );
        return Ok(Exit::Partly);
    }

    if !remove.is_empty() {
        steps.remove(remove);
    }
    let needs_no_restart = if retire.is_empty() { !remove.is_empty() } else { plan.admits_by_policy() };
    if !needs_no_restart || plan.shared_settings != old.shared_settings {
        steps.restart_nodes();
    }
    Ok(Exit::Done)
}

fn retire_names(plan: &mut Plan, names: &[String]) -> CommandResult<()> {
    if let Some(unknown) = names.iter().find(|name| !plan.names().any(|known| known == *name)) {
        let known: Vec<&str> = plan.names().map(String::as_str).collect();
        return Err(usage(format!("--retire {unknown}: there is no such name, only {}", known.join(", "))));
    }

    plan.retired.extend(names.iter().cloned());
    if plan.active_admins().next().is_none() {
        return Err(usage("--retire would leave no administrator: add another first, with `consigner init admin`"));
    }
    if plan.active_clients().next().is_none() && !plan.admits_by_policy() {
        return Err(usage("--retire would leave api.clients empty: add another first, with `consigner init client`"));
    }
    Ok(())
}

/// An id that is gone already is accepted, so that the command can be repeated.
fn remove_nodes(plan: &mut Plan, ids: &[u64]) -> CommandResult<()> {
    let last_id = plan.last_id();
    if let Some(unknown) = ids.iter().find(|id| !(1..=last_id).contains(*id)) {
        return Err(usage(format!("--remove {unknown}: no node has had this id; the highest is {last_id}")));
    }

    plan.nodes.retain(|Node { id, .. }| !ids.contains(id));
    if plan.nodes.is_empty() {
        return Err(usage("--remove would leave no node: add the new ones first, with `consigner init node`"));
    }

    plan.last_removed_id = ids.iter().copied().fold(plan.last_removed_id, u64::max);
    Ok(())
}
