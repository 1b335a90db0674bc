//! The generated files as released versions wrote them, where today's differ. Such a file must not
//! be taken for one that the operator has edited.

use super::plan::{Node, Plan};
use super::shared::SETTINGS_FILE;
use super::texts;
use consigner_base::error::Result;
use consigner_node::config::tree::{Tree, Value};
use std::collections::BTreeMap;
use std::path::Path;

/// The contents that 0.2.0 generated from a plan, keyed by their paths in the directory.
pub(super) fn texts(plan: &Plan, dir: &Path) -> Result<BTreeMap<String, String>> {
    let haproxy = texts::haproxy_config(plan, dir).replace(texts::HAPROXY_HOLD, "");
    let mut released = BTreeMap::from([(texts::HAPROXY_FILE.to_owned(), haproxy)]);

    let mut shared = Tree::parse(&plan.shared_settings)?;
    drop_empty_values(&mut shared, "");
    for node in &plan.nodes {
        let config = expanded_config(plan, node, shared.clone())?;
        released.insert(texts::config_file(node), config);
    }
    Ok(released)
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
