//! The scripts of a directory. They are the same for every cluster; `restore.sh` reads the hosts from
//! one generated file.

use super::host::Host;
use super::plan::{Node, Plan};
use super::{shared, texts};
use crate::output::shell_word;
use consigner_apply::remote::DATA_SCRIPT;
use consigner_base::durable::{Mode, PUBLIC};
use consigner_base::error::Result;
use consigner_node::batch::Batch;
use std::path::Path;

pub(super) const HAND_OUT: &str = "hand-out.sh";
pub(super) const HAND_OUT_TEXT: &str = include_str!("scripts/hand-out.sh");
pub(super) const JOIN: &str = "join.sh";
pub(super) const RESTORE: &str = "restore.sh";
pub(super) const MODE: Mode = Mode::Exact(0o755);

/// A trial cluster gets none, because its nodes are started by hand.
pub(super) fn add(plan: &Plan, batch: &mut Batch) -> Result<()> {
    if plan.is_trial() {
        return Ok(());
    }

    batch.replace("scripts/hosts.sh", describe_hosts(plan)?, MODE);
    batch.replace("scripts/common.sh", include_str!("scripts/common.sh"), MODE);
    batch.replace("scripts/on-host.sh", DATA_SCRIPT, MODE);
    batch.replace(JOIN, include_str!("scripts/join.sh"), MODE);
    if plan.restores.is_some() {
        batch.replace(RESTORE, include_str!("scripts/restore.sh"), MODE);
    }
    Ok(())
}

/// For a directory that was written by an earlier release.
pub(super) fn add_hand_out_if_missing(plan: &Plan, dir: &Path) -> Result<()> {
    let mut batch = Batch::new(dir);
    if !plan.is_trial() {
        batch.ensure(HAND_OUT, HAND_OUT_TEXT, PUBLIC);
    }
    batch.write()
}

fn describe_hosts(plan: &Plan) -> Result<String> {
    let sidecars = plan
        .sidecars()
        .map(|(name, host)| format!("{name}={}", host.machine()));
    let mut former = plan.restores.clone().unwrap_or_default();
    former.hosts.retain(|host| {
        !plan
            .nodes
            .iter()
            .any(|it| it.host.shares_machine_with(host))
    });

    let cluster = assignments(&[
        ("cluster", plan.cluster_id.clone()),
        ("has_shares", plan.has_threshold_keys.to_string()),
        ("profile", texts::profile_file(plan, plan.first_admin())),
        ("data_dir", shared::data_dir(plan)?),
        ("nodes", words(plan.nodes.iter().map(|node| node.id))),
        ("sidecars", words(sidecars)),
        ("other_clients", words(plan.clients_without_host())),
        ("balancer", plan.balancer.machine().to_owned()),
        ("former_clusters", words(&former.ids)),
        (
            "former_hosts",
            words(former.hosts.iter().map(Host::machine)),
        ),
    ]);
    let nodes = Vec::from_iter(plan.nodes.iter().map(describe_node));
    Ok(format!(
        "# The cluster as the scripts see it. `consigner init` overwrites this file; options for SSH belong in ~/.ssh/config.\n\
         {}\n\nselect_node() {{\n    case $1 in\n{}\n    esac\n}}\n",
        cluster.join("\n"),
        nodes.join("\n")
    ))
}

fn describe_node(node: &Node) -> String {
    let host = &node.host;
    let listen = host.listen.map(|ip| format!("={ip}")).unwrap_or_default();
    let variables = assignments(&[
        ("host", host.machine().to_owned()),
        ("address", host.authority() + &listen),
        ("peer", host.peer_addr()),
        ("joins", node.joins.to_string()),
    ]);
    format!("    {}) {} ;;", node.id, variables.join(" "))
}

fn assignments(variables: &[(&str, String)]) -> Vec<String> {
    variables
        .iter()
        .map(|(name, value)| format!("{name}={}", shell_word(value)))
        .collect()
}

fn words(items: impl IntoIterator<Item = impl ToString>) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(" ")
}
