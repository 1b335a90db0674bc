//! The generated files as released versions wrote them, where today's differ. Such a file must not
//! be taken for one that the operator has edited.

use super::overlay::Overlay;
use super::plan::{Node, Plan};
use super::shared::SETTINGS_FILE;
use super::texts;
use crate::exit::{CommandResult, usage};
use consigner_base::error::Result;
use consigner_node::config::tree::{Tree, Value};
use std::collections::BTreeMap;
use std::path::Path;

/// The contents that 0.2.0 generated from a plan, keyed by their paths in the directory.
pub(super) fn texts(plan: &Plan, dir: &Path) -> Result<BTreeMap<String, String>> {
    let haproxy = texts::adapted_haproxy_example(&texts::TO_ANY_NODE, plan, dir)
        .replace(
            &format!("{} verifyhost", texts::HAPROXY_ACK_TIMEOUT),
            "verifyhost",
        )
        .replace(texts::HAPROXY_HOLD, "");
    let mut released = BTreeMap::from([(texts::HAPROXY_FILE.to_owned(), haproxy)]);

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
