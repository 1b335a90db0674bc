//! The scripts that let nodes join and restore a cluster. They are the same for every cluster, and
//! read its hosts from one generated file.

use super::host::Host;
use super::plan::{Node, Plan};
use super::{shared, texts};
use crate::output::shell_word;
use consigner_base::durable::Mode;
use consigner_base::error::Result;
use consigner_node::batch::Batch;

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
    batch.replace(
        "scripts/on-host.sh",
        include_str!("scripts/on-host.sh"),
        MODE,
    );
    batch.replace(JOIN, include_str!("scripts/join.sh"), MODE);
    if plan.restores.is_some() {
        batch.replace(RESTORE, include_str!("scripts/restore.sh"), MODE);
    }
    Ok(())
}

fn describe_hosts(plan: &Plan) -> Result<String> {
    let data_dir = shared::settings(plan)?.texts("node.data-dir").pop();
    let sidecars = plan
        .sidecars()
        .map(|(name, host)| format!("{name}={}", machine(host)));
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
        (
            "data_dir",
            data_dir.unwrap_or_else(|| "/var/lib/consigner".to_owned()),
        ),
        ("nodes", words(plan.nodes.iter().map(|node| node.id))),
        ("sidecars", words(sidecars)),
        ("other_clients", words(plan.clients_without_host())),
        ("balancer", machine(&plan.balancer).to_owned()),
        ("former_clusters", words(&former.ids)),
        ("former_hosts", words(former.hosts.iter().map(machine))),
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
    let replaced = Vec::from_iter(std::iter::successors(node.replaces.as_deref(), |it| {
        it.replaces.as_deref()
    }));
    let variables = assignments(&[
        ("host", machine(host).to_owned()),
        ("address", host.authority() + &listen),
        ("peer", host.peer_addr()),
        ("allowlist_entry", words(host.source_ip())),
        ("joins", node.joins.to_string()),
        ("replaces", words(replaced.iter().rev().map(|it| it.id))),
    ]);
    format!("    {}) {} ;;", node.id, variables.join(" "))
}

/// The scripts reach `localhost` with sudo, and any other host with SSH.
fn machine(host: &Host) -> &str {
    if host.is_loopback() {
        "localhost"
    } else {
        &host.name
    }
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
