//! The steps that bring a new list of exits to nodes which `consigner apply` does not manage.

use crate::output::{self, shell_path};
use consigner_directory::plan::{Node, Plan};
use consigner_directory::texts::config_file;
use consigner_hosts::remote::PRINTED_SSH;
use std::path::Path;

/// One command for each node that does not run in its folder.
pub(super) fn commands(plan: &Plan, dir: &Path) -> Vec<String> {
    let command = |node: &Node| {
        let as_root = if node.host.is_loopback() {
            "sudo".to_owned()
        } else {
            format!("{PRINTED_SSH} -T root@{}", node.host.name)
        };
        let file = shell_path(&dir.join(config_file(node)));
        format!("{as_root} consigner config take-exits <{file}")
    };

    let installed = plan.nodes.iter().filter(|node| !node.runs_in_folder);
    installed.map(command).collect()
}

pub(super) fn print_steps(plan: &Plan, dir: &Path) {
    output::line(
        "The folders have the new list of exits. A running node reads it without a restart.",
    );

    let commands = commands(plan, dir);
    if !commands.is_empty() {
        output::line("\nGive it to each host:");
    }
    for command in commands {
        output::line(&format!("  {command}"));
    }
}
