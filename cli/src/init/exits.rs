//! Brings a new list of exits to the hosts. It is the one setting that needs no restart.

use super::plan::{Node, Plan};
use super::steps::HAND_OUT_SCRIPT;
use super::texts::config_file;
use crate::output::{self, shell_path};
use consigner_base::durable::PUBLIC;
use consigner_node::batch::Batch;
use std::path::Path;

/// Marker file that exists while a host may have an older list. Without it the script leaves the
/// hosts' settings alone, and so also works with hosts that are not upgraded yet.
pub(super) const PENDING: &str = "exits-not-handed-out";

pub(super) fn mark_pending(plan: &Plan, batch: &mut Batch) {
    if !plan.is_trial() {
        let text = "The nodes may lack the newest list of exits: run `sh hand-out.sh`.\n";
        batch.replace(PENDING, text, PUBLIC);
    }
}

/// One command for each node that does not run in its folder.
fn commands(plan: &Plan, dir: &Path) -> Vec<String> {
    let command = |node: &Node| {
        let as_root = if node.host.is_loopback() {
            "sudo".to_owned()
        } else {
            format!("ssh root@{}", node.host.name)
        };
        let file = shell_path(&dir.join(config_file(node)));
        format!("{as_root} consigner config take-exits <{file}")
    };

    let installed = plan.nodes.iter().filter(|node| !node.runs_in_folder);
    installed.map(command).collect()
}

/// The lines of `hand-out.sh` that give the hosts a new list.
pub(super) fn script_lines(plan: &Plan) -> Vec<String> {
    if !plan.has_threshold_keys {
        return Vec::new();
    }

    let failure = "hand-out.sh: not every host has the new list of exits. Repeat this; a host with \
                   version 0.3.0 needs --restart";
    let mut lines = vec![
        format!("if [ -e {PENDING} ]; then"),
        format!("    stop() {{ echo '{failure}' >&2; exit 1; }}"),
    ];
    let commands = commands(plan, Path::new(""));
    lines.extend(
        commands
            .iter()
            .map(|command| format!("    {command} || stop")),
    );
    lines.extend([format!("    rm {PENDING}"), "fi".to_owned()]);
    lines
}

/// A restart has given each host its whole configuration.
pub(super) fn script_lines_after_restart(plan: &Plan) -> Vec<String> {
    Vec::from_iter(plan.has_threshold_keys.then(|| format!("rm -f {PENDING}")))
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
    if !plan.is_trial() {
        let script = shell_path(&dir.join(HAND_OUT_SCRIPT));
        output::line(&format!(
            "\nThis script runs the commands above:\n  sh {script}"
        ));
    }
}
