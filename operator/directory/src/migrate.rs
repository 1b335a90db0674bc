//! Reads the directories of releases up to 0.4.0, which recorded no checksums of their generated files.
//! A node's configuration from such a release must not be taken for one that the operator has edited.

use crate::plan::{Node, Plan};
use crate::settings::overlay::Overlay;
use crate::shared::{self, SETTINGS_FILE};
use crate::{batch, checksum, texts};
use consigner_base::error::{Context as _, Result};
use consigner_client::job::{JobResult, usage};
use consigner_node::config::tree::{Tree, Value};
use std::collections::BTreeMap;
use std::path::Path;

const SCRIPTS: [&str; 3] = ["hand-out.sh", "join.sh", "restore.sh"];

/// The checksums that 0.3.0 and 0.4.0 would have recorded for the nodes' configurations, as pairs of a file
/// and a checksum.
pub fn checksums(plan: &Plan) -> Result<Vec<(String, String)>> {
    let mut checksums = Vec::new();

    // Use the plain overlay, because those releases did not add a node's name to `metrics.host-allowlist`.
    let overlay = shared::overlay(plan)?;
    for node in &plan.nodes {
        let forms = [
            overlay.write_into(&texts::base_node_config(plan, node))?,
            expanded_config(plan, node, overlay.tree.clone())?,
        ];
        checksums.extend(forms.map(|form| (texts::config_file(node), checksum(form))));
    }
    Ok(checksums)
}

/// Renames the scripts that releases up to 0.4.0 wrote, so that nobody runs them. They check no revision,
/// so they could bring back a revoked certificate.
pub fn retire_scripts(plan: &Plan, dir: &Path) -> Result<()> {
    if !plan.checksums.is_empty() {
        return Ok(());
    }
    for name in SCRIPTS.into_iter().filter(|name| dir.join(name).exists()) {
        std::fs::rename(dir.join(name), dir.join(format!("{name}.old")))
            .with_context(|| format!("{name} cannot be renamed in {}", dir.display()))?;
    }
    Ok(())
}

/// Deletes the scripts from a directory whose first node runs in its folder. Releases up to 0.5.0 wrote
/// them as if that node had a host of its own, so they would install a second node 1.
pub fn remove_scripts(dir: &Path) -> Result<()> {
    for name in batch::list(dir)? {
        if name == "scripts" {
            std::fs::remove_dir_all(dir.join(name))?;
        } else if SCRIPTS.contains(&name.as_str()) {
            std::fs::remove_file(dir.join(name))?;
        }
    }
    Ok(())
}

/// The nodes' configurations as 0.2.0 generated them, keyed by their paths in the directory.
pub fn node_configs(plan: &Plan) -> Result<BTreeMap<String, String>> {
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

/// Fails if the shared settings have a null that 0.2.0 ignored because of a dot in its name. Removing that
/// setting now could take a keyholder or a master key from nodes that have run with it.
pub fn check_no_ignored_removal(plan: &Plan) -> JobResult<()> {
    let mut shared = Tree::parse(&plan.shared_settings)?;
    let removals = Overlay::new(shared.clone()).removals();
    drop_empty_values(&mut shared, "");
    let followed = Overlay::new(shared).removals();

    let Some((path, line)) = removals.iter().find(|removal| !followed.contains(removal)) else {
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
pub fn expanded_head(node: &Node) -> String {
    format!(
        "# Node {}, as `consigner init` derived it. Change {SETTINGS_FILE}, not this file.\n",
        node.id
    )
}

pub fn expanded_config(plan: &Plan, node: &Node, shared: Tree) -> Result<String> {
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
