//! Adds the folder of a new client, administrator or node to the directory. The running cluster learns of
//! it only when the files are applied to the hosts.

use crate::batch::Batch;
use crate::certificates::{Issuers, enroll};
use crate::goal::NO_MEMBER;
use crate::host::Host;
use crate::plan::{Node, OPERATOR, Plan};
use crate::principal::Principal;
use crate::read::record_revision;
use crate::sidecar::{self, Client};
use crate::warning::Warn;
use crate::{derive, lockout, pending, revoke, shared, threshold};
use consigner_client::job::{JobResult, usage};
use consigner_net::IpAllowlist;
use consigner_node::serve::sources::register::REGISTER_FILE;
use consigner_raft::MembershipRefusal;
use std::fs::File;
use std::net::IpAddr;
use std::path::Path;

/// The result of adding a client, an administrator or a node.
pub struct Extended {
    pub plan: Plan,
    /// The new principals. If the operator's own CA signs, they have only certificate requests so far.
    pub principals: Vec<Principal>,
    /// Whether an operator of threshold keys was added. The nodes learn of one only when they restart.
    pub has_new_threshold_admin: bool,
}

#[derive(Debug)]
pub struct NewNode {
    pub host: Host,
    pub replaces: Option<u64>,
    /// The new node's id; `None` for the next unused one.
    pub id: Option<u64>,
}

pub struct AddedNode {
    pub extended: Extended,
    pub node: Node,
    /// The new node's address, if it had to be added to the allowlist. The running nodes do not admit it yet.
    pub unlisted_address: Option<IpAddr>,
}

pub fn add_client(dir: &Path, client: &Client, warn: Warn<'_>) -> JobResult<Extended> {
    let name = &client.name;
    let (old_plan, lock) = Plan::open(dir)?;
    let mut plan = old_plan.clone();
    plan.clients.push(name.clone());
    plan.check().map_err(usage)?;
    sidecar::set_hosts(&mut plan, std::slice::from_ref(client), warn)?;

    let principals = [Principal::client(name)];
    let batch = batch_for_new_principals(&plan, dir, &principals, warn)?;
    write_changes((old_plan, lock), plan, principals.into(), batch, warn)
}

pub fn add_admin(dir: &Path, name: &str, role: &str, warn: Warn<'_>) -> JobResult<Extended> {
    let (old_plan, lock) = Plan::open(dir)?;
    let mut plan = old_plan.clone();
    plan.further_admins.push(name.to_owned());
    if role != OPERATOR {
        if !shared::admits_by_policy(&plan) {
            return Err(usage(
                "--role needs a policy; without a policy every administrator may do everything, \
                 so omit --role",
            ));
        }
        plan.limited_roles.insert(name.to_owned(), role.to_owned());
    }

    let principals = [Principal::admin(&plan, name)];
    let mut batch = batch_for_new_principals(&plan, dir, &principals, warn)?;
    if plan.threshold_admins() != old_plan.threshold_admins() {
        pending::mark_restart_needed(&plan, &mut batch);
    }
    write_changes((old_plan, lock), plan, principals.into(), batch, warn)
}

pub fn add_node(dir: &Path, new: &NewNode, warn: Warn<'_>) -> JobResult<AddedNode> {
    let (old_plan, lock) = Plan::open(dir)?;
    if is_lone_stand_in(&old_plan, dir) {
        return Err(usage(MembershipRefusal::StandIn));
    }
    let node = new_node(dir, new, &old_plan)?;

    let mut plan = old_plan.clone();
    plan.nodes.retain(|node| Some(node.id) != new.replaces);
    plan.nodes.push(node.clone());
    threshold::check_size(&plan)?;

    let unlisted_address = extend_allowlist(&mut plan, &node.host)?;
    shared::read_settings(&mut plan, dir)?;
    lockout::check_shared_lists(&plan)?;

    let principals = Principal::of_node(&plan, &node);
    let mut batch = batch_for_new_principals(&plan, dir, &principals, warn)?;
    revoke::save_replaced(&Principal::only_in(&old_plan, &plan), &mut batch);
    derive::add_common_files(&plan, &node, &mut batch)?;
    derive::add_shared_files(&plan, dir, &mut batch)?;

    Ok(AddedNode {
        extended: write_changes((old_plan, lock), plan, principals.into(), batch, warn)?,
        node,
        unlisted_address,
    })
}

