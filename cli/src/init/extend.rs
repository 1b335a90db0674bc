//! `consigner init client`, `init admin` and `init node`: add the folder of a new client,
//! administrator or node to the directory.

use super::certificates::{Issuers, enroll};
use super::holder::Holder;
use super::host::Host;
use super::plan::{Node, OPERATOR, Plan, parse_holder_name};
use super::sidecar::{self, Client};
use super::steps::Steps;
use super::{derive, lockout, pending, revoke, shared, threshold};
use crate::exit::{CommandResult, Exit, usage};
use clap::Args;
use consigner_hosts::goal::NO_MEMBER;
use consigner_net::IpAllowlist;
use consigner_node::batch::Batch;
use consigner_node::serve::sources::register::REGISTER_FILE;
use consigner_raft::MembershipRefusal;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  consigner init client --dir cluster teku-2=10.0.0.7")]
pub(super) struct ClientArgs {
    /// Directory that `consigner init` wrote
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// Name of the client, the common name of its certificate; and its machine, as for `init --client`
    #[arg(value_name = "NAME[=HOST]", value_parser = Client::parse)]
    client: Client,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  consigner init admin --dir cluster admin-2
  consigner init admin --dir cluster wall-screen --role viewer")]
pub(super) struct AdminArgs {
    /// Directory that `consigner init` wrote
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// Name of the administrator, the common name of the certificate
    #[arg(value_name = "NAME", value_parser = parse_holder_name)]
    name: String,
    /// The role that you will grant it, such as viewer or backup. Commands that are run with --dir
    /// use only an administrator with the operator role
    #[arg(long, value_name = "ROLE", default_value = OPERATOR, value_parser = parse_holder_name)]
    role: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  consigner init node --dir cluster 10.0.0.4
  consigner init node --dir cluster 10.0.0.2 --replaces 2

It changes no running cluster. `consigner apply` then does. Until then, `consigner init update --cancel ID`
takes this command back.")]
pub(super) struct NodeArgs {
    /// Directory that `consigner init` wrote
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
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

pub(super) fn add_client(ClientArgs { dir, client }: &ClientArgs) -> CommandResult {
    let name = &client.name;
    let (old_plan, _lock) = Plan::open(dir)?;
    let mut plan = old_plan.clone();
    plan.clients.push(name.clone());
    plan.check().map_err(usage)?;
    sidecar::set_hosts(&mut plan, std::slice::from_ref(client))?;

    let holders = [Holder::client(name)];
    let batch = batch_for_new_holders(&plan, dir, &holders)?;
    write_changes(&old_plan, &plan, dir, &holders, batch)?.print_admit_client(name);
    Ok(Exit::Done)
}

pub(super) fn add_admin(AdminArgs { dir, name, role }: &AdminArgs) -> CommandResult {
    let (old_plan, _lock) = Plan::open(dir)?;
    let mut plan = old_plan.clone();
    plan.further_admins.push(name.clone());
    if role != OPERATOR {
        if !shared::admits_by_policy(&plan) {
            return Err(usage(
                "--role needs a policy; without a policy every administrator may do everything, \
                 so omit --role",
            ));
        }
        plan.limited_roles.insert(name.clone(), role.clone());
    }

    let holders = [Holder::admin(&plan, name)];
    let mut batch = batch_for_new_holders(&plan, dir, &holders)?;
    let needs_restart = plan.threshold_admins() != old_plan.threshold_admins();
    if needs_restart {
        pending::mark_restart_needed(&plan, &mut batch);
    }

    let steps = write_changes(&old_plan, &plan, dir, &holders, batch)?;
    steps.print_admit_admin(name);
    if needs_restart {
        steps.print_threshold_admins();
        steps.print_restart_nodes();
    }
    Ok(Exit::Done)
}

pub(super) fn add_node(args: &NodeArgs) -> CommandResult {
    let dir = &args.dir;
    let (old_plan, _lock) = Plan::open(dir)?;
    if is_lone_stand_in(&old_plan, dir) {
        return Err(usage(MembershipRefusal::StandIn));
    }
    let node = new_node(args, &old_plan)?;

    let mut plan = old_plan.clone();
    plan.nodes.retain(|node| Some(node.id) != args.replaces);
    plan.nodes.push(node.clone());
    threshold::check_size(&plan)?;

    let unlisted_address = extend_allowlist(&mut plan, &node.host)?;
    shared::read_settings(&mut plan, dir)?;
    lockout::check_shared_lists(&plan)?;

    let holders = Holder::of_node(&plan, &node);
    let mut batch = batch_for_new_holders(&plan, dir, &holders)?;
    revoke::save_replaced(&Holder::removed(&old_plan, &plan), &mut batch);
    derive::add_common_files(&plan, &node, &mut batch)?;
    derive::add_shared_files(&plan, dir, &mut batch)?;

    write_changes(&old_plan, &plan, dir, &holders, batch)?.print_join(
        &node,
        args.replaces,
        unlisted_address,
    );
    Ok(Exit::Done)
}

/// The stand-in's own node is the first. A directory without it has become an ordinary one.
fn is_lone_stand_in(plan: &Plan, dir: &Path) -> bool {
    dir.join(REGISTER_FILE).exists() && plan.nodes.iter().all(|node| node.id == 1)
}

/// Takes back the `init node` of a node that has not begun to join, or the removal of one that has
/// not left.
pub(super) fn cancel_node(plan: &mut Plan, id: u64, dir: &Path) -> CommandResult<()> {
    if let Some(Some(node)) = plan.removed.remove(&id) {
        let folder = dir.join(node.name());
        if !folder.exists() || folder.join(NO_MEMBER).exists() {
            return Err(usage(format!(
                "--cancel {id}: that node has left for good. Add its host again with `consigner init node`"
            )));
        }
        plan.nodes.push(node);
        plan.nodes.sort_by_key(|node| node.id);
        return plan.check().map_err(usage);
    }

    let position = plan.nodes.iter().position(|it| it.id == id && it.joins);
    let Some(position) = position else {
        return Err(usage(format!(
            "--cancel {id}: give the id of a node that `consigner init node` has written"
        )));
    };
    let token = dir.join(format!("node{id}/join-token"));
    if token.exists() {
        return Err(usage(format!(
            "--cancel {id}: that node may have joined, so replace or remove it instead. If `consigner \
             cluster status` does not show it, stop it, delete {}, and repeat this",
            token.display()
        )));
    }

    plan.last_removed_id = plan.last_id();
    let cancelled = plan.nodes.remove(position);
    plan.nodes.extend(cancelled.replaces.map(|node| *node));
    plan.nodes.sort_by_key(|node| node.id);
    if plan.nodes.is_empty() {
        return Err(usage("--cancel would leave no node: add another first"));
    }
    plan.check().map_err(usage)
}

/// Returns the host's address if the allowlist lacked it.
pub(super) fn extend_allowlist(plan: &mut Plan, host: &Host) -> CommandResult<Option<IpAddr>> {
    let allowlist = IpAllowlist::parse(&plan.allow)?;
    let unlisted = host
        .source_ip()
        .filter(|address| !allowlist.allows(*address));
    plan.allow
        .extend(unlisted.map(|address| address.to_string()));
    Ok(unlisted)
}

fn new_node(args: &NodeArgs, plan: &Plan) -> CommandResult<Node> {
    let ids: Vec<u64> = plan.nodes.iter().map(|node| node.id).collect();
    if let Some(unknown) = args.replaces.filter(|id| !ids.contains(id)) {
        return Err(usage(format!(
            "--replaces {unknown}: the nodes of {} are {ids:?}. If you have run this command \
             before, go on with the steps that it printed, such as `consigner apply`",
            args.dir.display()
        )));
    }
    if args.replaces.is_some() && ids.len() < 3 {
        return Err(usage(format!(
            "--replaces needs a majority without the old node, but {} has only {} node(s): add \
             nodes first, or use `consigner cluster restore`",
            args.dir.display(),
            ids.len()
        )));
    }

    let last_id = plan.last_id();
    let id = args.id.unwrap_or(last_id.saturating_add(1));
    if id <= last_id {
        return Err(usage(format!(
            "--id {id}: node ids cannot be reused, so give one above {last_id}"
        )));
    }

    let shares_machine = |other: &Node| {
        other.host.shares_machine_with(&args.host)
            && (other.runs_in_folder || Some(other.id) != args.replaces)
    };
    let replaced = plan.nodes.iter().find(|it| Some(it.id) == args.replaces);
    Ok(Node {
        id,
        host: args.host.clone(),
        runs_in_folder: plan.nodes.iter().any(shares_machine),
        joins: true,
        replaces: replaced.cloned().map(Box::new),
    })
}

/// A batch with the keys of new holders, and their certificates or requests.
fn batch_for_new_holders(plan: &Plan, dir: &Path, holders: &[Holder]) -> CommandResult<Batch> {
    plan.check().map_err(usage)?;

    let mut batch = Batch::new(dir);
    let issuers = plan
        .days
        .map(|days| Issuers::open(holders, days, &batch))
        .transpose()?;
    enroll(holders, issuers.as_ref(), &mut batch)?;
    Ok(batch)
}

/// Adds the files derived from the new plan, and writes the batch. If the operator's own CA signs,
/// also prints the requests to sign.
fn write_changes<'a>(
    old_plan: &Plan,
    plan: &'a Plan,
    dir: &'a Path,
    holders: &[Holder],
    mut batch: Batch,
) -> CommandResult<Steps<'a>> {
    pending::mark_changes(old_plan, plan, &mut batch)?;
    derive::regenerate_files(Some(old_plan), plan, &mut batch)?;
    batch.write()?;

    let steps = Steps { plan, dir };
    if plan.days.is_none() {
        steps.print_sign_requests(holders);
    }
    Ok(steps)
}
