//! The generated files as released versions wrote them, where today's differ. Such a file must not
//! be taken for one that the operator has edited. Versions after 0.4.0 record checksums instead.

mod hand_out;

use super::holder::api_name;
use super::plan::{Node, Plan};
use super::shared::{self, SETTINGS_FILE};
use super::{scripts, texts};
use crate::exit::{CommandResult, usage};
use consigner_apply::checksum;
use consigner_apply::settings::overlay::Overlay;
use consigner_base::error::Result;
use consigner_node::config::tree::{Tree, Value};
use std::collections::BTreeMap;
use std::path::Path;

/// What 0.3.0 and 0.4.0 would have recorded, as pairs of a file and a checksum.
pub(super) fn checksums(plan: &Plan) -> Result<Vec<(String, String)>> {
    let scripts = hand_out::scripts(plan).into_iter();
    let mut checksums =
        Vec::from_iter(scripts.map(|it| (scripts::HAND_OUT.to_owned(), checksum(it))));

    // They did not add a node's name to the hosts of its metrics.
    let overlay = shared::overlay(plan)?;
    for node in &plan.nodes {
        let forms = [
            overlay.write_into(&texts::base_node_config(plan, node))?,
            expanded_config(plan, node, overlay.tree.clone())?,
        ];
        checksums.extend(forms.map(|it| (texts::config_file(node), checksum(it))));
    }
    Ok(checksums)
}

/// The balancer's file as 0.2.0 generated it, and as 0.3.0 did for threshold keys and for whole keys.
pub(super) fn haproxy_configs(plan: &Plan, dir: &Path) -> Vec<String> {
    let adapt = |example| {
        let mut config = texts::adapted_haproxy_example(example, plan, dir);
        for node in &plan.nodes {
            config = config.replace(&format!(" check-sni {}\n", api_name(node)), "\n");
        }
        config
    };

    let to_any_node = adapt(include_str!("released/haproxy-any-node.cfg"));
    let of_0_2_0 = to_any_node
        .replace(
            &format!("{} verifyhost", texts::HAPROXY_ACK_TIMEOUT),
            "verifyhost",
        )
        .replace(texts::HAPROXY_HOLD, "");

    let mut to_leader = adapt(include_str!("released/haproxy-leader.cfg"))
        .replace("routes to any", "routes to the leader or else any");
    if plan.nodes.iter().any(|node| node.host.address().is_none()) {
        let rule = |suffix| {
            format!("    use-server node%[var(proc.leader)]{suffix} if {{ be_conn le 512 }}\n")
        };
        to_leader = to_leader.replace(&rule(""), &(rule("") + &rule("-fixed")));
    }
    vec![of_0_2_0, to_any_node, to_leader]
}

/// The nodes' configurations as 0.2.0 generated them, keyed by their paths in the directory.
pub(super) fn node_configs(plan: &Plan) -> Result<BTreeMap<String, String>> {
    let mut released = BTreeMap::new();
    let mut shared = Tree::parse(&plan.shared_settings)?;
    drop_empty_values(&mut shared, "");
    for node in &plan.nodes {
        let config = if shared.value == Value::Map(Vec::new()) {
            texts::base_node_config(plan, node)
        } else {
            expanded_config(plan, node, shared.clone())?
        };
        released.insert(texts::config_file(node), config);
    }
    Ok(released)
}

/// Refuses a null that 0.2.0 ignored because of a dot in its name. Following it now could take a
/// keyholder or a master key from nodes that have run with it.
pub(super) fn check_no_ignored_removal(plan: &Plan) -> CommandResult<()> {
    let mut shared = Tree::parse(&plan.shared_settings)?;
    let removals = Overlay::new(shared.clone()).removals();
    drop_empty_values(&mut shared, "");
    let followed = Overlay::new(shared).removals();

    let Some((path, line)) = removals.iter().find(|it| !followed.contains(it)) else {
        return Ok(());
    };
    Err(usage(format!(
        "{SETTINGS_FILE}:{line}: {path} has no value, which version 0.2.0 ignored in this spelling. \
         To keep the setting, delete the line. To remove the setting, write its name without dots, \
         as in `keys: {{keyholder: {{address: null}}}}`. Then run `consigner init update`"
    )))
}

/// The first line of a configuration that has one line for each value, and no comments. 0.2.0 chose
/// that form as soon as there was a shared setting.
pub(super) fn expanded_head(node: &Node) -> String {
    format!(
        "# Node {}, as `consigner init` derived it. Change {SETTINGS_FILE}, not this file.\n",
        node.id
    )
}

pub(super) fn expanded_config(plan: &Plan, node: &Node, shared: Tree) -> Result<String> {
    let mut merged = Tree::parse(&texts::base_node_config(plan, node))?;
    merged.merge(shared);
    Ok(expanded_head(node) + &serde_saphyr::to_string(&merged)?)
}

fn drop_empty_values(tree: &mut Tree, path: &str) {
    let Value::Map(entries) = &mut tree.value else {
        return;
    };

    let may_be_removed = matches!(path, "keys.sealer." | "keys.keyholder.");
    entries.retain(|(_, entry)| entry.value != Value::Null || may_be_removed);
    for (name, entry) in entries {
        drop_empty_values(entry, &format!("{path}{name}."));
    }
}
