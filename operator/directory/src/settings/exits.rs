//! Copies the list of permitted exits into a node's installed configuration. It is the only setting that a
//! node reloads while it runs.
//!
//! No other setting is copied with it, because that would wait unchecked for the node's next restart, and
//! might name files that the host lacks.

use super::overlay::Overlay;
use consigner_base::bail;
use consigner_base::error::{Context as _, Result};
use consigner_node::config::tree::Tree;
use consigner_node::config::{self, exits};
use consigner_rules::threshold::limits::Exits;
use std::collections::BTreeMap;
use std::path::Path;

/// Returns the `installed` configuration with the exits of the `new` one.
pub fn merge(installed: &str, new: &str) -> Result<String> {
    let list = list_in(new).context("standard input")?;
    let kept = other_settings(installed)?;
    let offered = other_settings(new)?;

    let is_same = |name: &str| kept.contains_key(name) && kept.get(name) == offered.get(name);
    if !is_same("cluster.id") || !is_same("node.id") {
        bail!("standard input is not a configuration of the same node and cluster");
    }
    if kept == offered {
        return Ok(new.to_owned());
    }
    if !kept.contains_key("keys.threshold.admins") {
        bail!("the node holds no shares yet");
    }

    let items = match &list {
        Exits::All => Tree::list(["all"]),
        Exits::Only(keys) => Tree::list(keys.iter().map(ToString::to_string)),
    };
    let mut change = Tree::map();
    change.set(exits::SETTING, items);
    let installed = installed.replace("\r\n", "\n").replace('\r', "\n");
    let merged = Overlay::new(change).write_into(&installed)?;

    // Verify the result, because an overlay can edit only the layout that `init` writes.
    let is_exact = list_in(&merged).is_ok_and(|exits| exits == list)
        && other_settings(&merged).is_ok_and(|settings| settings == kept);
    if !is_exact {
        bail!(
            "it has a mistake, or an unusual layout: edit {} there by hand",
            exits::SETTING
        );
    }
    Ok(merged)
}

pub fn list_in(text: &str) -> Result<Exits> {
    let settings = config::settings_in(Path::new("consigner.yaml"), Tree::parse(text)?);
    Ok(exits::read(&settings)?)
}

fn other_settings(text: &str) -> Result<BTreeMap<String, String>> {
    let mut values = super::values(text)?;
    values.remove(exits::SETTING);
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(exits: &str, rest: &str) -> String {
        format!("node.id: 1\ncluster.id: c\nkeys:\n  threshold: {{admins: [a]{exits}}}\n{rest}")
    }

    #[test]
    fn only_the_list_is_taken() {
        let all = ", exits: [all]";
        let own = "log.level: debug  # mine\n";
        let pending = "log.format: json\n";

        for (installed, new, expected) in [
            (config("", ""), config(all, ""), config(all, "")),
            (config(all, ""), config("", ""), config("", "")),
            (config("", own), config(all, pending), config(all, own)),
            (config(all, own), config("", ""), config(", exits: []", own)),
        ] {
            assert_eq!(merge(&installed, &new).unwrap(), expected);
        }
    }

    #[test]
    fn a_doubtful_merge_is_refused() {
        let plain = config("", "");
        for new in [
            String::new(),
            plain.replace("node.id: 1", "node.id: 2"),
            config(", exits: [0x12]", ""),
        ] {
            assert!(merge(&plain, &new).is_err(), "{new}");
        }

        let overridden = config("", "log.level: debug\nkeys.threshold.exits: all\n");
        assert!(merge(&overridden, &plain).is_err());
    }
}
