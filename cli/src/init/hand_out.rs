//! The script that gives the hosts their new files, and the note that it has yet to run.

use super::batch::{self, Batch};
use super::plan::Plan;
use super::steps::{HAND_OUT_SCRIPT, Steps};
use crate::exit::{CommandResult, usage};
use consigner_base::error::Result;
use consigner_node::files::PUBLIC;
use std::path::Path;

/// Names the step whose files the hosts may not have yet. The script deletes it.
pub(super) const PENDING: &str = "ca/not-handed-out";

/// Exists while the nodes may lack settings that they get only with a restart. The script deletes
/// it.
const NOT_RESTARTED: &str = "not-restarted";

/// `None` for a trial, whose nodes run in their folders.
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

/// Writes the script into a directory of an earlier version.
pub(super) fn add_script_if_missing(plan: &Plan, dir: &Path) -> Result<()> {
    let mut batch = Batch::new(dir);
    if let Some(script) = script(plan).filter(|_| !dir.join(HAND_OUT_SCRIPT).exists()) {
        batch.create(HAND_OUT_SCRIPT, script, PUBLIC);
    }
    batch.write()
}

/// Notes that the hosts need the files of this step before the next one.
pub(super) fn note_pending(plan: &Plan, dir: &Path, step: &str) -> Result<()> {
    let mut batch = Batch::new(dir);
    if !plan.is_trial() {
        batch.replace(PENDING, format!("{step}\n"), PUBLIC);
    }
    batch.write()
}

/// Notes that copying certificates is not enough, so that the script can warn.
pub(super) fn note_restart(plan: &Plan, batch: &mut Batch) {
    if !plan.is_trial() {
        batch.replace(
            NOT_RESTARTED,
            "The nodes may lack the newest settings: run `sh hand-out.sh --restart`.\n",
            PUBLIC,
        );
    }
}

/// Refuses a step while the hosts may lack the files of another. Repeating that one is safe.
pub(super) fn check_none_pending(dir: &Path, step: &str) -> CommandResult<()> {
    let note = dir.join(PENDING);
    if !note.exists() {
        return Ok(());
    }

    let pending = batch::read(&note)?;
    if pending.trim() == step {
        return Ok(());
    }

    Err(usage(format!(
        "{step} could stop all signing, because the files of {} are not handed out yet. Run `sh {}` first. If every host \
         has got them in another way, delete {}",
        pending.trim(),
        dir.join(HAND_OUT_SCRIPT).display(),
        note.display()
    )))
}
