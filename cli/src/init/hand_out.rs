//! The script that copies new files to the hosts, and the marker files that record that it has not
//! run yet.

use super::plan::Plan;
use super::steps::{HAND_OUT_SCRIPT, Steps};
use crate::exit::{CommandResult, usage};
use crate::output::shell_path;
use consigner_base::durable::PUBLIC;
use consigner_base::error::Result;
use consigner_node::batch::{self, Batch};
use std::path::Path;

/// Marker file that names the last step whose files may not have reached the hosts. The script
/// deletes it.
pub(super) const PENDING: &str = "ca/not-handed-out";

/// Marker file that exists while the nodes may need a restart to pick up new settings. The script
/// deletes it.
const NOT_RESTARTED: &str = "not-restarted";

/// The text of the script. `None` for a trial cluster, whose nodes run directly in their folders.
pub(super) fn script(plan: &Plan) -> Option<String> {
    if plan.is_trial() {
        return None;
    }

    let steps = Steps {
        plan,
        dir: Path::new(""),
    };
    let mut balancer = steps.balancer_tls_commands();
    if plan.balancer.is_loopback() {
        balancer = vec![
            format!("if [ -d /etc/haproxy/consigner ]; then {}; fi", balancer.join("; ")),
            "echo 'HAProxy on any other machine needs the folder haproxy/consigner too, and a reload.'".to_owned(),
        ];
    }

    let script = include_str!("hand-out.sh")
        .replace(
            "COPY_CERTIFICATES",
            &[steps.tls_commands(), balancer].concat().join("\n    "),
        )
        .replace("PENDING", PENDING)
        .replace("NOT_RESTARTED", NOT_RESTARTED)
        .replace("RESTART_NODES", &steps.restart_commands().join("\n    "));
    Some(script)
}

/// Adds the script to a directory that was written by an earlier release.
pub(super) fn add_script_if_missing(plan: &Plan, dir: &Path) -> Result<()> {
    let mut batch = Batch::new(dir);
    if let Some(script) = script(plan).filter(|_| !dir.join(HAND_OUT_SCRIPT).exists()) {
        batch.create(HAND_OUT_SCRIPT, script, PUBLIC);
    }
    batch.write()
}

/// Records that the hosts must receive the files of `step` before the next step runs.
pub(super) fn mark_pending(plan: &Plan, dir: &Path, step: &str) -> Result<()> {
    let mut batch = Batch::new(dir);
    if !plan.is_trial() {
        batch.replace(PENDING, format!("{step}\n"), PUBLIC);
    }
    batch.write()
}

/// Records that the nodes need a restart, so that the script can warn that copying certificates is
/// not enough.
pub(super) fn mark_restart_needed(plan: &Plan, batch: &mut Batch) {
    if !plan.is_trial() {
        batch.replace(
            NOT_RESTARTED,
            "The nodes may lack the newest settings: run `sh hand-out.sh --restart`.\n",
            PUBLIC,
        );
    }
}

/// Refuses `step` while the hosts may still lack the files of a different step. Repeating the
/// pending step itself is allowed.
pub(super) fn check_none_pending(dir: &Path, step: &str) -> CommandResult<()> {
    let marker_file = dir.join(PENDING);
    if !marker_file.exists() {
        return Ok(());
    }

    let pending = batch::read(&marker_file)?;
    if pending.trim() == step {
        return Ok(());
    }

    Err(usage(format!(
        "{step} could stop all signing, because the files written by {} are not handed out \
         yet. Run `sh {}` first. If every host has received the files by other means, \
         delete {}",
        pending.trim(),
        shell_path(&dir.join(HAND_OUT_SCRIPT)),
        marker_file.display()
    )))
}
