//! The script that copies new files to the hosts, and the marker files that record that it has not
//! run yet.

use super::plan::Plan;
use super::steps::{HAND_OUT_SCRIPT, Steps};
use super::{exits, shared};
use crate::exit::{CommandResult, usage};
use crate::output::shell_path;
use consigner_base::durable::PUBLIC;
use consigner_base::error::Result;
use consigner_node::batch::{self, Batch};
use consigner_node::config::exits::SETTING as EXITS_SETTING;
use std::path::Path;

/// Marker file that names the last step whose files may not have reached the hosts. The script
/// deletes it.
pub(super) const PENDING: &str = "ca/not-handed-out";

/// Marker file that exists while the nodes may need a restart to pick up new settings. The script
/// deletes it.
const NOT_RESTARTED: &str = "not-restarted";

const OTHER_BALANCERS: &str =
    "echo 'HAProxy on any other machine needs the folder haproxy/consigner too, and a reload.'";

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
        balancer = vec![format!(
            "if [ -d /etc/haproxy/consigner ]; then {}; fi",
            balancer.join("; ")
        )];
        if plan.sidecars().next().is_none() {
            balancer.push(OTHER_BALANCERS.to_owned());
        }
    }

    let script = include_str!("hand-out.sh")
        .replace(
            "COPY_CERTIFICATES",
            &[
                steps.tls_commands(),
                exits::script_lines(plan),
                balancer,
                steps.sidecar_commands(),
            ]
            .concat()
            .join("\n    "),
        )
        .replace("PENDING", PENDING)
        .replace("NOT_RESTARTED", NOT_RESTARTED)
        .replace(
            "RESTART_NODES",
            &[
                steps.restart_commands(),
                exits::script_lines_after_restart(plan),
                steps.sidecar_commands(),
            ]
            .concat()
            .join("\n    "),
        );
    Some(script)
}

/// The script of 0.3.0, which was the same for both kinds of key.
pub(super) fn released_script(plan: &Plan) -> Option<String> {
    script(&Plan {
        has_threshold_keys: false,
        ..plan.clone()
    })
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

/// What the running nodes may lack, from this command or an earlier one.
pub(super) struct Due {
    pub exits: bool,
    pub restart: bool,
}

/// Records what the hosts need after a change of the shared settings or files. Call it before the
/// batch is written.
pub(super) fn mark_changes(old: &Plan, plan: &Plan, batch: &mut Batch) -> Result<Due> {
    let mut before = shared::overlay(old)?.values();
    let mut after = shared::overlay(plan)?.values();
    let has_new_exits =
        before.remove(EXITS_SETTING) != after.remove(EXITS_SETTING) && plan.has_threshold_keys;
    if has_new_exits {
        exits::mark_pending(plan, batch);
    }

    // Without a policy, the names of clients and administrators are settings.
    let has_new_names = !shared::admits_by_policy(plan) && !plan.names().eq(old.names());
    let needs_restart = before != after || has_new_names || has_new_files(old, batch.dir())?;
    if needs_restart {
        mark_restart_needed(plan, batch);
    }

    Ok(Due {
        exits: has_new_exits || batch.path(exits::PENDING).exists(),
        restart: needs_restart || batch.path(NOT_RESTARTED).exists(),
    })
}

/// Whether a file in `shared/` differs from a node's copy.
fn has_new_files(plan: &Plan, dir: &Path) -> Result<bool> {
    for file in shared::list_files(dir)? {
        let content = batch::read_bytes(&dir.join(&file))?;
        let mut copies = plan
            .nodes
            .iter()
            .map(|node| dir.join(node.name()).join(&file));
        if !copies.all(|copy| batch::read_bytes(&copy).is_ok_and(|it| it == content)) {
            return Ok(true);
        }
    }
    Ok(false)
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
