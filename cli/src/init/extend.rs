//! `consigner init client`, `init admin` and `init node`: one more folder in the directory.

use super::batch::Batch;
use super::certificates::{Issuers, enroll};
use super::holder::Holder;
use super::host::Host;
use super::plan::{Node, PLAN_FILE, Plan, holder_name};
use super::steps::Steps;
use super::texts;
use crate::exit::{CommandResult, Exit, usage};
use crate::output;
use clap::Args;
use consigner_net::IpAllowlist;
use consigner_node::files::PUBLIC;
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  consigner init client --dir cluster teku-2")]
pub(super) struct ClientArgs {
    /// Directory that `consigner init` wrote
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Name of the client, the common name of its certificate
    #[arg(value_name = "NAME", value_parser = holder_name)]
    name: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  consigner init admin --dir cluster admin-2")]
pub(super) struct AdminArgs {
    /// Directory that `consigner init` wrote
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Name of the administrator, the common name of the certificate
    #[arg(value_name = "NAME", value_parser = holder_name)]
    name: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  consigner init node --dir cluster 10.0.0.4
  consigner init node --dir cluster 10.0.0.2 --replaces 2

It changes no running cluster, but prints the commands that do.")]
pub(super) struct NodeArgs {
    /// Directory that `consigner init` wrote
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// The new node's host, as for `init --host`
    #[arg(value_name = "HOST[:PORT][=IP]", value_parser = Host::parse_node)]
    host: Host,
    /// Id of the node whose place it takes
    #[arg(long, value_name = "ID")]
    replaces: Option<u64>,
    /// Its id, which must never have been used [default: the next one]
    #[arg(long, value_name = "ID")]
    id: Option<u64>,
}

pub(super) fn client(ClientArgs { dir, name }: &ClientArgs) -> CommandResult {
    let (old, _lock) = Plan::open(dir)?;
    let mut plan = old.clone();
    plan.clients.push(name.clone());
    let holders = [Holder::client(name)];
    let mut batch = enrolled(&plan, dir, &holders)?;
    amend_access(&old, &plan, &mut batch);
    finish(&plan, dir, &holders, batch)?.admit_client(name);
    Ok(Exit::Done)
}

pub(super) fn admin(AdminArgs { dir, name }: &AdminArgs) -> CommandResult {
    let (old, _lock) = Plan::open(dir)?;
    let mut plan = old.clone();
    plan.further_admins.push(name.clone());

    let holders = [Holder::admin(&plan, name)];
    let mut batch = enrolled(&plan, dir, &holders)?;
    batch.create(&texts::profile_file(&plan, name), texts::profile(&plan, name), PUBLIC);
    amend_access(&old, &plan, &mut batch);

    finish(&plan, dir, &holders, batch)?.admit_admin(name);
    Ok(Exit::Done)
}

/// Brings the files that name clients and administrators up to date.
fn amend_access(old: &Plan, plan: &Plan, batch: &mut Batch) {
    if plan.has_policy {
        return amend(texts::POLICY_FILE, &texts::policy(old), &texts::policy(plan), batch);
    }
    for node in &plan.nodes {
        amend(&texts::config_file(node), &texts::config(old, node), &texts::config(plan, node), batch);
    }
}

pub(super) fn node(args: &NodeArgs) -> CommandResult {
    let dir = &args.dir;
    let (old, _lock) = Plan::open(dir)?;
    let node = new_node(args, &old)?;
    let mut plan = old.clone();
    plan.nodes.retain(|node| Some(node.id) != args.replaces);
    plan.nodes.push(node.clone());
    let allowlist = IpAllowlist::parse(&plan.allow)?;
    let outside = node.host.address().or(node.host.listen).filter(|address| !allowlist.allows(*address));
    plan.allow.extend(outside.map(|address| address.to_string()));

    let holders = Holder::of_node(&plan, &node);
    let mut batch = enrolled(&plan, dir, &holders)?;
    texts::add_folder(&plan, &node, &mut batch)?;
    for other in plan.nodes.iter().filter(|other| outside.is_some() && other.id != node.id) {
        amend(&texts::config_file(other), &texts::config(&old, other), &texts::config(&plan, other), &mut batch);
    }
    for admin in plan.admins() {
        let file = texts::profile_file(&plan, admin);
        amend(&file, &texts::profile(&old, admin), &texts::profile(&plan, admin), &mut batch);
    }
    amend(texts::HAPROXY_FILE, &texts::haproxy(&old, dir), &texts::haproxy(&plan, dir), &mut batch);
    finish(&plan, dir, &holders, batch)?.join(&node, args.replaces, outside);
    Ok(Exit::Done)
}

fn new_node(args: &NodeArgs, plan: &Plan) -> CommandResult<Node> {
    let ids: Vec<u64> = plan.nodes.iter().map(|node| node.id).collect();
    if let Some(unknown) = args.replaces.filter(|id| !ids.contains(id)) {
        return Err(usage(format!("--replaces {unknown}: the nodes of {} are {ids:?}", args.dir.display())));
    }
    if args.replaces.is_some() && ids.len() < 3 {
        return Err(usage(format!(
            "--replaces needs a majority without the old node, and {} has {}: add nodes first, or `consigner cluster restore`",
            args.dir.display(),
            ids.len()
        )));
    }
    let last = ids.last().copied().unwrap_or(0);
    let id = args.id.unwrap_or(last.saturating_add(1));
    if id <= last {
        return Err(usage(format!("--id {id}: an id is used once, so give one above {last}")));
    }
    let is_beside = |other: &Node| {
        other.host.shares_machine_with(&args.host) && (other.runs_in_folder || Some(other.id) != args.replaces)
    };
    Ok(Node { id, host: args.host.clone(), runs_in_folder: plan.nodes.iter().any(is_beside), joins: true })
}

/// A batch with the keys of new holders, and their certificates or requests.
fn enrolled(plan: &Plan, dir: &Path, holders: &[Holder]) -> CommandResult<Batch> {
    plan.check().map_err(usage)?;
    let mut batch = Batch::new(dir);
    let issuers = plan.days.map(|days| Issuers::open(holders, days, &batch)).transpose()?;
    enroll(holders, issuers.as_ref(), &mut batch)?;
    Ok(batch)
}

/// Brings a file up to date, unless the operator has edited it.
fn amend(file: &str, old: &str, new: &str, batch: &mut Batch) {
    if batch.read(file).is_ok_and(|text| *text == old) {
        return batch.replace(file, new, PUBLIC);
    }
    let lines = new.lines().filter(|line| !old.lines().any(|known| known == *line));
    output::complain(&format!("warning: {} was edited, so it is left as it is; it needs:", batch.path(file).display()));
    lines.for_each(output::complain);
}

fn finish<'a>(plan: &'a Plan, dir: &'a Path, holders: &[Holder], mut batch: Batch) -> CommandResult<Steps<'a>> {
    batch.replace(PLAN_FILE, serde_json::to_string_pretty(plan)? + "\n", PUBLIC);
    batch.write()?;
    let steps = Steps { plan, dir };
    if plan.days.is_none() {
        steps.have_signed(holders);
    }
    Ok(steps)
}
