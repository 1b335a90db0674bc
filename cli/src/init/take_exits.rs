//! `consigner config take-exits`: copies only the list of exits into a host's configuration.
//!
//! Any other new setting would wait unchecked for the node's next restart, and might name files
//! that the host lacks.

use super::overlay::Overlay;
use crate::exit::{CommandResult, Exit, usage};
use crate::output;
use clap::Args;
use consigner_base::durable::{Replacement, SECRET};
use consigner_base::error::{Context as _, Result};
use consigner_base::{bail, file, text};
use consigner_node::config::tree::Tree;
use consigner_node::config::{self, FILE_BYTES_MAX, exits};
use consigner_rules::threshold::limits::Exits;
use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
#[command(after_help = "Example:
  ssh root@10.0.0.1 consigner config take-exits <cluster/node1/consigner.yaml

hand-out.sh runs this on each host. The running node then reads the new list; all other settings stay as they are.
Exit codes: 0 the file has the list, 1 it cannot be written, 2 usage or a wrong configuration.")]
pub(crate) struct TakeExitsArgs {
    /// Configuration file to change
    #[arg(
        long,
        value_name = "FILE",
        default_value = "/etc/consigner/consigner.yaml"
    )]
    config: PathBuf,
}

pub(crate) fn main(TakeExitsArgs { config }: &TakeExitsArgs) -> CommandResult {
    let name = config.display();
    let new_text = read_and_merge(config).map_err(|error| {
        usage(format!(
            "{name} keeps its list of exits: {error}\n`hand-out.sh --restart` replaces the whole file"
        ))
    })?;

    replace_keeping_access(config, &new_text)
        .with_context(|| format!("{name} cannot be written"))?;
    output::line(&format!("{name} has the new list of exits"));
    Ok(Exit::Done)
}

fn read_and_merge(config: &Path) -> Result<String> {
    let input = file::read_stream(io::stdin(), FILE_BYTES_MAX).context("standard input")?;
    let input = text::decode(&input).context("standard input")?;
    let installed = text::read(config, FILE_BYTES_MAX).context("it cannot be read")?;
    merge(&installed, &input)
}

/// The installed configuration with the exits of the new one.
fn merge(installed: &str, new: &str) -> Result<String> {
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

    // An overlay knows only the layout that `init` writes.
    let is_exact = list_in(&merged).is_ok_and(|it| it == list)
        && other_settings(&merged).is_ok_and(|it| it == kept);
    if !is_exact {
        bail!(
            "it has a mistake, or an unusual layout: edit {} there by hand",
            exits::SETTING
        );
    }
    Ok(merged)
}

fn list_in(text: &str) -> Result<Exits> {
    let settings = config::settings_in(Path::new("consigner.yaml"), Tree::parse(text)?);
    Ok(exits::read(&settings)?)
}

fn other_settings(text: &str) -> Result<BTreeMap<String, String>> {
    let mut values = Overlay::new(Tree::parse(text)?).values();
    values.remove(exits::SETTING);
    Ok(values)
}

/// The node reads the file as another user, and must never find half of it.
fn replace_keeping_access(file: &Path, text: &str) -> io::Result<()> {
    let file = file.canonicalize()?;
    let former = file.metadata()?;

    let replacement = Replacement::begin(&file, SECRET)?;
    fchown(replacement.file(), Some(former.uid()), Some(former.gid()))?;
    replacement.file().set_permissions(former.permissions())?;
    replacement.file().write_all(text.as_bytes())?;
    replacement.commit()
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
