//! Marker files that record which changes of the directory the hosts may not have yet. Some steps are safe
//! only after the previous one has reached every host. `consigner apply` deletes the markers.

use crate::batch::{self, Batch};
use crate::plan::Plan;
use crate::shared;
use consigner_base::durable::PUBLIC;
use consigner_base::error::{Context as _, Result};
use consigner_base::output::shell_path;
use consigner_client::job::{JobResult, usage};
use consigner_node::config::exits::SETTING as EXITS_SETTING;
use std::path::Path;

/// The marker that names the last step that changed keys or CAs, until the hosts have its files.
pub const CERTIFICATES: &str = "ca/not-handed-out";
/// The marker of settings that take effect only when the nodes restart.
pub const RESTART: &str = "not-restarted";

const ADVICE: &str = "The nodes may lack the newest settings: run `consigner apply`.\n";

/// Deletes each marker whose change has reached every machine. The arguments say whether some machine still
/// lacks files or settings at the end of a run of `apply`.
pub fn clear(dir: &Path, misses_files: bool, misses_settings: bool) -> Result<()> {
    for (marker, is_due) in [(CERTIFICATES, misses_files), (RESTART, misses_settings)] {
        let file = dir.join(marker);
        if !is_due && file.exists() {
            std::fs::remove_file(&file)
                .with_context(|| format!("{} cannot be removed", file.display()))?;
        }
    }
    Ok(())
}

/// Records that the hosts must receive the files of `step` before the next step runs.
pub fn mark_pending(plan: &Plan, dir: &Path, step: &str) -> Result<()> {
    let mut batch = Batch::new(dir);
    if !plan.is_trial() {
        batch.replace(CERTIFICATES, format!("{step}\n"), PUBLIC);
    }
    batch.write()
}

/// What the running nodes need after a change of the directory: the new list of exits, a restart, or both.
pub struct Due {
    pub exits: bool,
    pub restart: bool,
}

/// Records what the hosts need after a change of the shared settings or files. Call it before the
/// batch is written.
pub fn mark_changes(old: &Plan, plan: &Plan, batch: &mut Batch) -> Result<Due> {
    let mut before = shared::overlay(old)?.values();
    let mut after = shared::overlay(plan)?.values();
    let has_new_exits =
        before.remove(EXITS_SETTING) != after.remove(EXITS_SETTING) && plan.has_threshold_keys;

    // Without a policy, the names of clients and administrators are settings.
    let has_new_names = !shared::admits_by_policy(plan) && !plan.names().eq(old.names());
    let needs_restart = before != after || has_new_names || has_new_files(old, batch.dir())?;
    if needs_restart {
        mark_restart_needed(plan, batch);
    }

    Ok(Due {
        exits: has_new_exits,
        restart: needs_restart,
    })
}

/// Whether a file in `shared/` differs from a node's copy.
pub fn has_new_files(plan: &Plan, dir: &Path) -> Result<bool> {
    for file in shared::list_files(dir)? {
        let content = batch::read_bytes(&dir.join(&file))?;
        let mut copies = plan
            .nodes
            .iter()
            .map(|node| dir.join(node.name()).join(&file));
        if !copies.all(|copy| batch::read_bytes(&copy).is_ok_and(|bytes| bytes == content)) {
            return Ok(true);
        }
    }
    Ok(false)
}

pub fn mark_restart_needed(plan: &Plan, batch: &mut Batch) {
    if !plan.is_trial() {
        batch.replace(RESTART, ADVICE, PUBLIC);
    }
}

/// Refuses `step` while the hosts may still lack the files of a different step. Repeating the
/// pending step itself is allowed.
pub fn check_none_pending(dir: &Path, step: &str) -> JobResult<()> {
    let marker_file = dir.join(CERTIFICATES);
    if !marker_file.exists() {
        return Ok(());
    }

    let pending = batch::read(&marker_file)?;
    if pending.trim() == step {
        return Ok(());
    }

    Err(usage(format!(
        "{step} could stop all signing, because the files written by {} are not handed out \
         yet. Run `consigner apply --dir {}` first. If every host that still runs has the \
         files, delete {}",
        pending.trim(),
        shell_path(dir),
        marker_file.display()
    )))
}