/// Whether the directory belongs to a stand-in for Web3Signer and has only the stand-in's own node, which
/// is node 1. A directory with any other node is treated as an ordinary one.
fn is_lone_stand_in(plan: &Plan, dir: &Path) -> bool {
    dir.join(REGISTER_FILE).exists() && plan.nodes.iter().all(|node| node.id == 1)
}

/// Undoes a change of the plan that the cluster has not seen yet: the addition of a node that has not begun
/// to join, or the removal of one that has not left.
pub fn cancel_node(plan: &mut Plan, id: u64, dir: &Path) -> JobResult<()> {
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

    let position = plan
        .nodes
        .iter()
        .position(|node| node.id == id && node.joins);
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

/// Adds the host's address to the plan's allowlist unless it is covered. Returns the address if it was added.
pub fn extend_allowlist(plan: &mut Plan, host: &Host) -> JobResult<Option<IpAddr>> {
    let allowlist = IpAllowlist::parse(&plan.allow)?;
    let unlisted = host
        .source_ip()
        .filter(|address| !allowlist.allows(*address));
    plan.allow
        .extend(unlisted.map(|address| address.to_string()));
    Ok(unlisted)
}

fn new_node(dir: &Path, new: &NewNode, plan: &Plan) -> JobResult<Node> {
    let ids: Vec<u64> = plan.nodes.iter().map(|node| node.id).collect();
    if let Some(unknown) = new.replaces.filter(|id| !ids.contains(id)) {
        return Err(usage(format!(
            "--replaces {unknown}: the nodes of {} are {ids:?}. If you have run this command \
             before, go on with the steps that it printed, such as `consigner apply`",
            dir.display()
        )));
    }
    if new.replaces.is_some() && ids.len() < 3 {
        return Err(usage(format!(
            "--replaces needs a majority without the old node, but {} has only {} node(s): add \
             nodes first, or use `consigner cluster restore`",
            dir.display(),
            ids.len()
        )));
    }

    let last_id = plan.last_id();
    let id = new.id.unwrap_or(last_id.saturating_add(1));
    if id <= last_id {
        return Err(usage(format!(
            "--id {id}: node ids cannot be reused, so give one above {last_id}"
        )));
    }

    let shares_machine = |other: &Node| {
        other.host.shares_machine_with(&new.host)
            && (other.runs_in_folder || Some(other.id) != new.replaces)
    };
    let replaced = plan.nodes.iter().find(|node| Some(node.id) == new.replaces);
    Ok(Node {
        id,
        host: new.host.clone(),
        runs_in_folder: plan.nodes.iter().any(shares_machine),
        joins: true,
        replaces: replaced.cloned().map(Box::new),
    })
}

/// A batch with the keys of new principals, and their certificates or requests.
pub(crate) fn batch_for_new_principals(
    plan: &Plan,
    dir: &Path,
    principals: &[Principal],
    warn: Warn<'_>,
) -> JobResult<Batch> {
    plan.check().map_err(usage)?;

    let mut batch = Batch::new(dir);
    let issuers = plan
        .days
        .map(|days| Issuers::open(principals, days, &batch, warn))
        .transpose()?;
    enroll(principals, issuers.as_ref(), &mut batch)?;
    Ok(batch)
}

/// Adds the files derived from the new plan, and writes the batch.
pub(crate) fn write_changes(
    (old_plan, lock): (Plan, File),
    plan: Plan,
    principals: Vec<Principal>,
    mut batch: Batch,
    warn: Warn<'_>,
) -> JobResult<Extended> {
    let dir = batch.dir().to_owned();
    pending::mark_changes(&old_plan, &plan, &mut batch)?;
    derive::regenerate_files(Some(&old_plan), &plan, &mut batch, warn)?;
    batch.write()?;

    drop(lock);
    record_revision(&dir, warn);
    Ok(Extended {
        has_new_threshold_admin: plan.threshold_admins() != old_plan.threshold_admins(),
        plan,
        principals,
    })
}
